"""Commands that Regrow prints for the user to copy."""

from __future__ import annotations

import re
from collections.abc import Mapping
from itertools import chain

import click
from click.core import ParameterSource

from functions.domain.objects.printable import command_line

_CHANGE_THE_CLUSTER = ("install", "protect", "heal", "observe", "secure-joins", "uninstall")

LOCAL_VARIABLE = "_REGROW_LOCAL"
"""Set for a command that runs in the local cluster, where it no longer sees `--local`."""

COMMAND = re.compile(
    r"(?:^ *|`|: +|\$ |\$\(|&& |\| )(?:\x1b\[[\d;]*m)*"
    r"(?P<program>regrow|aws|kubectl) (?P<name>[a-z-][a-z\d-]*)"
    # The reason of a pause or a request can be a sentence: "regrow upgrade restarts the …"
    r"\b(?! (?:restarts|waits) )"
    # Punctuation belongs to an argument only inside of it.
    r"""(?=(?P<arguments>(?: (?:'[^'\n]*'|"[^"\n]*"|[\w/=@+~*%-]|[.,:](?=[\w/.]))+)*))""",
    re.MULTILINE,
)
"""A command in a text."""
# Without arguments and without "run", these mostly say how the cluster was set up.
_MENTIONED = (*_CHANGE_THE_CLUSTER, "create", "deploy", "destroy", "upgrade", "image", "pause")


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


def for_this_cluster(text: str) -> str:
    """Return the text with the running command's choice of a cluster in each of its commands."""
    running = click.get_current_context(silent=True)
    if running is None or not isinstance(root := running.find_root().command, click.Group):
        return text
    return with_options(text, running.meta.get(__name__, {}), root)


def remember_options(running: click.Context, *, is_local: bool) -> dict[str, tuple[str, ...]]:
    """Return the options that have chosen the cluster, and keep them for `for_this_cluster`."""
    options: dict[str, tuple[str, ...]] = {
        f"--{name}": (running.params[name],)
        for name in ("cluster", "region", "profile")
        if running.get_parameter_source(name) is ParameterSource.COMMANDLINE
        # `status --all` is about several clusters, so no option is right for all of its advice.
        and not running.params.get("every_cluster")
    }
    if is_local:
        options["--local"] = ()
    running.meta[__name__] = options
    return options


def with_options(text: str, options: Mapping[str, tuple[str, ...]], regrow: click.Group) -> str:
    """Add to each `regrow` command in the text those of the options that it takes and lacks.

    This also reaches the texts of the functions, which cannot know what the user has typed. With
    `--local`, commands of `aws` and `kubectl` run in the local cluster's shell.
    """
    if not options:
        return text
    # From the end, so that each change leaves the earlier positions valid.
    for found in reversed(list(COMMAND.finditer(text))):
        start, name = found.start("program"), found["name"]
        if found["program"] != "regrow":
            if "--local" in options:
                text = f"{text[:start]}regrow local shell -- {text[start:]}"
        elif name in regrow.commands:
            end = found.end("arguments")
            is_order = text[: found.start()].lower().endswith("run ")
            is_name = found[0] == f"`regrow {name}" and name in _MENTIONED and not is_order
            taken = {flag for parameter in regrow.commands[name].params for flag in parameter.opts}
            lacking = (taken & {"--local"} if is_name else taken) - set(found["arguments"].split())
            added = [word for flag in options if flag in lacking for word in (flag, *options[flag])]
            if added:
                text = f"{text[:end]} {command_line(*added)}{text[end:]}"
    return text


def in_code(change: str) -> str:
    """Return what to change for users whose tools would undo a change of tags."""
    return f"If code such as Terraform makes the group, {change} there, too."
