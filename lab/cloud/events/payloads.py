"""The events that EC2, Auto Scaling and AWS Health publish, in their documented form.

The functions of this module only build a dict from facts.

Sources for the formats:

- Auto Scaling:
  https://docs.aws.amazon.com/autoscaling/ec2/userguide/ec2-auto-scaling-event-reference.html
- EC2: https://docs.aws.amazon.com/AWSEC2/latest/UserGuide/monitoring-instance-state-changes.html
- Spot instances: spot-instance-termination-notices.html and rebalance-recommendations.html in the
  same guide
- AWS Health: https://docs.aws.amazon.com/health/latest/ug/aws-health-events-eventbridge-schema.html
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from email.utils import format_datetime
from typing import Any
from uuid import uuid4

Event = dict[str, Any]
Publish = Callable[[Event], None]
"""A function that accepts an event. It must return at once, because the threads that serve the API
call it.
"""

LAUNCHING = "autoscaling:EC2_INSTANCE_LAUNCHING"
TERMINATING = "autoscaling:EC2_INSTANCE_TERMINATING"
_WORD = {LAUNCHING: "launch", TERMINATING: "terminate"}


@dataclass(frozen=True)
class Location:
    """The account and region of the events."""

    account: str
    region: str

    def instance_arn(self, instance_id: str) -> str:
        return f"arn:aws:ec2:{self.region}:{self.account}:instance/{instance_id}"


@dataclass(frozen=True)
class LifecycleActionEvent:
    """A machine waits for a lifecycle hook.

    `transition` is `LAUNCHING` or `TERMINATING`. `route` gives its `origin` and `destination`.
    `metadata` is the hook's notification metadata, if it has any.
    """

    token: str
    group: str
    group_arn: str
    hook: str
    instance_id: str
    transition: str
    metadata: str | None
    origin: str
    destination: str


@dataclass(frozen=True)
class ActivityEvent:
    """A group's launch or termination of a machine has ended.

    `instance_id`, `zone` and `subnet_id` are empty if the activity has no machine.
    """

    activity_id: str
    request_id: str
    group: str
    group_arn: str
    instance_id: str
    transition: str
    successful: bool
    description: str
    cause: str
    status_message: str
    zone: str
    subnet_id: str
    started: datetime
    ended: datetime


@dataclass(frozen=True)
class ScheduledChangeNews:
    """AWS Health's announcement of scheduled maintenance for several instances, or of its end."""

    event_arn: str
    type_code: str
    description: str
    instance_ids: tuple[str, ...]
    starts: datetime
    ends: datetime
    over: bool


def route(transition: str) -> tuple[str, str]:
    """Return the origin and the destination of a machine in this transition."""
    if transition == LAUNCHING:
        return "EC2", "AutoScalingGroup"
    return "AutoScalingGroup", "EC2"


def stamp(moment: datetime) -> str:
    """Return the time in the format of events: UTC, in whole seconds."""
    return utc(moment).strftime("%Y-%m-%dT%H:%M:%SZ")


def stamp_ms(moment: datetime) -> str:
    """Return the time in the format of notifications: UTC, in milliseconds."""
    without_zone = utc(moment).replace(tzinfo=None)
    return without_zone.isoformat(timespec="milliseconds") + "Z"


def utc(moment: datetime) -> datetime:
    """Return the time in UTC, with its time zone.

    moto omits the time zone and means UTC.
    """
    if moment.tzinfo is None:
        return moment.replace(tzinfo=UTC)
    return moment.astimezone(UTC)


def envelope(
    location: Location,
    source: str,
    detail_type: str,
    resources: list[str],
    detail: Event,
    at: datetime,
) -> Event:
    """Return an event: the fields that all events of AWS share, with this detail."""
    return {
        "version": "0",
        "id": str(uuid4()),
        "detail-type": detail_type,
        "source": source,
        "account": location.account,
        "time": stamp(at),
        "region": location.region,
        "resources": resources,
        "detail": detail,
    }


def state_change(location: Location, instance_id: str, state: str, at: datetime) -> Event:
    """Return EC2's event for the new state of an instance."""
    return envelope(
        location,
        "aws.ec2",
        "EC2 Instance State-change Notification",
        [location.instance_arn(instance_id)],
        {"instance-id": instance_id, "state": state},
        at,
    )


def rebalance_recommendation(location: Location, instance_id: str, at: datetime) -> Event:
    """Return EC2's event for a Spot instance with an elevated risk of interruption."""
    detail = {"instance-id": instance_id}
    return envelope(
        location,
        "aws.ec2",
        "EC2 Instance Rebalance Recommendation",
        [location.instance_arn(instance_id)],
        detail,
        at,
    )


def interruption_warning(
    location: Location, instance_id: str, zone: str, action: str, at: datetime
) -> Event:
    """Return EC2's event for a Spot instance that will soon be interrupted.

    Only in this event, the instance's ARN has the zone and no account.
    """
    detail = {"instance-id": instance_id, "instance-action": action}
    resources = [f"arn:aws:ec2:{zone}:instance/{instance_id}"]
    return envelope(
        location, "aws.ec2", "EC2 Spot Instance Interruption Warning", resources, detail, at
    )


def scheduled_change(location: Location, news: ScheduledChangeNews, at: datetime) -> Event:
    """Return AWS Health's event. It is one event for all affected instances."""
    updated = _http_date(at)
    entities = [
        {
            "entityValue": instance_id,
            "status": "RESOLVED" if news.over else "PENDING",
            "lastUpdatedTime": updated,
        }
        for instance_id in news.instance_ids
    ]
    detail = {
        "eventArn": news.event_arn,
        "service": "EC2",
        "eventTypeCode": news.type_code,
        "eventTypeCategory": "scheduledChange",
        "eventScopeCode": "ACCOUNT_SPECIFIC",
        "communicationId": str(uuid4()),
        "startTime": _http_date(news.starts),
        "endTime": _http_date(news.ends),
        "lastUpdatedTime": updated,
        "statusCode": "closed" if news.over else "upcoming",
        "eventRegion": location.region,
        "eventDescription": [{"language": "en_US", "latestDescription": news.description}],
        "affectedEntities": entities,
        "affectedAccount": location.account,
        "page": "1",
        "totalPages": "1",
    }
    return envelope(location, "aws.health", "AWS Health Event", list(news.instance_ids), detail, at)


def _http_date(moment: datetime) -> str:
    """Return the time in the format of AWS Health, such as `Thu, 01 Jan 2026 00:00:00 GMT`."""
    return format_datetime(utc(moment), usegmt=True)


def lifecycle_action(location: Location, news: LifecycleActionEvent, at: datetime) -> Event:
    """Return Auto Scaling's event for a machine that waits for a lifecycle hook."""
    detail = {
        "LifecycleActionToken": news.token,
        "AutoScalingGroupName": news.group,
        "LifecycleHookName": news.hook,
        "EC2InstanceId": news.instance_id,
        "LifecycleTransition": news.transition,
        "Origin": news.origin,
        "Destination": news.destination,
    }
    if news.metadata is not None:
        detail["NotificationMetadata"] = news.metadata
    title = f"EC2 Instance-{_WORD[news.transition]} Lifecycle Action"
    return envelope(location, "aws.autoscaling", title, [news.group_arn], detail, at)


def activity_ended(location: Location, news: ActivityEvent) -> Event:
    """Return Auto Scaling's event for the success or failure of a launch or termination."""
    origin, destination = route(news.transition)
    outcome = "Successful" if news.successful else "Unsuccessful"
    detail = {
        "StatusCode": "InProgress" if news.successful else "Failed",
        "Description": news.description,
        "AutoScalingGroupName": news.group,
        "ActivityId": news.activity_id,
        "Details": {"Availability Zone": news.zone, "Subnet ID": news.subnet_id},
        "RequestId": news.request_id,
        "StatusMessage": news.status_message,
        "EndTime": stamp(news.ended),
        "EC2InstanceId": news.instance_id,
        "StartTime": stamp(news.started),
        "Cause": news.cause,
        "Origin": origin,
        "Destination": destination,
    }
    action = _WORD[news.transition].capitalize()
    title = f"EC2 Instance {action} {outcome}"
    resources = [news.group_arn]
    if news.instance_id:
        resources.append(location.instance_arn(news.instance_id))
    return envelope(location, "aws.autoscaling", title, resources, detail, news.ended)
