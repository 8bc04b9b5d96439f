"""What the passes keep up for control planes that join by the operator's own script.

After a failure, the next pass tries again.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime, timedelta
from functools import partial

from functions.control_planes.observe_etcd import ControlPlaneProbe
from functions.control_planes.observe_protected import member_key
from functions.domain.etcd.control_plane import ControlPlaneState
from functions.domain.etcd.members import Etcd
from functions.domain.machine.facts import InstanceRecord, read_or_unknown
from functions.domain.objects.resources import STANDALONE, Instance, InstanceState, Role
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.cluster_snapshot import ClusterSnapshot
from functions.reconcile.ports import Ports

_KEPT = timedelta(days=400)


def keep_up(probe: ControlPlaneProbe, ports: Ports, *, now: datetime) -> None:
    """`now` must be later than the probe, so that no member seems older than it is."""
    if isinstance(probe.etcd, Etcd):
        _remember_members(probe.etcd, ports, now=now)
    _deliver_programs(probe.fleet, ports, now=now)


def _deliver_programs(fleet: Iterable[Instance], ports: Ports, *, now: datetime) -> None:
    """Send Regrow's programs once to each running machine. SSM refuses until it knows a new one."""
    for instance in fleet:
        key = f"programs#{instance.id}"
        try:
            if instance.state is InstanceState.RUNNING and not ports.store.flag_set_at(
                key, now=now
            ):
                ports.commands.deliver_programs(instance.id)
                ports.store.set_flag(key, now=now, within=_KEPT)
        except (RetryableError, ConfigurationError) as error:
            ports.log.info("programs_not_sent", machine=instance.id, reason=str(error))


def _remember_members(etcd: Etcd, ports: Ports, *, now: datetime) -> None:
    try:
        for member in etcd.members:
            ports.store.acquire_once(member_key(member), now=now, within=_KEPT)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("members_not_recorded", reason=str(error))


def record_machines(state: ControlPlaneState, cluster: ClusterSnapshot, ports: Ports) -> None:
    """Record each new machine with a member and a Node, without waiting for the sweep.

    After its termination, nothing else tells whose Node and member these were.
    """
    for machine, member in state.member_by_instance.items():
        instance, node = cluster.instances.get(machine), cluster.nodes.get(machine)
        if instance and node and member.responds and machine not in cluster.records:
            group = instance.group or STANDALONE
            role = Role.CONTROL_PLANE
            record = InstanceRecord(machine, group, role, node.name, node.uid, state.at)
            if failure := read_or_unknown(partial(ports.store.save_instance, record)):
                ports.log.info("record_failed", machine=machine, reason=failure.reason)
