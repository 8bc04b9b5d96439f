"""`regrow demo` and `regrow local` start the local cluster, which is a separate program."""

from __future__ import annotations

import importlib.util
import os
import platform
import re
import sys
from collections.abc import Sequence
from typing import NoReturn

import click

from functions.domain.objects.printable import command_line
from regrow import PROJECT
from regrow.errors import NOT_READ, UserMustActError

_PACKAGES = {"lab": ("moto", "pyroute2", "rattler"), "lab.light": ("moto", "rattler")}
"""The packages of the extra `local` that each program needs."""


@click.command()
@click.option("--keep", is_flag=True, help="Leave the cluster running, for --local and kubectl.")
@click.option(
    "--observe", is_flag=True, help="Let Regrow only observe. The cluster then does not heal."
)
@click.option(
    "--delays",
    type=click.Choice(["instant", "aws"]),
    default="instant",
    help="The speed of the simulated AWS. Default: instant.",
)
def demo(*, keep: bool, observe: bool, delays: str) -> None:
    """See Regrow heal a small cluster on this computer. It needs no root.

    A worker dies, and another one is drained. Kubernetes' servers and Regrow's functions are real.
    AWS and the machines are simulated. The demo ignores your AWS credentials and your kubeconfig.

    The first run downloads some 130 MB. It exits with status 1 if the cluster does not heal.
    """
    flags = [flag for flag, given in (("--keep", keep), ("--observe", observe)) if given]
    _become("lab.light", ["demo", "--delays", delays, *flags])


# click must stop reading at the first argument. Otherwise it drops the `--` of `shell -- COMMAND`.
@click.command(
    context_settings={"ignore_unknown_options": True, "allow_interspersed_args": False},
    add_help_option=False,
)
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
def local(arguments: tuple[str, ...]) -> None:
    """Run a cluster on this machine: up, drill, status, shell, down, clean."""
    _become_lab(arguments)


def run_lab(arguments: Sequence[str]) -> NoReturn:
    """Run the local cluster's `shell …` for the option --local.

    If that is not possible, the exit code is 3, because 1 would mean a cluster in trouble.
    """
    shell, *rest = arguments
    try:
        _become_lab([shell, "--failure-code", str(NOT_READ), *rest])
    except click.ClickException as error:
        raise UserMustActError(error.message) from error


def _become_lab(arguments: Sequence[str]) -> NoReturn:
    """Go on in the program of the demo's cluster or of real machines.

    Raises ClickException if real machines are meant, and this host or this user cannot have any.
    """
    is_linux = platform.system() == "Linux"
    has_machines = is_linux and os.geteuid() == 0
    own = arguments[: arguments.index("--")] if "--" in arguments else arguments
    wants_help = not {"-h", "--help"}.isdisjoint(own)
    command = own[0] if own else ""
    names_a_world = any(word.startswith("--w") for word in own)
    if command in ("shell", "status", "down") and not names_a_world and _demo_is_up():
        _become("lab.light", arguments)
    if command == "clean" and not has_machines:
        _become("lab.light", arguments)
    _require_packages("lab" if is_linux else "lab.light")
    if not has_machines and not (is_linux and wants_help):
        # `sudo regrow` would not find a command that only the user has installed.
        # The URL of a pager or a webhook is a secret.
        typed = (re.sub(r"https://.*", "URL", argument) for argument in sys.argv[1:])
        as_root = command_line(sys.executable, "-m", "regrow", *typed)
        need = f"root. Run: sudo {as_root}" if is_linux else "Linux, with root."
        raise click.ClickException(
            f"The local cluster needs {need}\n"
            "`regrow demo --keep` starts a cluster with simulated machines, which needs no root."
        )
    _become("lab", arguments)


def _demo_is_up() -> bool:
    """A world holds its lock while it runs."""
    import fcntl

    from regrow.deploy.packaging.build_folder import cache

    try:
        with (cache() / "light" / "worlds" / "demo" / "lock").open() as lock:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


def _require_packages(program: str) -> None:
    if missing := [name for name in _PACKAGES[program] if importlib.util.find_spec(name) is None]:
        raise click.ClickException(
            f"A local cluster also needs {' and '.join(missing)}: "
            "pipx inject regrow 'regrow[local]', or pip install 'regrow[local]'."
        )


def _become(program: str, arguments: Sequence[str]) -> NoReturn:
    """Replace this process by `python -m PROGRAM`."""
    _require_packages(program)
    environment = {**os.environ, "PYTHONPATH": _python_path()}
    # With -P, Python imports nothing from the current directory, which may be another checkout.
    command = [sys.executable, "-P", "-m", program, *arguments]
    os.execve(sys.executable, command, environment)  # noqa: S606


def _python_path() -> str:
    """Return the PYTHONPATH under which Python finds the package `lab`.

    The project's folder comes first. The user's own PYTHONPATH follows, if it is set.
    """
    paths = [str(PROJECT)]
    if own_path := os.environ.get("PYTHONPATH"):
        paths.append(own_path)
    return os.pathsep.join(paths)
