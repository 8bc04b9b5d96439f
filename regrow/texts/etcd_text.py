"""The text of `regrow etcd`, and what `regrow status` says about etcd.

`etcd` is the field `control_plane.etcd` of an overview. If etcd was read, it has `members`.
Otherwise it has only the `reason`, and the functions of this module must not be called.

These fields of a member are used here:

- `answers` is true if the member gave its status, and `leads` is true for the leader.
- `learner` is true if the member does not vote.
- `alarms` has the names of the member's alarms.
"""

from __future__ import annotations

from collections.abc import Mapping

from rich.console import Group, RenderableType
from rich.text import Text

from functions.domain.etcd.quorum import quorum_size
from regrow.texts.output import table
from regrow.texts.words import Answer, time_text

QUORUM_LOST = "etcd quorum lost: regrow restore"


def voters_that_may_fail(etcd: Answer) -> int:
    """Return how many voters etcd can lose now and still take writes.

    For example, the result is 1 if all three voters answer, and 0 if two of them answer. Below 0,
    etcd takes no writes. Learners do not count.
    """
    voters = [member for member in etcd["members"] if not member["is_learner"]]
    answering = [member for member in voters if member["responds"]]
    quorum = quorum_size(len(voters))
    return len(answering) - quorum


def has_lost_quorum(etcd: Answer) -> bool:
    """Return whether etcd takes no writes.

    A linearizable member list proves that there is a quorum. A silent voter may then be a new
    member.
    """
    too_few_answer = voters_that_may_fail(etcd) < 0
    return too_few_answer and not etcd.get("linearizable")


def trouble(etcd: Answer) -> list[str]:
    """Return what is wrong with etcd, the worst first.

    The order is a lost quorum, members that do not answer, and alarms. A member has no name until
    it has started for the first time.
    """
    texts = [QUORUM_LOST] if has_lost_quorum(etcd) else []
    for member in etcd["members"]:
        if not member["responds"]:
            name = member["name"] or "a member that never started"
            texts.append(f"etcd: {name} does not answer")
    for member in etcd["members"]:
        texts += [f"etcd: {member['name']} has the alarm {alarm}" for alarm in member["alarms"]]
    return texts


def members(control_plane: Answer, readiness: str) -> RenderableType:
    """Return a row for each member, how many may fail, the last snapshot and `readiness`."""
    etcd = control_plane["etcd"]
    rows = table("MEMBER", "ROLE", "STATE", "VERSION", "ALARMS")
    for member in etcd["members"]:
        name = member["name"] or "not started"
        role = "learner" if member["is_learner"] else "voter"
        alarms = ", ".join(member["alarms"])
        version = member["version"] or ""
        rows.add_row(name, role, _state(member), version, alarms)
    may_fail = max(0, voters_that_may_fail(etcd))
    spare = f"{may_fail} more may fail"
    if has_lost_quorum(etcd):
        spare = QUORUM_LOST
    snapshot = _last_snapshot(control_plane)
    return Group(rows, "", spare, snapshot, "", readiness)


def _last_snapshot(control_plane: Answer) -> str:
    """Return the line about the last snapshot.

    The field `snapshot_at` is a time, or empty if there is no snapshot. If the time is not known,
    the field is a mapping with the `reason`.
    """
    at = control_plane["snapshot_at"]
    if isinstance(at, Mapping):
        return f"last regular snapshot: unknown ({at['reason']})"
    return f"last regular snapshot: {time_text(at) if at else 'none'}"


def _state(member: Answer) -> RenderableType:
    """Return the member's cell in the column STATE."""
    if not member["responds"]:
        return Text("does not answer", style="red")
    return "leader" if member["is_leader"] else "answers"
