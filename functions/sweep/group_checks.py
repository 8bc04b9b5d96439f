"""Read the parts of a group's set-up that cost a call each, and remember the groups.

`group_setup.py` and `lost_groups.py` judge them.
"""

from __future__ import annotations

from datetime import datetime

from functions.domain.alerts.messages import Finding
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.objects.resources import Group
from functions.domain.policy.known_groups import KnownGroups, updated
from functions.reconcile.cluster_snapshot import ClusterSnapshot
from functions.reconcile.ports import Ports
from functions.settings import Settings
from functions.sweep.group_setup import (
    hook_finding,
    load_balancer_finding,
    tagged_load_balancers,
)
from functions.sweep.lost_groups import released_groups


def check_group(group: Group, ports: Ports, settings: Settings) -> list[Finding | Unknown]:
    """Return what is wrong with a healed group's hooks and load balancers, and what is unknown."""

    def check_hooks() -> Finding | None:
        return hook_finding(group, ports.autoscaling.own_hooks(group.name), settings)

    def check_load_balancers() -> Finding | None:
        names = tagged_load_balancers(group, settings)
        tags = {name: ports.load_balancing.tags(name) for name in names}
        return load_balancer_finding(group, tags, settings)

    results = (read_or_unknown(check_hooks), read_or_unknown(check_load_balancers))
    return [result for result in results if result is not None]


def known_groups(
    cluster: ClusterSnapshot, ports: Ports, settings: Settings, *, now: datetime, saves: bool
) -> KnownGroups:
    """Return the groups that an installed cluster has or had. With `saves`, store any change.

    A failed call is logged, and the result is then empty.
    """
    if not settings.api_server or cluster.read_error:
        return {}

    def read() -> KnownGroups:
        stored = ports.store.known_groups()
        missing = stored.keys() - {group.name for group in cluster.groups}
        # The snapshot does not ask EC2 about machines that have a record.
        recorded = sorted(
            machine
            for machine in cluster.nodes.keys() - cluster.instances.keys()
            if machine in cluster.records and cluster.records[machine].group in missing
        )
        listed = ports.ec2.listed(recorded) if recorded else ()
        released = released_groups(stored, cluster, listed, settings)
        current = updated(stored, cluster.groups, released, now)
        if saves and current != stored:
            ports.store.save_known_groups(current)
        return current

    found = read_or_unknown(read)
    if isinstance(found, Unknown):
        ports.log.info("known_groups_unread", reason=found.reason)
        return {}
    return found
