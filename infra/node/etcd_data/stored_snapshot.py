"""Downloads a snapshot and its description, for a restore or a rehearsal."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from ..base.aws import Api
from ..base.failures import NodeError, ProgramError
from ..base.machine import Machine
from ..base.retrying import retry_until
from .backups import Authorities, Description, shares_certificate
from .etcd_members import Etcd, require_space
from .member_data import ETCDUTL_S
from .snapshots import DatabaseStatus, raise_if_disk_failed, status_of, unpacked

ROOT_CA = "/registry/configmaps/kube-system/kube-root-ca.crt"
ENCRYPTED = b"k8s:enc:"


@dataclass(frozen=True)
class StoredSnapshot:
    """`location` is BUCKET/KEY. A refused download is repeated for `tagged_within_s`."""

    location: str
    folder: Path
    connect: Callable[[], tuple[Machine, Api]]
    tagged_within_s: float

    def database(self) -> tuple[Path, DatabaseStatus]:
        file = self._download(self.location)
        try:
            return file, status_of(file, timeout_s=ETCDUTL_S)
        except ProgramError as problem:
            raise_if_disk_failed(problem, file)
            raise NodeError(f"{file.name} is damaged: {problem.cause}") from problem

    def description(self) -> Description:
        return Description.parse(self._download(f"{self.location}.json").read_text())

    def require_described(self, description: Description, content: DatabaseStatus) -> None:
        if (description.hash, description.revision) != (content.hash, content.revision):
            raise NodeError(f"{self.location}.json describes another snapshot")

    def require_own(self, restored: Etcd, content: DatabaseStatus, pki: Path) -> None:
        """Ask the data itself if possible, because snapshots of old images have no description."""
        published, _ = restored.get(ROOT_CA)
        if published is not None and not published.startswith(ENCRYPTED):
            is_own = shares_certificate((pki / "ca.crt").read_bytes(), published)
        else:
            description = self.description()
            self.require_described(description, content)
            is_own = description.authorities["ca"] == Authorities(pki).fingerprints()["ca"]
        if not is_own:
            raise NodeError("the snapshot is of another cluster: it has another authority")

    def _download(self, location: str) -> Path:
        _, api = self.connect()
        bucket, _, key = location.partition("/")
        self.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        file = self.folder / key.rpartition("/")[2]

        def has_room(size_bytes: int) -> None:
            require_space(f"{key} with its restored copy", 2 * size_bytes, file.parent)

        retry_until(lambda: api.fetch(bucket, key, file, has_room), self.tagged_within_s)
        return unpacked(file)
