"""Under a real systemd, the agent's unit permits the agent's work and nothing else."""

from __future__ import annotations

import io
import json
import os
import signal
import subprocess
from pathlib import Path

import pytest

from lab.building import build
from lab.paths import CHECKOUT
from lab.progress import Progress
from tests.lab.cloud.machines.rig import eventually

HERE = Path(__file__).parent
PROGRAMS = build.build(Progress(io.StringIO()))
NAMESPACES = ["--mount", "--pid", "--fork", "--kill-child", "--uts", "--ipc", "--net", "--cgroup"]


@pytest.mark.before_release
def test_the_agent_can_do_its_work_within_its_systemd_sandbox(
    tmp_path: Path,
) -> None:
    boot = [
        "sh",
        str(HERE / "systemd.sh"),
        str(tmp_path),
        str(CHECKOUT),
        str(HERE / "tried.py"),
        str(PROGRAMS),
    ]
    with subprocess.Popen(["unshare", *NAMESPACES, *boot], start_new_session=True) as booted:
        try:
            children = Path(f"/proc/{booted.pid}/task/{booted.pid}/children")
            (first,) = eventually(lambda: children.read_text().split())
            said_in = Path(f"/proc/{first}/root/run/regrow/said.json")
            eventually(said_in.exists, within_s=60)
            said = json.loads(said_in.read_text())
            inside = ["nsenter", f"--target={first}", "--mount", "--pid", "--root"]
            state = [*inside, "systemctl", "is-active", "regrow-watch"]
            eventually(
                lambda: subprocess.run(state, capture_output=True, text=True).stdout == "active\n"
            )
        finally:
            os.killpg(booted.pid, signal.SIGKILL)
    assert said["unread"] == {}
    assert said["issued"] == ["client_certificate_data", "client_key_data"]
    before, after = map(int, said["kubelet"])
    assert 0 < before != after > 0
    status = dict(line.split(":", 1) for line in said["status"].splitlines())
    assert (int(status["CapEff"], 16), status["NoNewPrivs"].strip(), status["Seccomp"].strip()) == (
        0,
        "1",
        "2",
    )
