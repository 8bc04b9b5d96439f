"""Turn the evidence, the remedy and the record of a restore into plain data for JSON."""

from __future__ import annotations

from typing import Any

from functions.admin.shown import to_json_data
from functions.control_planes.restore.restore_decision import can_open, silence, snapshot_blocker
from functions.domain.etcd import StoredSnapshot
from functions.domain.facts import Unknown
from functions.domain.membership import NEVER
from functions.domain.printable import names
from functions.domain.restore import (
    ControlPlane,
    Evidence,
    MachineState,
    NoRemedy,
    OldImage,
    Remedy,
    Restore,
)
from functions.domain.restore_texts import hook_warning, report
from functions.domain.zones import majority_warnings
from functions.settings import Settings


def evidence_report(evidence: Evidence) -> dict[str, Any]:
    """`machines` has each control plane that is not proven to be terminated."""
    return {
        "has_quorum": evidence.has_quorum,
        "desired": evidence.desired,
        "machines": [_machine(machine, evidence) for machine in evidence.machines],
        "snapshot": _snapshot(evidence.snapshot),
        "pause": str(evidence.pause) if evidence.pause else None,
    }


def remedy_report(remedy: Remedy) -> dict[str, Any]:
    return {
        "kind": remedy.kind.value,
        "reason": remedy.reason,
        "loss": remedy.loss,
        "machines": list(remedy.machines),
        "broken_hosts": list(remedy.broken_hosts),
        "survivors": list(remedy.survivors),
        "snapshot": _snapshot(remedy.snapshot),
        "data_not_older_than": to_json_data(remedy.data_not_older_than),
        "warning": hook_warning(remedy.ending) if remedy.ending else None,
    }


def refusal_report(refusal: NoRemedy) -> dict[str, Any]:
    return {
        "obstacle": refusal.obstacle.value,
        "reason": refusal.reason,
        "lifted_by": refusal.lifted_by or None,
    }


def restore_report(restore: Restore) -> dict[str, Any]:
    """`requested_at` is None for an automatic restore, and `source` until the data is chosen.

    `report` has the lines of the alert about its end.
    """
    source = restore.source and {
        "machine": restore.source.machine,
        "revision": restore.source.revision,
        "written_at": restore.source.written_at.isoformat(),
        "snapshot": _snapshot(restore.source.snapshot),
    }
    return {
        "number": restore.number,
        "open": restore.is_open,
        "stage": restore.stage.value,
        "requested_at": to_json_data(restore.requested_at),
        "begins_at": restore.begins_at.isoformat(),
        "remedy": remedy_report(restore.remedy),
        "steps": [
            {"stage": step.stage.value, "at": step.at.isoformat(), "text": step.text}
            for step in restore.steps
        ],
        "waits_for": restore.waits_for or None,
        "source": source,
        "report": [] if restore.is_open else report(restore).splitlines(),
    }


def readiness_report(
    evidence: Evidence, settings: Settings, chosen: StoredSnapshot | None = None
) -> dict[str, Any]:
    """Say what would stop a restore if the quorum were lost now.

    `against_survivor` and `against_snapshot` are empty if nothing would stop that remedy.
    """
    members = [machine for machine in evidence.machines if not machine.is_replacement]
    old_images = [machine.id for machine in members if isinstance(machine.state, OldImage)]
    if settings.policy.is_protected:
        against_both = []
        against_snapshot = ["only by hand, if no control plane is left"]
    else:
        against_both = _against_both(evidence, settings)
        against_snapshot = _against_snapshot(chosen or evidence.snapshot, members)
    against_survivor = [
        f"{machine.id} would block it, because {silence(machine)}"
        for machine in members
        if isinstance(machine.state, Unknown)
    ]
    if old_images:
        against_survivor.append(f"the image of {names(old_images)} is too old")
    if evidence.desired == 1:
        against_survivor.append("a single control plane leaves no survivor")
    zones = [one.instance.zone if one.instance else "" for one in members]
    return {
        "setting": settings.policy.restore.value,
        "saves_authorities": bool(settings.authorities_key),
        "old_images": old_images,
        "against_survivor": against_both + against_survivor,
        "against_snapshot": against_both + against_snapshot,
        "warnings": majority_warnings(zones, evidence.desired),
    }


def _against_both(evidence: Evidence, settings: Settings) -> list[str]:
    against = []
    if not evidence.is_initialised:
        against.append("`regrow create` has not initialised this cluster")
    if not all(settings.policy.mode.acts_on(group) for group in evidence.groups):
        against.append("Regrow only observes the control planes")
    return against


def _against_snapshot(snapshot: StoredSnapshot | None, members: list[ControlPlane]) -> list[str]:
    """The present machines stand for those that their group would launch."""
    if blocker := snapshot_blocker(snapshot):
        return [blocker]
    answering = [machine for machine in members if machine.is_survivor]
    if snapshot and answering and not any(can_open(machine, snapshot) for machine in answering):
        image = ", and an image that reads it compressed" if snapshot.is_compressed else ""
        return [
            f"the snapshot needs {snapshot.versions}{image}, which no control plane has any more"
        ]
    return []


def _machine(machine: ControlPlane, evidence: Evidence) -> dict[str, Any]:
    """`data` is yes, damaged, outdated, incomplete, no or unknown. `problem` explains the last."""
    state, instance = machine.state, machine.instance
    data, problem = "unknown", None
    if machine.is_survivor:
        data = "damaged" if machine.id in evidence.damaged else "yes"
    elif machine.is_retired and isinstance(state, MachineState):
        data = "outdated"
    elif isinstance(state, MachineState):
        data = "incomplete" if state.has_data else "no"
    elif machine.is_replacement:
        data = "no"
    else:
        problem = "its image is too old" if isinstance(state, OldImage) else silence(machine)
    has_age = machine.is_survivor and machine.current_at != NEVER
    return {
        "machine": machine.id,
        "zone": instance.zone if instance else None,
        "state": instance.state.value if instance else None,
        "lifecycle_state": machine.member.lifecycle_state if machine.member else None,
        "data": data,
        "problem": problem,
        "data_not_older_than": machine.current_at.isoformat() if has_age else None,
        "cluster_id": machine.data.cluster_id if machine.data else None,
        "member_id": machine.data.member_id if machine.data else None,
        "revision": machine.data.revision if machine.data else None,
    }


def _snapshot(snapshot: StoredSnapshot | None) -> dict[str, Any] | None:
    return snapshot_report(snapshot) if snapshot else None


def snapshot_report(snapshot: StoredSnapshot) -> dict[str, Any]:
    return {
        "key": snapshot.key,
        "at": snapshot.at.isoformat(),
        "revision": snapshot.revision,
        "kubernetes": snapshot.versions.kubernetes if snapshot.versions else None,
        "authorities_saved": snapshot.authorities_saved,
    }
