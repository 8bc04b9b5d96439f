"""A machine restarts a service, and kills the service if it does not stop.

A process does not repeat a restart that another process has just made.
"""

from __future__ import annotations

import json
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from infra.node.base import service_restarts
from infra.node.base.failures import NodeError
from infra.node.base.service_restarts import Restart, RestartLog, main, restart

PROGRAM = Path(service_restarts.__file__).parents[1] / "services.py"


class Systemctl:
    """A fake systemctl on which each command fails as often as `failures` says."""

    def __init__(self, **failures: int) -> None:
        self.failures = failures
        self.asked: list[list[str]] = []

    def __call__(self, command: list[str], *, timeout_s: float) -> str:
        self.asked.append(command[1:])
        if self.failures.get(command[1], 0) > 0:
            self.failures[command[1]] -= 1
            raise NodeError(f"systemctl {command[1]} did not end within {timeout_s:.0f} s")
        return ""


@pytest.fixture
def ledger(tmp_path: Path) -> RestartLog:
    return RestartLog(tmp_path / "run" / "restarts.json")


def said(capsys: pytest.CaptureFixture[str]) -> dict[str, str]:
    answer: dict[str, str] = json.loads(capsys.readouterr().out)
    return answer


@pytest.mark.parametrize(
    ("action", "unit"), [("restart-kubelet", "kubelet"), ("restart-runtime", "containerd")]
)
def test_the_service_is_restarted(
    action: str, unit: str, ledger: RestartLog, capsys: pytest.CaptureFixture[str]
) -> None:
    systemctl = Systemctl()
    assert main([action], systemctl, ledger) == 0
    assert systemctl.asked == [["restart", unit]]
    assert said(capsys) == {"restarted": unit}


@pytest.mark.parametrize("failures", [{"restart": 1}, {"restart": 1, "kill": 1}])
def test_a_service_that_does_not_stop_is_killed(
    failures: dict[str, int], ledger: RestartLog, capsys: pytest.CaptureFixture[str]
) -> None:
    systemctl = Systemctl(**failures)
    assert main(["restart-kubelet"], systemctl, ledger) == 0
    assert systemctl.asked[1:] == [
        ["kill", "--kill-who=main", "--signal=SIGKILL", "kubelet"],
        ["restart", "kubelet"],
    ]
    assert said(capsys) == {"restarted": "kubelet"}


def test_a_service_that_does_not_start_is_reported(
    ledger: RestartLog, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["restart-kubelet"], Systemctl(restart=2), ledger) == 1
    assert "did not end" in said(capsys)["error"]
    # A failed restart is recorded too.
    assert [one.part for one in ledger.read()] == ["kubelet"]


@dataclass(frozen=True)
class Awaited(RestartLog):
    """A restart log that sets the event `asked` when a caller starts to wait for its lock."""

    asked: threading.Event = field(default_factory=threading.Event)

    @contextmanager
    def alone(self) -> Iterator[None]:
        self.asked.set()
        with super().alone():
            yield


def test_a_restart_that_another_process_just_made_is_not_repeated(ledger: RestartLog) -> None:
    systemctl, awaited = Systemctl(), Awaited(ledger.path)
    waiting = threading.Thread(target=restart, args=("kubelet", systemctl, awaited))
    with ledger.alone():
        waiting.start()
        awaited.asked.wait()
        ledger.add("kubelet", time.monotonic())
    waiting.join()
    assert systemctl.asked == []
    restart("kubelet", systemctl, ledger)
    assert systemctl.asked == [["restart", "kubelet"]]


def test_a_request_during_a_restart_does_not_restart_the_service_again(ledger: RestartLog) -> None:
    begun, may_end, asked = threading.Event(), threading.Event(), list[str]()

    def slowly(command: list[str], *, timeout_s: float) -> str:
        asked.append(command[-1])
        begun.set()
        may_end.wait(timeout_s)
        return ""

    first = threading.Thread(target=restart, args=("kubelet", slowly, ledger))
    awaited = Awaited(ledger.path)
    second = threading.Thread(target=restart, args=("kubelet", slowly, awaited))
    first.start()
    begun.wait()
    second.start()
    awaited.asked.wait()
    may_end.set()
    first.join()
    second.join()
    assert asked == ["kubelet"]


def test_a_hanging_service_is_restarted_even_if_that_cannot_be_recorded(
    ledger: RestartLog,
) -> None:
    class Full(RestartLog):
        def add(self, part: str, at_s: float, *, to: Sequence[Restart] | None = None) -> None:
            raise OSError(28, "No space left on device")

    systemctl = Systemctl()
    restart("kubelet", systemctl, Full(ledger.path))
    assert systemctl.asked == [["restart", "kubelet"]]


@pytest.mark.parametrize(
    "words", [[], ["reboot"], ["restart-kubelet", "etcd"], ["restart-kubelet;reboot"], [""]]
)
def test_an_unknown_action_is_refused(
    words: list[str], ledger: RestartLog, capsys: pytest.CaptureFixture[str]
) -> None:
    systemctl = Systemctl()
    assert main(words, systemctl, ledger) == 1
    assert systemctl.asked == []
    assert "no such action" in said(capsys)["error"]


def test_the_program_prints_one_json_object_from_any_folder() -> None:
    done = subprocess.run(
        [sys.executable, "-I", str(PROGRAM), "reboot"], capture_output=True, text=True, check=False
    )
    assert done.returncode == 1
    assert "no such action" in json.loads(done.stdout)["error"]


@pytest.mark.parametrize("content", ["", "null", "[1]", "[[1]]"])
def test_a_damaged_log_counts_as_empty(tmp_path, content):
    (tmp_path / "restarts.json").write_text(content)
    assert RestartLog(tmp_path / "restarts.json").read() == ()
