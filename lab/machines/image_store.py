"""Import the container images into containerd's store once, and share this store with all machines.

An import in each machine would take seconds and more disk space. Image blobs and unpacked layers
never change. So machines get hard links to them, which also saves memory. Only containerd's
databases are copied.
"""

from __future__ import annotations

import hashlib
import json
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from lab.linux import namespaces
from lab.machines.files import containerd_settings
from lab.paths import WorldPaths, take_lock

READY_WITHIN_S = 60.0
UNPACKED_WITHIN_S = 300.0


class ImageStoreError(Exception):
    """The images could not be imported. The text has the error of the program that failed."""


def store_of(programs: Path, state: Path) -> Path | None:
    """Return the directory of the store, which may not exist yet.

    Return None if the programs do not include containerd and the images.
    """
    archive = programs / "image.tar"
    if not archive.exists() or not (programs / "containerd").exists():
        return None
    status = archive.stat()
    version = f"{archive} {status.st_size} {status.st_mtime_ns}"
    digest = hashlib.sha256(version.encode()).hexdigest()
    return state / "image-stores" / digest[:16]


def ensure(store: Path, programs: Path, state: Path, progress: Callable[[str], None]) -> None:
    """Import the images into the store, unless it already exists."""
    stores = store.parent
    lock = take_lock(stores / "lock", within_s=UNPACKED_WITHIN_S)
    if lock is None:
        raise ImageStoreError(
            f"Another process holds {stores / 'lock'} and does not finish: end that process."
        )
    try:
        if not store.is_dir():
            progress("unpacking the images")
            remove_unused(state)
            _make(store, programs, stores / "new")
    finally:
        os.close(lock)


def copy(store: Path, target: Path) -> None:
    """Copy the store to a machine's disk, unless the disk has a store since an earlier boot."""
    if target.exists() and any(target.iterdir()):
        return
    partial = target.with_name(f"{target.name}.new")
    shutil.rmtree(partial, ignore_errors=True)
    shutil.copytree(store, partial, symlinks=True, copy_function=_link_or_copy)
    partial.chmod(0o711)
    partial.replace(target)


def _link_or_copy(source: str, target: str) -> str:
    if source.endswith(".db") or Path(source).is_symlink():
        shutil.copy2(source, target, follow_symlinks=False)
    else:
        os.link(source, target)
    return target


def _make(store: Path, programs: Path, workplace: Path) -> None:
    """Make the store with containerd itself.

    It runs in its own namespaces. So the kernel removes its processes and mounts afterwards.
    """
    workplace.mkdir(parents=True)
    archive = programs / "image.tar"
    config = workplace / "config.toml"
    root = workplace / "store"
    run = workplace / "run"
    socket = run / "containerd.sock"
    log = workplace / "containerd.log"
    config.write_text(containerd_settings(may_raise_limits=True, root=str(root), run=str(run)))
    alone = ["unshare", "--fork", "--kill-child", "--pid", "--mount", "--mount-proc", "--net", "--"]
    environment = {"PATH": f"{programs}:{os.environ.get('PATH', os.defpath)}"}
    with log.open("wb") as output:
        daemon = subprocess.Popen(
            [*alone, str(programs / "containerd"), "--config", str(config)],
            stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=environment,
            start_new_session=True,
        )  # fmt: skip
    try:
        _wait_for_socket(socket, daemon, log)
        command = [str(programs / "ctr"), "--address", str(socket), "--namespace", "k8s.io"]
        imported = subprocess.run(
            [*command, "images", "import", "--snapshotter", "overlayfs", str(archive)],
            capture_output=True, text=True, env=environment, check=False,
        )  # fmt: skip
        if imported.returncode != 0:
            raise ImageStoreError(f"containerd does not take {archive}: {imported.stderr.strip()}")
        _end(daemon)
        root.rename(store)
    finally:
        daemon.kill()
        daemon.wait()
        shutil.rmtree(workplace, ignore_errors=True)


def _end(daemon: subprocess.Popen[bytes]) -> None:
    """Stop containerd with SIGTERM, so that it closes its databases.

    The signal must go to containerd directly, because `unshare` does not forward it.
    """
    if pid := namespaces.first_child(daemon.pid):
        os.kill(pid, signal.SIGTERM)
    try:
        daemon.wait(READY_WITHIN_S)
    except subprocess.TimeoutExpired as error:
        raise ImageStoreError("containerd does not end after the import.") from error


def _wait_for_socket(socket: Path, daemon: subprocess.Popen[bytes], log: Path) -> None:
    deadline = time.monotonic() + READY_WITHIN_S
    while not socket.exists():
        if daemon.poll() is not None or time.monotonic() > deadline:
            last_line = log.read_text(errors="replace").strip().rpartition("\n")[2]
            raise ImageStoreError(f"containerd does not start: {last_line}")
        time.sleep(0.02)


def remove_unused(state: Path) -> None:
    """Remove the stores of earlier versions and of interrupted imports.

    The stores of running worlds stay.
    """
    used = set(_used_by_worlds(state))
    for entry in (state / "image-stores").iterdir():
        if entry.is_dir() and str(entry) not in used:
            shutil.rmtree(entry)


def _used_by_worlds(state: Path) -> Iterator[str]:
    for world in WorldPaths.every(state):
        if not world.settings.exists():
            continue
        lock = take_lock(world.lock)
        if lock is None:
            yield json.loads(world.settings.read_text())["image_store"]
        else:
            os.close(lock)
