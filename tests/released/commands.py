"""Print as JSON which options the commands of a checkout take.

It is a program of its own, because some commands change the libraries of the process they run in.
Only `--help` is run. Commands without options would act, so they are only looked up.
"""

from __future__ import annotations

import importlib.util
import json
import pkgutil
import re
import runpy
import sys
import tomllib
import warnings
from collections.abc import Iterator
from contextlib import redirect_stdout, suppress
from io import StringIO
from pathlib import Path
from typing import Any

import click

WITH_OPTIONS = ("infra.create", "infra.deploy", "infra.local", "bench", "node.identities")
WITHOUT_OPTIONS = (
    "infra.monitoring.__main__",
    "infra.rights",
    "infra.local.host.probe",
    "infra.local.building.build",
)
SINCE_REGROW = ("lab.building.build", "lab.host.probe")
ON_MACHINES = ("boot.py", "prepare.py", "watch.py", "etcd.py", "services.py")

OPTION = re.compile(r"(?P<name>--[a-z-]+)(?: (?P<value>\{[^}]*\}|[^\s\]]\S*))?")
CHOICES = re.compile(r"\{([^}]*)\}")
SUBCOMMAND = re.compile(r"^    ([a-z-]+)\b", re.MULTILINE)
ACTION = re.compile(r"^  ([a-z-]+(?: [A-Z_]+)*)", re.MULTILINE)


def commands() -> dict[str, Any]:
    """Return the options of each command, keyed by what its user types."""
    found: dict[str, Any] = {}
    for module in WITH_OPTIONS:
        found |= dict(options_of(f"python -m {module}", []))
    for program in ON_MACHINES:
        found |= dict(options_of(program, []))
    for module in WITHOUT_OPTIONS:
        command = f"python -m {module.removesuffix('.__main__')}"
        found[command] = {"exists": exists(module)}
    if Path("regrow").is_dir():
        found |= dict(options_of("python -m lab", [])) | regrow_commands()
        found |= {f"python -m {name}": {"exists": exists(name)} for name in SINCE_REGROW}
    return found | {"make": read_makefile(Path("Makefile").read_text())}


def exists(module: str) -> bool:
    return importlib.util.find_spec(module) is not None


def regrow_commands() -> dict[str, Any]:
    """Return the options and arguments of each `regrow` command, and what the package installs."""
    project = tomllib.loads(Path("pyproject.toml").read_text())["project"]
    programs = {name: pkgutil.resolve_name(entry) for name, entry in project["scripts"].items()}
    main = programs["regrow"]
    package = {
        "commands": [name for name, program in programs.items() if program is main],
        "extras": list(project["optional-dependencies"]),
    }
    found = {f"regrow {name}": taken_by(command) for name, command in main.commands.items()}
    return found | {"regrow": taken_by(main), f"pip install {project['name']}": package}


def taken_by(command: click.Command) -> dict[str, Any]:
    """Return what a command of click takes. An argument is known only by its place."""
    arguments = [one for one in command.params if isinstance(one, click.Argument)]
    named: dict[str, click.Parameter] = {
        f"argument {place}": one for place, one in enumerate(arguments, 1)
    }
    for option in command.params:
        if option not in arguments:
            named |= dict.fromkeys([*option.opts, *option.secondary_opts], option)
    options = {}
    for name, parameter in named.items():
        about = parameter.to_info_dict()
        variables = about["envvar"] or []
        facts = {
            "takes a value": not about.get("is_flag"),
            "choices": list(about["type"].get("choices", ())),
            "variables": [variables] if isinstance(variables, str) else list(variables),
            "default": about["default"],
        }
        options[name] = {key: fact for key, fact in facts.items() if fact not in ([], None)}
    return {"options": options, "required": [name for name in named if named[name].required]}


def options_of(command: str, subcommand: list[str]) -> Iterator[tuple[str, Any]]:
    """Yield the options of a command, then those of its subcommands."""
    text = help_of(command, [*subcommand, "--help"])
    yield " ".join([command, *subcommand]), read_help(text)
    if "COMMAND ..." in text:
        for name in SUBCOMMAND.findall(text.partition("positional arguments:")[2]):
            yield from options_of(command, [name])


def help_of(command: str, words: list[str]) -> str:
    """Run a command in this process and return what it prints."""
    printed, before = StringIO(), (sys.argv, list(sys.path))
    sys.argv = [command, *words]
    with redirect_stdout(printed), suppress(SystemExit):
        if command.endswith(".py"):
            runpy.run_path(str(Path("infra", "node", command)), run_name="__main__")
        else:
            module = command.removeprefix("python -m ")
            runpy.run_module(module, run_name="__main__", alter_sys=True)
    sys.argv, sys.path[:] = before
    return printed.getvalue()


def read_help(text: str) -> dict[str, Any]:
    """Return the options, choices and actions. argparse lists them in the first paragraph."""
    # services.py has no help text. It names its actions in an error.
    if text.startswith("{"):
        return {"actions": re.findall("restart-[a-z]+", text)}
    if "usage: etcd.py" in text:
        return {"actions": ACTION.findall(text)}
    usage = " ".join(text.partition("\n\n")[0].split())
    options = {}
    for option in OPTION.finditer(usage):
        choices = CHOICES.fullmatch(option["value"] or "")
        options[option["name"]] = {
            "takes a value": option["value"] is not None,
            "choices": choices[1].split(",") if choices else [],
        }
    optional = re.findall(r"\[(--[a-z-]+)", usage)
    arguments = CHOICES.findall(OPTION.sub("", usage))
    return {
        "options": options,
        "required": sorted(set(options) - set(optional)),
        "choices of arguments": [choices.split(",") for choices in arguments],
    }


def read_makefile(text: str) -> dict[str, Any]:
    """Return the targets that `make help` lists, and the variables that its user may set."""
    defaults = dict(re.findall(r"^(\w+) \?= *(.*)$", text, re.MULTILINE))
    fixed = {"HOME", "MAKE", "MAKEFILE_LIST", *re.findall(r"^(\w+) :=", text, re.MULTILINE)}
    used = re.findall(r"\$\(([A-Z_]+)\)", text) + re.findall(r"^export (\w+)$", text, re.MULTILINE)
    variables = sorted(set(used) - fixed)
    return {
        "targets": re.findall(r"^([a-z0-9_-]+):.*## ", text, re.MULTILINE),
        "variables": {name: defaults.get(name, "") for name in variables},
    }


if __name__ == "__main__":
    # On machines, infra/node is the package `node`.
    sys.path.append("infra")
    # runpy warns about modules that are already imported.
    warnings.simplefilter("ignore", RuntimeWarning)
    print(json.dumps(commands()))
