"""Read the workloads that the return from standby depends on, and alert about their volumes."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial

from functions.domain.disruption.gate import Denial, Gate, Question
from functions.domain.disruption.stranded_volumes import zone_without_worker
from functions.domain.disruption.zones import ZoneRecord
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.objects.resources import InstanceId
from functions.reconcile.notify import notify
from functions.reconcile.observe_workloads import note_refusal, read_gate
from functions.reconcile.ports import Ports
from functions.zones.facts import ZoneFacts
from functions.zones.returning import disruptions


def with_gates(
    facts: ZoneFacts, record: ZoneRecord, ports: Ports, report: Callable[[str], None]
) -> ZoneFacts:
    """Add a gate for each group in which a worker may have to go. `report` gets failed reads.

    A silent worker that its local volumes keep, or that may have some, causes an alert.
    """
    gates: dict[str, Gate] = {}
    for group in facts.worker_groups:
        asked = disruptions(group, record, facts)
        if not asked:
            continue
        gate = read_or_unknown(partial(read_gate, asked, facts.restrictions, facts.cluster, ports))
        if isinstance(gate, Unknown):
            report(gate.reason)
            continue
        if isinstance(gate.workloads, Unknown):
            report(gate.workloads.reason)
        gates[group.name] = gate
        for silent in (one for one in asked if one.is_silent):
            if isinstance(answer := gate.ask(silent), Denial):
                stays_unread = gate.stays_unread(silent)
                _report_refusal(silent.machine, answer, facts, ports, stays_unread=stays_unread)
    return replace(facts, gates=gates)


def _report_refusal(
    machine: InstanceId, denial: Denial, facts: ZoneFacts, ports: Ports, *, stays_unread: bool
) -> None:
    note_refusal(machine, denial, ports, now=facts.now)
    if denial.question is Question.DATA or stays_unread:
        message = denial.as_manual_repair(machine, "it stays silent, although its zone is back")
        notify(ports, message, now=facts.now)


def alert_if_zone_is_empty(machine: InstanceId, facts: ZoneFacts, ports: Ports) -> None:
    """Alert if a zone has lost its last worker, unless the sweep can name the stranded claims."""
    node, zone = facts.cluster.nodes.get(machine), facts.cluster.zone_of(machine)
    if node and zone and facts.cluster.workers.last_of_zone(machine, (), 1):
        volumes = read_or_unknown(ports.kubernetes.volumes)
        if isinstance(volumes, Unknown) or not any(one.admits(node) for one in volumes):
            notify(ports, zone_without_worker(machine, zone), now=facts.now)
