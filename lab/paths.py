"""The directories of worlds and machines on the host, and their locks.

A world or a machine runs as long as a process holds the lock in its directory. The kernel releases
the lock when the last process that holds it ends. So the lock is right even after a crash.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import re
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

DEFAULT_STATE = Path("/var/lib/regrow")
WORLD_NAME = re.compile(r"[a-z0-9-]{1,20}")
CHECKOUT = Path(__file__).resolve().parents[1]
SHELL_PROGRAMS = CHECKOUT / "lab" / "shell"
"""The first folder in the PATH of `regrow local shell`."""
PROGRAMS = "/opt/regrow/bin"
"""The directory of the programs inside each machine. The host can keep them in any directory."""
ALL_PROGRAMS = "/opt/lab"
"""A machine of a plain image has the programs here too, with the tools for etcd, for drills."""
SERVICE_IMAGES = "service-images"
"""The folder beside the programs with the images that Services need. Most worlds have none."""

VERSION_TAG = "regrow:kubernetes-version"
CURRENT_HEADER = "X-Local-Current"
"""The local AWS answers a request with this header without lag."""
CODE_TAG = "regrow:local-checkout"
PROGRAMS_TAG = "regrow:local-programs"
"""The tags of machine images.

The first tag has the version of Kubernetes. The others exist only on local images. They can name
another checkout of Regrow, and another directory with the programs of Kubernetes.
"""
PLAIN_TAG = "regrow:local-plain"
"""A local image with this tag has none of Regrow's files, and no tools for etcd in its PATH."""
SYSTEM_TAG = "regrow:local-system"
"""A local image with this tag is a stock image that boots the value as `MachineSpec.system`."""


class WorldError(Exception):
    """A problem with a world that the user can fix. The text says how."""


def state_directory() -> Path:
    """Return the directory with the state of all worlds. The variable REGROW_STATE can set it."""
    directory = os.environ.get("REGROW_STATE") or DEFAULT_STATE
    return Path(directory).absolute()


def has_services(programs: str | Path | None) -> bool:
    """Return whether machines with the programs in this directory run real Services."""
    return bool(programs and Path(programs, SERVICE_IMAGES).is_dir())


def group_suffix(state: Path) -> str:
    """Return the suffix for the names of all control groups of this state directory.

    Worlds in different state directories may have the same name, but they share the host's control
    groups.
    """
    if state == DEFAULT_STATE:
        return ""
    digest = hashlib.sha256(os.fsencode(state)).hexdigest()
    return f"@{digest[:8]}"


@dataclass(frozen=True)
class MachinePaths:
    """The directory of one machine. Its disk and its log stay when the machine stops."""

    directory: Path

    @property
    def lock(self) -> Path:
        return self.directory / "lock"

    @property
    def pid(self) -> Path:
        """The file with the process ID of the machine's first process.

        The ID is valid in the process namespace of the world. The file exists only while the
        machine runs.
        """
        return self.directory / "pid"

    @property
    def settings(self) -> Path:
        return self.directory / "machine.json"

    @property
    def root(self) -> Path:
        """The mount point of the machine's root file system. It is empty outside the machine."""
        return self.directory / "root"

    @property
    def disk(self) -> Path:
        return self.directory / "disk"

    @property
    def written(self) -> Path:
        """The directory with the files that the machine has changed in its root file system."""
        return self.disk / "root"

    @property
    def storage(self) -> Path:
        """The directory with the volumes of the machine's world."""
        return self.directory.parents[1] / "storage"

    @property
    def log(self) -> Path:
        """The directory that the machine sees as /var/log."""
        return self.directory / "log"

    @property
    def console(self) -> Path:
        """The file with the output of the firmware, the init process and cloud-init."""
        return self.log / "boot.log"


@dataclass(frozen=True)
class WorldPaths:
    """The directory of one world."""

    state: Path
    name: str

    @classmethod
    def of(cls, name: str, state: Path | None = None) -> WorldPaths:
        """Return the paths of the world with this name, whether or not the world exists.

        Raise WorldError if the name is invalid.
        """
        if not WORLD_NAME.fullmatch(name):
            raise WorldError(f"{name!r} cannot name a world: use 1 to 20 of a-z, 0-9 and '-'.")
        return cls(state or state_directory(), name)

    @classmethod
    def every(cls, state: Path) -> Iterator[WorldPaths]:
        """Yield each world that has a directory in `state`, whether or not the world runs."""
        for entry in _entries(state / "worlds"):
            if WORLD_NAME.fullmatch(entry.name):
                yield cls(state, entry.name)

    @property
    def directory(self) -> Path:
        return self.state / "worlds" / self.name

    @property
    def group(self) -> str:
        """The name of the world's control group, which is unique on this host."""
        return self.name + group_suffix(self.state)

    @property
    def lock(self) -> Path:
        return self.directory / "lock"

    @property
    def pid(self) -> Path:
        """The file with the ID that the world's first process has on the host."""
        return self.directory / "pid"

    @property
    def settings(self) -> Path:
        return self.directory / "world.json"

    @property
    def log(self) -> Path:
        return self.directory / "log"

    @property
    def registers_at_once(self) -> Path:
        """While this file exists, new targets of load balancers have no registration delay."""
        return self.directory / "registers-at-once"

    @property
    def storage(self) -> Path:
        """The directory with a folder for each volume. All machines of the world can reach it."""
        return self.directory / "storage"

    def admin_kubeconfig(self, cluster: str) -> Path:
        """Return the path for the host's copy of this cluster's admin kubeconfig."""
        return self.directory / f"{cluster}.conf"

    def machine(self, instance_id: str) -> MachinePaths:
        """Return the paths of one machine. Raise WorldError if the instance id is invalid."""
        if not re.fullmatch(r"[a-zA-Z0-9-]{1,40}", instance_id):
            raise WorldError(
                f"{instance_id!r} cannot name a machine: an instance id looks like "
                "i-0123456789abcdef0."
            )
        return MachinePaths(self.directory / "machines" / instance_id)

    def machines(self) -> Iterator[tuple[str, MachinePaths]]:
        """Yield the instance id and the paths of each machine that has a directory."""
        for entry in _entries(self.directory / "machines"):
            yield entry.name, MachinePaths(entry)


def _entries(directory: Path) -> list[Path]:
    """Return the sorted entries of the directory, or an empty list if it does not exist."""
    try:
        return sorted(directory.iterdir()) if directory.is_dir() else []
    except FileNotFoundError:
        # A clean-up has just removed the directory.
        return []


def take_lock(path: Path, within_s: float = 0.0) -> int | None:
    """Return a file descriptor that holds the lock, or None if another process holds it.

    Wait up to `within_s` seconds for the other process to release the lock.

    Child processes can inherit the descriptor. The lock then lasts until all of them have ended.
    """
    deadline = time.monotonic() + within_s
    while True:
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        except FileNotFoundError:
            # A clean-up has just removed the directory.
            continue
        except FileExistsError as error:
            # `mkdir` also raises this if the directory is removed right after it was found.
            found = Path(error.filename)
            if found.is_file() or found.is_symlink():
                raise
            continue
        except PermissionError as error:
            raise WorldError(f"Only root may use {path.parent}. Run this with sudo.") from error
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(descriptor)
            if time.monotonic() >= deadline:
                return None
            time.sleep(0.02)
            continue
        # A clean-up can also remove the file between `open` and `flock`. The lock of a removed file
        # protects nothing, so try again.
        if _is_file_at(path, descriptor):
            return descriptor
        os.close(descriptor)


def is_up(paths: WorldPaths) -> bool:
    """Return whether the world's lock is held, as it is while the world starts or runs."""
    if not paths.lock.exists():
        return False
    lock = take_lock(paths.lock)
    if lock is None:
        return True
    os.close(lock)
    return False


def _is_file_at(path: Path, descriptor: int) -> bool:
    """Return whether the path still leads to the open file."""
    try:
        return os.path.samestat(os.fstat(descriptor), path.stat())
    except FileNotFoundError:
        return False
