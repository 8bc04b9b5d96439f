"""Fetch AWS's session-manager-plugin from conda-forge, for the tunnel of `regrow connect`."""

from __future__ import annotations

from pathlib import Path

from lab.building.cache import cache_root, digest, make_once
from lab.building.prebuilt import Package, fetch
from lab.progress import Progress

PACKAGE = Package(
    "aws-session-manager-plugin",
    "1.2.398.0",
    "ha8f183a_0",
    "4972c750d3668b814677498b802add545d90fd27033c70e616051f1a4387317a",
    ("bin/session-manager-plugin",),
    archive="tar.bz2",
)


_AS_TODAY = """#!/bin/sh
[ "$1" = --version ] && exec echo 1.2.764.0
[ "$1" = AWS_SSM_START_SESSION_RESPONSE ] || exec echo "the token is on the command line"
shift
exec "${0%/*}/old/session-manager-plugin" "$AWS_SSM_START_SESSION_RESPONSE" "$@"
"""
"""conda-forge has only an old version. This gives it the command line of a current one."""


def ensure(progress: Progress | None = None) -> Path:
    """Return the directory with the program. Its folder `old` has the plugin as it is."""

    def make(directory: Path) -> None:
        (directory / "old").mkdir()
        fetch([PACKAGE], directory / "old")
        (directory / "session-manager-plugin").write_text(_AS_TODAY)
        (directory / "session-manager-plugin").chmod(0o755)

    name = f"session-manager-{digest(PACKAGE.sha256, _AS_TODAY)}"
    return make_once(cache_root() / "programs" / name, make, progress or Progress())
