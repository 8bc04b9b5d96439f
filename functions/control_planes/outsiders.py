"""Find the instances that only their tags make control planes.

Regrow sends them no command, believes none of their answers, and gives them no API requests.
"""

from __future__ import annotations

from collections.abc import Iterable

from functions.domain.objects.resources import Instance, InstanceId, InstanceState, Role
from functions.domain.policy.instance_profiles import AllowedProfiles
from functions.reconcile.ports import Ports


def read_outsiders(
    instances: Iterable[Instance], profiles: AllowedProfiles, ports: Ports
) -> dict[InstanceId, str]:
    """Return the reason for each instance with a refused profile that never was a control plane.

    One that the table knows as a control plane may vote and have etcd's data, so it counts with any
    profile. The table is read only if a profile is refused. Raises RetryableError if that fails.
    """
    refused = {
        instance.id: reason
        for instance in instances
        # A terminated instance has lost its profile.
        if instance.state is not InstanceState.TERMINATED
        if (reason := profiles.refusal(instance, Role.CONTROL_PLANE))
    }
    if not refused:
        return {}
    store = ports.store
    known = {one.instance for one in store.records() if one.role is Role.CONTROL_PLANE}
    known |= {one.instance for one in store.joins() if one.role is Role.CONTROL_PLANE}
    if stored := store.membership():
        known |= {member.instance for member in stored.members if member.instance}
    return {machine: reason for machine, reason in refused.items() if machine not in known}
