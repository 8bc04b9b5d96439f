"""Set the pace of the operator's instance refresh of protected control planes.

Their launch hook ends before the join, so a refresh would never learn of a failed one. Suspending
the process InstanceRefresh pauses a refresh without cancelling it (Auto Scaling user guide, "How
suspended processes affect other processes").
"""

from __future__ import annotations

from datetime import datetime, timedelta

from functions.control_planes.observe_etcd import ControlPlaneProbe
from functions.domain.alerts.alert_texts import DAY, sentence
from functions.domain.alerts.messages import THE_CLUSTER, AlertAttributes, AlertMessage, Recurrence
from functions.domain.etcd.ending import Hold, Needed, unready_target
from functions.domain.machine.restrictions import resume_command
from functions.domain.objects.resources import REFRESH_PROCESS, Group
from functions.domain.policy.renewal import Refresh
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.execute import PassResult
from functions.reconcile.notify import notify
from functions.reconcile.observe import read_restrictions
from functions.reconcile.plan import LATER
from functions.reconcile.ports import Ports
from functions.settings import Settings

# Longer than any refresh or pause lasts.
_KEPT = timedelta(days=400)
_CHECK_EVERY = timedelta(minutes=1)


def pace_refreshes(
    probe: ControlPlaneProbe, ports: Ports, settings: Settings, *, now: datetime
) -> PassResult:
    """If the result has failed, no machine may go into service before it has joined."""
    policy = settings.policy
    if not policy.is_protected or not policy.heals_control_planes(probe.groups):
        return PassResult(())
    try:
        suspended = [
            one.name for one in probe.groups if _pace(one, probe, ports, settings, now=now)
        ]
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("refresh_call_failed", reason=str(error))
        return PassResult((), LATER, str(error), failed=True)
    return PassResult((), _CHECK_EVERY if suspended else None, "an instance refresh is suspended")


def _pace(
    group: Group, probe: ControlPlaneProbe, ports: Ports, settings: Settings, *, now: datetime
) -> bool:
    """Suspend or resume the process, and return whether Regrow keeps it suspended.

    A flag in the table tells Regrow's suspension from the operator's, which stays. A pause stops
    only the resumption.
    """
    key = f"suspended-refresh-of#{group.name}"
    is_own = ports.store.flag_set_at(key, now=now) is not None
    is_suspended = REFRESH_PROCESS in group.suspended_processes
    if is_suspended and not is_own:
        return False
    refresh = ports.autoscaling.latest_refresh(group.name)
    if refresh and refresh.is_active and refresh.status != "Cancelling":
        hold = Hold.of(group, ports.autoscaling.own_hooks(group.name), settings.policy)
        targets = map(ports.load_balancing.health, group.target_groups)
        needed = probe.voters.refresh_blocker(group, hold, refresh.started_at)
        if needed := needed or unready_target(group, targets):
            if not is_suspended:
                ports.store.set_flag(key, now=now, within=_KEPT)
                ports.autoscaling.suspend_process(group.name, REFRESH_PROCESS)
                ports.log.info("refresh_suspended", group=group.name, reason=needed.reason)
            notify(ports, _suspended(group, refresh, needed), now=now)
            return True
    if not is_own:
        return False
    restrictions = read_restrictions(probe.groups, probe.fleet, ports, settings, now=now)
    if restrictions.on(group, *(member.id for member in group.members)):
        return True
    ports.autoscaling.resume_process(group.name, REFRESH_PROCESS)
    ports.store.clear_flag(key)
    ports.log.info("refresh_resumed", group=group.name)
    return False


def _suspended(group: Group, refresh: Refresh, needed: Needed) -> AlertMessage:
    advice = needed.advice or (
        "If a new machine does not join, correct its script or its token, and then replace it "
        "with `regrow replace`."
    )
    text = (
        sentence(f"An instance refresh replaces the control planes, but {needed.reason}")
        + f"Regrow has suspended the process {REFRESH_PROCESS}, and resumes it as soon as etcd can "
        f"spare the next voter. {advice}\nIf Regrow no longer heals the group by then, run: "
        + resume_command(group, REFRESH_PROCESS)
    )
    return AlertMessage(
        f"refresh-suspended#{group.name}#{refresh.id}",
        f"The instance refresh of {group.name} waits for etcd",
        text,
        DAY,
        AlertAttributes(group=group.name),
        Recurrence(THE_CLUSTER),
    )
