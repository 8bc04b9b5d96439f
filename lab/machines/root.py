"""Build the root file system of a machine.

It is an overlay: the machine sees the host's root, and its changes go to its own disk. The system
mounts, such as /proc and /dev, are added.

The machine cannot see home directories and the state of worlds. It cannot change kernel settings
that it shares with the host. A kubelet finds the values that it requires, so it does not try to
write them.
"""

from __future__ import annotations

import os
import shutil
import sys
import uuid
from collections.abc import Mapping, Sequence
from pathlib import Path

from lab.linux import cgroups, namespaces
from lab.linux.namespaces import MS_NODEV, MS_NOEXEC, MS_NOSUID, bind, mount
from lab.machines import systemd
from lab.paths import MachinePaths

# A kubelet requires these values and would otherwise write them to the kernel settings of the host.
KERNEL_SETTINGS: Mapping[str, str] = {
    "vm/overcommit_memory": "1",
    "vm/panic_on_oom": "0",
    "kernel/panic": "10",
    "kernel/panic_on_oops": "1",
    "kernel/keys/root_maxkeys": "1000000",
    "kernel/keys/root_maxbytes": "25000000",
}
_OWN_DIRECTORIES = {"containerd": 0o711, "kubelet": 0o750, "etcd": 0o700, "regrow": 0o755}
"""The directories below /var/lib that are directly on the machine's disk, with their modes."""
_STORAGE = "opt/regrow/storage"
"""The directory in the machine at which `MachinePaths.storage` is mounted."""
# These directories are empty in a new machine, even if the host itself runs Kubernetes.
HIDDEN = [
    "etc/kubernetes",
    "etc/cni",
    "etc/containerd",
    "etc/regrow",
    "var/lib/cni",
    "var/lib/cloud",
]
_DEVICES = ["null", "zero", "full", "random", "urandom", "tty", "kmsg"]
"""The devices of the host that a machine also has in its /dev."""


def build(
    paths: MachinePaths,
    *,
    files: Mapping[str, str],
    shown: Mapping[str, Path],
    masked: Sequence[str],
    state: Path,
    python: Path,
    prefix: Path,
) -> None:
    """Build the machine's root file system at `paths.root`, and make it the root of this process.

    The caller must be in the machine's own mount namespace.

    - `files` has the text of each file to write, by its path below /.
    - `shown` maps directories in the machine to directories of the host, which are read-only there.
    - `masked` has programs in these directories that the machine cannot run.
    - `state` is the host's directory with the state of all worlds, which is hidden.
    - `python` becomes the machine's `python3`. This interpreter is installed under `prefix`.
    """
    root = paths.root
    _mount_disk(paths, root)
    for path, text in files.items():
        _write(root / path, text)
    _hide_homes_and_state(root, state)
    for target, source in shown.items():
        mount_point = root / target.lstrip("/")
        _show(source, mount_point)
    for name in masked:
        if (program := root / name.lstrip("/")).exists():
            bind(Path(os.devnull), program)
    if _is_hidden(prefix, root):
        installation = root / prefix.relative_to("/")
        _show(prefix, installation)
    link = root / "usr/local/bin/python3"
    link.unlink(missing_ok=True)
    link.symlink_to(python)
    _mount_system(root)
    _fix_kernel_settings(root)
    _mount_cgroups(root)
    namespaces.make_root(root)
    namespaces.share_mounts(Path("/"))


def build_for_systemd(paths: MachinePaths, system: str, shown: Mapping[str, Path]) -> None:
    """Do the same as `build`, but on the layers `system` instead of the host's root."""
    root = paths.root
    _mount_disk(paths, root, system)
    for target, source in shown.items():
        _show(source, root / target.lstrip("/"))
    _mount_system(root)
    systemd.mount_hardware(root)
    _fix_kernel_settings(root)
    _mount_cgroups(root)
    if not cgroups.hierarchies()[0].unified:
        # systemd would mount further trees, in which the machine has no group of its own.
        mount("none", root / "sys/fs/cgroup", "", namespaces.MS_REMOUNT | namespaces.MS_RDONLY)
    namespaces.make_root(root)
    namespaces.share_mounts(Path("/"))


def _mount_disk(paths: MachinePaths, root: Path, system: str = "/") -> None:
    """Mount the overlay at `root`, and the directories that are kept outside the overlay.

    The machine's changes go to `paths.written`, so they outlast a stop. At the first boot, the
    directories in `HIDDEN` are emptied. That changes only the overlay, not the host.
    """
    first_boot = not paths.written.exists()
    work = paths.disk / "work"
    for directory in (paths.written, work, root, paths.log):
        directory.mkdir(parents=True, exist_ok=True)
    layers = f"lowerdir={system},upperdir={paths.written},workdir={work}"
    mount("overlay", root, "overlay", 0, layers)
    if first_boot and system == "/":
        _empty_hidden_directories(root)
    # These directories must not be on the machine's overlay. containerd makes overlays itself, and
    # the kernel does not allow their upper directory on another overlay. etcd needs a fast disk.
    for name, mode in _OWN_DIRECTORIES.items():
        source = paths.disk / name
        target = root / "var/lib" / name
        source.mkdir(mode=mode, exist_ok=True)
        target.mkdir(parents=True, exist_ok=True)
        bind(source, target)
    bind(paths.log, root / "var/log")
    storage = root / _STORAGE
    for directory in (paths.storage, storage):
        directory.mkdir(parents=True, exist_ok=True)
    bind(paths.storage, storage)


def _empty_hidden_directories(root: Path) -> None:
    """Replace each directory in `HIDDEN` with an empty one.

    The overlay must already be mounted at `root`, because the host's files appear only then.
    """
    for name in HIDDEN:
        directory = root / name
        if directory.is_dir():
            shutil.rmtree(directory)
        directory.mkdir(parents=True)


def _write(path: Path, text: str) -> None:
    """Write a file into the machine, and create its directory if needed."""
    path.parent.mkdir(parents=True, exist_ok=True)
    # The file can be a symbolic link, as resolv.conf often is. Replace the link, not its target.
    path.unlink(missing_ok=True)
    path.write_text(text)


def _hide_homes_and_state(root: Path, state: Path) -> None:
    """Cover the host's home directories and the state of worlds with empty file systems.

    /var/lib/regrow needs no cover, because the machine has its own directory mounted there.
    """
    restricted = MS_NOSUID | MS_NODEV
    for name in ("root", "home"):
        homes = root / name
        if homes.is_dir():
            mount("tmpfs", homes, "tmpfs", restricted, "mode=755")
    hidden = root / state.relative_to("/")
    if state != Path("/var/lib/regrow") and hidden.is_dir():
        mount("tmpfs", hidden, "tmpfs", restricted, "mode=755")


def _show(source: Path, target: Path) -> None:
    """Make a directory of the host visible at `target`, read-only."""
    target.mkdir(parents=True, exist_ok=True)
    bind(source.resolve(), target, read_only=True)


def _is_hidden(prefix: Path, root: Path) -> bool:
    """Return whether the machine cannot see the Python installation under `prefix`.

    That is so in a home directory, and on another file system than /, which the overlay omits.
    """
    installation = root / prefix.relative_to("/")
    return not (installation / "lib").is_dir()


def _mount_system(root: Path) -> None:
    """Mount /proc, /sys, /run, /tmp and /dev for the machine.

    /sys is read-only. /run and /tmp are empty at each boot. Of the host's devices, /dev has only
    those in `_DEVICES`.
    """
    restricted = MS_NOSUID | MS_NODEV | MS_NOEXEC
    read_only = namespaces.MS_REMOUNT | namespaces.MS_BIND | namespaces.MS_RDONLY
    mount("proc", root / "proc", "proc", restricted)
    mount("sysfs", root / "sys", "sysfs", restricted)
    mount("none", root / "sys", "", read_only | restricted)
    scratch_flags = MS_NOSUID | MS_NODEV
    mount("tmpfs", root / "run", "tmpfs", scratch_flags, "mode=755")
    mount("tmpfs", root / "tmp", "tmpfs", scratch_flags, "mode=1777")
    _mount_devices(root / "dev")


def _mount_devices(devices: Path) -> None:
    """Build the machine's /dev in the directory `devices`.

    The devices in `_DEVICES` are those of the host. Terminals, shared memory and message queues
    get new mounts. The usual links, such as /dev/stdout, are added.
    """
    mount("tmpfs", devices, "tmpfs", MS_NOSUID, "mode=755")
    for name in _DEVICES:
        device = devices / name
        device.touch()
        bind(Path("/dev") / name, device)
    for name, kind, options in (
        ("pts", "devpts", "newinstance,ptmxmode=0666,mode=620"),
        ("shm", "tmpfs", "mode=1777"),
        ("mqueue", "mqueue", ""),
    ):
        directory = devices / name
        directory.mkdir()
        mount(kind, directory, kind, MS_NOSUID | MS_NOEXEC, options)
    links = {
        "ptmx": "pts/ptmx",
        "fd": "/proc/self/fd",
        "stdin": "fd/0",
        "stdout": "fd/1",
        "stderr": "fd/2",
    }
    for name, target in links.items():
        link = devices / name
        link.symlink_to(target)


def _fix_kernel_settings(root: Path) -> None:
    """Make /proc/sys read-only, except for the network settings, which each machine has itself.

    Files with fixed values hide some settings of the host. Each boot also gets a new boot ID.
    """
    settings = root / "proc/sys"
    network = settings / "net"
    bind(settings, settings, read_only=True)
    bind(network, network)
    writable = namespaces.MS_BIND | namespaces.MS_REMOUNT
    mount("none", network, "", writable)
    boot_id = str(uuid.uuid4())
    values = {**KERNEL_SETTINGS, "kernel/random/boot_id": boot_id}
    directory = root / "run/kernel-settings"
    directory.mkdir()
    for name, value in values.items():
        file_name = name.replace("/", ".")
        file = directory / file_name
        file.write_text(f"{value}\n")
        bind(file, settings / name, read_only=True)
    (network / "ipv4/ip_forward").write_text("1")


def _mount_cgroups(root: Path) -> None:
    """Mount the control groups. The machine sees its own group as the root of each tree.

    In version 2, this process moves to the child group `LEAF`. Only then can the machine's group
    pass its controllers on to the groups of pods. In version 1, a tree such as `cpu,cpuacct` also
    gets a link for each of its controllers.
    """
    restricted = MS_NOSUID | MS_NODEV | MS_NOEXEC
    top = root / "sys/fs/cgroup"
    trees = cgroups.hierarchies()
    if trees[0].unified:
        mount("cgroup2", top, "cgroup2", restricted)
        leaf = top / cgroups.LEAF
        leaf.mkdir(exist_ok=True)
        (leaf / "cgroup.procs").write_text("0")
        cgroups.hand_on_controllers(top)
        return
    mount("tmpfs", top, "tmpfs", restricted, "mode=755")
    for tree in trees:
        name = tree.controllers.removeprefix("name=")
        has_controllers = name == tree.controllers
        options = name
        if not has_controllers:
            options = f"none,{tree.controllers}"
        directory = top / name
        directory.mkdir()
        mount("cgroup", directory, "cgroup", restricted, options)
        if "," in name:
            for controller in name.split(","):
                (top / controller).symlink_to(name)


def may_raise_limits() -> bool:
    """Return whether this process has CAP_SYS_RESOURCE.

    containerd's settings depend on this (see `files.containerd_settings`).
    """
    status = Path("/proc/self/status").read_text()
    after_label = status.partition("CapEff:")[2]
    effective_hex = after_label.split()[0]
    capabilities = int(effective_hex, 16)
    cap_sys_resource = 1 << 24
    return bool(capabilities & cap_sys_resource)


def interpreter() -> tuple[Path, Path]:
    """Return the Python interpreter for the machines, and the directory of its installation.

    This is the interpreter behind the virtual environment.
    """
    python = Path(sys.executable).resolve()
    return python, Path(sys.base_prefix)
