"""The one folder in which a cluster's functions are built, whichever command builds them."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from functions.domain.objects.printable import quoted
from regrow import PROJECT
from regrow.basics.errors import DeploymentError, refuse_windows
from regrow.deploy.packaging.chalice_project import Project

CLUSTER_NAME = re.compile(r"[a-z][a-z0-9-]{0,27}")
"""A valid name of a cluster. It is also chalice's stage, and a part of each stack's name."""


def project_of(cluster: str, build: Path | None, source: Path = PROJECT) -> Project:
    """Return the cluster's chalice project, without creating anything.

    Its folder is `build`, if the user names one. Otherwise a checkout builds in its own folder, and
    an installed package in the cache. Raises DeploymentError if the cluster's name is invalid.
    """
    refuse_windows()
    refuse_invalid_name(cluster)
    is_checkout = (source / "pyproject.toml").exists()
    usual = (source / "build" if is_checkout else cache()) / "deploy" / cluster
    return Project((build or usual).resolve(), cluster)


def refuse_invalid_name(cluster: str) -> None:
    if not CLUSTER_NAME.fullmatch(cluster):
        raise DeploymentError(
            f"{quoted(cluster)} is not a valid cluster name: a lower-case letter, then up to 27 "
            "lower-case letters, digits or hyphens"
        )


def cache() -> Path:
    """Return the folder that keeps built packages: $REGROW_CACHE, or ~/.cache/regrow."""
    if configured := os.environ.get("REGROW_CACHE"):
        return Path(configured)
    return Path.home() / ".cache" / "regrow"


@contextmanager
def single_deployment(project: Project) -> Iterator[None]:
    """Allow only one run at a time in the project's folder. A second run gets DeploymentError.

    The lock is a file in that folder, so it does not stop a run from another folder or host.
    """
    import fcntl

    project.directory.mkdir(parents=True, exist_ok=True)
    with (project.directory / ".lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as busy:
            raise DeploymentError(
                f"another run works in {project.directory}; wait until it ends"
            ) from busy
        yield
