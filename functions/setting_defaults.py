"""Every setting that the operator may choose, with one row for each.

`settings.py` reads the variables by these rows, the policies of `domain/` take their defaults from
them, and `regrow settings` lists them in this order.
"""

from __future__ import annotations

from typing import Any, Generic, NamedTuple, TypeVar

from functions import setting_kinds as kinds
from functions.setting_kinds import Kind, Value, number, one_of, seconds

Parsed = TypeVar("Parsed")


class Setting(NamedTuple, Generic[Value]):
    """`default_text` is the default as the operator would type it, or empty if there is none."""

    name: str
    kind: Kind[Value]
    default_text: str
    meaning: str

    @property
    def default(self) -> Value:
        return self.default_as(self.kind)

    def default_as(self, kind: Kind[Parsed]) -> Parsed:
        value = kind.parse(self.default_text)
        if value is None:
            raise ValueError(f"the row of {self.name} has no valid default")
        return value


ALL: list[Setting[Any]] = []


def _row(name: str, kind: Kind[Value], default: str, meaning: str) -> Setting[Value]:
    """Add a setting to `ALL`, and return it."""
    setting = Setting(name, kind, default, meaning)
    ALL.append(setting)
    return setting


# A lifecycle hook of Auto Scaling can hold an instance for at most 48 hours.
_MAX_HOOK_S = 172_800

# fmt: off
MODE = _row("REGROW_MODE", one_of("heal", "by-group", "observe"), "heal",
    "where Regrow acts: heal, by-group or observe")
ALERT_LEVEL = _row("REGROW_ALERT_LEVEL", one_of("trouble", "outcome", "all"), "trouble",
    "which alerts you get: trouble, outcome or all")
MONITORING = _row("REGROW_MONITORING", one_of("full", "minimal"), "full",
    "full, or minimal: only the alarms about Regrow itself")
MAX_IN_FLIGHT = _row("REGROW_MAX_IN_FLIGHT", number(1, 100), "2",
    "machines under repair at once; if set, also clean-ups")
DETACH_DEADLINE = _row("REGROW_DETACH_DEADLINE_S", seconds(10, 86_400), "360",
    "how long volumes may stay attached before an alert")
API_SERVER = _row("REGROW_API_SERVER", kinds.HTTPS_URL, "",
    "the https address of an existing cluster's API server")
JOIN_SERVER = _row("REGROW_JOIN_SERVER", kinds.HTTPS_URL, "",
    "the address by which machines join that cluster")
API_CA = _row("REGROW_API_CA", kinds.BASE64, "",
    "the certificate authority of that cluster, in base64")
EKS_CLUSTER = _row("REGROW_EKS_CLUSTER", kinds.EKS_NAME, "",
    "the cluster's name in EKS")
CONTROL_PLANES = _row("REGROW_CONTROL_PLANES", one_of("off", "save", "heal"), "off",
    "control planes that join by your script: off, save or heal")
SNAPSHOT_EVERY = _row("REGROW_SNAPSHOT_EVERY_S", seconds(1800, 86_400), "3600",
    "how often Regrow takes a snapshot of etcd")
FREQUENT_SNAPSHOT = _row("REGROW_FREQUENT_SNAPSHOT_S", kinds.seconds_or_none(60, 1800), "60",
    "how often created control planes take one in between, or none")
RESTORE_WAIT = _row("REGROW_RESTORE_WAIT_S", seconds(10, 3600), "10",
    "the wait before an automatic restore that loses little")
RESTORE = _row("REGROW_RESTORE", one_of("ask", "survivor", "snapshot"), "survivor",
    "automatic restores in a created cluster: ask, survivor, snapshot")
REHEARSE = _row("REGROW_REHEARSE", kinds.YES_OR_NO, "",
    "rehearse a restore each day; without it, if healed and CAs saved")
BACK_UP_AUTHORITIES = _row("REGROW_BACK_UP_AUTHORITIES", kinds.YES_OR_NO, "yes",
    "no records that you chose not to save the certificate authorities")
AUTHORITIES_KEY = _row("REGROW_AUTHORITIES_KEY", kinds.KMS_KEY, "",
    "the KMS key with which certificate authorities are saved")
REPLACE_BROKEN_AFTER = _row("REGROW_REPLACE_BROKEN_AFTER_S", seconds(30, 43_200), "900",
    "the wait before a broken control plane is replaced")
RENEW_CERTIFICATES = _row("REGROW_RENEW_CERTIFICATES", kinds.YES_OR_NO, "",
    "yes or no; without it, on healed control planes with CA keys")
DEFRAGMENT = _row("REGROW_DEFRAGMENT", kinds.YES_OR_NO, "",
    "free space in etcd: yes or no; without it, in created clusters")
JOIN_DEADLINE = _row("REGROW_JOIN_DEADLINE_S", seconds(30, 7200), "480",
    "how long a new machine may take until it is Ready")
CONTROL_PLANE_PROFILES = _row("REGROW_CONTROL_PLANE_PROFILES", kinds.PROFILES, "",
    "the instance profiles that new control planes may have")
WORKER_PROFILES = _row("REGROW_WORKER_PROFILES", kinds.PROFILES, "",
    "the instance profiles that new workers may have")
ENFORCE_PROFILES = _row("REGROW_ENFORCE_PROFILES",
    one_of("off", "control-planes", "workers", "all"), "all",
    "refuse other profiles: off, control-planes, workers or all")
RENEW_DRAIN_FIRST = _row("REGROW_RENEW_DRAIN_FIRST", kinds.YES_OR_NO, "yes",
    "yes lets a renewal drain a worker whose PDB allows no eviction")
RENEW_SETTLE = _row("REGROW_RENEW_SETTLE_S", seconds(0, 3600), "300",
    "how long a new control plane serves before the next renewal")
LAUNCH_SUSPENDED = _row("REGROW_LAUNCH_SUSPENDED_S", seconds(60, 604_800), "3600",
    "how long launches are suspended after three failures")
DRAIN_DEADLINE = _row("REGROW_DRAIN_DEADLINE_S", seconds(10, _MAX_HOOK_S), "3600",
    "how long a drain may take")
DRAIN_OVERDUE = _row("REGROW_DRAIN_OVERDUE", one_of("release", "delete", "delete-in-time"),
    "delete-in-time", "pods that stay too long: release, delete, delete-in-time")
DRAIN_UNMANAGED = _row("REGROW_DRAIN_UNMANAGED", one_of("evict", "keep"), "evict",
    "pods without a controller: evict or keep")
DRAIN_LOCAL_DATA = _row("REGROW_DRAIN_LOCAL_DATA", one_of("evict", "keep"), "evict",
    "pods with an emptyDir: evict or keep")
DRAIN_EVICTION = _row("REGROW_DRAIN_EVICTION", one_of("evict", "delete"), "evict",
    "evict respects PodDisruptionBudgets; delete ignores them")
DRAIN_GRACE = _row("REGROW_DRAIN_GRACE_S", number(1, _MAX_HOOK_S), "",
    "the grace period of every pod, instead of its own")
DRAIN_SELECTOR = _row("REGROW_DRAIN_SELECTOR", kinds.LABELS, "",
    "drain only pods with these labels: key=value,key=value")
DRAIN_BY_PRIORITY = _row("REGROW_DRAIN_BY_PRIORITY", kinds.YES_OR_NO, "no",
    "yes evicts pods with a lower priority first")
DRAIN_STUCK = _row("REGROW_DRAIN_STUCK_S", number(1, _MAX_HOOK_S), "",
    "the longest wait for a pod after its grace period")
REBALANCE = _row("REGROW_REBALANCE", one_of("ignore", "cordon", "drain"), "cordon",
    "after a rebalance recommendation: ignore, cordon or drain")
MARK_PODS = _row("REGROW_MARK_PODS", kinds.YES_OR_NO, "yes",
    "yes marks the pods of a silent host as not Ready within seconds")
SAVE_JOURNALS = _row("REGROW_SAVE_JOURNALS", kinds.YES_OR_NO, "yes",
    "yes saves a created machine's journals before a repair")
MOVE_PODS = _row("REGROW_MOVE_PODS", kinds.YES_OR_NO, "yes",
    "whether Regrow moves stateless pods off silent hosts")
IMPAIRED_AFTER = _row("REGROW_IMPAIRED_AFTER_S", seconds(5, 86_400), "120",
    "the wait before repair, if EC2's status checks fail too")
SILENT_AFTER = _row("REGROW_SILENT_AFTER_S", seconds(5, 86_400), "180",
    "the wait before repair, if a kubelet is silent")
REPAIR_IMPAIRED = _row("REGROW_REPAIR_IMPAIRED", kinds.REPAIR_STEPS, "replace",
    "the repair steps if EC2's status checks fail too")
# The reboot gets a long wait, because EC2 forces it on a hanging machine only after minutes.
REPAIR_SILENT = _row("REGROW_REPAIR_SILENT", kinds.REPAIR_STEPS, "restart=90 reboot=420 replace",
    "the repair steps if a kubelet is silent")
FAST_REPLACE = _row("REGROW_FAST_REPLACE", kinds.YES_OR_NO, "yes",
    "yes replaces a dead host at once, and skips its shutdown")
REPAIR_FLAPPING = _row("REGROW_REPAIR_FLAPPING", kinds.YES_OR_NO, "yes",
    "yes also repairs a worker that fails briefly but often")
MAX_UNAVAILABLE_PERCENT = _row("REGROW_MAX_UNAVAILABLE_PERCENT", number(1, 100), "20",
    "the share of a group that may be unavailable")
MAX_UNAVAILABLE_COUNT = _row("REGROW_MAX_UNAVAILABLE_COUNT", number(0, 100), "1",
    "so many machines of a group may always be unavailable")
REPLACED_AN_HOUR = _row("REGROW_REPLACED_AN_HOUR", number(0, 100), "3",
    "unhealthy machines of a group that are replaced in an hour")
# fmt: on
