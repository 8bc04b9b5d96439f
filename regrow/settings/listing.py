"""Find what the operator may choose, and its present value."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from difflib import get_close_matches
from enum import StrEnum

import click

from functions import setting_defaults as defaults
from functions.catalogue import GROUP_TAGS, SETTINGS, Entry
from functions.clients.autoscaling import AutoScalingClient
from functions.domain.objects.printable import printable, quoted
from functions.domain.objects.resources import Group
from functions.domain.policy.condition_rules import RULE_TAG
from functions.domain.policy.policy import Protection
from functions.settings import FREQUENT_SNAPSHOTS, SAVE_JOURNALS
from functions.stored_names import name_in_use, names_of
from regrow.deploy.monitoring.limits import read_limits
from regrow.deploy.monitoring.template import with_alarms
from regrow.deploy.previous import PreviousDeployment
from regrow.deploy.settings import API_SERVER, OF_RESTORES, SET_BY_COMMAND, monitors_minimally

NO_ALARM = "none"
_OF_EXISTING_CLUSTERS = {
    FREQUENT_SNAPSHOTS: "none",
    SAVE_JOURNALS: "no",
    defaults.RESTORE.name: "ask",
}
"""The defaults where Regrow has not created the machines."""
_NEED_CONTROL_PLANES = (
    defaults.SNAPSHOT_EVERY, defaults.REHEARSE, defaults.BACK_UP_AUTHORITIES,
    defaults.AUTHORITIES_KEY, defaults.RENEW_CERTIFICATES, defaults.DEFRAGMENT,
    defaults.RENEW_SETTLE, defaults.CONTROL_PLANE_PROFILES,
)  # fmt: skip
_OF_CONDITION = re.compile(f"{RULE_TAG}[^\\s:]+(?P<reason>:[^\\s:]+)?")


class Kind(StrEnum):
    SETTING = "setting"
    LIMIT = "limit"
    TAG = "tag"


@dataclass(frozen=True)
class Row:
    """`value` is what is in effect. A tag has a row for each group that sets it, or else one.

    `applies` is False if no value of it would have an effect in this installation.
    """

    kind: Kind
    name: str
    value: str
    # Stable. The value that applies unless one is set.
    default: str
    meaning: str
    # The operator has set the value.
    is_set: bool
    group: str | None = None
    applies: bool = True


def entries() -> Iterator[tuple[Kind, Entry]]:
    yield from ((Kind.SETTING, entry) for entry in SETTINGS)
    yield from ((Kind.LIMIT, Entry(one.name, one.text, one.because)) for one in read_limits())
    yield from ((Kind.TAG, entry) for entry in GROUP_TAGS)


def find(name: str) -> tuple[Kind, Entry]:
    """Return the entry of a name or an older name. Raises UsageError with similar names."""
    if entry := _condition_entry(name):
        return Kind.TAG, entry
    known = {one: (kind, entry) for kind, entry in entries() for one in names_of(entry.name)}
    if name in known:
        return known[name]
    by_stem: dict[str, list[str]] = {}
    for one, (_, entry) in known.items():
        by_stem.setdefault(_stem(one), []).append(entry.name)
    similar = get_close_matches(_stem(name), by_stem, n=1, cutoff=0.7)
    advice = "`regrow settings` lists them."
    if similar:
        advice = f"Did you mean {' or '.join(by_stem[similar[0]])}?"
    raise click.UsageError(f"{quoted(name)} is no setting, limit or tag of a group. {advice}")


def chosen(entry: Entry, values: Mapping[str, str]) -> str | None:
    return values.get(name_in_use(entry.name, values))


def read_groups(previous: PreviousDeployment, name: str | None) -> Sequence[Group]:
    """Return the cluster's groups, or only the named one."""
    groups = AutoScalingClient(previous.session.client("autoscaling")).groups(previous.cluster)
    named = [group for group in groups if name in (None, group.name)]
    if name and not named:
        known = printable(", ".join(group.name for group in groups)) or "none"
        raise click.UsageError(f"{previous.cluster} has no group {quoted(name)}. It has: {known}.")
    return named


def rows(previous: PreviousDeployment, groups: Sequence[Group], name: str | None) -> list[Row]:
    """Return the rows of one name, or of all."""
    keys = sorted({key for group in groups for key in group.tags})
    conditions = [(Kind.TAG, entry) for entry in map(_condition_entry, keys) if entry]
    wanted = [find(name)] if name else [*entries(), *conditions]
    idle = set(_without_effect(previous))
    found = (row for kind, entry in wanted for row in _rows(kind, entry, previous, groups))
    return [replace(row, applies=row.name not in idle) for row in found]


def _without_effect(previous: PreviousDeployment) -> Iterator[str]:
    """Yield the settings and thresholds that cannot apply to this kind of installation."""
    settings, limits = previous.settings, read_limits()
    yield from SET_BY_COMMAND.keys() - settings.keys()
    watched = with_alarms(limits, minimal=monitors_minimally(settings))
    yield from (one.name for one in limits if one not in watched)
    if API_SERVER in settings:
        yield from (*OF_RESTORES, *_OF_EXISTING_CLUSTERS)
        # Only the machines of a created cluster run agents.
        yield from (one.name for one in limits if one.of.reported_by_machines)
        if previous.protection is Protection.OFF:
            yield from (one.name for one in _NEED_CONTROL_PLANES)


def _rows(
    kind: Kind, entry: Entry, previous: PreviousDeployment, groups: Sequence[Group]
) -> list[Row]:
    default = entry.default
    if entry.setting:
        default = chosen(find(entry.setting)[1], previous.settings) or default
    if API_SERVER in previous.settings:
        default = _OF_EXISTING_CLUSTERS.get(entry.name, default)
    unset = Row(kind, entry.name, default, default, entry.meaning, is_set=False)
    values: dict[str | None, str | None]
    if kind is Kind.SETTING:
        values = {None: chosen(entry, previous.settings)}
    elif kind is Kind.LIMIT:
        alarms = with_alarms(previous.limits, minimal=monitors_minimally(previous.settings))
        text = next((one.text for one in alarms if one.name == entry.name), NO_ALARM)
        values = {None: None if text == default else text}
    else:
        values = {group.name: chosen(entry, group.tags) for group in groups}
    found = [(group, value) for group, value in values.items() if value is not None]
    return [replace(unset, value=value, is_set=True, group=of) for of, value in found] or [unset]


def _condition_entry(name: str) -> Entry | None:
    match = _OF_CONDITION.fullmatch(name)
    if match is None:
        return None
    pattern = f"{RULE_TAG}TYPE:REASON" if match["reason"] else f"{RULE_TAG}TYPE"
    return next(replace(entry, name=name) for entry in GROUP_TAGS if entry.name == pattern)


def _stem(name: str) -> str:
    """The common beginning would make all names look similar."""
    return re.sub("^regrow[_:]|[-_]", "", name.lower())
