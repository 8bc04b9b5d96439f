"""Chooses the snapshot in the bucket, and records the choice for machines and for later runs.

The cluster's table is gone, so only the bucket knows the snapshots.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import asdict, dataclass, fields
from datetime import datetime
from typing import Any

import yaml
from botocore.exceptions import ClientError

from functions.clients.backups import BackupsClient
from functions.domain.etcd.lasting_snapshots import LASTING_PREFIX, is_taken_by
from functions.domain.etcd.members import StoredSnapshot, Versions
from functions.domain.objects.printable import excerpt
from functions.errors import RegrowError
from infra.node.base.failures import NodeError
from infra.node.base.machine import BACKUP_PARAMETER
from infra.node.etcd_data.backups import Description
from regrow.aws import names
from regrow.aws.backups import opened
from regrow.aws.lookups import is_denied
from regrow.aws.stack import describe, standing
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say
from regrow.cluster.backup.snapshot_check import why_unusable

_GOING_BACK = "To restore a cluster that exists, see `regrow runbook etcd`"
_PERMISSIONS = "`regrow policy create FILE --from-backup` prints the permissions that you need"
_MOST_OTHERS = 5


@dataclass(frozen=True)
class Backup:
    """A snapshot, with what its description says about the cluster. Times are in ISO 8601.

    - `until`: the value of --at, if it was given
    - `authorities`: the fingerprints of the key pairs that belong to it
    - `others`: older lasting snapshots, which earlier clusters or restores have left. Each time
      maps to whether that snapshot has other CAs, and so is of another cluster
    """

    bucket: str
    key: str
    at: str
    until: str
    revision: int
    kubernetes: str
    etcd: str
    authorities: list[str]
    endpoint: str
    pod_subnet: str
    others: dict[str, bool]

    @property
    def snapshot(self) -> StoredSnapshot:
        at, versions = datetime.fromisoformat(self.at), Versions(self.kubernetes, self.etcd)
        return StoredSnapshot(self.key, at, self.revision, versions, tuple(self.authorities))

    def __str__(self) -> str:
        return f"the snapshot {excerpt(self.key, 200)} of {self.snapshot.at:%F %T} UTC"


@dataclass(frozen=True)
class Record:
    """The backup with which the present stacks began. `is_done` once the cluster is published."""

    backup: Backup
    is_done: bool


def choose_backup(cluster: str, until: datetime | None, session: Any, say: Say) -> Backup:
    """Return the last snapshot up to that time, or the one that an earlier run has chosen.

    Raises DeploymentError if the cluster exists otherwise, or if that snapshot is unusable. An
    older one never takes its place, because the user would lose more than expected.
    """
    if stack := standing(names.stack(cluster, "cluster"), session.client("cloudformation")):
        return _chosen_before(cluster, stack, until, session, say)
    bucket, backups = _bucket(cluster, session), backups_client(cluster, session)
    with client_errors():
        times = backups.beginnings()
        if times and not backups.saved_authorities():
            raise DeploymentError(_without_authorities(cluster, session))
    if until is None and (record := read_record(cluster, session)) and record.backup.key in times:
        until = record.backup.snapshot.at
    earlier = {key: at for key, at in times.items() if not until or is_taken_by(key, at, until)}
    if not earlier:
        oldest = f" that old. Its oldest is of {min(times.values()):%F %T} UTC" if times else ""
        raise DeploymentError(f"the bucket {bucket} has no snapshot of {cluster}{oldest}")
    key = max(earlier, key=lambda one: earlier[one])
    say(f"verifying {excerpt(key, 200)}")
    others = _older_lasting(times, times[key])
    try:
        backup = _described(bucket, key, times[key], until, others, session)
        reason = why_unusable(asdict(backup), cluster, session)
    except (NodeError, yaml.YAMLError, AttributeError, KeyError, TypeError) as error:
        reason = f"its description is damaged ({excerpt(str(error), 200)})"
    except ClientError as error:
        if not is_denied(error):
            raise
        raise DeploymentError(f"{error}\n{_PERMISSIONS}") from error
    if reason:
        older = max((at for at in earlier.values() if at < times[key]), default=None)
        advice = f". For the one before it, add --at '{older:%F %T}'" if older else ""
        raise DeploymentError(f"{excerpt(key, 200)} cannot be restored: {reason}{advice}")
    return backup


def _without_authorities(cluster: str, session: Any) -> str:
    return (
        f"{cluster} has snapshots, but no saved CAs in {session.region_name}. --from-backup needs "
        "a cluster that ran in this region and saved them"
    )


def _chosen_before(
    cluster: str, stack: Mapping[str, Any], until: datetime | None, session: Any, say: Say
) -> Backup:
    record, status = read_record(cluster, session), stack["StackStatus"]
    if record is None:
        raise DeploymentError(
            f"{cluster} still has its stack {names.stack(cluster, 'cluster')} ({status}). "
            f"--from-backup needs a cluster that is gone, as after `regrow destroy`. {_GOING_BACK}"
        )
    backup = record.backup
    if until and until not in map(datetime.fromisoformat, filter(None, (backup.at, backup.until))):
        raise DeploymentError(
            f"{cluster} was created from {backup}. To continue, leave out --at. For another "
            "snapshot, run `regrow destroy` first"
        )
    with client_errors():
        times = backups_client(cluster, session).beginnings()
    if not record.is_done and backup.key not in times:
        raise DeploymentError(f"{backup} has expired. For another one, run `regrow destroy` first")
    if record.is_done:
        back = f"{cluster} is already back from {backup}, so nothing is restored"
        if any(at > stack["CreationTime"] for at in times.values()):
            advice = "To finish or change it, leave out --from-backup"
            raise DeploymentError(f"{back}. {advice}. {_GOING_BACK}")
        say(f"{back}. {_GOING_BACK}")
    return backup


def _described(
    bucket: str,
    key: str,
    at: datetime,
    until: datetime | None,
    others: Mapping[str, str],
    session: Any,
) -> Backup:
    def read(one: str) -> Description:
        with opened(bucket, f"{one}.json", session) as body:
            return Description.parse(body.read().decode(errors="replace"))

    def is_of_another_cluster(one: str) -> bool:
        try:
            return read(one).authorities.get("ca") != description.authorities.get("ca")
        except NodeError:
            # A damaged description is reported if the user chooses that snapshot.
            return False

    description = read(key)
    configuration = yaml.safe_load(description.cluster_configuration)
    return Backup(
        bucket=bucket,
        key=key,
        at=_second(at).isoformat(),
        until=until.isoformat() if until else "",
        revision=description.revision,
        kubernetes=str(description.versions["kubernetes"]),
        etcd=str(description.versions["etcd"]),
        authorities=sorted(description.authorities.values()),
        endpoint=str(configuration.get("controlPlaneEndpoint", "")),
        pod_subnet=str(configuration.get("networking", {}).get("podSubnet", "")),
        others={time: is_of_another_cluster(one) for time, one in others.items()},
    )


def _older_lasting(times: Mapping[str, datetime], chosen_at: datetime) -> dict[str, str]:
    """Return the newest key of each older folder of lasting snapshots, by its time."""
    oldest_first = sorted(times, key=lambda key: times[key])
    lasting = (key for key in oldest_first if key.startswith(LASTING_PREFIX))
    newest = {key.rpartition("/")[0]: (_second(times[key]), key) for key in lasting}
    older = sorted((one for one in newest.values() if one[0] < _second(chosen_at)), reverse=True)
    return {at.isoformat(): key for at, key in older[:_MOST_OTHERS]}


def unused_backups(cluster: str, session: Any) -> list[str]:
    """Return a warning for a new, empty cluster if an earlier one has left snapshots."""
    if describe(session.client("cloudformation"), names.stack(cluster, "snapshots")) is None:
        return []
    try:
        backups = backups_client(cluster, session)
        if not (times := backups.beginnings()):
            return []
        if not backups.saved_authorities():
            return [f"An earlier {_without_authorities(cluster, session)}. They are left alone"]
    except RegrowError as error:
        return [f"Not checked whether an earlier {cluster} has left snapshots: {error}"]
    return [
        f"An earlier {cluster} has left snapshots. Without --from-backup, `regrow create` makes an "
        "empty cluster and leaves them alone. To bring the earlier one back instead, add: "
        f"--from-backup --at '{max(times.values()):%F %T}'"
    ]


def record_backup(cluster: str, backup: Backup, ssm: Any) -> None:
    """Store the choice. The first control plane then waits for its restore."""
    name, value = names.parameter(cluster, BACKUP_PARAMETER), json.dumps(asdict(backup))
    ssm.put_parameter(Name=name, Value=value, Type="String", Overwrite=True)


def read_record(cluster: str, session: Any) -> Record | None:
    """Return None if the cluster began empty, or was finished and is gone again.

    An unfinished restore outlives its stack, which `create` itself deletes if EC2 refuses a launch.
    """
    stack = standing(names.stack(cluster, "cluster"), session.client("cloudformation"))
    is_gone = stack is None or stack["StackStatus"].startswith("DELETE")
    chosen, creator = (
        names.parameter(cluster, one) for one in (BACKUP_PARAMETER, "initialised-by")
    )
    found = session.client("ssm").get_parameters(Names=[chosen, creator])["Parameters"]
    values = {one["Name"]: one["Value"] for one in found}
    if chosen not in values or (is_gone and creator in values):
        return None
    try:
        stored = json.loads(values[chosen])
        backup = Backup(**{one.name: stored[one.name] for one in fields(Backup)})
    except (ValueError, KeyError, TypeError) as error:
        raise DeploymentError(f"the parameter {chosen} names no snapshot: {error!r}") from error
    return Record(backup, is_done=creator in values)


def backups_client(cluster: str, session: Any) -> BackupsClient:
    clients = (session.client(service) for service in ("ssm", "s3", "kms"))
    bucket = _bucket(cluster, session)
    return BackupsClient(*clients, cluster=cluster, bucket=bucket, beside_arn=local_arn(session))


def local_arn(session: Any) -> str:
    """Return an ARN in the partition, region and account of the machines."""
    _, partition, _, _, account, _ = (
        session.client("sts").get_caller_identity()["Arn"].split(":", 5)
    )
    return f"arn:{partition}:ec2:{session.region_name}:{account}:instance/"


@contextmanager
def client_errors() -> Iterator[None]:
    """Turn the errors of the functions' clients into that of a deployment."""
    try:
        yield
    except RegrowError as error:
        raise DeploymentError(str(error)) from error


def _bucket(cluster: str, session: Any) -> str:
    return names.snapshot_bucket(cluster, session.client("sts").get_caller_identity()["Account"])


def _second(at: datetime) -> datetime:
    return at.replace(microsecond=0)
