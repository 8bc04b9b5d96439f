"""What a trial needs of the account's quotas, what it costs, and the plan that says so."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any

from regrow.aws.preflight import Check
from regrow.aws.quotas import Needs, quota_checks
from regrow.aws.trial_names import removal
from regrow.basics.advice import follow_up
from regrow.basics.tables import aligned
from regrow.cluster.file.first_file import INSTANCE_TYPE
from regrow.trial.fitting import Fit
from regrow.trial.scene import Script
from regrow.trial.sizes import FULL, Size

MOST_USD = 6.0
NEEDS = Needs(elastic_ips=3, vpcs=1)
"""The vCPUs depend on the size and the scenes."""
# AWS's own figures for the resources of these stacks add up to between 47 and 64 minutes.
CREATION_MIN, REMOVAL_MIN, RESERVE_MIN = 60, 20, 40
_LISTED_HOURLY_USD = 0.47
"""What `hourly_usd` gives for us-east-1. It stands in if the price list cannot be read."""
_DEARER_TYPE_USD = 6 * 0.08
"""What six machines of another type add to that, if each costs 0.12 USD in place of 0.04."""
_EXTRA_MACHINES = 1.25
"""A replacement and the Spot worker run for some of the time."""
_CREDITS_USD = 8 * 2 * 0.8 * 0.05
"""An hour of full load on eight t3.medium: two vCPUs each, above a baseline of 20 %."""
_ONCE_USD = 0.65
"""Two minutes of AWS FIS, 5 GB of traffic, and the builder."""
_STOPS_WITHIN_MIN = 10


@dataclass(frozen=True)
class Cost:
    usual_usd: float
    most_usd: float
    is_of_region: bool

    @classmethod
    def of(
        cls, hourly_usd: float | None, scenes_min: int, instance_type: str = INSTANCE_TYPE
    ) -> Cost:
        listed = _LISTED_HOURLY_USD + (_DEARER_TYPE_USD if instance_type != INSTANCE_TYPE else 0)
        hourly = (hourly_usd or listed) * _EXTRA_MACHINES
        # Only the T families charge for CPU credits.
        credits_usd = _CREDITS_USD if instance_type.startswith("t") else 0
        usual_h = (CREATION_MIN + scenes_min + _STOPS_WITHIN_MIN) / 60
        most_h = (deadline_min(scenes_min) + _STOPS_WITHIN_MIN) / 60
        most_usd = (hourly + credits_usd) * most_h + _ONCE_USD
        return cls(hourly * usual_h + _ONCE_USD, most_usd, hourly_usd is not None)


def deadline_min(scenes_min: int) -> int:
    return CREATION_MIN + scenes_min + RESERVE_MIN


def room_checks(
    size: Size, played: Sequence[Script], chosen: Sequence[Script], account: Any
) -> Iterator[Check]:
    """Check the quotas. If that of vCPUs has made the trial smaller, say how to ask for more."""
    yield from quota_checks(replace(NEEDS, vcpus=size.vcpus(played)), account)
    if (whole := FULL.vcpus(chosen)) > size.vcpus(played):
        for check in quota_checks(Needs(vcpus=whole), account):
            if check.result == "fail":
                yield Check("note", f"a trial of full size needs {whole} vCPUs", check.fix)


def cost_check(cost: Cost) -> Check:
    if cost.most_usd > MOST_USD:
        text = f"the trial could cost {cost.most_usd:.2f} USD here, more than {MOST_USD:.0f}"
        return Check("fail", text, "Choose a cheaper --region, or fewer scenes with --only.")
    return Check("ok", f"it costs at most {MOST_USD:.0f} USD")


def plan_text(name: str, scripts: Sequence[Script], fit: Fit, cost: Cost, report: str) -> str:
    scenes_min = sum(one.minutes for one in scripts)
    prices = "this region's prices" if cost.is_of_region else "the prices of us-east-1"
    scenes = [("", one.name, one.fault) for one in scripts]
    scenes += [("", scene, f"not tried: {reason}") for scene, reason in fit.skipped.items()]
    lines = [
        f"This makes the cluster {name} in a VPC of its own, with {fit.size}.",
        "It breaks the cluster in these scenes, and then removes it:",
        *aligned(scenes),
        "",
        f"time      about {CREATION_MIN + scenes_min + REMOVAL_MIN} minutes",
        f"cost      about {cost.usual_usd:.2f} USD, and at most {cost.most_usd:.2f}, at {prices}",
        f"deadline  {deadline_min(scenes_min)} minutes. Then the function {removal(name)}",
        "          removes the trial, also without this computer.",
        f"report    {report}, which is sent nowhere",
        "",
        "That function has not yet run in a real account. So if this command does not end with",
        f'"Nothing is left", check after the deadline: {follow_up("regrow", "trial", "--remove")}',
    ]
    return "\n".join(lines)
