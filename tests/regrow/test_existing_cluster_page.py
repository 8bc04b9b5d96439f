"""The session on the page "Install on an existing cluster" runs as it is shown."""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
import time
from pathlib import Path

import pytest

from lab.building.build import build

PAGE = Path(__file__).parents[2] / "docs" / "existing-cluster.md"
WORLD = "prod"
LAB = (sys.executable, "-m", "lab")
VARIES = re.compile(r"\b[0-9a-f]{8,}\b|\d+")
KILL = """
import boto3
group = boto3.client("autoscaling").describe_auto_scaling_groups()["AutoScalingGroups"][0]
first = group["Instances"][0]["InstanceId"]
boto3.client("ec2").terminate_instances(InstanceIds=[first])
"""
ADVICE = 3
"""The exit code if the operator must change something first, as the output then says."""


def session():
    """Yield each command on the page, with the output lines that are shown below it."""
    blocks = re.findall(r"^```\n(.*?)^```", PAGE.read_text(), re.DOTALL | re.MULTILINE)
    for block in blocks:
        for command in re.findall(r"^\$ (regrow .*\n(?:(?!\$ ).*\n)*)", block, re.MULTILINE):
            first, *shown = command.splitlines()
            yield first, shown


def in_world(*command, **options):
    shell = [*LAB, "shell", "--world", WORLD, "--", *command]
    return subprocess.run(shell, capture_output=True, text=True, check=False, **options)


def run(command, folder):
    words = shlex.split(command)[1:]
    done = in_world(sys.executable, "-m", "regrow", *words, input="y\n", cwd=folder)
    assert done.returncode in (0, ADVICE), done.stderr
    return done.stdout + done.stderr


def normal(line):
    """Return the line without the values that differ between clusters."""
    return " ".join(VARIES.sub("#", line).split())


@pytest.fixture
def existing_cluster():
    build()
    subprocess.run([*LAB, "up", "--plain", "--world", WORLD], check=True)
    yield
    subprocess.run([*LAB, "down", "--world", WORLD], check=True)


@pytest.mark.before_release
@pytest.mark.usefixtures("existing_cluster")
def test_the_session_runs_as_it_is_shown(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(PAGE.parents[1]))
    commands = list(session())
    assert [command for command, _ in commands][:2] == ["regrow status", "regrow install"]
    assert "dry run" in run("regrow install --write files --dry-run", tmp_path)
    assert not (tmp_path / "files").exists()
    for command, shown in commands:
        if command == "regrow history":
            assert in_world(sys.executable, "-c", KILL).returncode == 0
            await_history(tmp_path)
            # The remaining lines describe one particular machine.
            shown = shown[:1]
        said = {normal(line) for line in run(command, tmp_path).splitlines()}
        missing = [line for line in shown if line.strip() and not is_said(line, said)]
        assert not missing, f"{command} does not say {missing}, but {said}"


def is_said(line, said):
    return any(normal(line) in real for real in said)


def await_history(folder):
    deadline = time.monotonic() + 120
    while "Regrow would have acted" not in run("regrow history", folder):
        assert time.monotonic() < deadline
        time.sleep(2)
