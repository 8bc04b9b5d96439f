"""Values that the tests of several rules share."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta

from hypothesis import strategies as st

from functions.domain.machine.facts import Absent
from functions.domain.objects.resources import Condition, Node
from functions.domain.policy.repair_policy import FailedStatusCheck
from tests.model.builders import NOW
from tests.model.strategies import FACTS, UNKNOWN


def ago(seconds: float) -> datetime:
    return NOW - timedelta(seconds=seconds)


def failing(seconds: float | None, *checks: str) -> tuple[FailedStatusCheck, ...]:
    since = None if seconds is None else ago(seconds)
    return tuple(FailedStatusCheck(check, since) for check in checks or ("instance",))


TIMES = st.sampled_from([-3600, 0, 39, 40, 41, 100, 3600]).map(ago)
ANY = st.builds(
    lambda seen, renewed_at, conditions, failed_status_checks: replace(
        seen,
        lease_renewed_at=renewed_at,
        failed_status_checks=failed_status_checks,
        node=replace(seen.node, conditions=conditions)
        if isinstance(seen.node, Node)
        else seen.node,
    ),
    FACTS,
    TIMES | st.just(Absent()) | UNKNOWN,
    st.builds(
        lambda status, since: (Condition("Ready", status, since=since),),
        st.sampled_from(["True", "False", "Unknown"]),
        st.none() | TIMES,
    )
    | st.just(()),
    st.sampled_from([(), failing(200), failing(None, "system"), failing(10, "ebs")]) | UNKNOWN,
)

# The victim is the member to be removed. The table gives how many other voters may be unhealthy
# during the removal. None means that the removal is never allowed. The values for a dead victim
# come from the design's reference. A victim that answers can also vote for its removal, which helps
# with an even number of voters. The remaining cluster is the same in both cases.
MOST_OTHERS_UNHEALTHY = {
    "dead": {1: None, 2: None, 3: 0, 4: 0, 5: 1, 6: 1, 7: 2},
    "answering": {1: None, 2: 0, 3: 0, 4: 1, 5: 1, 6: 2, 7: 2},
}
