"""Turn the table's items into Regrow's records, and records into the attributes of items. Pure.

A function `…_of` reads an item, and a function `…_attributes` does the reverse. The docstring of
state_store.py lists the items and their keys.

Times are ISO 8601 texts, but `expires_at` is in seconds since the epoch. A list is one text with
spaces between its elements. An attribute with the value None must not be written; see
`without_none`.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from functions.clients.table.dynamodb import Item
from functions.domain.alerts.messages import (
    AlertAttributes,
    AlertKind,
    AlertMessage,
    PendingAlert,
    Recurrence,
)
from functions.domain.etcd.members import Snapshot, StoredSnapshot, Versions
from functions.domain.machine.facts import Case, FailedLaunch, InstanceRecord, Pause, Phase
from functions.domain.machine.observation import Observation
from functions.domain.objects.join_records import (
    Admission,
    Approval,
    Invitation,
    JoinRecord,
    JoinState,
)
from functions.domain.objects.resources import InstanceId, Role
from functions.domain.policy.circuit_breaker import CircuitBreaker
from functions.domain.policy.repair_policy import (
    Flapping,
    PendingReboot,
    RepairAction,
    RepairAttempt,
    RepairRecord,
)
from functions.stored_names import step_name, verdict_name

# No launch hook holds a machine for longer, even during an outage.
ADMISSION_KEPT = timedelta(days=2)


def epoch_seconds(at: datetime) -> int:
    """Return the time in whole seconds since the epoch, rounded down."""
    return int(at.timestamp())


def has_expired(item: Item, now: datetime) -> bool:
    """Check the time-to-live of an item, because DynamoDB deletes expired items late."""
    return bool(item["expires_at"] <= now.timestamp())


def flag(key: str, now: datetime, within: timedelta) -> Item:
    """Return the item which records that `key` was used now. It expires after `within`."""
    return {
        "pk": "said",
        "sk": key,
        "at": now.isoformat(),
        "expires_at": epoch_seconds(now + within),
    }


def case_of(item: Item) -> Case:
    """Read a case. A case without a stored role is about a worker."""
    role_name = item.get("role", Role.WORKER.value)
    return Case(
        instance=InstanceId(item["sk"]),
        opened_at=_time(item, "opened_at"),
        phase=Phase(item["phase"]),
        group=item.get("group"),
        node_name=item.get("node_name"),
        role=Role(role_name),
    )


def pause_of(item: Item) -> Pause:
    """Read a pause. Its sort key is the cluster, the group or the machine that is paused."""
    return Pause(item["sk"], _time(item, "until"), item["reason"])


def breaker_of(item: Item) -> CircuitBreaker:
    """Read a circuit breaker. Its sort key is its scope."""
    return CircuitBreaker(item["sk"], item["reason"], _time(item, "until"))


def alert_attributes(subject: str, text: str, about: AlertAttributes) -> Item:
    return {
        "subject": subject,
        "text": text,
        "kind": about.kind.value,
        "machine": about.machine,
        "group": about.group,
        "critical": int(about.critical),
    }


def active_alert_of(item: Item) -> AlertMessage:
    alert = pending_alert_of(item)
    within = timedelta(seconds=item["expires_at"] - epoch_seconds(_time(item, "at")))
    repeat_after = timedelta(seconds=item["repeat_after_s"])
    recurrence = Recurrence(item["recurs_for"], within)
    return AlertMessage(
        item["alert_key"], alert.subject, alert.text, repeat_after, alert.about, recurrence
    )


def pending_alert_of(item: Item) -> PendingAlert:
    """Read a stored alert. An earlier version of Regrow may have stored fewer attributes."""
    about = AlertAttributes(
        AlertKind(item["kind"]),
        item.get("machine", ""),
        item["group"],
        critical=bool(item.get("critical")),
    )
    return PendingAlert(item["sk"], item["subject"], item["text"], about)


def failed_launch_of(item: Item) -> FailedLaunch:
    """Read a failed launch from its sort key, GROUP#INSTANCE."""
    # The name of a group may contain #, but an instance id never does.
    group, _, instance = item["sk"].rpartition("#")
    return FailedLaunch(group, InstanceId(instance), item.get("zone", ""))


def repair_record_of(item: Item) -> RepairRecord:
    """Read a repair record. `tried` has the attempts, and `calm_since` is `healthy_since`."""
    attempts = item.get("tried", "").split()
    reboot_until = _time_or_none(item, "reboot_until")
    return RepairRecord(
        instance=InstanceId(item["sk"]),
        group=item["group"],
        since=_time(item, "since"),
        attempts=tuple(_repair_attempt(text) for text in attempts),
        healthy_since=_time_or_none(item, "calm_since"),
        condition=item.get("condition", ""),
        reboot=PendingReboot(item.get("boot_id", ""), reboot_until) if reboot_until else None,
        flapping=_flapping(item) if "failures" in item else None,
        future_renewal=_time_or_none(item, "future_renewal"),
        reason=item.get("condition_reason", ""),
    )


def _flapping(item: Item) -> Flapping:
    timeout = timedelta(seconds=item.get("reboot_timeout_s", 0))
    return Flapping(
        _time(item, "flapping_since"),
        item["failures"],
        timeout or None,
        bool(item.get("flapping_replaces")),
        _time_or_none(item, "postponed_until"),
        item.get("flapping_settings", ""),
    )


def _repair_attempt(text: str) -> RepairAttempt:
    """Read one attempt, which is stored as ACTION@TIME."""
    action, _, at = text.partition("@")
    return RepairAttempt(RepairAction(action), datetime.fromisoformat(at))


def repair_record_attributes(record: RepairRecord) -> Item:
    """Return the attributes of a repair record, without its key and its expiry time."""
    attempts = [f"{attempt.action.value}@{attempt.at.isoformat()}" for attempt in record.attempts]
    flapping = record.flapping
    timeout = flapping.reboot_timeout if flapping else None
    return {
        "group": record.group,
        "since": record.since.isoformat(),
        "tried": " ".join(attempts) or None,
        "calm_since": _text_or_none(record.healthy_since),
        "condition": record.condition or None,
        "condition_reason": record.reason or None,
        "boot_id": record.reboot.boot_id if record.reboot else None,
        "reboot_until": record.reboot.until.isoformat() if record.reboot else None,
        "flapping_since": flapping.since.isoformat() if flapping else None,
        "failures": flapping.failures if flapping else None,
        "reboot_timeout_s": int(timeout.total_seconds()) if timeout else None,
        "flapping_replaces": 1 if flapping and flapping.replaces else None,
        "flapping_settings": (flapping.settings or None) if flapping else None,
        "postponed_until": _text_or_none(flapping.postponed_until if flapping else None),
        "future_renewal": _text_or_none(record.future_renewal),
    }


def observation_of(item: Item) -> Observation:
    """Read an observation. Its sort key is INSTANCE#TIME, with the time when the problem began."""
    instance, _, since = item["sk"].partition("#")
    return Observation(
        instance=InstanceId(instance),
        group=item["group"],
        verdict=verdict_name(item["verdict"]),
        reason=item["reason"],
        steps=tuple(map(step_name, item["steps"].split())),
        since=datetime.fromisoformat(since),
        until=_time_or_none(item, "until"),
        drained_by_others=bool(item.get("drained_by_others")),
    )


def admission_of(item: Item) -> Admission:
    """Read the admission of a worker or of a control plane."""
    return Admission(
        instance=InstanceId(item["instance"]),
        deadline=_time(item, "until"),
        updated_at=_time(item, "written_at"),
    )


def admission_attributes(admission: Admission) -> Item:
    """Return the attributes of an admission. It expires ADMISSION_KEPT after its deadline."""
    return {
        "instance": admission.instance,
        "until": admission.deadline.isoformat(),
        "written_at": admission.updated_at.isoformat(),
        "expires_at": epoch_seconds(admission.deadline + ADMISSION_KEPT),
    }


def stored_snapshot_of(item: Item) -> StoredSnapshot:
    has_versions = "etcd_version" in item
    return StoredSnapshot(
        key=item["key"],
        at=_time(item, "at"),
        revision=item["revision"],
        versions=Versions(item["kubernetes_version"], item["etcd_version"])
        if has_versions
        else None,
        authorities=tuple(item.get("authorities", "").split()),
        authorities_saved=bool(item.get("authorities_saved")),
    )


def snapshot_attributes(snapshot: Snapshot, at: datetime) -> Item:
    versions = snapshot.versions
    return {
        "at": at.isoformat(),
        "key": snapshot.key,
        "bytes": snapshot.size_bytes,
        "hash": snapshot.hash,
        "revision": snapshot.revision,
        "kubernetes_version": versions.kubernetes if versions else None,
        "etcd_version": versions.etcd if versions else None,
        "authorities": " ".join(snapshot.authorities) or None,
        "authorities_saved": int(snapshot.authorities_saved) or None,
    }


def invitation_of(item: Item) -> Invitation:
    return Invitation(
        instance=InstanceId(item["sk"]),
        launched_at=_time(item, "launched_at"),
        until=_time(item, "until"),
    )


def instance_record_of(item: Item) -> InstanceRecord:
    """Read the record of a machine. An archived record is that of a terminated machine."""
    return InstanceRecord(
        instance=InstanceId(item["sk"]),
        group=item["group"],
        role=Role(item["role"]),
        node_name=item["node_name"],
        node_uid=item["node_uid"],
        first_seen=_time(item, "first_seen"),
        is_terminated=item["pk"] == "ended",
    )


def join_record_of(item: Item) -> JoinRecord:
    """Read a join record. Its `keep_until` is the item's time-to-live, or None without one."""
    expires_at = item.get("expires_at")
    keep_until = None if expires_at is None else datetime.fromtimestamp(expires_at, UTC)
    return JoinRecord(
        instance=InstanceId(item["instance"]),
        launched_at=_time(item, "launched_at"),
        group=item["group"],
        role=Role(item["role"]),
        node_name=item["node_name"],
        zone=item["zone"],
        image=item["image"],
        token_id=item["token_id"],
        state=JoinState(item["state"]),
        issued_at=_time(item, "issued_at"),
        token_expires_at=_time(item, "token_expires_at"),
        busy_until=_time(item, "busy_until"),
        secret_uid=item.get("secret_uid"),
        end_reason=item.get("ended_because"),
        keep_until=keep_until,
        profile=item.get("profile", ""),
        vpc=item.get("vpc", ""),
        subnet=item.get("subnet", ""),
    )


def join_attributes(record: JoinRecord) -> Item:
    """Return the attributes of the item.

    The attribute `expires_at` is the time-to-live of the item. So the token's expiry time has
    another name.
    """
    return {
        "instance": record.instance,
        "launched_at": record.launched_at.isoformat(),
        "group": record.group,
        "role": record.role.value,
        "node_name": record.node_name,
        "zone": record.zone,
        "image": record.image,
        "token_id": record.token_id,
        "state": record.state.value,
        "issued_at": record.issued_at.isoformat(),
        "token_expires_at": record.token_expires_at.isoformat(),
        "busy_until": record.busy_until.isoformat(),
        "secret_uid": record.secret_uid,
        "ended_because": record.end_reason,
        "profile": record.profile or None,
        "vpc": record.vpc or None,
        "subnet": record.subnet or None,
    }


def approval_of(item: Item) -> Approval:
    """Read the approvals of one launch. Only the instance and its launch time are required."""
    earlier_keys = item.get("earlier_client_keys", "").split()
    certificates = item.get("certificates", "").split()
    return Approval(
        instance=InstanceId(item["instance"]),
        launched_at=_time(item, "launched_at"),
        client_uid=item.get("client_uid"),
        client_key_sha256=item.get("client_key_sha256"),
        client_approved_at=_time_or_none(item, "client_at"),
        serving_uid=item.get("serving_uid"),
        serving_key_sha256=item.get("serving_key_sha256"),
        serving_approved_at=_time_or_none(item, "serving_at"),
        denial_reason=item.get("denied"),
        earlier_client_keys=tuple(earlier_keys),
        certificates=tuple(certificates),
        certified_at=_time_or_none(item, "certified_at"),
        certified_until=_time_or_none(item, "certified_until"),
    )


def approval_attributes(approval: Approval) -> Item:
    """Return all attributes of an approval, with None for those that it does not have.

    A conditional write needs these None values, to check that the stored item lacks them too.
    """
    return {
        "instance": approval.instance,
        "launched_at": approval.launched_at.isoformat(),
        "client_uid": approval.client_uid,
        "client_key_sha256": approval.client_key_sha256,
        "client_at": _text_or_none(approval.client_approved_at),
        "serving_uid": approval.serving_uid,
        "serving_key_sha256": approval.serving_key_sha256,
        "serving_at": _text_or_none(approval.serving_approved_at),
        "denied": approval.denial_reason,
        "earlier_client_keys": " ".join(approval.earlier_client_keys) or None,
        "certificates": " ".join(approval.certificates) or None,
        "certified_at": _text_or_none(approval.certified_at),
        "certified_until": _text_or_none(approval.certified_until),
    }


def _time(item: Item, name: str) -> datetime:
    return datetime.fromisoformat(item[name])


def _time_or_none(item: Item, name: str) -> datetime | None:
    """Return the time in an attribute, or None if the attribute is missing or empty."""
    return _time(item, name) if item.get(name) else None


def _text_or_none(at: datetime | None) -> str | None:
    return at.isoformat() if at else None


def without_none(attributes: Item) -> Item:
    """Leave out attributes that are None, because `Table` stores only texts and numbers."""
    return {name: value for name, value in attributes.items() if value is not None}
