"""Take each instance refresh from its start to its end."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from moto.autoscaling.exceptions import AutoscalingClientError
from moto.core.utils import utcnow

from lab.cloud.events.payloads import Location, envelope, stamp
from lab.cloud.groups.group import Group
from lab.cloud.groups.lifecycle import Lifecycle
from lab.cloud.groups.members import PENDING
from lab.cloud.groups.refresh import Refresh, read_preferences
from lab.cloud.services import Services

RETRIES_S = 3600
"""How long a blocked refresh tries again, until it fails."""

_EVENTS = {
    "InProgress": "Started",
    "Successful": "Succeeded",
    "Failed": "Failed",
    "Cancelled": "Cancelled",
}


class Refresher:
    """Terminates old machines, and sets the group's `extra_capacity` for their successors.

    The group controller launches them. When a refresh ends, it treats a machine above the desired
    capacity like any other scale-in. Callers of every method hold the backend's lock.
    """

    def __init__(self, services: Services, lifecycle: Lifecycle, wake: Callable[..., None]) -> None:
        self._services = services
        self._lifecycle = lifecycle
        self._wake = wake
        self._refreshes: list[Refresh] = []

    def of(self, group: Group) -> list[Refresh]:
        """Return the group's refreshes, the newest first."""
        return [refresh for refresh in reversed(self._refreshes) if refresh.group is group]

    def active(self, group: Group) -> Refresh | None:
        return next((refresh for refresh in self.of(group) if refresh.end_time is None), None)

    def start(self, group: Group, request: dict[str, Any]) -> Refresh:
        preferences = read_preferences(group, request)
        if self.active(group):
            raise AutoscalingClientError(
                "InstanceRefreshInProgress",
                f"An Instance Refresh is already in progress for the group {group.name}.",
            )
        skips = preferences["SkipMatching"]
        old = [member for member in group.members if not (skips and group.matches(member))]
        refresh = Refresh(group, preferences, old)
        self._refreshes.append(refresh)
        self._wake(group.name)
        return refresh

    def cancel(self, group: Group, *, wait: bool) -> Refresh:
        """Begin no more replacements. With `wait`, end only after those that have begun."""
        refresh = self.active(group)
        if refresh is None:
            raise AutoscalingClientError(
                "ActiveInstanceRefreshNotFound",
                f"No in progress or pending Instance Refresh found for the group {group.name}.",
            )
        if wait:
            refresh.status = "Cancelling"
        else:
            self._end(refresh, "Cancelled", "Cancelled due to user request.")
        self._wake(group.name)
        return refresh

    def advance(self, group: Group) -> None:
        refresh = self.active(group)
        if refresh is None:
            self._keep_only_launching(group)
            return
        if refresh.status == "Pending":
            self._announce(refresh, "InProgress")
        if refresh.status == "Cancelling":
            self._wind_down(refresh)
        elif refresh.preferences["SkipMatching"] and group.selects_by_attributes:
            self._end(refresh, "Failed", "SkipMatching does not support InstanceRequirements.")
        elif any(map(group.suspended, ("InstanceRefresh", "Launch", "Terminate"))):
            self._hold_capacity(group)
            refresh.reason = "Paused, because a process of the group is suspended."
        else:
            self._replace(refresh)
            self._end_or_wait(refresh)

    def _replace(self, refresh: Refresh) -> None:
        for member in refresh.next_to_terminate():
            cause = (
                f"At {stamp(utcnow())} an instance was taken out of service in response to an "
                "instance refresh."
            )
            self._lifecycle.begin_termination(member, cause)
            refresh.replaced.append(member)
            refresh.progressed_at = utcnow()
            refresh.blocked_since = None
        refresh.group.extra_capacity = refresh.extra_capacity()
        refresh.count_progress()

    def _end_or_wait(self, refresh: Refresh) -> None:
        group = refresh.group
        refresh.reason = _awaited(refresh)
        if refresh.reason is None:
            self._end(refresh, "Successful")
            return
        if warmups_s := [left for left in map(refresh.warmup_left_s, group.members) if left]:
            self._wake(group.name, min(warmups_s))
        obstacle = self._obstacle(refresh)
        retries_s = RETRIES_S * self._services.delays.hook_second_s
        if obstacle is None:
            refresh.blocked_since = None
        elif refresh.blocked_since is None:
            refresh.blocked_since = utcnow()
            self._wake(group.name, retries_s)
        elif (utcnow() - refresh.blocked_since).total_seconds() >= retries_s:
            self._end(refresh, "Failed", obstacle)

    def _obstacle(self, refresh: Refresh) -> str | None:
        """Return why the refresh cannot go on. A hook or a warm-up only delays it."""
        if (held := refresh.remaining("Wait")) and not refresh.remaining("Replace"):
            return f"{held[0].instance_id} is protected from scale-in, or in standby."
        if refresh.group.missing() <= 0 and not refresh.not_ready():
            return None
        for activity in reversed(self._lifecycle.activity_log.activities):
            if activity.start_time < refresh.progressed_at:
                break
            has_failed = activity.status_code in ("Failed", "Cancelled")
            if activity.group_name == refresh.group.name and has_failed:
                return f"{activity.description} failed: {activity.status_message}"
        return None

    def _wind_down(self, refresh: Refresh) -> None:
        self._hold_capacity(refresh.group)
        if moving := refresh.transitioning():
            refresh.reason = f"Waiting for the launch or termination of {moving[0].instance_id}."
        else:
            self._end(refresh, "Cancelled", "Cancelled due to user request.")

    def _hold_capacity(self, group: Group) -> None:
        """Keep the extra machines that the group has, and launch no others."""
        group.extra_capacity = max(0, group.extra_capacity - max(0, group.missing()))

    def _keep_only_launching(self, group: Group) -> None:
        """A launch that outlasts its refresh pushes no old machine out before it is in service."""
        self._hold_capacity(group)
        launching = sum(member.lifecycle_state in PENDING for member in group.members)
        group.extra_capacity = min(group.extra_capacity, launching)

    def _end(self, refresh: Refresh, status: str, reason: str | None = None) -> None:
        refresh.end_time = utcnow()
        refresh.reason = reason
        self._keep_only_launching(refresh.group)
        self._announce(refresh, status)

    def _announce(self, refresh: Refresh, status: str) -> None:
        refresh.status = status
        group = refresh.group
        title = f"EC2 Auto Scaling Instance Refresh {_EVENTS[status]}"
        detail = {"InstanceRefreshId": refresh.refresh_id, "AutoScalingGroupName": group.name}
        location = Location(group.account_id, group.region)
        self._services.publish(
            envelope(location, "aws.autoscaling", title, [group.arn], detail, utcnow())
        )


def _awaited(refresh: Refresh) -> str | None:
    """Return what the refresh waits for, or None if it is complete."""
    remaining = refresh.remaining("Replace", "Wait")
    if not remaining and not refresh.replaced:
        return None
    if starting := refresh.not_ready():
        return f"Waiting for {starting[0].instance_id} to be in service and warmed up."
    if refresh.group.missing() > 0:
        return "Waiting for a new instance."
    if remaining:
        return f"Waiting for {remaining[0].instance_id}, which is protected or in standby."
    if leaving := [member for member in refresh.transitioning() if member in refresh.replaced]:
        return f"Waiting for the termination of {leaving[0].instance_id}."
    return None
