"""The settings, tags and annotations, for `regrow settings` and docs/reference/settings.md.

setting_defaults.py defines the settings.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from functions import setting_defaults as rows
from functions.domain.disruption.standalone import REBOOT_TAG
from functions.domain.disruption.volumes import LOCAL_VOLUMES_TAG
from functions.domain.machine.pod_marks import MARKS_ANNOTATION, QUICK_ANNOTATION
from functions.domain.machine.silent_hosts import MOVE_PODS_TAG
from functions.domain.objects import resources
from functions.domain.objects.lifecycle_hooks import HOLD_LAUNCHES_TAG
from functions.domain.policy import renewal_tags, repair_policy
from functions.domain.policy.condition_rules import RULE_TAG


@dataclass(frozen=True)
class Entry:
    """`default` is a value as the operator would type it, or empty if there is none.

    `setting` is the setting that a tag replaces for its group. The page shows `in_full` in place of
    the short `meaning`. Links are relative to that page.
    """

    name: str
    default: str
    meaning: str
    setting: str = ""
    in_full: str = ""


SETTINGS = tuple(Entry(row.name, row.default_text, row.meaning) for row in rows.ALL)


def _overriding(tag: str, row: rows.Setting[Any]) -> Entry:
    return Entry(tag, row.default_text, row.meaning, row.name)


# fmt: off
GROUP_TAGS = (
    Entry(resources.MODE_TAG, "", "heal or observe; without it, REGROW_MODE decides",
        in_full="with `heal`, Regrow acts in this group, unless `REGROW_MODE` is `observe`. With "
        "`observe`, it only records what it would do, but still deletes the join tokens that it "
        "has issued. Do not set `observe` where machines join only through Regrow, because no "
        "new machine could join. Without the tag, `REGROW_MODE` decides"),
    Entry(resources.JOINS_TAG, "", "by-itself: by your script; by-regrow: also by kubeadm's token",
        in_full="with `by-itself`, the machines join by your own script. With `by-regrow`, "
        "Regrow lets them in, and kubeadm's token still works"),
    Entry(HOLD_LAUNCHES_TAG, "", "the group must have the lifecycle hook regrow-launch",
        in_full="the group must have the hook `regrow-launch`; `regrow heal --hold-launches` "
        "sets both"),
    Entry(resources.PAUSE_TAG, "", "pauses the group: a time in UTC, a space and a reason",
        in_full="[pauses](../commands.md#pauses) the group, or the instance that has it. The "
        "value is the end time and a reason: `2026-11-28T18:00:00Z disk check`"),
    Entry(MOVE_PODS_TAG, "yes", "no keeps the pods on silent hosts of this group",
        in_full="with `no`, Regrow moves no pods off "
        "[silent hosts](../how-it-works/unhealthy-machines.md#silent-hosts) of this group; any "
        "value but `yes` means no"),
    Entry(LOCAL_VOLUMES_TAG, "keep", "disposable lets Regrow delete data on local volumes",
        in_full="with `disposable`, Regrow may terminate machines with "
        "[local volumes](../how-it-works/disruptions.md#local-volumes), and takes no snapshots "
        "of them. An invalid value counts as `keep`, and causes an alert"),
    Entry(resources.SURVIVE_ZONES_TAG, "", "yes allows zonal shifts and standby if a zone fails",
        in_full="with `yes`, Regrow may "
        "[shift the group and use standby](../how-it-works/zones.md), if the group allows zonal "
        "shifts"),
    _overriding(repair_policy.IMPAIRED_AFTER_TAG, rows.IMPAIRED_AFTER),
    _overriding(repair_policy.SILENT_AFTER_TAG, rows.SILENT_AFTER),
    _overriding(repair_policy.REPAIR_IMPAIRED_TAG, rows.REPAIR_IMPAIRED),
    _overriding(repair_policy.REPAIR_SILENT_TAG, rows.REPAIR_SILENT),
    _overriding(repair_policy.FAST_REPLACE_TAG, rows.FAST_REPLACE),
    _overriding(repair_policy.REPAIR_FLAPPING_TAG, rows.REPAIR_FLAPPING),
    Entry(renewal_tags.WINDOW_TAG, "", "when Regrow renews by itself: Sat 02:00-06:00 UTC, always",
        in_full="when Regrow replaces outdated machines by itself, such as `Sat Sun 02:00-06:00 "
        "Europe/Berlin` or `always`"),
    Entry(renewal_tags.MAX_AGE_TAG, "", "older machines are outdated: 12h, 30d, 4w"),
    Entry(renewal_tags.PERCENT_TAG, "", "extra workers during a renewal; without it, one worker",
        in_full="how many extra workers a renewal launches at once, from 1 to 100 % of the "
        "group; without it, one worker"),
    Entry(repair_policy.CONDITIONS_TAG, "", "Node conditions that count as a silent kubelet"),
    Entry(f"{RULE_TAG}TYPE", "", "the wait and steps for a Node condition: after=0 reboot replace",
        in_full="the wait and the repair steps for a "
        "[Node condition](../how-it-works/unhealthy-machines.md#node-conditions), such as "
        "`after=0 reboot replace`. Workers have a rule for `NoPodSandbox` by default"),
    Entry(f"{RULE_TAG}TYPE:REASON", "", "the same, for only this reason of the condition"),
)
OTHER_TAGS = {
    resources.CLUSTER_TAG:
        "on groups, instances and load balancers: the name of their cluster",
    resources.ROLE_TAG:
        "on groups and instances: `worker` or `control-plane`",
    resources.API_TARGET_GROUP_TAG:
        "on a group of control planes: the ARN of the API's target group",
    resources.API_LOAD_BALANCER_TAG:
        "on a group of control planes: the ARN of the load balancer that Regrow shifts together "
        "with it",
    REBOOT_TAG:
        "on the instance of a worker without a group: with `yes`, Regrow may restart its kubelet "
        "and reboot it",
    resources.VERSION_TAG:
        "on an image: the version of its kubeadm and kubelet, such as `v1.36.3`",
}
"""The meanings of the tags that `regrow settings` does not change."""
ANNOTATIONS = {
    resources.PAUSE_ANNOTATION:
        "on a Node: [pauses](../commands.md#pauses) its machine, with less power than the tag",
    resources.DO_NOT_EVICT_ANNOTATION:
        "on a pod or a Node: with `true`, a renewal takes the worker after the others of its "
        "group. Regrow neither marks nor moves such a pod early, and a drain "
        "[delays its eviction](../how-it-works/draining.md#which-pods-stay)",
    QUICK_ANNOTATION:
        "on a pod: with `true`, Regrow "
        "[marks it](../how-it-works/unhealthy-machines.md#marking-pods) on probes alone",
}
"""The meanings of the annotations that the operator sets."""
ON_NODES = {
    resources.UNREACHABLE_ANNOTATION:
        "an annotation: since then, the Node's Lease has not changed, and its machine has "
        "answered no probe",
    MARKS_ANNOTATION:
        "an annotation: Regrow has marked pods of this Node as not Ready",
    resources.FENCED_ANNOTATION:
        "an annotation: when Regrow set the taint `out-of-service`",
    resources.HELD_ANNOTATION:
        "an annotation: the Node waits for a renewal, and Regrow has set the Cluster "
        "Autoscaler's `scale-down-disabled`",
    resources.OUTDATED_TAINT:
        "a taint with the effect `PreferNoSchedule`: a renewal will replace the machine",
    resources.VOLUMES_FINALIZER:
        "a finalizer: it keeps the Node of a terminated instance until Regrow has freed its "
        "volumes",
}
"""The meanings of what Regrow sets, as far as users may rely on it."""
# fmt: on
