"""The control groups (cgroups) of worlds and machines, in both versions.

Each machine has the group `regrow/<world>/<machine>`. Version 1 has a tree for each controller, and
a process must enter all of them. Version 2 has one tree. There, a group that passes controllers on
to its children cannot hold processes.

The directories of the groups stay when the processes of a world have ended. The next command
removes the groups of dead worlds.
"""

from __future__ import annotations

import errno
import os
import signal
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

TOP = "regrow"
_FOR_KUBELETS = frozenset({"cpu", "cpuset", "hugetlb", "io", "memory", "pids"})
LEAF = "init.scope"
"""The child group for a machine's own processes in version 2. Its pods have other child groups.

With any other name, a machine's systemd would take this group as the root of its tree.
"""


class CgroupError(Exception):
    """The host's control groups do not do what a machine needs."""


@dataclass(frozen=True)
class Hierarchy:
    """One tree of control groups, and the directory where it is mounted."""

    mount: Path
    controllers: str
    """The controllers as the kernel lists them, such as `cpu,cpuacct`. Empty in version 2."""

    @property
    def unified(self) -> bool:
        """Whether this is the single tree of version 2."""
        return not self.controllers


def hierarchies() -> tuple[Hierarchy, ...]:
    """Return the trees under /sys/fs/cgroup: one of version 2, or all of version 1.

    Raises CgroupError if no tree is mounted.
    """
    # Each line has the form ID:CONTROLLERS:PATH.
    own_groups = Path("/proc/self/cgroup").read_text().splitlines()
    names = [line.split(":", 2)[1] for line in own_groups]
    trees: dict[str, Hierarchy] = {}
    mounts = Path("/proc/self/mountinfo").read_text().splitlines()
    for line in mounts:
        mount_fields, _, file_system = line.partition(" - ")
        mount = Path(mount_fields.split()[4])
        kind, _, options = file_system.split()
        if kind == "cgroup2" and mount == Path("/sys/fs/cgroup"):
            return (Hierarchy(mount, ""),)
        if kind != "cgroup":
            continue
        mounted_controllers = set(options.split(","))
        for name in names:
            if name and mounted_controllers.issuperset(name.split(",")):
                trees.setdefault(name, Hierarchy(mount, name))
    if not trees:
        raise CgroupError(
            "No control groups are mounted under /sys/fs/cgroup: mount them, or boot with systemd."
        )
    return tuple(trees.values())


@dataclass(frozen=True)
class Cgroup:
    """A control group, which has the same name in every hierarchy."""

    name: str
    trees: tuple[Hierarchy, ...]

    @classmethod
    def of(cls, *names: str) -> Cgroup:
        """Return the group with these names below `TOP`, without creating it.

        For example, `Cgroup.of("world", "i-0abc")` is the group `regrow/world/i-0abc`.
        """
        path = "/".join((TOP, *names))
        return cls(path, hierarchies())

    def _directories(self) -> Iterator[tuple[Hierarchy, Path]]:
        """Yield each tree with this group's directory in it."""
        for tree in self.trees:
            yield tree, tree.mount / self.name

    def create(self, within_s: float = 5.0) -> None:
        """Create the group and its parents in every tree. They may already exist.

        Retry for a while, because a clean-up can remove `TOP` as long as it is empty.
        """
        deadline = time.monotonic() + within_s
        while True:
            try:
                return self._make_directories()
            except OSError as error:
                is_removed = error.errno in (errno.ENOENT, errno.EEXIST, errno.ENODEV)
                if not is_removed or time.monotonic() > deadline:
                    raise

    def _make_directories(self) -> None:
        """In version 2, each parent passes its controllers on, so that the group can use them."""
        for tree, directory in self._directories():
            relative_path = directory.relative_to(tree.mount)
            for parent in reversed(relative_path.parents):
                _make(tree, tree.mount / parent)
                if tree.unified:
                    hand_on_controllers(tree.mount / parent)
            _make(tree, directory)

    def set_cpu_weight(self, times: int) -> None:
        """Give the group this multiple of the default weight, which counts when CPU is short."""
        for tree, directory in self._directories():
            name, default = ("cpu.weight", 100) if tree.unified else ("cpu.shares", 1024)
            # Only a tree with the CPU controller has the file.
            if (directory / name).exists():
                (directory / name).write_text(str(times * default))

    def enter(self) -> None:
        """Put this process into the group."""
        for _, directory in self._directories():
            (directory / "cgroup.procs").write_text("0")

    def leave(self) -> None:
        """Move this process to the root group of each tree.

        A group cannot be removed while a process is in it.
        """
        for tree in self.trees:
            (tree.mount / "cgroup.procs").write_text("0")

    def entering(self, *, settled: bool = False) -> str:
        """Return shell commands that put the shell into the group.

        `settled` says that the group passes its controllers on to its children. In version 2, the
        shell must then enter the child group `LEAF`.
        """
        commands = []
        for tree, directory in self._directories():
            needs_leaf = settled and tree.unified
            group = directory / LEAF if needs_leaf else directory
            commands.append(f"echo 0 > '{group}/cgroup.procs';")
        return " ".join(commands)

    def freeze(self, within_s: float = 30.0) -> None:
        """Stop all processes in the group, which do not notice it. Return when all have stopped.

        A process that waits for a disk stops only when the disk has answered. If that takes longer
        than `within_s`, the group is thawed again and CgroupError is raised.
        """
        self._switch("FROZEN", "1")
        deadline = time.monotonic() + within_s
        while not self.is_frozen():
            if time.monotonic() > deadline:
                self.thaw()
                raise CgroupError(
                    f"The processes of {self.name} did not freeze within {within_s:g} s."
                )
            time.sleep(0.01)

    def thaw(self) -> None:
        """Let the processes of a frozen group continue."""
        self._switch("THAWED", "0")

    def thaw_all(self) -> None:
        """Thaw the group and all groups below it.

        In version 1, frozen processes do not even react to SIGKILL.
        """
        for tree, directory in self._directories():
            for subgroup in _deepest_first(directory):
                name = str(subgroup.relative_to(tree.mount))
                Cgroup(name, (tree,)).thaw()

    def _switch(self, version_1: str, version_2: str) -> None:
        """Freeze or thaw the group. A group that is gone is skipped.

        `version_1` is the text for `freezer.state`, and `version_2` is the text for
        `cgroup.freeze`.
        """
        for tree, directory in self._directories():
            if tree.unified:
                _write_if_exists(directory / "cgroup.freeze", version_2)
            elif tree.controllers == "freezer":
                _write_if_exists(directory / "freezer.state", version_1)

    def is_frozen(self) -> bool:
        """Return whether freezing has finished. Raise CgroupError if the host has no freezer."""
        for tree, directory in self._directories():
            if tree.unified:
                events = (directory / "cgroup.events").read_text()
                return "frozen 1" in events
            if tree.controllers == "freezer":
                state = (directory / "freezer.state").read_text()
                return state.strip() == "FROZEN"
        raise CgroupError("The host has no freezer control group, so a machine cannot be frozen.")

    def pids(self) -> frozenset[int]:
        """Return the processes in the group and below it.

        Only processes in the process namespace of the caller are included.
        """
        pids: set[int] = set()
        for _, directory in self._directories():
            for subgroup in _deepest_first(directory):
                pids.update(_pids_in(subgroup))
        return frozenset(pids - {0})

    def kill(self, within_s: float = 10.0) -> None:
        """Send SIGKILL to every process of the group until none is left.

        Frozen processes are thawed, so that the signal reaches them. Raises CgroupError if a
        process still exists after `within_s`.
        """
        deadline = time.monotonic() + within_s
        while pids := self.pids():
            for pid in pids:
                _kill(pid)
            self.thaw_all()
            if time.monotonic() > deadline:
                raise CgroupError(
                    f"Processes {sorted(pids)} in {self.name} survive SIGKILL; they hang in the "
                    "kernel."
                )
            time.sleep(0.02)

    def remove(self, within_s: float = 5.0) -> None:
        """Remove the directories of the group, the deepest first.

        Retry for a while, because a killed process can keep its group busy for a moment. Raises
        CgroupError if a directory is still in use after `within_s`.
        """
        deadline = time.monotonic() + within_s
        for _, directory in self._directories():
            while busy := [group for group in _deepest_first(directory) if not _try_remove(group)]:
                if time.monotonic() > deadline:
                    raise CgroupError(f"Cannot remove {busy[0]}: it is still in use.")
                time.sleep(0.02)


def groups_of_worlds() -> frozenset[str]:
    """Return the names of the groups of all worlds, whether these run or not."""
    tops = [tree.mount / TOP for tree in hierarchies()]
    entries: list[Path] = []
    for top in tops:
        with suppress(FileNotFoundError):
            entries.extend(top.iterdir())
    return frozenset(entry.name for entry in entries if entry.is_dir())


def remove_top_if_empty() -> None:
    """Remove the parent group of all worlds if it is empty."""
    for tree in hierarchies():
        try:
            (tree.mount / TOP).rmdir()
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.EBUSY, errno.ENOTEMPTY):
                raise


def hand_on_controllers(directory: Path) -> None:
    """Pass the controllers that a kubelet needs on to the children of a group (version 2).

    Controllers that the group itself lacks are left out. Raises CgroupError if the group holds
    processes.
    """
    available = (directory / "cgroup.controllers").read_text().split()
    passed_on = directory / "cgroup.subtree_control"
    needed = _FOR_KUBELETS.intersection(available)
    already_passed_on = passed_on.read_text().split()
    missing = needed.difference(already_passed_on)
    try:
        additions = " ".join(f"+{name}" for name in sorted(missing))
        passed_on.write_text(additions)
    except OSError as error:
        if error.errno != errno.EBUSY:
            raise
        raise CgroupError(
            f"{directory} holds processes and so cannot have groups for machines below it: "
            "move them into a child group first (inside a container: the entry point's task)."
        ) from error


def _make(tree: Hierarchy, directory: Path) -> None:
    """Create one group in one tree, ready for processes to enter."""
    directory.mkdir(exist_ok=True)
    has_cpuset = "cpuset" in tree.controllers.split(",")
    if directory == tree.mount or not has_cpuset:
        return
    # These files are empty in a new group, and then no process can enter it. Copy them from the
    # parent group.
    for name in ("cpuset.cpus", "cpuset.mems"):
        setting = directory / name
        if not setting.read_text().strip():
            inherited = (directory.parent / name).read_text()
            setting.write_text(inherited)


def _deepest_first(directory: Path) -> Iterator[Path]:
    """Yield a group's directory and all below it, each child before its parent."""
    for path, _, _ in os.walk(directory, topdown=False):
        yield Path(path)


def _pids_in(group: Path) -> list[int]:
    """Return the processes directly in a group. A group that is gone has none."""
    try:
        listed = (group / "cgroup.procs").read_text()
        return [int(pid) for pid in listed.split()]
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.ENODEV, errno.EOPNOTSUPP):
            raise
        return []


def _try_remove(directory: Path) -> bool:
    """Remove an empty group. Return False if a process or a child group still keeps it busy."""
    try:
        directory.rmdir()
    except FileNotFoundError:
        return True
    except OSError as error:
        if error.errno not in (errno.EBUSY, errno.ENOTEMPTY):
            raise
        return False
    return True


def _write_if_exists(path: Path, text: str) -> None:
    """Write to a file of a group. It is not an error if the group is gone."""
    try:
        path.write_text(text)
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.ENODEV):
            raise


def _kill(pid: int) -> None:
    """Send SIGKILL. It is not an error if the process has already ended."""
    try:
        os.kill(pid, signal.SIGKILL)
    except ProcessLookupError:
        return
