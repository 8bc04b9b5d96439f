"""The services of every machine, and when to restart one that hangs. This module does no I/O.

A service hangs if it accepts connections but does not answer. Only a kubelet or a container runtime
that hangs is restarted. systemd and the kubelet restart services that have ended.

If a service answers that it is unhealthy, a restart rarely helps. The agent reports it, and Regrow
repairs it later. Static pods are only reported, because the kubelet probes them itself.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from enum import Enum

from ..base.service_restarts import KUBELET, RUNTIME, Restart

PROBE_EVERY_S = 5.0
AN_HOUR_S = 3600.0
PAUSES_S = (60.0, 300.0)
"""The shortest times between the restarts of one service.

After three restarts in an hour, the agent no longer restarts this service and only reports it.
"""
SETTLES_WITHIN_S = 30.0
"""After any restart, the agent restarts no other service for this time."""
REPORTED_AFTER_S = 60.0
"""A service must be unhealthy for this time before the Node gets a condition for it."""


class ServiceState(Enum):
    """How a service answers."""

    WELL = "answers"
    UNWELL = "is not well"
    HANGS = "hangs"  # accepts connections but does not answer
    ABSENT = "does not run"  # accepts no connections


@dataclass(frozen=True)
class ProbeResult:
    """The result of one probe. `detail` says what is wrong with an unhealthy service."""

    state: ServiceState
    detail: str = ""

    def __str__(self) -> str:
        if not self.detail:
            return self.state.value
        return f"{self.state.value}: {self.detail}"


@dataclass(frozen=True)
class Service:
    """A service of a machine.

    `hangs_after` is how many probes in a row must fail before a restart. It counts probes, not
    seconds, because the machine itself may have stood still. It is None if the agent does not
    restart this service.
    """

    name: str
    hangs_after: int | None = None


PARTS = (
    # A Node becomes NotReady when its kubelet was silent for 40 s, and its pods then move. These
    # restarts come earlier.
    Service(RUNTIME, 3),
    Service(KUBELET, 3),
    Service("etcd"),
    Service("kube-apiserver"),
    Service("kube-controller-manager"),
    Service("kube-scheduler"),
)
"""The agent restarts hanging services in this order. The first may be the reason for the others."""
STATIC_PODS = tuple(part.name for part in PARTS if part.name not in (RUNTIME, KUBELET))


@dataclass(frozen=True)
class ServiceHistory:
    """The last probe of a service, with earlier failures.

    `hangs_in_a_row` counts the latest probes in which the service hung. Any other result resets the
    count. `unhealthy_since_s` is the monotonic time of the first failed probe, or None for a
    healthy service.
    """

    part: Service
    result: ProbeResult
    hangs_in_a_row: int = 0
    unhealthy_since_s: float | None = None


@dataclass(frozen=True)
class Verdict:
    """Whether to restart a service now, with the reason.

    `restarts_failed` means that earlier restarts did not help.
    """

    part: str
    restart: bool
    reason: str
    restarts_failed: bool = False


def followed(
    before: ServiceHistory | None, part: Service, result: ProbeResult, now_s: float
) -> ServiceHistory:
    """Return the history of a service after one more probe.

    `before` is None at the first probe. One healthy answer clears all earlier failures.
    """
    if result.state is ServiceState.WELL:
        return ServiceHistory(part, result)
    hangs = before.hangs_in_a_row if before else 0
    since_s = before.unhealthy_since_s if before else None
    return ServiceHistory(
        part,
        result,
        hangs + 1 if result.state is ServiceState.HANGS else 0,
        now_s if since_s is None else since_s,
    )


def judge(history: ServiceHistory, restarts: Iterable[Restart], now_s: float) -> Verdict:
    """Decide whether this service may be restarted, apart from all others.

    The service must have hung in enough probes in a row. The pause since its last restart must be
    over (`PAUSES_S`). All restarts count, no matter whether Regrow or the agent made them.
    """
    name = history.part.name
    hangs_needed = history.part.hangs_after
    is_hanging = history.result.state is ServiceState.HANGS
    if not is_hanging or hangs_needed is None:
        return Verdict(name, False, f"{name} {history.result}")
    recent = [
        restart.at_s
        for restart in restarts
        if restart.part == name and now_s - restart.at_s < AN_HOUR_S
    ]
    if len(recent) > len(PAUSES_S):
        reason = f"{name} hangs and was restarted {len(recent)} times in an hour"
        return Verdict(name, False, reason, restarts_failed=True)
    if history.hangs_in_a_row < hangs_needed:
        reason = f"{name} hangs in {history.hangs_in_a_row} of {hangs_needed} checks"
        return Verdict(name, False, reason)
    if recent:
        since_s = now_s - max(recent)
        pause_s = PAUSES_S[len(recent) - 1]
        if since_s < pause_s:
            ago = f"{since_s:.0f} s ago, {pause_s:.0f} s must pass"
            return Verdict(name, False, f"{name} hangs and was restarted {ago}")
    return Verdict(name, True, f"{name} hangs: {history.result.detail}")


def next_restart(
    histories: Sequence[ServiceHistory], restarts: Sequence[Restart], now_s: float
) -> Verdict | None:
    """Return the service to restart now, or None. Two services are never restarted at once.

    If several services may be restarted, the first in `histories` is chosen.
    """
    restart_ages_s = (now_s - restart.at_s for restart in restarts)
    if any(age_s < SETTLES_WITHIN_S for age_s in restart_ages_s):
        return None
    verdicts = (judge(history, restarts, now_s) for history in histories)
    return next((verdict for verdict in verdicts if verdict.restart), None)
