"""Regrow's versions and their order, and the parser for the versions of other programs.

The commit of a release has a plain version, such as `1.2.0`, because PyPI accepts no other. Each
later commit adds its time in UTC and its id: `1.2.0+20261226124700.g775bba15`. Releases up to 0.3.0
have that form too.

The build of a wheel runs this file, so it imports no other package.
"""

from __future__ import annotations

import re
import subprocess
from datetime import UTC, datetime
from functools import cache
from pathlib import Path

from regrow import PROJECT

RELEASE = "0.5.0"
VERSION_VARIABLE = "REGROW_VERSION"
"""The functions' variable with the version that was deployed."""
DOWNGRADE_VARIABLE = "REGROW_ALLOW_DOWNGRADE"
"""With `yes`, each way to deploy may replace a newer version."""
KUBERNETES_VERSION = re.compile(r"1(\.(0|[1-9][0-9]{0,2})){1,2}")
"""What a user may name: 1.36.3, or 1.36 for the newest of that series."""
_UNKNOWN_COMMIT = f"{RELEASE}+unknown"
_VERSION = re.compile(r"(?P<release>\d{1,9}(?:\.\d{1,9})+)(?:\+(?P<time>\d{14})\b)?")


@cache
def own_version() -> str:
    """Return the version of the running code, in a checkout or in an installed package."""
    return version_of(PROJECT)


def version_of(source: Path) -> str:
    """Return the version of the code in this folder. It ends in `.modified` after local changes.

    Without git's history, only the release is known.
    """
    is_packaged = source.parts[-2:] == ("regrow", "project")
    if is_packaged:
        # This import is slow, and `regrow --help` does not need it.
        from importlib import metadata

        return metadata.version("regrow")
    if not (source / ".git").exists():
        return _UNKNOWN_COMMIT
    try:
        last = _git(source, "log", "-1", "--no-show-signature", "--format=%ct %H %s")
        changed = _git(source, "status", "--porcelain", "-uno", "--", ".")
    except OSError, subprocess.CalledProcessError:
        return _UNKNOWN_COMMIT
    seconds, commit, subject = last.rstrip("\n").split(" ", 2)
    if subject == release_subject(RELEASE) and not changed:
        return RELEASE
    time = datetime.fromtimestamp(int(seconds), UTC)
    return f"{RELEASE}+{time:%Y%m%d%H%M%S}.g{commit[:8]}{'.modified' if changed else ''}"


def release_subject(version: str) -> str:
    """Return the subject of a release's commit. A checkout may lack the tag, but never this."""
    return f"Release {version}"


def numbers_of(text: str) -> tuple[int, ...]:
    """Return (1, 36, 3) for v1.36.3-eks-1, and an empty tuple for a text without a version."""
    found = _VERSION.search(text)
    return tuple(map(int, found["release"].split("."))) if found else ()


def is_older(version: str, than: str) -> bool:
    """Compare releases, and then the times of commits. The answer is no if the order is unknown."""
    one, other = _VERSION.match(version), _VERSION.match(than)
    if not one or not other:
        return False
    if numbers_of(version) != numbers_of(than):
        return numbers_of(version) < numbers_of(than)
    # A plain version comes before each commit that follows its release.
    time = "0" if version == one["release"] else one["time"]
    return bool(time and other["time"] and time < other["time"])


def other_version(installed: str) -> str:
    """Return a sentence with both versions, or nothing if this command has the installed one."""
    if installed == own_version():
        return ""
    theirs = f"the version {installed}" if installed else "an earlier version"
    return f"The functions have {theirs}. This command has the version {own_version()}."


def _git(folder: Path, *arguments: str) -> str:
    command = ["git", "--no-optional-locks", *arguments]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, check=True).stdout
