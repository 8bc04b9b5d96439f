"""Put the workers back in order after a restore has lost etcd's newest writes.

What fails here does not hold the restore back. It becomes a note in the report.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from typing import Any

from functions.domain.etcd.restore import Source
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.machine.restrictions import Restrictions
from functions.domain.objects.printable import names
from functions.domain.objects.resources import (
    REGISTER_PROCESS,
    RUNNING_STATES,
    Group,
    InstanceId,
    Role,
)
from functions.reconcile.plan import LeaveLoadBalancers
from functions.reconcile.ports import Ports
from functions.settings import Settings

_MAX_QUERIES = 8
# With more workers, one query for the history of each would take too long.
MOST_HISTORIES = 100
_CHECK_KUBELETS = "Restart the kubelet of each machine without a Node"
_CHECK_TARGETS = "Check that the load balancers have all workers"


@dataclass(frozen=True)
class _Worker:
    id: InstanceId
    load_balancers: tuple[str, ...]
    """Empty unless the worker is in service and its group registers targets."""
    is_paused: bool


def repair_workers(source: Source, ports: Ports, settings: Settings, *, now: datetime) -> list[str]:
    """Return notes about what is left for the operator."""
    workers = read_or_unknown(partial(_read_workers, ports, settings, now))
    if isinstance(workers, Unknown):
        tasks = [_CHECK_KUBELETS, _CHECK_TARGETS] if source.snapshot else [_CHECK_TARGETS]
        return [f"{task}: {workers.reason}" for task in tasks]
    notes = _restart_kubelets(workers, ports) if source.snapshot else []
    return notes + _register_again(workers, source.written_at, ports)


def _restart_kubelets(workers: list[_Worker], ports: Ports) -> list[str]:
    """A kubelet registers its Node only when it starts, and a snapshot lacks newer Nodes."""
    machines = [worker.id for worker in workers if not worker.is_paused]
    missed = read_or_unknown(partial(ports.commands.restart_kubelets, machines))
    if isinstance(missed, Unknown):
        return [f"{_CHECK_KUBELETS}: {missed.reason}"]
    notes = [f"The kubelets of {len(missed)} machines could not be restarted."] if missed else []
    if len(machines) < len(workers):
        notes.append(
            f"Regrow has not restarted the kubelets of paused machines. {_CHECK_KUBELETS}."
        )
    return notes


def _register_again(workers: list[_Worker], since: datetime, ports: Ports) -> list[str]:
    """Register the workers in service that Regrow has deregistered since this time.

    Their Nodes have lost the marks of the drain, so no pass would do it. If a machine must still
    leave, its next pass deregisters it again.
    """
    targets = [worker for worker in workers if worker.load_balancers]
    if len(targets) > MOST_HISTORIES:
        targets = _maybe_unregistered(targets, ports)
    with ports.thread_pool(_MAX_QUERIES) as pool:
        reads = [partial(ports.store.history, worker.id) for worker in targets]
        histories = list(pool.map(read_or_unknown, reads))
        deregistered = [
            worker
            for worker, history in zip(targets, histories, strict=True)
            if not isinstance(history, Unknown) and _was_deregistered(history, since)
        ]
        calls = [partial(_register, one, ports) for one in deregistered if not one.is_paused]
        results = [*histories, *pool.map(read_or_unknown, calls)]
    notes = [f"{_CHECK_TARGETS}: {one.reason}" for one in results if isinstance(one, Unknown)][:1]
    if paused := [worker.id for worker in deregistered if worker.is_paused]:
        notes.append(
            f"Regrow has deregistered {names(paused)}, and does not register paused machines. "
            "Register each one with its load balancers if it stays in service."
        )
    return notes


def _maybe_unregistered(workers: list[_Worker], ports: Ports) -> list[_Worker]:
    """Leave out the workers that all their load balancers are known to have as targets."""
    registered: set[tuple[str, InstanceId]] = set()
    # A classic load balancer has a name instead of an ARN, and `health` cannot ask it.
    for arn in {
        one for worker in workers for one in worker.load_balancers if one.startswith("arn:")
    }:
        states = read_or_unknown(partial(ports.load_balancing.health, arn))
        if not isinstance(states, Unknown):
            registered |= {(arn, one) for one, state in states.items() if "draining" not in state}
    return [
        worker
        for worker in workers
        if any((one, worker.id) not in registered for one in worker.load_balancers)
    ]


def _register(worker: _Worker, ports: Ports) -> None:
    for load_balancer in worker.load_balancers:
        ports.load_balancing.register(worker.id, load_balancer)
    ports.log.info("registered_after_restore", machine=worker.id)


def _read_workers(ports: Ports, settings: Settings, now: datetime) -> list[_Worker]:
    """Return the running workers on which Regrow may act.

    A pause of the whole cluster does not count, because it does not stop a restore at this stage.
    """
    groups = {group.name: group for group in ports.autoscaling.groups(settings.cluster)}
    instances = ports.ec2.instances(settings.cluster)
    pauses = (pause for pause in ports.store.pauses() if pause.subject != settings.cluster)
    restrictions = Restrictions.of(
        settings.cluster, settings.policy, groups.values(), instances, pauses, now
    )
    return [
        _Worker(
            instance.id,
            _load_balancers_of(instance.id, group),
            is_paused=restrictions.pause(instance.id, instance.group or "") is not None,
        )
        for instance in instances
        if instance.role is Role.WORKER and instance.state in RUNNING_STATES
        if settings.policy.mode.acts_on(group := groups.get(instance.group or ""))
    ]


def _load_balancers_of(machine: InstanceId, group: Group | None) -> tuple[str, ...]:
    if group is None or REGISTER_PROCESS in group.suspended_processes:
        return ()
    member = group.member(machine)
    return group.load_balancers if member and member.in_service else ()


def _was_deregistered(history: Iterable[Mapping[str, Any]], since: datetime) -> bool:
    return any(
        step["step"] == LeaveLoadBalancers.NAME
        for entry in history
        if datetime.fromisoformat(entry["at"]) >= since
        for step in entry.get("steps", ())
    )
