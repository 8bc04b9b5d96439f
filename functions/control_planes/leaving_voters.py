"""Watch voters that Auto Scaling terminates, in a group that does not retain them.

This needs no Kubernetes, because Auto Scaling takes such machines out of the API's load balancer.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime, timedelta
from functools import partial

from functions.control_planes.observe_etcd import ControlPlaneProbe
from functions.domain.alerts.alert_texts import HOUR, sentence
from functions.domain.alerts.messages import (
    FAILING_FOR,
    THE_CLUSTER,
    AlertAttributes,
    AlertMessage,
    Finding,
    Recurrence,
)
from functions.domain.etcd.ending import Hold, Needed, Voters
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.objects.lifecycle_hooks import longest_drain
from functions.domain.objects.resources import Group, InstanceId, Transition
from functions.reconcile.notify import notify_of
from functions.reconcile.ports import Ports
from functions.settings import Settings

# No lifecycle hook holds a machine for longer.
_KEPT = timedelta(days=2)


def watch_leaving_voters(
    probe: ControlPlaneProbe, ports: Ports, settings: Settings, *, now: datetime
) -> Mapping[InstanceId, datetime]:
    """Return `hook_ends`, and alert about the voters among them that etcd needs."""
    ends = hook_ends(probe, ports, settings, now=now)
    for group in probe.groups:
        for machine in filter(group.member, ends):
            note = partial(ports.store.acquire_once, _since_key(machine), now=now, within=_KEPT)
            if isinstance(failure := read_or_unknown(note), Unknown):
                ports.log.info("hook_not_recorded", machine=machine, reason=failure.reason)
            _alert_if_needed(machine, group, ends[machine], probe.voters, ports, now)
    return ends


def hook_ends(
    probe: ControlPlaneProbe, ports: Ports, settings: Settings, *, now: datetime
) -> Mapping[InstanceId, datetime]:
    """Return until when a hook holds each of them. After a failure, the next pass tries again."""
    ends = {}
    for group in probe.groups:
        for member in group.members:
            if not member.waits_in_hook(Transition.TERMINATING) or not probe.runs(member.id):
                continue
            read = partial(_hook_end, member.id, group, ports, settings, now)
            # Without heartbeats, the hook may end at any moment.
            end = read_or_unknown(read) if settings.policy.heals(group, probe.groups) else now
            if isinstance(end, Unknown):
                ports.log.info("hook_unread", machine=member.id, reason=end.reason)
            elif end:
                ends[member.id] = end
    return ends


def _hook_end(
    machine: InstanceId, group: Group, ports: Ports, settings: Settings, now: datetime
) -> datetime | None:
    """Auto Scaling does not say when a hook began. Without a pass, it ends after one timeout."""
    hooks = ports.autoscaling.own_hooks(group.name)
    if Hold.of(group, hooks, settings.policy) is not Hold.UNTIL_HOOK_ENDS:
        return None
    return (ports.store.flag_set_at(_since_key(machine), now=now) or now) + longest_drain(hooks)


def _since_key(machine: InstanceId) -> str:
    return f"terminating-since#{machine}"


def _alert_if_needed(
    machine: InstanceId, group: Group, end: datetime, voters: Voters, ports: Ports, now: datetime
) -> None:
    is_last = machine in voters.leaving and not voters.staying
    if needed := voters.ending_blocker(machine):
        message = _ends_with_hook(machine, group, end, needed)
        wait = timedelta(0) if is_last or end <= now else FAILING_FOR
        notify_of(ports, Finding(message, must_last=wait), now=now)


def _ends_with_hook(
    machine: InstanceId, group: Group, end: datetime, needed: Needed
) -> AlertMessage:
    text = (
        f"Auto Scaling terminates {machine}, and its lifecycle hook can hold it only until about "
        f"{end:%F %T} UTC. {sentence(f'But {needed.reason}')}Regrow removes its member in time, "
        "unless Regrow is paused, only observes, or the other voters cannot go on alone. Let "
        "Regrow act, and make sure that a new control plane joins before that time.\n"
        "What you can do: regrow runbook etcd"
    )
    return AlertMessage(
        f"control-plane-ends#{machine}",
        f"etcd needs {machine}, which Auto Scaling terminates",
        text,
        HOUR,
        AlertAttributes(machine=machine, group=group.name, critical=True),
        Recurrence(THE_CLUSTER),
    )
