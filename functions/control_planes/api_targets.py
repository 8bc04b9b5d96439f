"""Keep the targets of the API's load balancer right, apart from the plans of single machines."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime
from functools import partial
from typing import Literal

from functions.control_planes.observe_etcd import ControlPlaneProbe
from functions.domain.etcd import quorum
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.objects.resources import REGISTER_PROCESS, Group, InstanceId, InstanceState
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.observe import read_restrictions
from functions.reconcile.ports import Ports
from functions.settings import Settings


def register_for_restore(
    machines: set[InstanceId], groups: Iterable[Group], ports: Ports, *, alone: bool
) -> None:
    """Register the machines on which etcd is restored, or may be.

    `alone` deregisters all others, because with no healthy target, requests go to any target.
    """
    for target_group in {group.api_target_group for group in groups if group.api_target_group}:
        targets = read_or_unknown(partial(ports.load_balancing.health, target_group))
        states = {} if isinstance(targets, Unknown) else targets
        registered = {target for target, state in states.items() if state != "draining"}
        for machine in sorted(machines - registered):
            _change_targets("register", machine, target_group, ports)
        for other in sorted(registered - machines) if alone else ():
            _change_targets("deregister", other, target_group, ports)


def correct_api_targets(
    probe: ControlPlaneProbe, ports: Ports, settings: Settings, *, now: datetime
) -> None:
    """Deregister ended machines from the API's load balancer.

    Until then, requests to the API server may reach a dead machine. If no target serves, also
    register the running machines. During a pause, or without a quorum of etcd, nothing is changed.
    """
    if isinstance(probe.etcd, Unknown) or quorum.is_lost(probe.etcd):
        return
    if isinstance(probe.health, Unknown):
        return
    restrictions = read_or_unknown(
        partial(read_restrictions, probe.groups, probe.fleet, ports, settings, now=now)
    )
    if isinstance(restrictions, Unknown):
        return
    ended: set[InstanceId] = set()
    running: set[InstanceId] = set()
    for instance in probe.fleet:
        if restrictions.pause(instance.group or "", instance.id):
            continue
        if instance.state is InstanceState.TERMINATED:
            ended.add(instance.id)
        if instance.state is InstanceState.RUNNING:
            running.add(instance.id)
    for target_group, targets in probe.health.items():
        registered = {machine for machine, state in targets.items() if state != "draining"}
        for machine in sorted(ended & registered):
            _change_targets("deregister", machine, target_group, ports)
        alive = registered - ended
        has_serving_target = any(targets[machine] in ("healthy", "initial") for machine in alive)
        if has_serving_target:
            continue
        for machine in sorted(running - registered):
            _change_targets("register", machine, target_group, ports)


def register_voters(
    probe: ControlPlaneProbe, ports: Ports, settings: Settings, *, now: datetime
) -> None:
    """Give each attached load balancer a voter if it has none, so that successors can join.

    Auto Scaling deregisters a terminating machine, and Regrow one that is stopped. If that is the
    last voter, no plan could undo it, because plans need the API.
    """
    voters = probe.voters.staying or probe.voters.leaving
    try:
        restrictions = read_restrictions(probe.groups, probe.fleet, ports, settings, now=now)
        for group in probe.groups:
            machines = [
                one.id
                for one in group.members
                if one.id in voters and not one.out_of_rotation
                if not restrictions.on(group, one.id, needs=[REGISTER_PROCESS])
            ]
            for name in group.load_balancers if machines else ():
                states = ports.load_balancing.health(name) if name in group.target_groups else {}
                if all(states.get(voter, "draining") == "draining" for voter in voters):
                    for machine in machines:
                        _change_targets("register", machine, name, ports)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("register_failed", reason=str(error))


def _change_targets(
    action: Literal["register", "deregister"], machine: InstanceId, target_group: str, ports: Ports
) -> None:
    """Register or deregister one machine.

    After a failure, the next pass tries again, or the machine's own plan sends an alert.
    """
    try:
        getattr(ports.load_balancing, action)(machine, target_group)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info(f"{action}_failed", machine=machine, reason=str(error))
    else:
        ports.log.info(f"{action}ed", machine=machine, target_group=target_group)
