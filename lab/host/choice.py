"""Choose the world for a make target: `python -m lab.host.choice drill NAME | machines`.

It prints `real` or `light`, or refuses with the exit code 1. It needs only Python itself, because
it runs before anything is installed.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from dataclasses import dataclass, replace

from lab.host.probe import probe
from lab.host.requirements import HostFacts, light_problems, problems
from lab.paths import WorldError

_DRILL_OF_DEMO = "worker"
_WAY_TO_MACHINES = "Real machines need root on Linux with x86_64, best in a virtual machine."


@dataclass(frozen=True)
class Choice:
    """`world` is `real` or `light`. It is empty for a refusal."""

    world: str
    reason: str = ""


def choose(facts: HostFacts, target: Sequence[str]) -> Choice:
    # make installs the missing modules afterwards.
    obstacles = problems(replace(facts, missing_modules=()))
    if not obstacles:
        return Choice("real")
    match target:
        case ["drill", name] if name != _DRILL_OF_DEMO:
            return _refusal(f"The drill {name} needs real machines", obstacles)
        case ["machines"]:
            return _refusal("This needs real machines", obstacles)
    if also_light := light_problems(facts):
        return Choice("", _listed("This host can run no local cluster", also_light))
    cause = obstacles[0].rpartition(": ")[0]
    return Choice("light", f"{cause}, so real machines cannot run here, and the demo runs instead.")


def _refusal(need: str, obstacles: Sequence[str]) -> Choice:
    listed = _listed(f"{need}, which this host cannot run", obstacles)
    return Choice("", f"{listed}\n{_WAY_TO_MACHINES} Without them, `make drill` runs a demo.")


def _listed(heading: str, obstacles: Sequence[str]) -> str:
    return "\n  - ".join([f"{heading}:", *obstacles])


def main() -> int:
    try:
        choice = choose(probe(), sys.argv[1:])
    except WorldError as error:
        choice = Choice("", str(error))
    if choice.reason:
        print(choice.reason, file=sys.stderr)
    if choice.world:
        print(choice.world)
    return 0 if choice.world else 1


if __name__ == "__main__":
    sys.exit(main())
