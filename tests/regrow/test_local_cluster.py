"""Each command works against deployed functions in the local AWS, with a real cluster.

`test_existing_cluster_page.py` and the drills on existing clusters run the commands that install.
"""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from lab.paths import CHECKOUT, WorldPaths
from lab.worlds.leftovers import keep_logs

WORLD = "commands"
REGROW = (sys.executable, "-m", "regrow")
WORKERS = f"regrow-{WORLD}-worker"


def regrow(*arguments, exit_code=0):
    command = [*REGROW, "local", "shell", "--world", WORLD, "--", *REGROW, *map(str, arguments)]
    done = subprocess.run(
        command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=600
    )
    assert done.returncode == exit_code, done.stdout + done.stderr
    return done


def answer(*arguments, **options):
    return json.loads(regrow(*arguments, "-o", "json", **options).stdout)


@pytest.fixture
def file(request):
    subprocess.run([*REGROW, "local", "up", "--world", WORLD], check=True)
    yield WorldPaths.of(WORLD).directory / f"{WORLD}.toml"
    if request.session.testsfailed:
        keep_logs(WorldPaths.of(WORLD), CHECKOUT)
    subprocess.run([*REGROW, "local", "down", "--world", WORLD], check=True)


@pytest.mark.before_release
def test_a_cluster_is_read_paused_healed_updated_and_destroyed_by_commands(file, tmp_path):
    assert " · healthy" in regrow("status", "--wait").stdout
    first, second = (machine["machine"] for machine in answer("machines", WORKERS))
    assert f"{first} is healthy" in regrow("explain", first).stdout
    # The only member of etcd must not fail.
    assert len(answer("etcd", exit_code=1)["etcd"]["members"]) == 1
    assert answer("dead-letters") == {"dead_letters": []}
    assert answer("dead-letters", "put-back")["put_back"] == []
    assert "needs no permission" in regrow("admit", first, exit_code=1).stderr

    regrow("pause", WORKERS, "--reason", "disk check")
    assert "disk check" in regrow("drill", first, "--yes", exit_code=1).stderr
    regrow("resume", WORKERS)

    assert "--yes" in regrow("drill", first, exit_code=1).stderr
    regrow("drill", first, "--yes", "--html", tmp_path / "case.html")
    assert first in (tmp_path / "case.html").read_text()
    assert "delete the Node" in regrow("history", first, "--since", "1h").stdout
    regrow("status", "--wait")
    regrow("replace", second, "--yes")
    assert {first, second} <= {ended["instance"] for ended in answer("history")["ended"]}

    assert answer("check", file)["new"] is False
    assert {stack["action"] for stack in answer("diff", file)} == {"keep"}
    regrow("create", file, "--build-dir", tmp_path / "build")
    deployed = regrow("deploy", "--cluster", WORLD, "--build-dir", tmp_path / "build")
    assert f"regrow-{WORLD}-read" in deployed.stdout

    regrow("destroy", file, "--dry-run")
    regrow("status", "--wait")
    regrow("destroy", file, "--yes")
    assert "not installed" in regrow("status", "--cluster", WORLD, exit_code=3).stderr
