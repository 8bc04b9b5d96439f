"""Describe valid settings, tags and thresholds as data, so that a Terraform plan can check them.

infra/terraform/checks.tf applies the rules. They accept nothing that the functions refuse. Of the
many spellings of a renewal's tags, they accept only the usual ones.
"""

from __future__ import annotations

import re
from bisect import bisect
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import Any
from zoneinfo import available_timezones

from functions import setting_defaults as rows
from functions import setting_kinds as kinds
from functions.catalogue import GROUP_TAGS
from functions.domain.alerts.urgency import MINIMAL_ALARMS
from functions.domain.disruption.volumes import DISPOSABLE, LOCAL_VOLUMES_TAG
from functions.domain.machine.pause_settings import LONGEST_PAUSE
from functions.domain.machine.silent_hosts import MOVE_PODS_TAG
from functions.domain.objects import resources
from functions.domain.objects.lifecycle_hooks import HOLD_LAUNCHES_TAG, HOOK_TIMEOUT_S
from functions.domain.policy import renewal_tags
from functions.domain.policy.condition_rules import RULE_FORMAT, RULE_TAG
from functions.domain.policy.repair_policy import (
    CONDITIONS_TAG,
    MAX_DELAY,
    PARSED_STEPS,
    RepairAction,
)
from functions.settings import Settings
from functions.stored_names import names_of
from regrow.aws.template_files import REMEDIATOR, parameters
from regrow.deploy.hook_timeouts import MOST_HEARTBEATS, SLACK
from regrow.deploy.monitoring.limits import (
    LONGEST_MIN,
    MACHINES_REPORT_EACH_MIN,
    Limit,
    LimitScope,
    read_limits,
)
from regrow.deploy.settings import API_SERVER, OF_EXISTING_CLUSTERS

NO_ALARM = "none"
OPTION_OF_TAG = {
    resources.MODE_TAG: "heal",
    resources.JOINS_TAG: "joins",
    HOLD_LAUNCHES_TAG: "hold_launches",
}
"""These tags need permissions or hooks too, so an option of the group sets each."""


@dataclass(frozen=True)
class Numbers:
    """Each number that `pattern` captures must be in this range, and a multiple of `step`."""

    pattern: str
    lowest: int
    highest: int
    step: int = 1


@dataclass(frozen=True)
class Rule:
    """A value is valid if it is one of `words`, or if it matches `pattern` and passes the rest.

    `must` completes the error "it must …". No pattern of `never` may be found in the value, and
    all that a pattern of `distinct` captures must differ. Terraform's patterns have no lookahead.
    """

    must: str
    words: Sequence[str] = ()
    pattern: str = r"[^\s\S]"
    numbers: Sequence[Numbers] = ()
    never: Sequence[str] = ()
    distinct: Sequence[str] = ()


def rules() -> dict[str, Any]:
    """Return the content of rules.json."""
    chosen = [row for row in rows.ALL if row.name not in OF_EXISTING_CLUSTERS]
    return {
        "settings": {name: _of_setting(row) for row in chosen for name in names_of(row.name)},
        "defaults": {row.name: row.default_text for row in chosen},
        "older_names": {row.name: older for row in chosen for older in names_of(row.name)[1:]},
        # Values that differ only in spaces, leading zeros or a step's default wait are the same.
        "same_without": rf"\s|=0*{_default_wait_s()}\b|\b0+",
        "shorter_than_drain": [rows.DRAIN_GRACE.name, rows.DRAIN_STUCK.name],
        "longest_drain_s": MOST_HEARTBEATS * HOOK_TIMEOUT_S - int(SLACK.total_seconds()),
        "tags": dict(_of_tags()),
        "longest_pause": f"{LONGEST_PAUSE.total_seconds():.0f}s",
        "tag_names": {
            "rule": RULE_TAG,
            "conditions": CONDITIONS_TAG,
            "pause": resources.PAUSE_TAG,
        },
        "condition_name": _of_condition_name(),
        "condition_rule": _of_condition_rule(),
        "thresholds": {limit.name: _threshold(limit) for limit in read_limits()},
        "parameters": {
            name: Rule(f"be {one['ConstraintDescription']}", pattern=one["AllowedPattern"])
            for name, one in parameters(REMEDIATOR).items()
            if "AllowedPattern" in one
        },
    }


def _of_setting(row: rows.Setting[Any]) -> Rule:
    rule = _of_kind(row.kind)
    existing = {API_SERVER: kinds.HTTPS_URL.samples[0]}
    working = [
        one for one in row.kind.samples if not Settings.of_choices(existing | {row.name: one})[1]
    ]
    if len(working) < len(row.kind.samples):
        allowed = " or ".join(working) or "left out"
        return Rule(f"be {allowed}, because Regrow did not create this cluster", working)
    return rule


def _of_kind(kind: kinds.Kind[Any]) -> Rule:
    if kind is kinds.REPAIR_STEPS:
        return _of_steps()
    if kind is kinds.LABELS:
        pair = re.sub(r"\(\?=.*?\)", "", kinds.LABEL_PAIR.pattern)
        pair = re.sub(r"\?P<\w+>", "?:", pair)
        return Rule(
            kind.rule,
            pattern=rf"{pair}(?:\s*,\s*{pair})*",
            never=[r"[^\s,/]{254}/"],
            distinct=[r"([^\s,=]+)="],
        )
    if kind is kinds.PROFILES:
        name = "[A-Za-z0-9_+=,.@-]{1,128}"
        return Rule(kind.rule, pattern=rf"{name}(?:\s+{name})*", never=["(?s).{601}"])
    if kind is kinds.KMS_KEY:
        pattern = "(?:arn:[a-z-]+:kms:|alias/)[A-Za-z0-9:/_-]+"
        return Rule(kind.rule, pattern=pattern, never=[".{257}"])
    if type(kind.parse(kind.samples[0])) in (int, timedelta):
        lowest = int(kind.samples[0])
        count = bisect(range(lowest, 10**9), False, key=lambda one: kind.parse(str(one)) is None)
        numbers = Numbers("([0-9]+)", lowest, lowest + count - 1)
        words = [one for one in kind.samples if not one.isdigit()]
        return Rule(kind.rule, words, "[0-9]{1,9}", [numbers])
    if kind.rule == kinds.one_of(*kind.samples).rule:
        return Rule(kind.rule, kind.samples)
    raise ValueError(f"Terraform has no rule for values that must {kind.rule}")


def _default_wait_s() -> int:
    (step,) = PARSED_STEPS.parse(RepairAction.REBOOT.value) or ()
    return int(step.timeout.total_seconds())


def _of_steps() -> Rule:
    steps = [f"{action.value}(?:=[0-9]{{1,5}})?" for action in RepairAction]
    in_order = (
        first + "".join(rf"(?:\s+{later})?" for later in steps[index + 1 :])
        for index, first in enumerate(steps)
    )
    (wait,) = _of_kind(rows.SILENT_AFTER.kind).numbers
    actions = _any(action.value for action in RepairAction)
    return Rule(
        PARSED_STEPS.rule,
        pattern=_any(["none", *in_order]),
        numbers=[replace(wait, pattern=f"{actions}=([0-9]+)")],
    )


def _of_condition_rule() -> Rule:
    steps = _of_steps()
    wait = "after=[0-9]{1,5}"
    return Rule(
        f"be {RULE_FORMAT}",
        pattern=rf"{wait}|(?:{wait}\s+)?{steps.pattern}",
        numbers=[*steps.numbers, Numbers("after=([0-9]+)", 0, int(MAX_DELAY.total_seconds()))],
    )


def _of_condition_name() -> Rule:
    """Any tool may report a condition, so only a near miss of Regrow's own is known to be wrong."""
    known = sorted(resources.NEEDS_CONFIRMATION)
    return Rule(
        f"be the type of a Node condition, and no misspelling of {' or '.join(known)}",
        known,
        pattern="[A-Za-z0-9][A-Za-z0-9._/-]*",
        never=["^TYPE$", *(f"(?i)^{_any(_near_misses(name))}$" for name in known)],
    )


def _near_misses(name: str) -> Iterator[str]:
    """Yield patterns for the name with one letter added, changed, dropped or moved."""
    for index, letter in enumerate(name):
        before, after = name[:index], name[index + 1 :]
        yield f"{before}(?:.?|.{letter}|{letter}.){after}"
        yield f"{before}{after[:1]}{letter}{after[1:]}"


def _of_tags() -> Iterator[tuple[str, Rule]]:
    of_settings = {row.name: row.kind for row in rows.ALL}
    own = {
        **{
            tag: Rule(f"be left out, because the group's option {option} sets it")
            for tag, option in OPTION_OF_TAG.items()
        },
        resources.PAUSE_TAG: Rule(
            "be a time no more than 7 days ahead, such as 2026-11-28T18:00:00Z, then a space and "
            "a reason",
            pattern=r"[0-9-]{10}T[0-9:]{8}(?:Z|[-+][0-9:]{5})(?: .*)?",
        ),
        resources.SURVIVE_ZONES_TAG: Rule(
            "be no, because these files give Regrow no permissions for zonal shifts", ["no"]
        ),
        MOVE_PODS_TAG: _of_kind(kinds.YES_OR_NO),
        LOCAL_VOLUMES_TAG: _of_kind(kinds.one_of("keep", DISPOSABLE)),
        CONDITIONS_TAG: Rule("be types of Node conditions", pattern=r"[^:]*"),
        **_of_renewals(),
    }
    for tag in GROUP_TAGS:
        if tag.setting:
            # The functions read at most five digits of a tag.
            rule = _of_kind(of_settings[tag.setting])
            yield tag.name, replace(rule, never=["[0-9]{6}"])
        elif not tag.name.startswith(RULE_TAG):
            yield tag.name, own[tag.name]


def _of_renewals() -> dict[str, Rule]:
    day = "(?:mon|tue|wed|thu|fri|sat|sun|(?:mon|tues|wednes|thurs|fri|satur|sun)day)"
    days = f"(?:daily|weekdays|weekends|{day}(?:-{day})?(?:,? {day}(?:-{day})?)*)"
    time = "(?:[01][0-9]|2[0-3]):[0-5][0-9]"
    times = f"{time}-(?:{time}|24:00)"
    named = sorted(re.escape(name) for name in available_timezones() if "/" in name)
    zone = _any(["UTC(?:[-+](?:0[0-9]|1[0-4]):[0-5][0-9])?", *named])
    age = r"[1-9][0-9]{0,5}(?:\.[0-9]{1,2})? ?(?:h|hours?|d|days?|w|weeks?)"
    off = ("", "never", "none", "off", "no")
    examples = renewal_tags.EXAMPLES
    return {
        renewal_tags.WINDOW_TAG: Rule(
            f"be always, or days, times and a time zone: {examples[renewal_tags.WINDOW_TAG]}",
            ("always", *off),
            f"(?i:{days}|{times}|{days} {times}) {zone}",
            distinct=["([0-9:]{5})-([0-9:]{5})"],
        ),
        renewal_tags.MAX_AGE_TAG: Rule(
            "be hours, days or weeks from 1 on, such as 12h, 30d or 4w",
            off,
            f"{age}(?: ?{age}){{0,2}}",
        ),
        renewal_tags.PERCENT_TAG: Rule(
            "be a whole number from 1 to 100", off, "[0-9]{1,3}%?", [Numbers("([0-9]+)", 1, 100)]
        ),
    }


def _threshold(limit: Limit) -> dict[str, Any]:
    """Return the default and the rule. Its pattern captures the bound and the minutes."""
    side, period = limit.words
    step = MACHINES_REPORT_EACH_MIN if limit.of.reported_by_machines else 1
    number = r"-?[0-9]{1,15}(?:\.[0-9]+)?|-?[0-9](?:\.[0-9]+)?e[-+]?[0-9]{1,2}"
    return {
        "rule": Rule(
            f"be a number, {NO_ALARM}, or a string such as '{limit.text}', with {step} to "
            f"{LONGEST_MIN} minutes" + (f" in steps of {step}" if step > 1 else ""),
            [NO_ALARM],
            f"(?:{side} )?({number})(?: {period} ([0-9]{{1,9}}) ?min)?",
            [Numbers(" ([0-9]+) ?min", step, LONGEST_MIN, step)],
        ),
        "bound": limit.bound,
        "minutes": limit.minutes,
        "text": limit.text,
        "format": f"{side} %g {period} %d min",
        "summed": limit.summed,
        "period_min": step,
        "of_machines": limit.of is LimitScope.MACHINE,
        "minimal": limit.name in MINIMAL_ALARMS,
    }


def _any(patterns: Iterable[str]) -> str:
    return f"(?:{'|'.join(patterns)})"
