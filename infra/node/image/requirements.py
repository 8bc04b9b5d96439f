"""The requirements that a machine must meet before it can become a Node.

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

from ..base.failures import NodeError
from ..base.machine import Image, replace_file, run, search_path

PROC = Path("/proc")
FSTAB = Path("/etc/fstab")
PROGRAMS = ("containerd", "kubelet", "kubeadm", "kubectl")
ETCD_PROGRAMS = ("etcdctl", "etcdutl")
COMMAND_S = 60.0


class Requirement(Protocol):
    """Something that a machine needs, with a check and a correction.

    Messages put `name` and the result of `problem` together, as in "kubeadm is not installed". So a
    problem usually begins with a verb.
    """

    @property
    def name(self) -> str: ...

    @property
    def fix(self) -> str:
        """The advice that tells the operator how to meet this requirement."""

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
    """A program that must be installed. This requirement only checks, and cannot install it."""

    name: str
    fix: str = "run prepare.py on this machine, or make its image with it"

    def problem(self) -> str | None:
        if shutil.which(self.name, path=search_path()):
            return None
        return "is not installed"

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
        """The setting's file, such as /proc/sys/net/ipv4/ip_forward."""
        relative_path = self.name.replace(".", "/")
        return PROC / "sys" / relative_path

    def problem(self) -> str | None:
        try:
            value = self.path.read_text().strip()
        except OSError:
            if self.module:
                return f"is unknown to the kernel without its module {self.module}"
            return "is unknown"
        if value == self.value:
            return None
        return f"is {value}"

    def fix_it(self) -> None:
        """Load the module if needed, and set the value in the running kernel only."""
        if self.module and not self.path.exists():
            run(["modprobe", self.module], timeout_s=COMMAND_S)
        try:
            self.path.write_text(self.value)
        except OSError as problem:
            raise NodeError(f"{self.name} cannot be set: {problem}") from problem


@dataclass(frozen=True)
class NoSwap:
    """Swap must be off, unless the image lets the kubelet run with it."""

    name: str = "swap"
    fix: str = (
        "swapoff --all, and remove swap from /etc/fstab; or failSwapOn: false in kubelet_config "
        "of image.json"
    )

    def problem(self) -> str | None:
        lines = (PROC / "swaps").read_text().splitlines()
        # The first line is a heading.
        areas = [line.split()[0] for line in lines[1:]]
        names = ", ".join(areas)
        return f"is on: {names}" if names else None

    def fix_it(self) -> None:
        """Turn swap off now, and comment it out in /etc/fstab for later boots."""
        run(["swapoff", "--all"], timeout_s=COMMAND_S)
        if FSTAB.exists():
            lines = map(_without_swap, FSTAB.read_text().splitlines())
            text = "\n".join([*lines, ""])
            replace_file(FSTAB, text)


def _without_swap(line: str) -> str:
    """Return the line of /etc/fstab, as a comment if it mounts swap."""
    columns = line.split()
    is_swap = columns[2:3] == ["swap"]
    if is_swap and not line.startswith("#"):
        return f"# {line}"
    return line


CGROUP_V2 = Given(
    "cgroup v2",
    (Path("/sys/fs/cgroup/cgroup.controllers"),),
    "take an image of a newer system; or failCgroupV1: false in kubelet_config of image.json",
)
IP_FORWARD = KernelSetting("net.ipv4.ip_forward", "1")


def at_boot(role: str, image: Image) -> tuple[Requirement, ...]:
    """Return the requirements that each boot checks. A control plane also needs etcd's tools."""
    programs = PROGRAMS + (ETCD_PROGRAMS if role == "control-plane" else ())
    required_programs = map(Program, programs)
    return (*required_programs, *of_the_kernel(image))


def of_the_kernel(image: Image) -> tuple[Requirement, ...]:
    """Return the requirements of the kernel.

    Swap is allowed if the image lets the kubelet run with it. The same holds for cgroup v1.
    """
    requirements: list[Requirement] = [IP_FORWARD]
    if image.kubelet_config.get("failSwapOn", True):
        requirements.append(NoSwap())
    if image.kubelet_config.get("failCgroupV1", True):
        requirements.append(CGROUP_V2)
    return tuple(requirements)


def require_all(requirements: Iterable[Requirement]) -> None:
    """Raise a NodeError that names everything that is wrong, each with its fix.

    This only checks. It corrects nothing.
    """
    wrong = []
    for requirement in requirements:
        problem = requirement.problem()
        if problem:
            wrong.append(f"{requirement.name} {problem} ({requirement.fix})")
    if wrong:
        raise NodeError(f"this machine cannot become a Node: {'; '.join(wrong)}")
