"""Read the parts of the tests from suites.toml, and find the files on which each depends.

This module needs no packages, because the workflow lists the parts before it installs any.
"""

from __future__ import annotations

import subprocess
import tomllib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from lab.versions import OFFERED

CHECKOUT = Path(__file__).resolve().parents[1]
TIERS = ("test", "ci", "release", "all")
LIGHT_DRILLS = "tests/light/test_drills.py"
HELPERS = (
    "tests/conftest.py",
    "tests/offline/",
    "tests/speed.py",
    "tests/e2e/",
    "tests/faults/comparison/scenes.py",
    "tests/lab/local/worlds/",
)
"""The tests on clusters import these."""
NOT_CODE = (
    *(".ci/", ".github/", ".gitignore", "LICENSE", "docs/", "mkdocs.yml", "tests/"),
    *("tools/bench/figures.json", "requirements-docs.txt", "requirements-mutation.txt"),
)
"""Neither these files nor pages can change what happens in a cluster."""
_STOP_WORLD = 'python -m regrow local down --world $world 2>&1 | grep -v "is not up" || true'


@dataclass(frozen=True)
class Part:
    """One entry of suites.toml, which explains the fields. `kubernetes` is a minor version."""

    name: str
    run: str
    tier: str = "all"
    world: str = ""
    needs: Sequence[str] = ()
    subjects: Sequence[str] = ()
    folders: Sequence[str] = ()
    versions: str = ""
    group: str = ""
    kubernetes: str = ""

    def __str__(self) -> str:
        return f"{self.name} on Kubernetes {self.kubernetes}" if self.kubernetes else self.name

    def is_in(self, tier: str) -> bool:
        return self.tier in TIERS[: TIERS.index(tier) + 1]

    @property
    def prerequisites(self) -> list[str]:
        """Return the make targets that check the host and build the part's programs."""
        if self.world != "real":
            return ["venv", *self.needs]
        return ["machines", "venv" if self.versions == "own" else "programs", *self.needs]

    @property
    def script(self) -> str:
        if "$world" not in self.run:
            return self.run
        # The logs of a failed drill have the name of its world, which has at most 15 characters.
        world = self.name.removeprefix("drill-").replace("_", "-")[:15]
        return f"world={world}\ntrap '{_STOP_WORLD}' EXIT\ntrap 'exit 130' INT TERM\n{self.run}"


def _part(name: str, fields: dict[str, Any]) -> Part:
    if not name.startswith("drill-"):
        return Part(name, **fields)
    drill = name.removeprefix("drill-")
    if fields.get("world") == "light":
        run = f"pytest --capture=no {LIGHT_DRILLS}::test_{drill.replace('-', '_')}"
        return Part(name, **{"run": run, "folders": ["tests/light/"]} | fields)
    run = f"python -m regrow local drill {drill} --world $world"
    return Part(name, **{"run": run, "world": "real"} | fields)


_FILE = tomllib.loads((CHECKOUT / "tests/suites.toml").read_text())
SUBJECTS: dict[str, list[str]] = _FILE["subjects"]
PARTS = {name: _part(name, fields) for name, fields in _FILE["parts"].items()}


def of_tier(tier: str) -> list[Part]:
    """Return the parts of this tier and of those before it."""
    return [part for part in PARTS.values() if part.is_in(tier)]


def named(names: Iterable[str]) -> list[Part]:
    """Return the parts with these names, groups or tiers. `drill-NAME` may name any drill."""
    found: dict[str, Part] = {}
    for name in names:
        parts = [part for part in PARTS.values() if name in (part.name, part.group, part.tier)]
        if not parts and not name.startswith("drill-"):
            raise LookupError(f"There is no part {name}. tests/suites.toml lists them.")
        found |= {part.name: part for part in parts or [_part(name, {"tier": "by-name"})]}
    return list(found.values())


def on_versions(parts: Sequence[Part], versions: Sequence[str]) -> list[Part]:
    """Give each part the first version of Kubernetes, and repeat some on the other versions."""
    first, *others = versions
    repeated = [part for part in parts if part.versions == "each"]
    return [
        *(_on_version(part, first) for part in parts),
        *(_on_version(part, other) for other in others for part in repeated),
    ]


def _on_version(part: Part, version: str) -> Part:
    """Give the part this version, if it uses one. All but the default are in the tier "all"."""
    if part.versions == "each" or (part.world == "real" and part.versions != "own"):
        tier = part.tier if version == OFFERED[0].minor else "all"
        return replace(part, kubernetes=version, tier=tier)
    return part


def checkout_files() -> list[str]:
    """Return the files that git has or would add."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    names = subprocess.check_output(command, cwd=CHECKOUT, text=True).split("\0")
    return sorted(set(names) - {"", "tests/passed.json"})


def can_change_result(part: Part, file: str) -> bool:
    """Return whether the part may end differently after a change of this file."""
    if not part.world or _reads(part, file):
        return True
    return not file.startswith(NOT_CODE) and not file.endswith(".md")


def voids_pass(part: Part, file: str) -> bool:
    """Return whether a release needs a new pass of the part after a change of this file."""
    if part.tier != "all":
        return can_change_result(part, file)
    folders = [folder for subject in part.subjects for folder in SUBJECTS[subject]]
    return file.startswith(tuple(folders)) or _reads(part, file)


def _reads(part: Part, file: str) -> bool:
    is_helper = file.startswith(HELPERS) and not Path(file).name.startswith("test_")
    return file.startswith(tuple(part.folders)) or (is_helper and "pytest" in part.run)
