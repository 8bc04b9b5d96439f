"""The scaling activities of a region's groups, with their events and notifications."""

from __future__ import annotations

from moto.core.utils import utcnow

from lab.cloud.events.payloads import (
    LAUNCHING,
    ActivityEvent,
    LifecycleActionEvent,
    Location,
    Publish,
    activity_ended,
    lifecycle_action,
    route,
)
from lab.cloud.groups.activities import Activity
from lab.cloud.groups.group import Group
from lab.cloud.groups.hooks import LifecycleAction
from lab.cloud.groups.members import Member
from lab.cloud.groups.notifications import Notifications


class ActivityLog:
    """Records activities and announces them.

    Callers hold the backend's lock, so `publish` must return at once.
    """

    def __init__(self, publish: Publish, location: Location, notifications: Notifications) -> None:
        self._publish = publish
        self._location = location
        self._notifications = notifications
        self.activities: list[Activity] = []

    def begin(
        self, group: Group, description: str, cause: str, member: Member | None = None
    ) -> Activity:
        """Record a new activity of the group."""
        activity = Activity(group.name, group.arn, description, cause)
        if member is not None:
            activity.locate(member.subnet_id, member.availability_zone)
        self.activities.append(activity)
        return activity

    def waits(self, member: Member, action: LifecycleAction) -> None:
        """Announce that the machine waits for this lifecycle action."""
        group = member.auto_scaling_group
        hook = action.hook
        origin, destination = route(hook.lifecycle_transition)
        news = LifecycleActionEvent(
            token=action.token,
            group=group.name,
            group_arn=group.arn,
            hook=hook.name,
            instance_id=member.instance_id,
            transition=hook.lifecycle_transition,
            metadata=hook.notification_metadata,
            origin=origin,
            destination=destination,
        )
        event = lifecycle_action(self._location, news, utcnow())
        self._publish(event)
        self._notifications.notify_waiting(news, hook)

    def end_for(self, member: Member, transition: str, failure: str | None = None) -> None:
        """End the machine's current activity, if there is one."""
        activity = member.activity
        member.activity = None
        if activity is not None:
            self.end(member.auto_scaling_group, activity, transition, member, failure)

    def end(
        self,
        group: Group,
        activity: Activity,
        transition: str,
        member: Member | None = None,
        failure: str | None = None,
    ) -> None:
        """End the activity and announce its result.

        It was successful, unless `failure` gives a reason. `member` is None if EC2 refused the
        launch, so that there is no machine. A failed launch that had a machine is Cancelled.
        """
        activity.end(failure, is_cancelled=member is not None and transition == LAUNCHING)
        news = ActivityEvent(
            activity_id=activity.activity_id,
            request_id=activity.request_id,
            group=group.name,
            group_arn=group.arn,
            instance_id=member.instance_id if member else "",
            transition=transition,
            successful=failure is None,
            description=activity.description,
            cause=activity.cause,
            status_message=activity.status_message,
            zone=member.availability_zone if member else "",
            subnet_id=member.subnet_id if member else "",
            started=activity.start_time,
            ended=activity.end_time or utcnow(),
        )
        self._publish(activity_ended(self._location, news))
        self._notifications.notify_ended(news, group.topics)
