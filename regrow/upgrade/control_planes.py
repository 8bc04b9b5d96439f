"""Reads and changes the control planes through Run Command, with the operator's rights."""

from __future__ import annotations

import json
import shlex
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from botocore.exceptions import ClientError

from functions.clients.command_answers import read_snapshot
from functions.clients.table.state_store import StateStore
from functions.domain.etcd.snapshots import snapshot_key, with_saved_authorities
from functions.domain.objects.printable import printable
from functions.errors import RegrowError
from infra.node.base.machine import ETCD_MANIFEST
from infra.node.base.upgrade_lock import UNFINISHED
from infra.node.patch_etcd import PREVIOUS, etcd_version
from infra.node.upgrade_control_plane import (
    API_MANIFEST,
    OWN_API,
    READ_CONFIGURATION,
    api_version,
)
from regrow.aws import names
from regrow.aws.groups import control_planes
from regrow.aws.shell import Job, Shell
from regrow.aws.stack import outputs, standing
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say
from regrow.cluster.file.cluster_spec import ClusterSpec
from regrow.cluster.images.versions import Version
from regrow.upgrade.versions import ControlPlane

APPROVAL_BINDING = "kubeadm:node-autoapprove-bootstrap"

# One line for each fact, which is empty if the machine lacks it.
_READ = f"""echo "$(grep -m1 'image:' {API_MANIFEST})"
echo "$({shlex.join(READ_CONFIGURATION)} | sed -n 's/^kubernetesVersion: *//p')"
echo "$(cut -d' ' -f1 {UNFINISHED} 2>/dev/null)"
echo "$(cat {PREVIOUS} {ETCD_MANIFEST} 2>/dev/null | grep -m1 '^[ -]*image:')"
"""
_KUBELETS = "--output=jsonpath={.items[*].status.nodeInfo.kubeletVersion}"
_REQUEST_TIMEOUT = "--request-timeout=10s"


def repeated(command: Sequence[str], pauses_s: Sequence[int] = (2, 4, 8, 16)) -> str:
    """Return a script that runs the command again after each pause, until it succeeds."""
    once = shlex.join(command)
    return " || ".join([once, *(f"{{ sleep {pause_s}; {once}; }}" for pause_s in pauses_s)])


@dataclass(frozen=True)
class ControlPlanes:
    spec: ClusterSpec
    session: Any
    say: Say

    def read(self) -> list[ControlPlane]:
        """Ask each control plane that has joined. Raise DeploymentError if one does not answer."""
        return [self._read(instance_id) for instance_id in self._ids()]

    def _ids(self) -> list[str]:
        joined = ("InService", "EnteringStandby", "Standby")
        ids = sorted(control_planes(self.spec.name, self.session.client("autoscaling"), joined))
        if not ids:
            group = names.group(self.spec.name)
            raise DeploymentError(f"the group {group} has no machine in service")
        return ids

    def _read(self, instance_id: str) -> ControlPlane:
        image, configured, unfinished, etcd = self._run(instance_id, _READ).split("\n")[:4]
        if not api_version(image):
            raise DeploymentError(f"{instance_id} has no {API_MANIFEST} with a version's image")
        return ControlPlane(
            instance_id,
            Version.parse(api_version(image), instance_id),
            Version.parse(configured, "the ConfigMap kubeadm-config") if configured else None,
            Version.parse(unfinished, instance_id) if unfinished else None,
            etcd_version(etcd),
        )

    def take_snapshot(self, instance_id: str) -> str:
        """Store a snapshot among those of the functions, and return its URL."""
        stack = names.stack(self.spec.name, "snapshots")
        found = standing(stack, self.session.client("cloudformation"))
        bucket = outputs(found or {})["SnapshotBucket"]
        began = datetime.now(UTC)
        key = snapshot_key(instance_id, began)
        command = ["python3", "/opt/regrow/node/etcd.py", "snapshot", bucket, key]
        # The program prints its error to standard output, and only standard error is shown.
        script = f"""out=$({shlex.join(command)}) || {{ printf %s "$out" >&2; exit 1; }}"""
        answer = self._run(instance_id, f'{script}; printf %s "$out"')
        try:
            self._record_snapshot(answer, began)
        except (RegrowError, ValueError) as error:
            self.say(f"the snapshot is stored, but `regrow restore` will not offer it: {error}")
        return f"s3://{bucket}/{key}"

    def _record_snapshot(self, answer: str, began: datetime) -> None:
        store = StateStore(self.session.client("dynamodb"), table=names.table(self.spec.name))
        snapshot = read_snapshot(json.loads(answer))
        store.save_snapshot(with_saved_authorities(snapshot, store.stored_snapshot()), at=began)

    def patch_etcd(self, instance_id: str) -> None:
        """Raise the same errors as `upgrade`."""
        job = Job.with_own_files("python3 -u -m node.patch_etcd")
        self._shell(instance_id).run_job(job, "the patch of etcd")

    def upgrade(self, instance_id: str, version: Version) -> None:
        """Raise ScriptError if the program has failed. After other errors, it may still run."""
        options = [f"--kubernetes={version}", *self.spec.builder.source_options]
        script = f"python3 -u -m node.upgrade_control_plane {shlex.join(options)}"
        self._shell(instance_id).run_job(Job.with_own_files(script), "the upgrade")

    def delete_approval_binding(self, instance_id: str) -> None:
        """Regrow skips the phase that creates it, but the operator may have run kubeadm too."""
        delete = ["delete", "clusterrolebinding", APPROVAL_BINDING, "--ignore-not-found"]
        self._run(instance_id, repeated([*OWN_API, *delete, _REQUEST_TIMEOUT]))

    def kubelets(self) -> dict[str, int]:
        """Count the Nodes of each version."""
        get = [*OWN_API, "get", "nodes", _KUBELETS, _REQUEST_TIMEOUT]
        listed = self._run(self._ids()[0], repeated(get))
        return Counter(printable(version).removeprefix("v") for version in listed.split())

    def _run(self, instance_id: str, script: str) -> str:
        try:
            return self._shell(instance_id).run(script)
        except ClientError as refusal:
            if refusal.response["Error"]["Code"] != "InvalidInstanceId":
                raise
            raise DeploymentError(
                f"Run Command does not reach the control plane {instance_id}"
            ) from refusal

    def _shell(self, instance_id: str) -> Shell:
        return Shell(self.session.client("ssm"), instance_id, self.say)
