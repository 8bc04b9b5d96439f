"""Copies etcdctl and etcdutl out of the etcd image, for a machine that has none of its own.

The copies outlast the container, because a restore needs them while etcd is stopped.
"""

from __future__ import annotations

import fcntl
import json
import os
import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ..base import processes
from ..base.failures import NodeError, ProgramError
from ..base.machine import replace_file, run
from .backups import etcdutl_version, minor
from .etcd_members import require_space

IN_THE_IMAGE = "usr/local/bin"
OLDEST = (3, 5, 10)
"""The first version whose `snapshot restore` has `--bump-revision`."""
RUNTIME_S = 30.0


@dataclass(frozen=True)
class EtcdTools:
    """`folder` gets the copies, and must come first in PATH. `storage` is CRI-O's."""

    folder: Path
    database: Path
    storage: Path

    def copy_from_running_etcd(self) -> bool:
        """Return False if etcd does not run. This works with any container runtime."""
        # The process may end meanwhile.
        with suppress(FileNotFoundError, ProcessLookupError):
            if process := serving_etcd(self.database):
                program = Path(f"/proc/{process.pid}/exe").readlink()
                source = Path(f"/proc/{process.pid}/root{program.parent}")
                if not (source / "etcdctl").exists() and source.exists():
                    raise NodeError(f"the etcd image has no {program.parent}/etcdctl")
                found = (source / "etcdctl").stat()
                origin = f"{found.st_size} {found.st_mtime_ns}"
                with self._locked():
                    if not self._is_from(origin):
                        self._copy([source], origin)
                return True
        return False

    def provide(self, image: str) -> None:
        """Also work while etcd is down. An earlier copy serves if the runtime is down too."""
        if self.copy_from_running_etcd():
            return
        try:
            with self._locked():
                if not self._is_from(image):
                    with self._unpacked(image) as layers:
                        self._copy([layer / IN_THE_IMAGE for layer in layers], image)
        except NodeError as problem:
            if not (self.folder / "origin").exists():
                raise NodeError(f"etcd does not run, and {image} is unusable: {problem}") from None

    def version(self) -> str:
        """Raises NodeError if etcd is too old."""
        output = run([str(self.folder / "etcdctl"), "version"], timeout_s=RUNTIME_S)
        version = output.partition("\n")[0].rpartition(" ")[2]
        if tuple(map(int, re.findall(r"[0-9]+", version)[:3])) < OLDEST:
            oldest = ".".join(map(str, OLDEST))
            raise NodeError(f"this machine has etcd {version}; upgrade it to {oldest} or newer")
        return version

    def require_etcdutl(self) -> None:
        """Some images of etcd 3.6 have no etcdutl. Then the machine needs its own."""
        version = self.version()
        try:
            installed = etcdutl_version()
        except NodeError as problem:
            found = str(problem)
        else:
            if minor(installed) == minor(version):
                return
            found = f"the machine's own etcdutl is {installed}"
        raise NodeError(f"{found}; put the etcdutl of etcd {version} into /usr/local/bin")

    def _is_from(self, origin: str) -> bool:
        noted = self.folder / "origin"
        return noted.exists() and noted.read_text() == origin

    def _copy(self, sources: list[Path], origin: str) -> None:
        """Take each program from the first of these folders that has it."""
        programs = {
            name: source / name
            for source in reversed(sources)
            for name in ("etcdctl", "etcdutl")
            if (source / name).is_file()
        }
        if "etcdctl" not in programs:
            raise NodeError("the etcd image has no etcdctl")
        size_bytes = sum(program.stat().st_size for program in programs.values())
        require_space("a copy of etcd's tools", size_bytes, self.folder)
        contents = {name: program.read_bytes() for name, program in programs.items()}
        (self.folder / "origin").unlink(missing_ok=True)
        for name, content in contents.items():
            replace_file(self.folder / name, content, 0o700)
        if "etcdutl" not in programs:
            (self.folder / "etcdutl").unlink(missing_ok=True)
            # Until 3.6, etcdctl has etcdutl's commands for snapshots, with the same flags.
            if minor(self.version()) == (3, 5):
                (self.folder / "etcdutl").symlink_to("etcdctl")
        replace_file(self.folder / "origin", origin)

    @contextmanager
    def _unpacked(self, image: str) -> Iterator[list[Path]]:
        """Yield the folders with the image's files, the uppermost layer first."""
        if layers := _layers_in(self.storage, image):
            yield layers
            return
        target = self.folder / "image"
        target.mkdir(exist_ok=True)
        images = ["ctr", "--namespace=k8s.io", "images"]
        unmount = [*images, "unmount", "--rm", str(target)]
        # A call that was killed has left its mount. Otherwise there is nothing to unmount.
        with suppress(ProgramError):
            run(unmount, timeout_s=RUNTIME_S)
        run([*images, "mount", _stored_name(image), str(target)], timeout_s=RUNTIME_S)
        try:
            yield [target]
        finally:
            run(unmount, timeout_s=RUNTIME_S)

    @contextmanager
    def _locked(self) -> Iterator[None]:
        self.folder.mkdir(mode=0o700, exist_ok=True)
        with (self.folder / "lock").open("a") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            yield


def serving_etcd(database: Path) -> processes.Process | None:
    """Any pod can name a process etcd, but root must not run that pod's programs."""
    for process in processes.running():
        if process.program == "etcd":
            # The process may end meanwhile.
            with suppress(FileNotFoundError, ProcessLookupError):
                if any(
                    _is_same(one, database) for one in Path(f"/proc/{process.pid}/fd").glob("*")
                ):
                    return process
    return None


def _is_same(descriptor: Path, file: Path) -> bool:
    """The descriptor may be closed by now, or belong to a pod's broken volume."""
    with suppress(OSError):
        return os.path.samestat(descriptor.stat(), file.stat())
    return False


def _stored_name(image: str) -> str:
    """Runtimes drop the tag of a name that also has a digest."""
    return re.sub(r":[^:/@]+@", "@", image)


def _layers_in(storage: Path, image: str) -> list[Path]:
    """Read the index of containers/storage, because CRI-O has no command that mounts an image."""
    try:
        images = json.loads((storage / "overlay-images/images.json").read_text())
        layers = json.loads((storage / "overlay-layers/layers.json").read_text())
        parents = {layer["id"]: layer.get("parent") for layer in layers}
        name, _, digest = _stored_name(image).partition("@")
        layer = next((one["layer"] for one in images if (digest or name) in _names(one)), None)
        folders = []
        while layer:
            folders.append(storage / "overlay" / layer / "diff")
            layer = parents[layer]
    except FileNotFoundError:
        return []
    except (ValueError, KeyError, TypeError) as problem:
        raise NodeError(f"the index in {storage} has an unexpected form: {problem!r}") from problem
    return folders


def _names(image: dict[str, Any]) -> list[str]:
    """An image has a digest for its own manifest, and one for the list of all platforms."""
    digests = image.get("big-data-digests", {}).values()
    return [*image.get("names", ()), image.get("digest", ""), *digests]
