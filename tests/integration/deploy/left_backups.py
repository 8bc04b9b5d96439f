"""What a destroyed cluster leaves in its account: snapshots, and its saved CAs with their key."""

from __future__ import annotations

import hashlib
import json
from dataclasses import replace
from datetime import datetime
from typing import Any

from functions.domain.etcd.snapshots import snapshot_key
from infra.node.etcd_data.backups import PAIRS, Description
from regrow.aws import names, template_files
from regrow.aws.backups import HAS_KEY, authorities_path, key_alias
from regrow.aws.stack import ensure_stack

_DATA = b"all Secrets"
_DESCRIPTION = Description(
    cluster="",
    hash="ab",
    revision=7,
    versions={"kubernetes": "1.36.1", "etcd": "3.6.8"},
    authorities={name: hashlib.sha256(name.encode()).hexdigest() for name in PAIRS},
    cluster_configuration="controlPlaneEndpoint: old.example:6443\n",
    kubelet_configuration="",
)


class LeftBackups:
    def __init__(self, cluster: str, session: Any) -> None:
        self._cluster, self.s3, self.ssm = cluster, session.client("s3"), session.client("ssm")
        stack, given = names.stack(cluster, "snapshots"), {"ClusterName": cluster, HAS_KEY: "yes"}
        template, formation = template_files.SNAPSHOTS.read_text(), session.client("cloudformation")
        self.bucket = ensure_stack(formation, stack, template, given, print)["SnapshotBucket"]
        self.authorities = [
            authorities_path(cluster) + one for one in _DESCRIPTION.authorities.values()
        ]
        for name in self.authorities:
            self.ssm.put_parameter(
                Name=name, Value="a pair", Type="SecureString", KeyId=key_alias(cluster)
            )

    def add(self, at: datetime, key: str = "", **changes: Any) -> str:
        """Store a snapshot with these changes to its description, and return its key."""
        key = key or snapshot_key("i-1", at)
        self.put(key, _DATA + hashlib.sha256(_DATA).digest())
        self.put(f"{key}.json", replace(_DESCRIPTION, cluster=self._cluster, **changes).text())
        return key

    def put(self, key: str, content: bytes | str) -> None:
        self.s3.put_object(Bucket=self.bucket, Key=key, Body=content)

    def state(self) -> str:
        """Return a text that changes with any version of a snapshot or of a saved CA."""
        objects = self.s3.list_object_versions(Bucket=self.bucket, Prefix="etcd/")
        saved = self.ssm.get_parameters(Names=self.authorities)["Parameters"]
        found = [objects["Versions"], objects.get("DeleteMarkers"), sorted(map(str, saved))]
        return json.dumps(found, default=str)
