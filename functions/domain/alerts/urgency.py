"""How urgent each alert and each alarm is, and which incident it opens in a pager.

This table decides the attribute `urgency`, what pages, and the rows of the manual. An alert or
alarm that it does not name can wait for the morning.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from enum import Enum


class Urgency(Enum):
    """When a person must act. Subscribers can filter by it."""

    NOW = "now"
    TODAY = "today"
    SOON = "soon"
    NONE = "none"


@dataclass(frozen=True)
class Incident:
    """The urgent alerts that one problem may cause. They share one incident in the pager.

    It is over when Regrow has seen none of their causes for `over_after`. So that must be longer
    than two of the checks that find them. With None, only a person can know that it is over.
    It does not open while Regrow sees the cause of an incident that it `follows`.
    """

    name: str
    alerts: tuple[str, ...]
    over_after: timedelta | None = timedelta(minutes=5)
    follows: tuple[str, ...] = ()


INCIDENTS = (
    Incident(
        "cluster-unreadable",
        (
            "etcd-quorum-lost",
            "node-leases-unreadable",
            "restore-failed",
            "restore-planned",
            "restore-refused",
            "restore-stuck",
            "sweep-stopped",
        ),
    ),
    Incident(
        "etcd-at-risk",
        (
            "control-plane-broken-again",
            "control-plane-ends",
            "etcd-change-blocked",
            "etcd-unhealthy",
        ),
        timedelta(minutes=65),
    ),
    Incident(
        "no-ready-worker", ("no-ready-worker",), follows=("cluster-unreadable", "repair-paused")
    ),
    Incident("no-successor", ("no-successor",), follows=("cluster-unreadable",)),
    Incident(
        "workload-down", ("workload-down",), follows=("cluster-unreadable", "no-ready-worker")
    ),
    Incident("joins-fail", ("approve-failed", "launches-suspended"), timedelta(minutes=15)),
    Incident("zone-impaired", ("zone-impaired",), timedelta(minutes=10)),
    Incident("repair-paused", ("repair-paused",), follows=("cluster-unreadable", "etcd-at-risk")),
    Incident("volumes-attached", ("volumes-attached",)),
    Incident("part-missing", ("part-missing",), timedelta(minutes=65)),
    Incident("upgrade-unfinished", ("upgrade-unfinished",), timedelta(minutes=65)),
    Incident("certificate-in-use", ("certificate-in-use",), None),
)
PAGES_AFTER = {"etcd-change-blocked": timedelta(minutes=5)}
"""How long a cause must last before it pages. An election blocks a change for some seconds."""
GROUP_PAGES_AFTER = timedelta(minutes=10)
"""The same for the circuit breaker of a group, which a launch can open for a few minutes."""
URGENT_ALARMS = ("Sweeps", "PassAgeSeconds", "RemediateErrors")
"""These limits say that Regrow itself does not work, so CloudWatch pages for them."""
MINIMAL_ALARMS = (
    *URGENT_ALARMS, "IdentityLeftPercent", "InboxAgeSeconds", "InboxDeadLetters", "PassDeadLetters",
)  # fmt: skip
"""Minimal monitoring keeps these. They say that Regrow stops working, or has lost events."""
_SOON = (
    "agents-silent", "authorities-expire", "image-old", "maintenance-events-unreadable",
    "refresh-suspended", "rehearsal-overdue", "renewal-refused", "restart-denied", "sweep-slow",
    "worker-kept", "zone-group-larger", "zone-majority",
)  # fmt: skip
_NONE = (
    "cleanup-finished", "cleanup-started", "drain-cancelled", "drain-started", "rebooting",
    "replacing", "zone-shifted",
)  # fmt: skip


def incident_of(alert: str) -> Incident | None:
    return next((incident for incident in INCIDENTS if alert in incident.alerts), None)


def urgency_of(name: str) -> Urgency:
    """Return the urgency of an alert, or of the alarm for the limit with this name."""
    if name in URGENT_ALARMS or incident_of(name):
        return Urgency.NOW
    if name in _SOON:
        return Urgency.SOON
    return Urgency.NONE if name in _NONE else Urgency.TODAY
