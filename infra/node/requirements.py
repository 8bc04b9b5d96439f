"""What a machine needs before it can become a Node.

Each requirement knows its current state and its fix. Those of `at_boot` take a few milliseconds and
need no other program. Without them, kubeadm or the kubelet would fail later with a less clear
message. `prepare_image` has all others, and prepares a stock machine.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from .failures import NodeError
from .machine import Image, replace_file, run, search_path

PROC = Path("/proc")
FSTAB = Path("/etc/fstab")
PROGRAMS = ("containerd", "kubelet", "kubeadm", "kubectl")
ETCD_PROGRAMS = ("etcdctl", "etcdutl")
COMMAND_S = 60.0


class Requirement(Protocol):
    @property
    def name(self) -> str: ...

    @property
    def fix(self) -> str:
        """What the operator can do about it."""

    def problem(self) -> str | None:
        """The current state if it is wrong, or None."""

    def fix_it(self) -> None:
        """Correct the state, or raise NodeError."""


@dataclass(frozen=True)
class Given:
    """Something that Regrow cannot install. It is there if one of `paths` exists."""

    name: str
    paths: tuple[Path, ...]
    fix: str

    def problem(self) -> str | None:
        if any(path.exists() for path in self.paths):
            return None
        return f"there is no {self.paths[0]}"

    def fix_it(self) -> None:
        raise NodeError(self.fix)


@dataclass(frozen=True)
class Program:
    name: str
    fix: str = "run prepare.py on this machine, or make its image with it"

    def problem(self) -> str | None:
        return None if shutil.which(self.name, path=search_path()) else "is not installed"

    def fix_it(self) -> None:
        raise NodeError(self.fix)


@dataclass(frozen=True)
class KernelSetting:
    """A setting of the kernel. If `module` is given, the setting exists only with that module."""

    name: str
    value: str
    module: str = ""

    @property
    def fix(self) -> str:
        return f"sysctl --write {self.name}={self.value}, and the same in /etc/sysctl.d"

    @property
    def path(self) -> Path:
        return PROC / "sys" / self.name.replace(".", "/")

    def problem(self) -> str | None:
        try:
            value = self.path.read_text().strip()
        except OSError:
            if self.module:
                return f"is unknown to the kernel without its module {self.module}"
            return "is unknown"
        return None if value == self.value else f"is {value}"

    def fix_it(self) -> None:
        if self.module and not self.path.exists():
            run(["modprobe", self.module], timeout_s=COMMAND_S)
        try:
            self.path.write_text(self.value)
        except OSError as problem:
            raise NodeError(f"{self.name} cannot be set: {problem}") from problem


@dataclass(frozen=True)
class NoSwap:
    name: str = "swap"
    fix: str = (
        "swapoff --all, and remove swap from /etc/fstab; or failSwapOn: false in kubelet_config "
        "of image.json"
    )

    def problem(self) -> str | None:
        areas = (PROC / "swaps").read_text().splitlines()[1:]
        names = ", ".join(area.split()[0] for area in areas)
        return f"is on: {names}" if names else None

    def fix_it(self) -> None:
        run(["swapoff", "--all"], timeout_s=COMMAND_S)
        if FSTAB.exists():
            lines = map(_without_swap, FSTAB.read_text().splitlines())
            replace_file(FSTAB, "\n".join([*lines, ""]))


def _without_swap(line: str) -> str:
    """Return the line of /etc/fstab, as a comment if it mounts swap."""
    is_swap = line.split()[2:3] == ["swap"]
    return f"# {line}" if is_swap and line[0] != "#" else line


CGROUP_V2 = Given(
    "cgroup v2",
    (Path("/sys/fs/cgroup/cgroup.controllers"),),
    "take an image of a newer system; or failCgroupV1: false in kubelet_config of image.json",
)
IP_FORWARD = KernelSetting("net.ipv4.ip_forward", "1")


def at_boot(role: str, image: Image) -> tuple[Requirement, ...]:
    programs = PROGRAMS + (ETCD_PROGRAMS if role == "control-plane" else ())
    return (*map(Program, programs), *of_the_kernel(image))


def of_the_kernel(image: Image) -> tuple[Requirement, ...]:
    """Return the requirements of the kernel.

    Swap is allowed if the image lets the kubelet run with it.
    """
    requirements: list[Requirement] = [IP_FORWARD]
    if image.kubelet_config.get("failSwapOn", True):
        requirements.append(NoSwap())
    if image.kubelet_config.get("failCgroupV1", True):
        requirements.append(CGROUP_V2)
    return tuple(requirements)


def require_all(requirements: Iterable[Requirement]) -> None:
    """Raise a NodeError that names everything that is wrong, each with its fix."""
    wrong = [
        f"{requirement.name} {state} ({requirement.fix})"
        for requirement in requirements
        if (state := requirement.problem())
    ]
    if wrong:
        raise NodeError(f"this machine cannot become a Node: {'; '.join(wrong)}")
