"""Regrow's own lifecycle hooks on an Auto Scaling group."""

from __future__ import annotations

from dataclasses import dataclass

from functions.domain.resources import Transition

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
