"""The report of a blocked drain must name the pod and its PodDisruptionBudget in one entry."""

from __future__ import annotations

import pytest

from lab.drills.helpers.blocked_drain import judge_named

POD = "held-6d9f7c5b8-x2x4q"
SAID = (
    f"1 of 1 pods on i-000000001 may not be evicted yet: default/{POD}: The disruption budget "
    "one-stays needs 1"
)


def test_history_and_alert_must_name_the_blocking_pod_and_its_budget() -> None:
    finding = judge_named([{"verdict": "leaving"}, {"then": SAID}], POD)
    assert (finding.kept, finding.seen) == (True, SAID)


@pytest.mark.parametrize(
    "history",
    [
        [],
        [{"then": None}],
        [{"then": f"1 pod (default/{POD}) is not gone yet"}],
        [{"then": SAID.replace(POD, "held-other")}],
        [{"then": f"default/{POD} is held"}, {"then": "the disruption budget one-stays needs 1"}],
    ],
)
def test_naming_only_the_pod_or_only_the_budget_is_not_enough(
    history: list[dict[str, object]],
) -> None:
    assert not judge_named(history, POD).kept
