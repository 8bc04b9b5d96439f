"""Every setting and every tag of a group that the operator may choose, for `regrow settings`.

setting_defaults.py defines the settings.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from functions import setting_defaults as rows
from functions.domain.disruption.volumes import LOCAL_VOLUMES_TAG
from functions.domain.machine.silent_hosts import MOVE_PODS_TAG
from functions.domain.objects import resources
from functions.domain.objects.lifecycle_hooks import HOLD_LAUNCHES_TAG
from functions.domain.policy import renewal_tags, repair_policy
from functions.domain.policy.condition_rules import RULE_TAG


@dataclass(frozen=True)
class Entry:
    """`default` is a value as the operator would type it, or empty if there is none.

    `setting` is the setting that a tag replaces for its group.
    """

    name: str
    default: str
    meaning: str
    setting: str = ""


SETTINGS = tuple(Entry(row.name, row.default_text, row.meaning) for row in rows.ALL)


def _overriding(tag: str, row: rows.Setting[Any]) -> Entry:
    return Entry(tag, row.default_text, row.meaning, row.name)


GROUP_TAGS = (
    Entry(resources.MODE_TAG, "", "heal or observe; without it, REGROW_MODE decides"),
    Entry(resources.JOINS_TAG, "", "by-itself: by your script; by-regrow: also by kubeadm's token"),
    Entry(HOLD_LAUNCHES_TAG, "", "the group must have the lifecycle hook regrow-launch"),
    Entry(resources.PAUSE_TAG, "", "pauses the group: a time in UTC, a space and a reason"),
    Entry(MOVE_PODS_TAG, "yes", "no keeps the pods on silent hosts of this group"),
    Entry(LOCAL_VOLUMES_TAG, "keep", "disposable lets Regrow delete data on local volumes"),
    Entry(resources.SURVIVE_ZONES_TAG, "", "yes allows zonal shifts and standby if a zone fails"),
    _overriding(repair_policy.IMPAIRED_AFTER_TAG, rows.IMPAIRED_AFTER),
    _overriding(repair_policy.SILENT_AFTER_TAG, rows.SILENT_AFTER),
    _overriding(repair_policy.REPAIR_IMPAIRED_TAG, rows.REPAIR_IMPAIRED),
    _overriding(repair_policy.REPAIR_SILENT_TAG, rows.REPAIR_SILENT),
    _overriding(repair_policy.FAST_REPLACE_TAG, rows.FAST_REPLACE),
    _overriding(repair_policy.REPAIR_FLAPPING_TAG, rows.REPAIR_FLAPPING),
    Entry(renewal_tags.WINDOW_TAG, "", "when Regrow renews by itself: Sat 02:00-06:00 UTC, always"),
    Entry(renewal_tags.MAX_AGE_TAG, "", "older machines are outdated: 12h, 30d, 4w"),
    Entry(renewal_tags.PERCENT_TAG, "", "extra workers during a renewal; without it, one worker"),
    Entry(repair_policy.CONDITIONS_TAG, "", "Node conditions that count as a silent kubelet"),
    Entry(f"{RULE_TAG}TYPE", "", "the wait and steps for a Node condition: after=0 reboot replace"),
    Entry(f"{RULE_TAG}TYPE:REASON", "", "the same, for only this reason of the condition"),
)
