"""Every setting and every tag of a group that the operator may choose, for `regrow settings`.

settings.py reads the settings, and has their limits.
"""

from __future__ import annotations

from dataclasses import dataclass

from functions.domain import renewal_tags, repair_policy, resources
from functions.domain.condition_rules import RULE_TAG
from functions.domain.lifecycle_hooks import HOLD_LAUNCHES_TAG
from functions.domain.silent_hosts import MOVE_PODS_TAG
from functions.domain.volumes import LOCAL_VOLUMES_TAG
from functions.settings import OLDER_NAMES


@dataclass(frozen=True)
class Entry:
    """`default` is a value as the operator would type it, or empty if there is none.

    `older_name` works too. `setting` is the setting that a tag replaces for its group.
    """

    name: str
    default: str
    meaning: str
    older_name: str = ""
    setting: str = ""


def _setting(name: str, default: str, meaning: str) -> Entry:
    return Entry(f"REGROW_{name}", default, meaning, OLDER_NAMES.get(f"REGROW_{name}", ""))


SETTINGS = (
    _setting("MODE", "heal", "where Regrow acts: heal, by-group or observe"),
    _setting("ALERT_LEVEL", "trouble", "which alerts you get: trouble, outcome or all"),
    _setting("MAX_IN_FLIGHT", "2", "machines under repair at once; if set, also clean-ups"),
    _setting("DETACH_DEADLINE_S", "360", "how long volumes may stay attached before an alert"),
    _setting("API_SERVER", "", "the https address of an existing cluster's API server"),
    _setting("API_CA", "", "the certificate authority of that cluster, in base64"),
    _setting("EKS_CLUSTER", "", "the cluster's name in EKS"),
    _setting("CONTROL_PLANES", "off", "control planes that join by your script: off, save or heal"),
    _setting("SNAPSHOT_EVERY_S", "3600", "how often Regrow takes a snapshot of etcd"),
    _setting("FREQUENT_SNAPSHOT_S", "", "how often the control planes take one in between"),
    _setting("RESTORE_WAIT_S", "120", "the wait before an automatic restore"),
    _setting("RESTORE", "ask", "what Regrow restores by itself: ask, survivor or snapshot"),
    _setting("REHEARSE", "no", "yes rehearses a restore each day, beside the serving etcd"),
    _setting("AUTHORITIES_KEY", "", "the KMS key with which certificate authorities are saved"),
    _setting("REPLACE_BROKEN_AFTER_S", "900", "the wait before a broken control plane is replaced"),
    _setting("RENEW_CERTIFICATES", "", "yes or no; without it, only in created clusters"),
    _setting("DEFRAGMENT", "", "free space in etcd: yes or no; without it, in created clusters"),
    _setting("JOIN_DEADLINE_S", "480", "how long a new machine may take until it is Ready"),
    _setting(
        "RENEW_DRAIN_FIRST", "no", "yes lets a renewal drain a worker whose PDB allows no eviction"
    ),
    _setting(
        "RENEW_SETTLE_S", "300", "how long a new control plane serves before the next renewal"
    ),
    _setting("LAUNCH_SUSPENDED_S", "3600", "how long launches are suspended after three failures"),
    _setting("DRAIN_DEADLINE_S", "3600", "how long a drain may take"),
    _setting(
        "DRAIN_OVERDUE", "release", "pods that stay too long: release, delete, delete-in-time"
    ),
    _setting("DRAIN_UNMANAGED", "evict", "pods without a controller: evict or keep"),
    _setting("DRAIN_LOCAL_DATA", "evict", "pods with an emptyDir: evict or keep"),
    _setting("DRAIN_EVICTION", "evict", "evict respects disruption budgets; delete ignores them"),
    _setting("DRAIN_GRACE_S", "", "the grace period of every pod, instead of its own"),
    _setting("DRAIN_SELECTOR", "", "drain only pods with these labels: key=value,key=value"),
    _setting("DRAIN_BY_PRIORITY", "no", "yes evicts pods with a lower priority first"),
    _setting("DRAIN_STUCK_S", "", "the longest wait for a pod after its grace period"),
    _setting("REBALANCE", "cordon", "after a rebalance recommendation: ignore, cordon or drain"),
    _setting("MARK_PODS", "no", "yes marks the pods of a silent host as not Ready within seconds"),
    _setting("SAVE_JOURNALS", "no", "yes saves a machine's journals before a repair, as evidence"),
    _setting("MOVE_PODS", "yes", "whether Regrow moves stateless pods off silent hosts"),
    _setting("IMPAIRED_AFTER_S", "120", "the wait before repair, if EC2's status checks fail too"),
    _setting("SILENT_AFTER_S", "180", "the wait before repair, if a kubelet is silent"),
    _setting("REPAIR_IMPAIRED", "replace", "the repair steps if EC2's status checks fail too"),
    _setting(
        "REPAIR_SILENT", "restart=90 reboot=420 replace", "the repair steps if a kubelet is silent"
    ),
    _setting("FAST_REPLACE", "no", "yes replaces a dead host at once, and skips its shutdown"),
    _setting("REPAIR_FLAPPING", "no", "yes also repairs a worker that fails briefly but often"),
    _setting("MAX_UNAVAILABLE_PERCENT", "20", "the share of a group that may be unavailable"),
    _setting("MAX_UNAVAILABLE_COUNT", "1", "so many machines of a group may always be unavailable"),
    _setting("REPLACED_AN_HOUR", "3", "unhealthy machines of a group that are replaced in an hour"),
)


def _overriding(tag: str, name: str) -> Entry:
    """`tag` may be an older name."""
    (setting,) = (entry for entry in SETTINGS if entry.name == f"REGROW_{name}")
    newer = repair_policy.NEWER_TAGS.get(tag)
    return Entry(newer or tag, setting.default, setting.meaning, tag if newer else "", setting.name)


GROUP_TAGS = (
    Entry(resources.MODE_TAG, "", "heal or observe; without it, REGROW_MODE decides"),
    Entry(resources.JOINS_TAG, "", "by-itself: by your script; by-regrow: also by kubeadm's token"),
    Entry(HOLD_LAUNCHES_TAG, "", "the group must have the lifecycle hook regrow-launch"),
    Entry(resources.PAUSE_TAG, "", "pauses the group: a time in UTC, a space and a reason"),
    Entry(MOVE_PODS_TAG, "yes", "no keeps the pods on silent hosts of this group"),
    Entry(LOCAL_VOLUMES_TAG, "keep", "disposable lets Regrow delete data on local volumes"),
    Entry(resources.SURVIVE_ZONES_TAG, "", "yes allows zonal shifts and standby if a zone fails"),
    _overriding(repair_policy.IMPAIRED_AFTER_TAG, "IMPAIRED_AFTER_S"),
    _overriding(repair_policy.SILENT_AFTER_TAG, "SILENT_AFTER_S"),
    _overriding(repair_policy.REPAIR_IMPAIRED_TAG, "REPAIR_IMPAIRED"),
    _overriding(repair_policy.REPAIR_SILENT_TAG, "REPAIR_SILENT"),
    _overriding(repair_policy.FAST_REPLACE_TAG, "FAST_REPLACE"),
    _overriding(repair_policy.REPAIR_FLAPPING_TAG, "REPAIR_FLAPPING"),
    Entry(renewal_tags.WINDOW_TAG, "", "when Regrow renews by itself: Sat 02:00-06:00 UTC, always"),
    Entry(renewal_tags.MAX_AGE_TAG, "", "older machines are outdated: 12h, 30d, 4w"),
    Entry(renewal_tags.PERCENT_TAG, "", "extra workers during a renewal; without it, one worker"),
    Entry(repair_policy.CONDITIONS_TAG, "", "Node conditions that count as a silent kubelet"),
    Entry(f"{RULE_TAG}TYPE", "", "the wait and steps for a Node condition: after=0 reboot replace"),
    Entry(f"{RULE_TAG}TYPE:REASON", "", "the same, for only this reason of the condition"),
)
