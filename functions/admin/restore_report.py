"""Turn the evidence, the remedy and the record of a restore into plain data for JSON."""

from __future__ import annotations

from functions.admin.answers.etcd import (
    EvidenceReport,
    RefusalReport,
    RemedyReport,
    RestoreReport,
    RestoreSource,
    SnapshotReport,
    SurvivorReport,
)
from functions.admin.shown import to_json_data
from functions.control_planes.restore.restore_decision import silence
from functions.domain.alerts.restore_texts import hook_warning, report
from functions.domain.etcd.members import StoredSnapshot
from functions.domain.etcd.membership import NEVER
from functions.domain.etcd.restore import (
    ControlPlane,
    Evidence,
    MachineState,
    NoRemedy,
    Remedy,
    Restore,
)


def evidence_report(evidence: Evidence) -> EvidenceReport:
    return {
        "has_quorum": evidence.has_quorum,
        "desired": evidence.desired,
        "machines": [_machine(machine, evidence) for machine in evidence.machines],
        "snapshot": _snapshot(evidence.snapshot),
        "pause": str(evidence.pause) if evidence.pause else None,
    }


def remedy_report(remedy: Remedy) -> RemedyReport:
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


def refusal_report(refusal: NoRemedy) -> RefusalReport:
    return {
        "obstacle": refusal.obstacle.value,
        "reason": refusal.reason,
        "lifted_by": refusal.lifted_by or None,
    }


def restore_report(restore: Restore) -> RestoreReport:
    source: RestoreSource | None = None
    if restore.source:
        source = {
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


def _machine(machine: ControlPlane, evidence: Evidence) -> SurvivorReport:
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
        problem = silence(machine)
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


def _snapshot(snapshot: StoredSnapshot | None) -> SnapshotReport | None:
    return snapshot_report(snapshot) if snapshot else None


def snapshot_report(snapshot: StoredSnapshot) -> SnapshotReport:
    return {
        "key": snapshot.key,
        "at": snapshot.at.isoformat(),
        "revision": snapshot.revision,
        "kubernetes": snapshot.versions.kubernetes if snapshot.versions else None,
        "authorities_saved": snapshot.authorities_saved,
    }
