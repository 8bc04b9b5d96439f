"""The real programs of Kubernetes and etcd know each command and option that the manual names."""

from __future__ import annotations

import io
import subprocess
from itertools import takewhile

import pytest

from lab.building import build
from lab.progress import Progress
from tests.unit.manual import arguments_in_manual

PROGRAMS = build.build(Progress(io.StringIO()))
NAMES_IN_MANUAL = {"kubectl": "kubectl", "kubeadm": "kubeadm", "etcdutl": "etcdutl", "etcdctl": "e"}
"""The run-book for etcd defines the shell function `e`, which calls `etcdctl`."""
COMMANDS = [
    [program, *takewhile(lambda word: word not in ("|", "&&"), arguments)]
    for program, name in NAMES_IN_MANUAL.items()
    for arguments in arguments_in_manual(name)
    # This is Regrow's own command as a plugin, which kubectl finds only on the PATH.
    if [program, *arguments] != ["kubectl", "regrow"]
]


def is_known(command):
    """Ask the program for help, which checks the options and runs nothing.

    For an unknown subcommand, a program shows the help of the command above it.
    """
    program, *arguments = command
    asked = subprocess.run(
        [PROGRAMS / program, *arguments, "--help"], capture_output=True, text=True, check=False
    )
    subcommand = " ".join(takewhile(lambda word: not word.startswith("-"), command))
    has_subcommands = "commands:" in asked.stdout.lower()
    return asked.returncode == 0 and (not has_subcommands or subcommand in asked.stdout)


@pytest.mark.parametrize("command", COMMANDS, ids=" ".join)
def test_the_program_knows_the_command_and_its_options(command):
    assert is_known(command)


@pytest.mark.parametrize(
    "line",
    [
        "kubectl get nodes --no-such-option",
        "kubectl certificate accept",
        "kubeadm certs check-expiry",
        "etcdutl snapshot restore db --bump",
        "etcdctl alarm clear",
    ],
)
def test_a_wrong_command_is_noticed(line):
    assert not is_known(line.split())
