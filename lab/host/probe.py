"""Check whether this host can run a world, by trying the things that a world does.

`python -m lab.host.probe` prints the problems.
"""

import ctypes
import importlib.util
import os
import platform
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from lab.building import build
from lab.building.cache import cache_root
from lab.host.requirements import GIB, Disk, HostFacts, light_problems, problems
from lab.linux import inotify
from lab.paths import state_directory
from lab.versions import chosen

TOOLS = ("unshare", "nsenter", "mount", "umount", "setpriv")
MODULES = ("venv", "pip", "pyroute2")
NAMESPACES = ("--fork", "--pid", "--mount", "--net", "--uts", "--ipc", "--cgroup", "--mount-proc")
CONTROLLERS_V1 = frozenset(
    {"cpu", "cpuacct", "cpuset", "memory", "devices", "freezer", "blkio", "pids"}
)
CONTROLLERS_V2 = frozenset({"cpu", "cpuset", "memory", "io", "pids"})
CGROUPS = Path("/sys/fs/cgroup")
CONTROLLERS_FILE_V2 = CGROUPS / "cgroup.controllers"
MEMORY_FILE = Path("/proc/meminfo")
STATE_BYTES = 3 * GIB
CACHE_BYTES = 3 * GIB
CACHE_COMPILED_BYTES = 8 * GIB
"""The space that is needed to compile Kubernetes on this host."""
CACHE_BUILT_BYTES = 1 * GIB
# On cgroup v1, a control plane uses 21 inotify instances and a worker uses 8. There are three
# workers while one is replaced. On cgroup v2 each container uses one more, because inotify reports
# its out-of-memory events.
INOTIFY_INSTANCES_V1 = 48
INOTIFY_INSTANCES_V2 = 160

MOUNT_OVERLAY = """
cd "$1" && mkdir upper work root &&
mount -t overlay overlay -o lowerdir=/,upperdir=upper,workdir=work root
"""
# This asks netlink for a bridge and a veth pair (rtnetlink(7)), before pyroute2 is installed.
LINK_MACHINES = """
import os, socket, struct, sys
NEW_LINK, CREATE_AND_ANSWER, LINK_INFO, KIND = 16, 0x605, 18, 1
with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW) as routes:
    for kind in (b"bridge", b"veth"):
        link = struct.pack("16xHHHH8s", 16, LINK_INFO, 12, KIND, kind)
        routes.send(struct.pack("IHH8x", 16 + len(link), NEW_LINK, CREATE_AND_ANSWER) + link)
        if error := struct.unpack_from("16xi", routes.recv(4096))[0]:
            sys.exit(os.strerror(-error))
"""


class UnfitHostError(Exception):
    """This host cannot run a world. The text lists every reason with its fix."""


def check() -> None:
    """Raise UnfitHostError unless a world can run on this host."""
    _refuse("a local world", problems(probe()))


def check_light() -> None:
    _refuse("the demo", light_problems(probe(tries=False)))


def _refuse(what: str, obstacles: Sequence[str]) -> None:
    if obstacles:
        raise UnfitHostError("\n  - ".join([f"This host cannot run {what}:", *obstacles]))


def probe(*, tries: bool = True) -> HostFacts:
    """Collect the facts about this host that `problems` judges.

    The trials need root, Linux with /proc, and all TOOLS. Otherwise, or without `tries`, they are
    skipped, and their fields are empty as after a success.
    """
    state = state_directory()
    missing_tools = tuple(tool for tool in TOOLS if shutil.which(tool) is None)
    missing_modules = tuple(name for name in MODULES if importlib.util.find_spec(name) is None)
    is_root = os.geteuid() == 0
    has_proc = platform.system() == "Linux" and MEMORY_FILE.exists()
    tries = tries and is_root and has_proc
    v2 = CONTROLLERS_FILE_V2.exists()
    inotify_needed = INOTIFY_INSTANCES_V1
    if not tries:
        # The limit is for each user, and a world runs as root.
        inotify_needed = 0
    elif v2:
        inotify_needed = max(0, INOTIFY_INSTANCES_V2 - inotify.headroom())
    namespaces_trial = overlay_trial = network_trial = cgroup_trial = ""
    if tries and not missing_tools:
        namespaces_trial = _trial(["unshare", *NAMESPACES, "true"])
        overlay_trial = _try_overlay(state)
        network_trial = _trial(["unshare", "--net", sys.executable, "-c", LINK_MACHINES])
        parent_cgroup = CGROUPS if v2 else CGROUPS / "memory"
        cgroup_trial = _try_cgroup(parent_cgroup)
    return HostFacts(
        system=platform.system(),
        architecture=platform.machine(),
        python=sys.version_info[:2],
        python_home=Path(sys.base_prefix).resolve(),
        missing_modules=missing_modules,
        missing_tools=missing_tools,
        glibc=any(Path("/").glob("lib*/ld-linux-*.so.*")),
        proc=has_proc,
        root=is_root,
        namespaces_trial=namespaces_trial,
        overlay_trial=overlay_trial,
        network_trial=network_trial,
        missing_controllers=_missing_controllers(v2=v2) if has_proc else (),
        cgroup_trial=cgroup_trial,
        disks=(_disk(state, STATE_BYTES), _disk(cache_root(), _cache_bytes())) if tries else (),
        memory_available_bytes=_memory_available_bytes() if has_proc else 0,
        inotify_free=_inotify_free(inotify_needed),
        inotify_needed=inotify_needed,
    )


def _cache_bytes() -> int:
    """Return the space that the cache needs for the chosen version of Kubernetes."""
    kubernetes = chosen()
    if build.is_built(kubernetes):
        return CACHE_BUILT_BYTES
    return CACHE_BYTES if kubernetes.prebuilt else CACHE_COMPILED_BYTES


def _trial(command: Sequence[str | Path]) -> str:
    """Run the command. Return "" if it succeeds, else the last line of its error output.

    Indented lines are ignored, because they are only hints.
    """
    outcome = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    if outcome.returncode == 0:
        return ""
    lines = [line for line in outcome.stderr.splitlines() if line and not line[0].isspace()]
    if not lines:
        return f"exit code {outcome.returncode}"
    return lines[-1].rstrip(".")


def _try_overlay(directory: Path) -> str:
    """Mount an overlay in the same way as the root file system of a machine.

    The kernel removes it together with its mount namespace.
    """
    with tempfile.TemporaryDirectory(prefix=".regrow-try-", dir=_existing(directory)) as folder:
        return _trial(["unshare", "--mount", "sh", "-c", MOUNT_OVERLAY, "sh", folder])


def _try_cgroup(parent: Path) -> str:
    """Create and remove a control group below `parent`. Return "" on success, else the error."""
    group = parent / f"regrow-try-{os.getpid()}"
    try:
        group.mkdir()
        group.rmdir()
    except OSError as error:
        return f"{parent}: {error.strerror}"
    return ""


def _existing(directory: Path) -> Path:
    """Return the directory, or its nearest parent that exists. Both are on the same file system."""
    nearest_first = (directory, *directory.parents)
    # Path.is_dir raises below a directory that the user may not enter.
    return next(path for path in nearest_first if os.path.isdir(path))  # noqa: PTH112


def _disk(directory: Path, needed_bytes: int) -> Disk:
    """Return the free space for a directory, which need not exist yet."""
    existing = _existing(directory)
    space = os.statvfs(existing)
    free_bytes = space.f_bavail * space.f_frsize
    return Disk(directory, existing.stat().st_dev, free_bytes, needed_bytes)


def _missing_controllers(*, v2: bool) -> tuple[str, ...]:
    """Return the cgroup controllers that a world needs and this host does not have.

    With cgroup v2, one file lists the controllers. With v1, they are options of the cgroup mounts.
    """
    if v2:
        present = set(CONTROLLERS_FILE_V2.read_text().split())
        return tuple(sorted(CONTROLLERS_V2 - present))
    present = set()
    for line in Path("/proc/mounts").read_text().splitlines():
        _, _, kind, options, *_ = line.split()
        if kind == "cgroup":
            present.update(options.split(","))
    return tuple(sorted(CONTROLLERS_V1 - present))


def _memory_available_bytes() -> int:
    """Return the memory that programs can use without swapping, or 0 without an estimate."""
    for line in MEMORY_FILE.read_text().splitlines():
        name, _, value = line.partition(":")
        if name == "MemAvailable":
            available_kib = int(value.split()[0])
            return available_kib * 1024
    return 0


def _inotify_free(wanted: int) -> int:
    """Return how many inotify instances this user can still open, at most `wanted`.

    The function opens them to count them, and closes them again.
    """
    libc = ctypes.CDLL(None)
    opened: list[int] = []
    try:
        while len(opened) < wanted:
            descriptor = libc.inotify_init1(os.O_CLOEXEC)
            if descriptor < 0:
                break
            opened.append(descriptor)
        return len(opened)
    finally:
        for descriptor in opened:
            os.close(descriptor)


def main() -> int:
    """Check this host and print the result. Return the exit code, which is 1 for an unfit host."""
    try:
        check()
    except UnfitHostError as unfit:
        print(unfit, file=sys.stderr)
        return 1
    print("This host can run a local world.")
    return 0


if __name__ == "__main__":
    sys.exit(main())
