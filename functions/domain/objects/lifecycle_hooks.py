"""Regrow's own lifecycle hooks on an Auto Scaling group."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import timedelta

from functions.domain.objects.resources import Transition

TERMINATE_HOOK = "regrow-terminate"
LAUNCH_HOOK = "regrow-launch"
# `heal --hold-launches` sets this tag, so that the sweep notices when the launch hook is lost.
HOLD_LAUNCHES_TAG = "regrow:hold-launches"


@dataclass(frozen=True)
class LifecycleHook:
    """`abandons` means that the default result is ABANDON, and not CONTINUE."""

    name: str
    transition: Transition
    heartbeat_timeout_s: int
    abandons: bool


HOOK_TIMEOUT_S = 300
HOOKS_OF_HEAL = {
    name: LifecycleHook(name, transition, HOOK_TIMEOUT_S, abandons=False)
    for name, transition in (
        (TERMINATE_HOOK, Transition.TERMINATING),
        (LAUNCH_HOOK, Transition.LAUNCHING),
    )
}
"""The hooks as `regrow heal` adds them to an existing group."""


def longest_drain(hooks: Iterable[LifecycleHook]) -> timedelta:
    """Return how long a drain may take before the terminate hook times out in spite of heartbeats.

    A hook holds an instance for 100 times its timeout, and for two days at most (Auto Scaling
    user guide, "Considerations and limitations for lifecycle hooks").
    """
    timeouts = [
        one.heartbeat_timeout_s for one in hooks if one.transition is Transition.TERMINATING
    ]
    limits = (timedelta(seconds=100 * timeout_s) for timeout_s in timeouts)
    return min([timedelta(days=2), *limits]) - timedelta(minutes=10)
