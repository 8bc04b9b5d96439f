"""Plan the change of one setting, limit or tag. A value of None unsets it."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime

import click

from functions.catalogue import GROUP_TAGS, Entry
from functions.domain.alerts.urgency import MINIMAL_ALARMS
from functions.domain.machine.pause_settings import invalid_pauses, pauses_from_tags
from functions.domain.objects.lifecycle_hooks import HOLD_LAUNCHES_TAG
from functions.domain.objects.printable import quoted
from functions.domain.objects.resources import JOINS_TAG, MODE_TAG, Group
from functions.domain.policy.instance_profiles import SETTING_OF
from functions.domain.policy.renewal_tags import WINDOW_TAG, usual_spelling
from functions.settings import FREQUENT_SNAPSHOTS, SAVE_JOURNALS
from functions.stored_names import current_tags, names_of
from regrow.basics.advice import in_code
from regrow.basics.changes import Plan
from regrow.cluster.file.tag_fields import tag_errors
from regrow.deploy.configuring import limits_changes, settings_changes
from regrow.deploy.deployed_limits import as_changes
from regrow.deploy.monitoring.limits import Limit, limits_with, read_limits
from regrow.deploy.previous import Origin, PreviousDeployment
from regrow.deploy.settings import (
    MARK_PODS,
    MODE,
    MONITORING,
    OF_AUTHORITIES,
    OF_RESTORES,
    SET_BY_COMMAND,
    lacks_authorities,
    monitors_minimally,
)
from regrow.existing.group_tags import tag_replacements
from regrow.existing.owners import tag_notes
from regrow.existing.terraform_owned import refuse_owned_tag, refuse_owned_value
from regrow.installation import Account
from regrow.settings.listing import NO_ALARM, Kind, chosen, find, read_groups

_RESTORE = "REGROW_RESTORE"
_HEAL_OR_OBSERVE = "`regrow heal` or `regrow observe`"
_SET_ELSEWHERE = {
    **SET_BY_COMMAND,
    **dict.fromkeys(OF_AUTHORITIES, "back_up_authorities in the cluster file, or `regrow protect`"),
    # That command also checks the way to S3, and adds the machines' rights and the bucket's rule.
    **dict.fromkeys((FREQUENT_SNAPSHOTS, SAVE_JOURNALS), "the cluster file and `regrow create`"),
    MODE_TAG: _HEAL_OR_OBSERVE,
    JOINS_TAG: "`regrow secure-joins`",
    HOLD_LAUNCHES_TAG: "`regrow heal --hold-launches`",
}
"""These values are only right together with rights, hooks or keys."""
_NEED_NOTHING = ((FREQUENT_SNAPSHOTS, "none"), (SAVE_JOURNALS, "no"))
_LIMIT = re.compile(
    r"(?:(?P<side>above|below) )?(?P<bound>-?[0-9]{1,15}(?:\.[0-9]+)?(?:e[-+]?[0-9]{1,2})?)"
    r"(?: (?P<period>for|within) (?P<minutes>[0-9]{1,9}) ?min)?"
)


def plan_change(
    previous: PreviousDeployment, account: Account, name: str, value: str | None, group: str | None
) -> Plan:
    """Make all checks, and return the difference. This changes nothing."""
    kind, entry = find(name)
    found = read_groups(previous, group)[0] if kind is Kind.TAG and group else None
    if found:
        refuse_owned_tag(previous, found, entry.name, value)
    elif kind is not Kind.TAG:
        refuse_owned_value(previous, entry.name, value, is_threshold=kind is Kind.LIMIT)
    elsewhere = _SET_ELSEWHERE.get(entry.name)
    if entry.name == MODE and previous.origin is not Origin.DEPLOY:
        elsewhere = _HEAL_OR_OBSERVE
    if elsewhere and (entry.name, value) not in _NEED_NOTHING:
        raise click.ClickException(f"{entry.name} cannot change alone. Use {elsewhere}.")
    if kind is Kind.TAG:
        if found is None:
            raise click.UsageError(f"{entry.name} is a tag of a group. Name one with --group.")
        return _tag_plan(entry, value, found, previous, account)
    tag = next((one for one in GROUP_TAGS if one.setting == entry.name), None)
    if group:
        advice = f"For one group, use the tag {tag.name}." if tag else "Leave out --group."
        raise click.UsageError(f"{entry.name} is for the whole cluster. {advice}")
    notes = []
    if value is None and entry.name in SETTING_OF.values():
        notes.append("Without a record, no new machine of that role can join.")
    if entry.name == MARK_PODS and value != "no" and previous.origin is Origin.INSTALL:
        notes.append("If Regrow lacks the permission to mark pods, `regrow heal GROUP` grants it.")
    if previous.origin is Origin.DEPLOY:
        notes.append(
            "If the cluster has a file, change it too, because `regrow create` applies it."
        )
    if kind is Kind.LIMIT:
        changes = list(limits_changes(previous, _limits_with(previous.limits, entry.name, value)))
        if monitors_minimally(previous.settings) and entry.name not in MINIMAL_ALARMS:
            notes.append(f"{entry.name} has no alarm while {MONITORING} is minimal.")
    else:
        _refuse_without_effect(entry.name, value, previous)
        if value == "none" and entry.name == FREQUENT_SNAPSHOTS:
            _refuse_older_functions(entry.name, previous)
        written = dict.fromkeys(names_of(entry.name)) | {entry.name: value}
        changes = list(settings_changes(previous, written))
    if tag:
        notes += [
            f"{one.name} keeps its own value, because it has {tag.name}={own}."
            for one in read_groups(previous, None)
            if (own := chosen(tag, one.tags))
        ]
    return Plan(changes, _summary(entry, value), notes if changes else ())


def _summary(entry: Entry, value: str | None) -> str:
    action = f"unsets {entry.name}" if value is None else f"sets {entry.name} to {value}"
    usual = usual_spelling(WINDOW_TAG, value) if value and entry.name == WINDOW_TAG else ""
    if usual not in ("", value):
        action += f", which means {usual}"
    return f"This {action}. All other values stay."


def _refuse_older_functions(name: str, previous: PreviousDeployment) -> None:
    if previous.has_old_functions:
        raise click.ClickException(
            f"The installed functions would stop at this value of {name}. Upgrade them first."
        )


def _refuse_without_effect(name: str, value: str | None, previous: PreviousDeployment) -> None:
    if value is None or name not in OF_RESTORES:
        return
    if previous.origin is not Origin.DEPLOY:
        raise click.ClickException(f"{name} is only for clusters that `regrow create` made.")
    if name == _RESTORE and lacks_authorities({**previous.settings, name: value}):
        raise click.ClickException(
            f"{name}=snapshot needs the saved CAs; see back_up_authorities in the cluster file."
        )


def _limits_with(present: Sequence[Limit], name: str, value: str | None) -> Sequence[Limit]:
    """A number alone keeps the limit's minutes."""
    default = next(limit for limit in read_limits() if limit.name == name)
    changes = as_changes(present)
    section = changes.setdefault(default.of.value, {})
    fields = section.pop(name, None) or {}
    if value == NO_ALARM:
        section[name] = None
    elif value is not None:
        section[name] = fields | _limit_fields(default, value)
    return limits_with(changes)


def _limit_fields(default: Limit, value: str) -> dict[str, float]:
    side, period = default.words
    match = _LIMIT.fullmatch(value)
    if not match or match["side"] not in (None, side) or match["period"] not in (None, period):
        raise click.ClickException(
            f"{default.name} is {quoted(value)}; it must be a number, a string such as "
            f"'{default.text}', or {NO_ALARM}"
        )
    bound = float(match["bound"])
    fields: dict[str, float] = {side: int(bound) if bound.is_integer() else bound}
    if match["minutes"]:
        fields[f"{period}_minutes"] = int(match["minutes"])
    return fields


def _tag_plan(
    entry: Entry, value: str | None, group: Group, previous: PreviousDeployment, account: Account
) -> Plan:
    if value is not None and (errors := _tag_errors(entry.name, value, group)):
        raise click.ClickException("; ".join(errors))
    # With written files, the user's own tool renames the tags that it has set.
    present = group.tags if previous.origin is Origin.FILES else current_tags(group.tags)
    tags = {**present, entry.name: value}
    wanted = {key: text for key, text in tags.items() if text is not None}
    changes = list(tag_replacements(group, wanted, account))
    written = dict.fromkeys(group.tags) | wanted
    notes = tag_notes(group, written) or [in_code("change the tag")]
    return Plan(changes, _summary(entry, value), notes if changes else ())


def _tag_errors(key: str, value: str, group: Group) -> list[str]:
    """Check the value alone, as the functions do. Another invalid tag must not stop its repair."""
    tagged = replace(group, tags={key: value})
    now = datetime.now(UTC)
    pauses = invalid_pauses([tagged], (), {}, now)
    ended = [one.until for one in pauses_from_tags([tagged], (), now) if one.until <= now]
    return [
        *(f"{key}: this pause expired at {until:%F %T} UTC" for until in ended),
        *tag_errors(key, value),
        *(f"{key}: {pause.error}" for pause in pauses),
    ]
