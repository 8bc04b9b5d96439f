"""Run the timed simulations on a smaller scale than `python -m bench --simulations` does."""

from __future__ import annotations

from datetime import timedelta

import pytest

from functions.domain.objects.requests import ReconcileRequest
from functions.errors import RetryableError
from lab.cloud.throttling import NON_MUTATING
from tests.faults.helpers.bursts import spot_is_interrupted, zone_is_terminated
from tests.faults.helpers.timed_driving import TimedDrive
from tests.model.builders import NOW, ONE, SETTINGS
from tests.model.fakes import outside_of
from tests.model.worlds import a_cluster, kill

# The limits for 500 machines, shared among them: half of what EC2 allows in 30 s and in the two
# minutes of a Spot notice.
CALLS_EACH_UNTIL_CORDONED = NON_MUTATING.allowed_within(30) / 2 / 500
CALLS_EACH = NON_MUTATING.allowed_within(120) / 2 / 500


@pytest.mark.slow
def test_spot_interruptions_ask_ec2_so_rarely_that_500_would_use_half_of_its_limit() -> None:
    figures = spot_is_interrupted(100, 50)
    assert figures["calls_until_cordoned"] <= 50 * CALLS_EACH_UNTIL_CORDONED
    assert figures["ec2"]["DescribeInstances"] <= 50 * CALLS_EACH
    assert figures["all_cordoned_s"] <= 10
    assert (figures["pods_left"], figures["wrong_sizes"], figures["violations"]) == (0, 0, 0)


@pytest.mark.slow
@pytest.mark.parametrize(("announced", "tainted_within_s"), [(True, 10), (False, 70)])
def test_a_terminated_zone_is_cleaned_up_at_once_without_an_alert(
    announced: bool, tainted_within_s: int
) -> None:
    figures = zone_is_terminated(60, 30, announced=announced)
    assert figures["all_tainted_s"] <= tainted_within_s
    assert figures["all_cleaned_s"] <= tainted_within_s + 30
    assert (figures["ended_by_us"], figures["alerts"]) == ({}, 0)
    assert (figures["whole"], figures["violations"]) == (True, 0)


@pytest.mark.slow
def test_the_number_of_passes_grows_linearly_with_the_number_of_dead_machines() -> None:
    each = [zone_is_terminated(2 * dead, dead)["passes"]["dead"] / dead for dead in (12, 36)]
    assert each[1] < 1.5 * each[0]


def test_the_model_refuses_a_caller_who_has_used_up_ec2s_bucket() -> None:
    world = a_cluster()
    drive = TimedDrive(world, SETTINGS)
    for _ in range(NON_MUTATING.capacity - 1):
        drive.throttle.admit("DescribeInstances", NOW.timestamp() + 10)
    ec2 = outside_of(world).ec2
    assert ec2.instance(ONE) == world.instances[ONE]
    with pytest.raises(RetryableError, match="RequestLimitExceeded"):
        ec2.instance(ONE)


def test_a_death_is_tainted_later_if_others_have_used_up_ec2s_bucket() -> None:
    def tainted_after(busy_s: int) -> timedelta:
        world = a_cluster()
        kill(world, ONE)
        drive = TimedDrive(world, SETTINGS)
        while busy_s and drive.throttle.admit("DescribeInstances", NOW.timestamp() + busy_s):
            pass
        drive.announce(ReconcileRequest(ONE, "EC2 says terminated"))
        drive.run_until(lambda: world.nodes[ONE].out_of_service, at_most=timedelta(minutes=1))
        return drive.done_at["fence", f"uid-of-{ONE}"] - NOW

    assert tainted_after(0) < timedelta(seconds=10) < tainted_after(10)
