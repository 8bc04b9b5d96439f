"""Work with the namespaces of Linux.

The functions call the kernel where Python cannot, or return commands for `unshare` and `nsenter`. A
world has its own processes, mounts and network. Each machine has further namespaces inside those of
its world. So a command for a machine must first enter the world.
"""

from __future__ import annotations

import ctypes
import os
from pathlib import Path

# The flags of mount(2).
MS_RDONLY = 1
MS_NOSUID = 2
MS_NODEV = 4
MS_NOEXEC = 8
MS_REMOUNT = 32
MS_BIND = 4096
MS_REC = 16384
MS_SHARED = 1 << 20
# The flag of umount2(2).
MNT_DETACH = 2

_libc = ctypes.CDLL(None, use_errno=True)


def _check(result: int, failure: str) -> None:
    """Raise OSError if a call of the C library has failed. `failure` begins the message."""
    if result != 0:
        error = ctypes.get_errno()
        reason = os.strerror(error)
        raise OSError(error, f"{failure}: {reason}")


def mount(source: str, target: Path, kind: str, flags: int = 0, options: str = "") -> None:
    """Mount a file system as mount(2) does. Raise OSError if that fails.

    `kind` is the type, such as `tmpfs`. It is empty for a bind mount, or to change an existing
    mount. `flags` combines the `MS_` constants, and `options` is a text such as `mode=755`.
    """
    result = _libc.mount(
        source.encode(),
        os.fsencode(target),
        kind.encode(),
        ctypes.c_ulong(flags),
        options.encode() or None,
    )
    _check(result, f"cannot mount {kind or source} on {target}")


def bind(source: Path, target: Path, *, read_only: bool = False) -> None:
    """Make `source` visible at `target` too. `read_only` applies only to `target`.

    `target` must already exist. Mounts below `source` are included.
    """
    mount(str(source), target, "", MS_BIND | MS_REC)
    if read_only:
        mount("none", target, "", MS_BIND | MS_REMOUNT | MS_RDONLY)


def share_mounts(target: Path) -> None:
    """Share later mounts below `target` with all containers that mount it, in both directions."""
    mount("none", target, "", MS_SHARED | MS_REC)


def make_root(root: Path) -> None:
    """Make the directory the root of this mount namespace.

    Afterwards, processes in the namespace cannot reach the file system of the host.
    """
    os.chdir(root)
    # Both arguments may be the same directory. The old root is then mounted on top of the new one,
    # and the next call unmounts it.
    result = _libc.pivot_root(b".", b".")
    _check(result, f"cannot make {root} the root")
    result = _libc.umount2(b".", MNT_DETACH)
    _check(result, "cannot leave the host's root")
    os.chdir("/")


def enter(path: Path) -> None:
    """Move the calling thread into the namespace of a /proc/PID/ns file. Other threads stay."""
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        result = _libc.setns(descriptor, 0)
        _check(result, f"cannot enter {path}")
    finally:
        os.close(descriptor)


def first_child(pid: int) -> int | None:
    """Return the process that `unshare --fork` has started, or None.

    This process has the ID 1 in its new namespace. The result is its ID in the caller's namespace.
    """
    try:
        children_file = Path(f"/proc/{pid}/task/{pid}/children")
        children = children_file.read_text().split()
    except FileNotFoundError:
        return None
    return int(children[0]) if children else None


def new_world(argv: list[str]) -> list[str]:
    """Return the command that runs `argv` in the new namespaces of a world.

    When the first process ends, the kernel kills all others. It also removes their mounts and
    network interfaces.
    """
    return [
        "unshare",
        "--fork",
        "--kill-child",
        "--pid",
        "--mount",
        "--net",
        "--mount-proc",
        "--",
        *argv,
    ]


def new_machine(enter_cgroup: str, argv: list[str]) -> list[str]:
    """Return the command that runs `argv` in the new namespaces of a machine.

    A machine also has its own host name, IPC and control groups. The shell commands `enter_cgroup`
    enter the group that becomes the root of its control groups.
    """
    inside = f'{enter_cgroup} exec unshare --cgroup -- "$@"'
    separate = ["--pid", "--mount", "--net", "--uts", "--ipc"]
    shell = ["sh", "-ec", inside, "sh", *argv]
    return ["unshare", "--fork", "--kill-child", *separate, "--", *shell]


def in_world(pid: int, argv: list[str]) -> list[str]:
    """Return the command that runs `argv` in the namespaces of the world's process `pid`.

    It runs in the present working directory, although entering a mount namespace leads to `/`.
    nsenter's `--wd` would keep a directory of the old namespace, for which getcwd(3) fails.
    """
    spaces = ["--mount", "--net", "--pid"]
    # Unlike getcwd, the link also names a deleted directory, which `env` then reports.
    here = Path("/proc/self/cwd").readlink()
    return ["nsenter", "--target", str(pid), *spaces, "--", "env", f"--chdir={here}", "--", *argv]


def in_machine(pid: int, enter_cgroup: str, argv: list[str]) -> list[str]:
    """Return the command that runs `argv` in a machine.

    The caller must be in the namespaces of the world. The shell commands `enter_cgroup` enter the
    machine's control group, so that `argv` is frozen and killed together with the machine.
    """
    spaces = ["--mount", "--uts", "--ipc", "--net", "--pid", "--cgroup", "--root", "--wd"]
    options = " ".join(spaces)
    inside = f'{enter_cgroup} exec nsenter --target {pid} {options} -- "$@"'
    return ["sh", "-ec", inside, "sh", *argv]
