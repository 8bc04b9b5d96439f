"""The text of `regrow etcd`."""

from __future__ import annotations

from rich.console import Group, RenderableType
from rich.text import Text

from functions.admin.answers.etcd import ControlPlaneReport, MemberReport
from functions.admin.cluster_health import has_lost_quorum, voters_that_may_fail
from regrow.texts.output import table
from regrow.texts.words import time_text

QUORUM_LOST = "etcd quorum lost: regrow restore"


def members(control_plane: ControlPlaneReport, readiness: str) -> RenderableType:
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


def _last_snapshot(control_plane: ControlPlaneReport) -> str:
    at = control_plane["snapshot_at"]
    if isinstance(at, dict):
        return f"last regular snapshot: unknown ({at['reason']})"
    return f"last regular snapshot: {time_text(at) if at else 'none'}"


def _state(member: MemberReport) -> RenderableType:
    """Return the member's cell in the column STATE."""
    if not member["responds"]:
        return Text("does not answer", style="red")
    return "leader" if member["is_leader"] else "answers"
