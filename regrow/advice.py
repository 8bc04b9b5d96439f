"""Commands that Regrow prints for the user to copy."""

from __future__ import annotations

from itertools import chain

import click
from click.core import ParameterSource

from functions.domain.printable import command_line

_CHANGE_THE_CLUSTER = ("install", "protect", "heal", "observe", "secure-joins", "uninstall")


def follow_up(*words: str) -> str:
    """Return a command of `regrow`, `aws` or `kubectl` for copying, for the same cluster.

    It repeats the options with which the user has chosen the cluster in the running command.
    """
    names = ["context"] if words[0] == "kubectl" else ["region", "profile"]
    if words[0] == "regrow":
        names = ["cluster", *(["context"] if words[1] in _CHANGE_THE_CLUSTER else []), *names]
    running = click.get_current_context(silent=True)
    if running is None:
        return command_line(*words)
    typed = [
        name for name in names if running.get_parameter_source(name) is ParameterSource.COMMANDLINE
    ]
    options = [(f"--{name}", running.params[name]) for name in typed if f"--{name}" not in words]
    return command_line(*words, *chain.from_iterable(options))


def in_code(change: str) -> str:
    """Return what to change for users whose tools would undo a change of tags."""
    return f"If code such as Terraform makes the group, {change} there, too."
