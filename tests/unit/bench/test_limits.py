"""The benchmarks of outages fail if a figure misses its limit."""

import pytest

from tools.bench import measure, outages
from tools.bench.request_outage import ROWS


def crashes(name, median_s, worst_s):
    good = dict.fromkeys(ROWS, 5.0)
    runs = [good | {name: median_s}, good | {name: worst_s}]
    return {"dead-host-requests": {**runs[0], "runs": runs}}


@pytest.mark.parametrize(
    ("at_the_limit", "beyond"),
    [
        (crashes("dns_s", 10, 15), crashes("dns_s", 10.1, 15)),
        (crashes("deployment_s", 10, 15), crashes("deployment_s", 10, 15.1)),
        (crashes("failing_s", 18, 30), crashes("failing_s", 18.1, 30)),
        ({"zone-requests": {"ratio": 0.5}}, {"zone-requests": {"ratio": 0.51}}),
    ],
)
def test_requests_that_fail_for_too_long_are_a_miss(at_the_limit, beyond):
    assert list(outages.misses(at_the_limit)) == []
    assert len(list(outages.misses(beyond))) == 1


@pytest.mark.parametrize(("ready_s", "count"), [(25, 0), (25.1, 1)])
def test_a_late_replacement_is_a_miss(ready_s, count):
    assert len(list(measure.misses({"drills": {"median_s": {"ready": ready_s}}}))) == count
