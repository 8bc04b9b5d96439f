"""The names that earlier versions have stored in histories. Nothing writes them."""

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
