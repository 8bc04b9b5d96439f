"""Read the names that earlier versions have stored: in histories, settings and tags.

Nothing writes them.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

_STEPS = {
    "Admit": "AdmitToEtcd",
    "Approve": "ApproveCertificates",
    "AwaitQuorum": "BlockedByEtcd",
    "CountAbandoned": "RecordFailedLaunch",
    "DeleteOverdue": "DeleteRemainingPods",
    "ForgetAbandoned": "ResetFailedLaunches",
    "ForgetCertificates": "DeleteJoinCertificates",
    "ForgetDoubt": "DeleteRepairRecord",
    "GiveUpLaunch": "AlertLaunchFailed",
    "KeepAdmitted": "ExtendJoinDeadline",
    "Mint": "IssueJoinToken",
    "MoveLeader": "MoveEtcdLeader",
    "NoteAdvice": "RecordRebalanceNotice",
    "NoteDoubt": "RecordUnhealthy",
    "Reboot": "RebootInstance",
    "Release": "AlertDrainTimedOut",
    "RemoveMember": "RemoveEtcdMember",
    "Replace": "ReplaceInstance",
    "Restore": "RemoveMarks",
    "Revoke": "RevokeJoinToken",
    "SuspendLaunch": "SuspendLaunches",
    "TellDoubt": "AlertUnrepairable",
    "TellUnreplaced": "AlertNotReplaced",
    "UploadCertificates": "UploadJoinCertificates",
}
_VERDICTS = {
    "arriving": "joining",
    "doubtful": "unhealthy",
    "foreign": "unmanaged",
    "held": "undecided",
    "parked": "standby",
}
_SETTINGS = {
    "REGROW_TELL": "REGROW_ALERT_LEVEL",
    "REGROW_LADDER_IMPAIRED": "REGROW_REPAIR_IMPAIRED",
    "REGROW_LADDER_SILENT": "REGROW_REPAIR_SILENT",
    "REGROW_UNWELL_PERCENT": "REGROW_MAX_UNAVAILABLE_PERCENT",
    "REGROW_UNWELL_FLOOR": "REGROW_MAX_UNAVAILABLE_COUNT",
}
_TAGS = {
    "regrow:ladder-impaired": "regrow:repair-impaired",
    "regrow:ladder-silent": "regrow:repair-silent",
}
_OLDER_NAMES = {current: older for older, current in (_SETTINGS | _TAGS).items()}
_FAST_REPLACE_TAG = "regrow:fast-replace"
# `regrow heal` of 0.4.0 wrote these three together to disable repair.
_REPAIR_OFF = {**dict.fromkeys(_TAGS, "none"), _FAST_REPLACE_TAG: "no"}


def names_of(name: str) -> tuple[str, ...]:
    """Return all names of a setting or a tag. The first one that is set counts."""
    return (name, _OLDER_NAMES[name]) if name in _OLDER_NAMES else (name,)


def name_in_use(name: str, values: Mapping[str, str]) -> str:
    """Return the name under which the value counts, or the current name if it is not set."""
    return next((one for one in names_of(name) if one in values), name)


def current_settings(stored: Mapping[str, str]) -> dict[str, str]:
    return _renamed(stored, _SETTINGS)


def current_tags(stored: Mapping[str, str]) -> dict[str, str]:
    """Return a group's tags with today's names, and without a value that nobody has chosen."""
    tags = _renamed(stored, _TAGS)
    if _REPAIR_OFF.items() <= stored.items() and stored.keys().isdisjoint(_TAGS.values()):
        del tags[_FAST_REPLACE_TAG]
    return tags


def overridden_tags(stored: Mapping[str, str]) -> dict[str, str]:
    """Return each older tag that has no effect, with the current tag whose other value counts."""
    return {
        older: current
        for older, current in _TAGS.items()
        if older in stored and current in stored
        if stored[older].split() != stored[current].split()
    }


def _renamed(stored: Mapping[str, str], names: Mapping[str, str]) -> dict[str, str]:
    older = {names[name]: value for name, value in stored.items() if name in names}
    return older | {name: value for name, value in stored.items() if name not in names}


def step_name(stored: str) -> str:
    return _STEPS.get(stored, stored)


def verdict_name(stored: str) -> str:
    return _VERDICTS.get(stored, stored)


def history_entry(stored: Mapping[str, Any]) -> Any:
    """Return the entry with today's names and fields. Its sentences stay as they are."""
    entry = dict(stored)
    if "verdict" in entry:
        entry["verdict"] = verdict_name(entry["verdict"])
    for field in entry.keys() & {"steps", "failed_steps"}:
        entry[field] = [one | {"step": step_name(one["step"])} for one in entry[field]]
    for step in entry.get("steps", ()):
        if step.get("reason") == "it is its turn to join":
            step["begins_join"] = True
    if entry.get("because") == "Regrow only observes":
        entry["only_observed"] = True
    if "failed_steps" in entry:
        entry["failed_steps"] = [{"kind": "other"} | one for one in entry["failed_steps"]]
    return entry
