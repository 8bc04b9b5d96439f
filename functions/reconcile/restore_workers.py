"""Put the workers back in order after a restore has lost etcd's newest writes.

Each function returns notes for the report of the restore, and leaves paused machines alone.
"""

from __future__ import annotations

from datetime import datetime
from functools import partial

from functions.domain.facts import Unknown, read_or_unknown
from functions.domain.pause_settings import pauses_from_tags
from functions.domain.resources import REGISTER_PROCESS, RUNNING_STATES, Group, InstanceId, Role
from functions.reconcile.plan import DeregisterTargets
from functions.reconcile.ports import Ports
from functions.settings import Settings

_MAX_QUERIES = 8


def restart_kubelets(ports: Ports, settings: Settings, *, now: datetime) -> list[str]:
    """A kubelet registers its Node only when it starts, and a snapshot lacks newer Nodes."""
    missed = read_or_unknown(
        lambda: ports.commands.restart_kubelets(list(_read_workers(ports, settings, now)))
    )
    if isinstance(missed, Unknown):
        return [f"Restart the kubelet of each machine without a Node: {missed.reason}"]
    return [f"The kubelets of {len(missed)} machines could not be restarted."] if missed else []


def register_again(
    since: datetime, ports: Ports, settings: Settings, *, now: datetime
) -> list[str]:
    """Register the workers in service that Regrow has deregistered since this time.

    Their Nodes have lost the marks of the drain, so no pass would do it. If a machine must still
    leave, its next pass deregisters it again.
    """

    def register(machine: InstanceId, group: Group | None) -> None:
        if (
            group
            and _should_get_requests(group, machine)
            and _was_deregistered(machine, since, ports)
        ):
            for load_balancer in group.load_balancers:
                ports.load_balancing.register(machine, load_balancer)
            ports.log.info("registered_after_restore", machine=machine)

    workers = read_or_unknown(partial(_read_workers, ports, settings, now))
    if isinstance(workers, Unknown):
        return [f"Check that the load balancers have all workers: {workers.reason}"]
    with ports.thread_pool(_MAX_QUERIES) as pool:
        results = pool.map(read_or_unknown, [partial(register, *one) for one in workers.items()])
        failures = [result.reason for result in results if result]
    return [f"Check that the load balancers have all workers: {one}" for one in failures[:1]]


def _read_workers(
    ports: Ports, settings: Settings, now: datetime
) -> dict[InstanceId, Group | None]:
    """Return the running workers on which Regrow may act, each with its group."""
    groups = {group.name: group for group in ports.autoscaling.groups(settings.cluster)}
    instances = ports.ec2.instances(settings.cluster)
    pauses = (*ports.store.pauses(), *pauses_from_tags((), instances, now))
    paused = {pause.subject for pause in pauses if now < pause.until}
    return {
        instance.id: groups.get(instance.group or "")
        for instance in instances
        if instance.role is Role.WORKER and instance.state in RUNNING_STATES
        if instance.id not in paused
        if settings.policy.mode.acts_on(groups.get(instance.group or ""))
    }


def _should_get_requests(group: Group, machine: InstanceId) -> bool:
    member = group.member(machine)
    registers = bool(group.load_balancers) and REGISTER_PROCESS not in group.suspended_processes
    return registers and member is not None and member.in_service


def _was_deregistered(machine: InstanceId, since: datetime, ports: Ports) -> bool:
    return any(
        step["step"] == DeregisterTargets.NAME
        for entry in ports.store.history(machine)
        if datetime.fromisoformat(entry["at"]) >= since
        for step in entry.get("steps", ())
    )
