"""The sample payloads in events/, and the expected result of each."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

from functions.domain.objects.requests import ALL_ZONES

EVENTS = Path(__file__).parents[2] / "events"
ONE, TWO, THREE = (f"i-0123456789abcdef{number}" for number in range(3))
REBOOT, RETIREMENT = (
    "INSTANCE_REBOOT_MAINTENANCE_SCHEDULED",
    "PERSISTENT_INSTANCE_RETIREMENT_SCHEDULED",
)
NO_CAPACITY = (
    "drill-worker got no instance: We currently do not have sufficient m6i.large capacity in the "
    "Availability Zone you requested (us-ea"
)
SPOT, REBALANCE, MAINTENANCE = "spot-interruption", "rebalance-recommendation", "maintenance"

# The fields are the machine, the reason and an optional notice. A notice has its cause, its action
# and its duration in seconds.
Followed = tuple[str, str, tuple[str, str, int] | None]


def request(
    reason: str, machine: str = ONE, notice: tuple[str, str, int] | None = None
) -> Followed:
    return machine, reason, notice


def health(code: str, status: str, *machines: str) -> list[Followed]:
    reason = f"AWS Health: AWS_EC2_{code} is {status}"
    return [request(reason, machine, (MAINTENANCE, f"AWS_EC2_{code}", 0)) for machine in machines]


def spot(action: str) -> list[Followed]:
    return [request(f"AWS will {action} it at 12:02:00 UTC", notice=(SPOT, action, 120))]


LOOKED_AT: dict[str, list[Followed]] = {
    "autoscaling-terminate-action": [request("drill-worker terminates it")],
    "autoscaling-launch-action": [request("drill-worker launches it")],
    "autoscaling-launch-successful": [request("drill-worker launched it")],
    "autoscaling-launch-abandoned": [request("drill-worker could not launch it")],
    "autoscaling-terminate-successful": [request("drill-worker terminated it")],
    "autoscaling-terminate-unsuccessful": [request("drill-worker could not terminate it")],
    "warm-pool-launch-action": [request("drill-worker launches it into its warm pool")],
    "warm-pool-take-out-action": [request("drill-worker takes it out of its warm pool")],
    "warm-pool-return-action": [request("drill-worker returns it to its warm pool")],
    "warm-pool-terminate-action": [request("drill-worker terminates it in its warm pool")],
    "ec2-terminated": [request("EC2 says terminated")],
    "ec2-shutting-down": [request("EC2 says shutting-down")],
    "ec2-stopped": [request("EC2 says stopped")],
    "ec2-stopping": [request("EC2 says stopping")],
    "ec2-running": [request("EC2 says running")],
    "spot-interruption-terminate": spot("terminate"),
    "spot-interruption-stop": spot("stop"),
    "spot-interruption-hibernate": spot("hibernate"),
    "reservation-interruption": spot("terminate"),
    "spot-rebalance": [
        request(
            "Spot: AWS recommends to leave it (Regrow follows this until 13:00:00 UTC)",
            notice=(REBALANCE, "rebalance", 3600),
        )
    ],
    "health-scheduled": health(REBOOT, "upcoming", ONE, TWO),
    "health-scheduled-page": health(RETIREMENT, "upcoming", THREE, ONE),
    "health-cancelled": health(REBOOT, "closed", ONE),
    "health-completed": health("SYSTEM_MAINTENANCE_EVENT", "closed", ONE),
    "zonal-autoshift": [request("AWS reports: Autoshift In Progress", ALL_ZONES)],
    "alarm-status-check": [
        request("the alarm drill-status-check is in state ALARM: StatusCheckFailed")
    ],
    "alarm-metric-math": [
        request("the alarm drill-network is in state ALARM: NetworkOut", each)
        for each in (ONE, TWO)
    ],
}
DROPPED: dict[str, str] = {
    "autoscaling-launch-unsuccessful": NO_CAPACITY,
    "ec2-pending": f"state pending of {ONE} needs no action",
    "health-no-machine": "AWS Health: AWS_EC2_DEDICATED_HOST_MAINTENANCE_SCHEDULED names no "
    "machine",
    "health-issue": "AWS Health: AWS_EC2_OPERATIONAL_ISSUE changes no machine's schedule",
    "health-other-service": "AWS Health: AWS_RDS_MAINTENANCE_SCHEDULED changes no machine's "
    "schedule",
    "alarm-status-check-ok": "the alarm drill-status-check in state OK needs no action",
    "alarm-group": "the alarm drill-busy is about no machine",
    "alarm-composite": "the alarm drill-anything is about no machine",
    "unknown-source": "Regrow ignores Order Placed from com.example.shop",
    "sweep": "Regrow ignores Scheduled Event from aws.events",
}
NO_EVENTS = {
    *(
        "look-due",
        "pass-message",
        "pass-message-unreadable",
        "mint",
        "approve",
        "approve-all",
        "drill",
        "admit",
    ),
    *(
        "drill-dry-run",
        "report",
        "report-machine",
        "explain",
        "explain-cluster",
        "dead-letters",
        "put-back",
        "pause",
        "resume",
    ),
}
"""These samples are payloads of other functions."""

LET_IN = LOOKED_AT.keys() | {"autoscaling-launch-unsuccessful", "health-no-machine"}
"""The EventBridge rule in front of intake matches these samples.

They include failed launches, which are counted, and events that the rule cannot filter out.
"""

STRANGER = 'Regrow ignores a message of this kind: {"order": 4711}'
INBOX: dict[str, list[list[Followed] | str]] = {
    "inbox-terminate-action": [[request("drill-worker terminates it")]],
    "inbox-launch-action-by-topic": [[request("drill-worker launches it")]],
    "inbox-terminate-action-by-two-topics": [[request("drill-worker terminates it")]],
    "inbox-warm-pool-return-action": [[request("drill-worker returns it to its warm pool")]],
    "inbox-launched": [[request("drill-worker launched it")]],
    "inbox-launch-error": [NO_CAPACITY],
    "inbox-terminated": [[request("drill-worker terminated it")]],
    "inbox-terminate-error": [[request("drill-worker could not terminate it")]],
    "inbox-test-notification": ["drill-worker sent a test notification"],
    "inbox-event": [spot("terminate")],
    "inbox-event-by-topic": [health(REBOOT, "upcoming", ONE, TWO)],
    "inbox-subscription": [
        "arn:aws:sns:us-east-1:123456789012:drill-machines wants to subscribe the inbox: "
        "the operator has to confirm it"
    ],
    "inbox-stranger": [STRANGER],
    "inbox-batch": [
        "a message that is not JSON: not JSON at all",
        [request("drill-worker terminates it")],
        'a message that is not JSON: {"cut": ',
        STRANGER,
        [request("drill-worker launches it", TWO)],
    ],
}
"""The expected result of each message in a batch. A string is the reason why it is ignored."""


def sample(name: str) -> Any:
    return json.loads((EVENTS / f"{name}.json").read_text())


def bodies(name: str) -> list[str]:
    return [record["body"] for record in sample(name)["Records"]]


def changed(name: str, change: Callable[[Any], None]) -> Any:
    """Return the sample after `change` has modified it in place."""
    event = sample(name)
    change(event)
    return event
