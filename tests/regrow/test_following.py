"""A command that terminates a machine shows each step until the cluster has recovered.

The command can also write a page about these steps.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from regrow.operations import following
from tests.integration.functions.answering import Answer, Server, answer_json
from tests.model.builders import ONE, WORKERS
from tests.regrow.installed import invoked, run

WOULD = answer_json({"would": "replace", "machine": ONE, "group": WORKERS})
DID = answer_json({"did": "replace", "machine": ONE, "group": WORKERS})


def report(*entries: tuple[str, str, str]) -> Answer:
    """Return the function's answer with this history.

    Each entry has a time, a step, and what Regrow waits for after the step.
    """
    history = [
        {
            "at": f"2026-11-21T12:{at}+00:00",
            "verdict": "leaving",
            "reason": "its group terminates <it>",
            "steps": [{"step": step, "at": f"2026-11-21T12:{at}+00:00", "reason": "so it is"}],
            "then": then,
        }
        for at, step, then in entries
    ]
    empty = dict.fromkeys(("joining", "open_cases", "evidence"), ())
    return answer_json({"cluster": "prod", "machine": ONE, "history": history, **empty})


EARLIER = ("00:00", "CloseCase", "")
OPENED = ("00:10", "OpenCase", "its pods to leave")
EVICTED = ("00:12", "Evict", "its pods to leave")
WAITING = ("00:20", "AwaitReplacement", "a replacement")
CLOSED = ("00:50", "CloseCase", "")


@pytest.fixture
def at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(following, "_READ_EVERY_S", 0.0)


@pytest.mark.usefixtures("at_once")
def test_a_replacement_is_followed_until_its_case_is_closed(functions: Server) -> None:
    away = answer_json({"errorType": "RetryableError", "errorMessage": "DynamoDB: throttled"})
    functions.answers[:] = [
        WOULD,
        report(EARLIER),
        DID,
        report(EARLIER),
        report(EARLIER, OPENED, EVICTED),
        Answer(200, away.body, headers={"X-Amz-Function-Error": "Unhandled"}),
        report(EARLIER, OPENED, EVICTED, WAITING, CLOSED),
    ]
    result = run("replace", ONE, "--yes")
    assert result.exit_code == 0, result.output
    assert invoked(functions).count("regrow-prod-drill") == 1
    assert result.stderr.splitlines() == [
        f"This terminates {ONE} of drill-worker after a drain.",
        "12:00:10  waits: its pods to leave",
        "12:00:12  evict its pods",
        "The function regrow-prod-read failed: DynamoDB: throttled. Trying again.",
        "12:00:20  waits: a replacement",
        "12:00:50  done after 40 s: so it is",
    ]


@pytest.mark.usefixtures("at_once")
def test_the_page_shows_phases_to_scale_and_escapes_what_the_cluster_says(
    functions: Server, tmp_path: Path
) -> None:
    functions.answers[:] = [report(OPENED, EVICTED, WAITING, CLOSED)]
    file = tmp_path / "case.html"
    result = run("history", ONE, "--html", str(file))
    assert result.exit_code == 0, result.output
    page = file.read_text()
    assert "its group terminates &lt;it&gt;. Done after 40 s: so it is." in page
    assert "<it>" not in page
    # Of the 40 s, removing the machine took 10 s and waiting for the replacement took 30 s.
    assert 'x="0.0" width="250.0"' in page
    assert 'x="250.0" width="750.0"' in page
    assert "<script" not in page
    assert "http" not in page.replace("http-equiv", "")


@pytest.mark.slow
def test_an_interrupted_wait_says_that_regrow_continues(functions: Server) -> None:
    functions.answers[:] = [report(OPENED)]
    # Restore SIGINT, because a shell starts background programs with this signal ignored.
    heard = ["env", "--default-signal=INT", sys.executable, "-m", "regrow"]
    command = [*heard, "history", ONE, "--wait", "--region", "us-east-1"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, env=os.environ, text=True) as running:
        while len(invoked(functions)) < 2:
            assert running.poll() is None
            time.sleep(0.05)
        running.send_signal(signal.SIGINT)
        _, said = running.communicate(timeout=60)
    assert running.returncode == 130, said
    assert f"To see the rest: regrow history {ONE} --wait --region us-east-1" in said
    assert "Traceback" not in said


@pytest.mark.usefixtures("at_once")
def test_a_machine_without_a_case_is_followed_until_no_work_is_left(functions, monkeypatch):
    monkeypatch.setattr(following, "_QUIET_S", -1.0)
    waits = explained("healthy", {"step": "Requeue"})
    between_two_repairs = explained("unhealthy")
    done = explained("healthy")
    found = (report(), done)
    functions.answers[:] = [*found, report(), waits, report(), between_two_repairs, report(), done]
    result = run("history", ONE, "--wait")
    assert result.exit_code == 0, result.output
    assert "Nothing is left to do: EC2: running" in result.stderr
    assert len(invoked(functions)) == 8


@pytest.mark.usefixtures("at_once")
def test_a_machine_that_regrow_cannot_repair_ends_the_wait(functions, monkeypatch):
    monkeypatch.setattr(following, "_QUIET_S", -1.0)
    gives_up = {"step": "AlertUnrepairable", "reason": "no repair step is left"}
    functions.answers[:] = [report(), explained("unhealthy", gives_up)] * 2
    result = run("history", ONE, "--wait")
    assert result.exit_code == 0, result.output
    assert "Regrow cannot repair it: no repair step is left" in result.stderr


def explained(verdict: str, *plan: dict[str, str]) -> Answer:
    """Return the function's answer about the current state of a machine."""
    return answer_json(
        {"verdict": verdict, "reason": "EC2: running", "refused": None, "plan": plan}
    )


@pytest.mark.usefixtures("at_once")
def test_a_refused_login_ends_the_wait(functions):
    functions.answers[:] = [
        Answer(403, b'{"message": "no"}', headers={"X-Amzn-ErrorType": "AccessDeniedException"})
    ]
    result = run("history", ONE, "--wait")
    assert result.exit_code == 3, result.output
    assert "Trying again" not in result.output


@pytest.mark.usefixtures("at_once")
def test_json_output_contains_the_history_after_the_wait(functions: Server) -> None:
    functions.answers[:] = [report(OPENED, CLOSED)]
    result = run("history", ONE, "--wait", "-o", "json")
    assert result.exit_code == 0, result.output
    assert len(json.loads(result.stdout)["history"]) == 2


PAGE_AS_NOBODY = """
import os, click
from regrow.commands.options import with_html
if os.geteuid() == 0:
    os.setuid(65534)
click.command()(with_html(lambda html: None))(["--html", "/dev/null"])
"""


def test_a_page_may_go_to_a_file_in_the_folder_of_another_user() -> None:
    command = [sys.executable, "-c", PAGE_AS_NOBODY]
    assert subprocess.run(command, capture_output=True, check=False).returncode == 0


@pytest.mark.parametrize("command", ["drill", "replace"])
def test_the_folder_of_an_html_page_is_created_before_anything_is_changed(
    functions: Server, tmp_path: Path, command: str
) -> None:
    functions.answers[:] = [WOULD]
    file = tmp_path / "reports" / "case.html"
    assert run(command, ONE, "--dry-run", "--html", str(file)).exit_code == 0
    assert file.parent.is_dir()
    asked = len(functions.requests)
    (tmp_path / "taken").write_text("")
    result = run(command, ONE, "--yes", "--html", str(tmp_path / "taken" / "case.html"))
    assert result.exit_code == 2, result.output
    assert len(functions.requests) == asked


def test_the_page_of_an_open_case_that_waits_for_nothing_says_that_it_is_open(functions, tmp_path):
    functions.answers[:] = [report(("00:10", "OpenCase", ""))]
    file = tmp_path / "case.html"
    assert run("history", ONE, "--html", str(file)).exit_code == 0
    assert "Not ended." in file.read_text()


@pytest.mark.usefixtures("at_once")
def test_the_end_of_a_case_is_shown_after_a_long_wait(functions, monkeypatch):
    monkeypatch.setattr(following, "_QUIET_S", -1.0)
    functions.answers[:] = [report(CLOSED), report(CLOSED), explained("dead")]
    result = run("history", ONE, "--wait")
    assert result.exit_code == 0, result.output
    assert result.stderr.splitlines()[1:] == ["12:00:50  done after 0 s: so it is"]


@pytest.mark.usefixtures("at_once")
def test_an_earlier_case_does_not_end_the_wait_for_a_drain(functions):
    draining = report(EARLIER, EVICTED)
    functions.answers[:] = [draining, draining, report(EARLIER, EVICTED, CLOSED)]
    result = run("history", ONE, "--wait")
    assert result.stderr.splitlines()[-1] == "12:00:50  done after 38 s: so it is"
