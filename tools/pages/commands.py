"""Read the usage, the help and the options of each command from click."""

from __future__ import annotations

import inspect
import re
import textwrap
from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

import click

from regrow.cli import SECTIONS, main

_COMMON_FROM = 8
"""An option that so many commands have is explained only once."""


class Option(NamedTuple):
    name: str
    usage: str
    help: str


class Command(NamedTuple):
    name: str
    usage: str
    help: str
    options: list[Option]


def sections() -> dict[str, list[Command]]:
    """Return the commands below the headings of `regrow --help`."""
    root = click.Context(main, info_name="regrow", show_default=True)
    return {
        heading: [one for command in commands for one in _with_subcommands(command, root)]
        for heading, commands in SECTIONS.items()
    }


def common_options() -> list[Option]:
    every = (command for commands in sections().values() for command in commands)
    counts = Counter(option for command in every for option in command.options)
    return [option for option, count in counts.items() if count >= _COMMON_FROM]


def _with_subcommands(command: click.Command, parent: click.Context) -> Iterator[Command]:
    context = click.Context(command, parent, command.name)
    usage = " ".join([context.command_path, *command.collect_usage_pieces(context)])
    yield Command(context.command_path, usage, _help(command), list(_options(context)))
    if isinstance(command, click.Group):
        for subcommand in command.commands.values():
            yield from _with_subcommands(subcommand, context)


def _help(command: click.Command) -> str:
    """Return the help as Markdown. A paragraph that click does not wrap becomes a code block."""
    text = inspect.cleandoc(command.help or "")
    return re.sub(r"\x08\n((?:.+\n?)+)", lambda lines: _code_block(lines[1]), text)


def _code_block(lines: str) -> str:
    return f"```\n{textwrap.dedent(lines).rstrip()}\n```\n"


def _options(context: click.Context) -> Iterator[Option]:
    for option in context.command.params:
        if isinstance(option, click.Option) and (record := option.get_help_record(context)):
            usage, text = record
            if option.envvar and not option.show_envvar:
                names = [option.envvar] if isinstance(option.envvar, str) else option.envvar
                text += f" [env var: {', '.join(names)}]"
            yield Option(max(option.opts, key=len), usage, " ".join(text.split()))
