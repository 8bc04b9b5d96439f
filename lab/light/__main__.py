"""`python -m lab.light`: `regrow demo`, and the commands of `regrow local` for its cluster."""

from __future__ import annotations

import argparse
import json
import os
import shlex
import shutil
import signal
import sys
from pathlib import Path

from lab.building.tools import SetupError
from lab.host import probe
from lab.light import world as worlds
from lab.light.world import LightWorld, demo_place
from lab.paths import WorldError
from regrow.basics.errors import DeploymentError


def demo(arguments: argparse.Namespace) -> int:
    probe.check_light()
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    from lab.light.demo import demo

    options = {"keep": arguments.keep, "observe": arguments.observe}
    return 0 if demo(demo_place(), delays=arguments.delays, regrow=_regrow(), **options) else 1


def _regrow() -> str:
    """Return how the user starts this installation of `regrow`."""
    on_path = shutil.which("regrow")
    if on_path and Path(on_path).resolve().parent == Path(sys.prefix, "bin").resolve():
        return "regrow"
    python = Path(sys.executable)
    if python.parent.parent.parent == Path.cwd():
        python = python.relative_to(Path.cwd())
    return f"{shlex.quote(str(python))} -m regrow"


def shell(arguments: argparse.Namespace) -> int:
    variables = LightWorld.find(demo_place()).shell_environment() | {"PS1": "[demo] \\w $ "}
    # With this, `regrow/basics/advice.py` adds --local to the commands that it prints.
    variables["_REGROW_LOCAL"] = "1"
    program = arguments.argv or ["bash", "--norc"]
    os.execvpe(program[0], program, variables)  # noqa: S606


def status(arguments: argparse.Namespace) -> int:
    from lab.light.cluster import entered

    with entered(LightWorld.find(demo_place())) as cluster:
        reservations = cluster.client("ec2").describe_instances()["Reservations"]
    machines = [
        {"instance_id": one["InstanceId"], "state": state, "address": one["PrivateIpAddress"]}
        for reservation in reservations
        for one in reservation["Instances"]
        if (state := one["State"]["Name"]) != "terminated"
    ]
    if arguments.output == "json":
        delays = json.loads(demo_place().settings.read_text())["delays"]
        print(json.dumps({"world": cluster.name, "delays": delays, "machines": machines}, indent=2))
        return 0
    for row in [("MACHINE", "STATE", "ADDRESS"), *(machine.values() for machine in machines)]:
        print("{:<19}  {:<13}  {}".format(*row))
    return 0


def down(_: argparse.Namespace) -> int:
    LightWorld.find(demo_place()).down()
    return 0


def clean(_: argparse.Namespace) -> int:
    print("removed: demo" if worlds.remove(demo_place()) else "nothing to remove", file=sys.stderr)
    return 0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="regrow local", description="The cluster of the demo.")
    parser.set_defaults(failure_code=1)
    parsers = parser.add_subparsers(required=True, metavar="COMMAND")
    of = {}
    for command in (demo, shell, status, down, clean):
        of[command] = parsers.add_parser(command.__name__)
        of[command].set_defaults(run=command)
    of[demo].add_argument("--keep", action="store_true")
    of[demo].add_argument("--observe", action="store_true")
    of[demo].add_argument("--delays", default="instant")
    of[shell].add_argument("--failure-code", type=int, default=1)
    of[shell].add_argument("argv", nargs="*")
    of[status].add_argument("--output", default="table", choices=["table", "json"])
    return parser


def main() -> int:
    arguments = _parser().parse_args()
    try:
        return int(arguments.run(arguments))
    except (WorldError, SetupError, DeploymentError, probe.UnfitHostError, OSError) as error:
        print(f"error: {error}", file=sys.stderr)
        return int(arguments.failure_code)
    except KeyboardInterrupt:
        print("\nInterrupted.", file=sys.stderr)
        return 130


if __name__ == "__main__":
    sys.exit(main())
