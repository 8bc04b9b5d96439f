"""The local cluster needs root. The error message says so and shows the command to type."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from lab.paths import WorldError, take_lock

NOBODY = 65534
AS_NOBODY = f"""
import os, sys
import moto, pyroute2, rattler
from regrow.cli import main
if os.geteuid() == 0:
    os.seteuid({NOBODY})
main()
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "arguments", [["local", "status"], ["status", "--local"], ["deploy", "--local"]]
)
def test_without_root_the_whole_command_with_sudo_is_shown(arguments: list[str]) -> None:
    command = [sys.executable, "-c", AS_NOBODY, *arguments]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == (3 if "--local" in arguments else 1)
    shown = " ".join(arguments)
    assert f"needs root. Run: sudo {sys.executable} -m regrow {shown}\n" in done.stderr


@pytest.mark.before_release
@pytest.mark.skipif(os.geteuid() != 0, reason="the local cluster needs root")
@pytest.mark.parametrize(
    ("arguments", "exit_code"), [(["status", "--local"], 3), (["local", "shell"], 1)]
)
def test_a_local_cluster_that_is_not_up_is_not_a_cluster_in_trouble(arguments, exit_code, tmp_path):
    command = [sys.executable, "-m", "regrow", *arguments]
    environment = os.environ | {"REGROW_STATE": str(tmp_path)}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert (done.returncode, "is not up" in done.stderr) == (exit_code, True)


def test_a_world_of_root_gives_other_users_no_traceback(tmp_path: Path) -> None:
    tmp_path.chmod(0o500)
    user = os.geteuid()
    if user == 0:
        os.seteuid(NOBODY)
    try:
        with pytest.raises(WorldError, match="Run this with sudo"):
            take_lock(tmp_path / "world" / "lock")
    finally:
        os.seteuid(user)
