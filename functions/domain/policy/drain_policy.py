"""The settings of a drain."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import timedelta
from enum import Enum

from functions import setting_defaults as rows
from functions.domain.objects.resources import Pod

_MAX_PODS = 3
_MAX_REASONS = 5


class OnDeadline(Enum):
    """The rule for pods that are still there when the drain times out."""

    # The pods end with the machine, and the operator gets an alert.
    RELEASE = "release"
    # Regrow deletes the pods with their grace periods, but ignores their disruption budgets.
    DELETE = "delete"
    # Regrow deletes each pod when just its grace period is left before a termination that Regrow
    # cannot delay. In other drains, this is the same as RELEASE.
    DELETE_IN_TIME = "delete-in-time"


class DrainRemedy(Enum):
    """The change of a setting that would have saved pods which ended with their machine."""

    LONGER_DEADLINE = "longer-deadline"
    DELETION = "deletion"


class Obstacle(Enum):
    """A cause of a refused eviction that does not go away by waiting."""

    SEVERAL_BUDGETS = "several-budgets"
    # The budget allows no disruption even if all its pods are healthy.
    STRICT_BUDGET = "strict-budget"
    # An admission webhook or a ValidatingAdmissionPolicy denies the eviction.
    ADMISSION = "admission"


class PodRule(Enum):
    """The rule for a pod that `kubectl drain` evicts only with a flag."""

    EVICT = "evict"
    # The pod stays until the drain times out. Then `OnDeadline` decides.
    KEEP = "keep"


@dataclass(frozen=True)
class DrainPolicy:
    """The settings of a drain. Most of them correspond to a flag of `kubectl drain`.

    - `deadline`: how long Regrow drains a machine that a lifecycle hook holds. Notices of AWS have
      their own deadlines.
    - `unmanaged`: the rule for pods without a controller (--force).
    - `local_data`: the rule for pods with an emptyDir volume (--delete-emptydir-data).
    - `evict`: if false, Regrow deletes pods instead of evicting them (--disable-eviction).
    - `grace_s`: replaces the grace period of each pod (--grace-period).
    - `selector`: Regrow drains only pods that have all these labels (--pod-selector).
    - `by_priority`: Regrow evicts the pods with the lowest priority first, and then the next ones.
    - `stuck_pod_timeout`: how long Regrow waits for a deleted pod after its grace period
      (--skip-wait-for-delete-timeout).
    - `disk_stays`: the machine comes back with its disk, as after a reboot.

    The flag --ignore-daemonsets is always on.
    """

    deadline: timedelta = rows.DRAIN_DEADLINE.default
    on_deadline: OnDeadline = field(default=OnDeadline(rows.DRAIN_OVERDUE.default))
    unmanaged: PodRule = field(default=PodRule(rows.DRAIN_UNMANAGED.default))
    local_data: PodRule = field(default=PodRule(rows.DRAIN_LOCAL_DATA.default))
    evict: bool = rows.DRAIN_EVICTION.default == "evict"
    grace_s: int | None = None
    selector: tuple[tuple[str, str], ...] = ()
    by_priority: bool = rows.DRAIN_BY_PRIORITY.default
    stuck_pod_timeout: timedelta | None = None
    disk_stays: bool = False

    def selects(self, pod: Pod) -> bool:
        return all(pod.labels.get(key) == value for key, value in self.selector)


def summarize_reasons(reasons: Iterable[tuple[Pod, str]]) -> str:
    """Return one line with each reason once and the first pods that it applies to.

    For example: `web/a, web/b: its DaemonSet would start it on this Node again`
    """
    pods_by_reason: dict[str, list[Pod]] = {}
    for pod, reason in reasons:
        pods_by_reason.setdefault(reason, []).append(pod)
    grouped = list(pods_by_reason.items())
    shown = grouped[:_MAX_REASONS]
    not_shown = grouped[_MAX_REASONS:]
    parts = [f"{_first_pods(pods)}: {reason}" for reason, pods in shown]
    omitted = sum(len(pods) for _, pods in not_shown)
    if omitted:
        parts.append(f"and {omitted} more")
    return "; ".join(parts)


def _first_pods(pods: list[Pod]) -> str:
    """Return the names of the first pods, such as `web/a, web/b, web/c and 2 more`."""
    shown = pods[:_MAX_PODS]
    names = ", ".join(str(pod) for pod in shown)
    omitted = len(pods) - _MAX_PODS
    return f"{names} and {omitted} more" if omitted > 0 else names
