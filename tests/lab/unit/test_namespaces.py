"""A command in a world's namespaces. The world here is one sleeping process."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from lab.linux import namespaces

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root may make namespaces")


@pytest.fixture
def world():
    command = namespaces.new_world(["sh", "-c", "echo; exec cat"])
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout
        assert process.stdout.readline()
        yield namespaces.first_child(process.pid)


def test_a_command_in_a_world_keeps_the_working_directory(world, tmp_path, monkeypatch):
    folder = tmp_path / "my $(pages)"
    folder.mkdir()
    (folder / "cluster.toml").write_text("mine")
    monkeypatch.chdir(folder)
    program = "import os; print(os.getpid(), os.getcwd(), open('cluster.toml').read(), sep='\\n')"
    command = namespaces.in_world(world, [sys.executable, "-c", program])
    pid, directory, content = subprocess.check_output(command, text=True).splitlines()
    assert int(pid) < 10, "the command must run among the processes of the world"
    assert (Path(directory), content) == (folder, "mine")
