"""EC2's token buckets, with the examples of the EC2 Developer Guide."""

from __future__ import annotations

import pytest

from lab.cloud.throttling import NON_MUTATING, Throttle


def admitted(throttle: Throttle, action: str, now_s: float, *, filtered: bool = True) -> int:
    """Send 200 requests at once, and return how many pass."""
    return sum(throttle.admit(action, now_s, filtered=filtered) for _ in range(200))


@pytest.mark.parametrize(
    ("action", "filtered", "at_once", "each_second"),
    [
        ("DescribeInstances", True, 100, 20),
        ("DescribeInstances", False, 50, 10),
        ("DescribeHosts", False, 100, 20),
        ("RebootInstances", True, 50, 5),
        ("TerminateInstances", True, 100, 5),
        ("RunInstances", True, 5, 2),
    ],
)
def test_an_action_gets_its_capacity_at_once_and_then_its_refill(
    action: str, filtered: bool, at_once: int, each_second: int
) -> None:
    throttle = Throttle()

    passed = [admitted(throttle, action, now_s, filtered=filtered) for now_s in (0, 1, 3600)]

    assert passed == [at_once, each_second, at_once]
    assert throttle.calls == {action: 600}
    assert throttle.throttled == {action: 600 - sum(passed)}


def test_an_empty_bucket_does_not_stop_another_action() -> None:
    throttle = Throttle()
    admitted(throttle, "DescribeInstances", 0)

    assert not throttle.admit("DescribeInstances", 0)
    assert throttle.admit("DescribeInstanceStatus", 0)


def test_a_thousand_instances_launch_at_once_and_then_two_a_second() -> None:
    throttle = Throttle()

    assert all(throttle.admit("RunInstances", 0, instances=250) for _ in range(4))
    assert not throttle.admit("RunInstances", 0)
    assert not throttle.admit("RunInstances", 1, instances=3)
    assert throttle.admit("RunInstances", 1, instances=2)


def test_a_request_from_the_past_earns_no_tokens() -> None:
    throttle = Throttle()

    passed = [admitted(throttle, "DescribeInstances", now_s) for now_s in (10, 5, 10, 11)]

    assert passed == [100, 0, 0, 20]
    assert sum(passed) == NON_MUTATING.allowed_within(1)
