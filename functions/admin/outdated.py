"""Read which machines are outdated, and which renewals have failed."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from datetime import datetime

from functions.domain.alerts.messages import Finding
from functions.domain.disruption.outdated import Outdated, outdated_machines
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.objects.resources import Group, Instance, InstanceId
from functions.domain.policy.renewal import Renewal, Stage
from functions.reconcile.ports import Ports
from functions.renewal.renewal_texts import renewal_ended

OutdatedMachines = Mapping[InstanceId, Outdated | Unknown]
"""The machines that are outdated, or may be."""


def read_outdated(
    groups: Sequence[Group], instances: Collection[Instance], ports: Ports, *, now: datetime
) -> OutdatedMachines:
    def read(group: Group) -> OutdatedMachines:
        launches = read_or_unknown(lambda: ports.launch_templates.launches(group))
        return outdated_machines(group, instances, launches, now)

    with ports.thread_pool(4) as pool:
        by_group = list(pool.map(read, [group for group in groups if group.members]))
    return {machine: why for found in by_group for machine, why in found.items()}


def failure_findings(
    renewals: Sequence[Renewal] | Unknown, groups: Sequence[Group], outdated: OutdatedMachines
) -> Iterator[Finding]:
    """A failure lasts until it is cleaned up and no machine is outdated, as after a rollback."""
    by_name = {group.name: group for group in groups}
    for renewal in () if isinstance(renewals, Unknown) else renewals:
        group = by_name.get(renewal.group)
        if group is None or not (renewal.stage is Stage.FAILED or renewal.is_refused):
            continue
        if renewal.attempt or any(member.id in outdated for member in group.members):
            yield Finding(renewal_ended(renewal))
