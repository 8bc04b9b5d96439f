"""The agent restarts a hanging service a limited number of times.

It leaves a service that answers or has exited to the programs that are responsible for it.
"""

from __future__ import annotations

import pytest

from infra.node.agent.services import (
    PARTS,
    ProbeResult,
    ServiceHistory,
    ServiceState,
    followed,
    judge,
    next_restart,
)
from infra.node.base.service_restarts import KUBELET, RUNTIME, Restart

HANGS = ProbeResult(ServiceState.HANGS, "no answer")
NOW_S = 10_000.0
PART = {part.name: part for part in PARTS}


def course(name: str, *said: ServiceState, every_s: float = 5.0) -> ServiceHistory:
    """Return a service's history after these probe results. The last probe happens now."""
    seen: ServiceHistory | None = None
    for number, word in enumerate(said, start=1):
        seen = followed(seen, PART[name], ProbeResult(word), NOW_S - every_s * (len(said) - number))
    assert seen is not None
    return seen


def restarted(name: str, *seconds_ago: float) -> list[Restart]:
    return [Restart(name, NOW_S - ago) for ago in seconds_ago]


@pytest.mark.parametrize(
    ("name", "said", "restart"),
    [
        (KUBELET, [ServiceState.HANGS] * 3, True),
        (KUBELET, [ServiceState.HANGS] * 2, False),
        (
            KUBELET,
            [ServiceState.HANGS, ServiceState.HANGS, ServiceState.WELL, ServiceState.HANGS],
            False,
        ),
        (
            KUBELET,
            [ServiceState.HANGS, ServiceState.HANGS, ServiceState.ABSENT, ServiceState.HANGS],
            False,
        ),
        (KUBELET, [ServiceState.UNWELL] * 50, False),
        (KUBELET, [ServiceState.ABSENT] * 50, False),
        (RUNTIME, [ServiceState.HANGS] * 3, True),
        # The kubelet's probes are responsible for restarting etcd.
        ("etcd", [ServiceState.HANGS] * 100, False),
    ],
)
def test_only_a_service_that_hangs_for_several_checks_in_a_row_is_restarted(
    name: str, said: list[ServiceState], restart: bool
) -> None:
    assert judge(course(name, *said), (), NOW_S).restart is restart


def test_a_machine_that_stood_still_itself_counts_as_checked_once() -> None:
    assert not judge(
        course(KUBELET, ServiceState.WELL, ServiceState.HANGS, every_s=3600), (), NOW_S
    ).restart


@pytest.mark.parametrize(
    ("ago", "restart", "restarts_failed"),
    [
        ([59], False, False),
        ([61], True, False),
        ([200, 100], False, False),
        ([900, 301], True, False),
        ([1800, 900, 600], False, True),
        ([3601, 900, 600], True, False),
    ],
)
def test_the_wait_grows_with_each_restart_and_there_are_at_most_three_in_an_hour(
    ago: list[float], restart: bool, restarts_failed: bool
) -> None:
    verdict = judge(course(KUBELET, *[ServiceState.HANGS] * 20), restarted(KUBELET, *ago), NOW_S)
    assert (verdict.restart, verdict.restarts_failed) == (restart, restarts_failed)


def test_restarts_of_another_service_do_not_count_against_the_limit() -> None:
    assert judge(
        course(KUBELET, *[ServiceState.HANGS] * 3), restarted(RUNTIME, 900, 600, 300), NOW_S
    ).restart


def test_if_runtime_and_kubelet_hang_the_runtime_is_restarted_first() -> None:
    hang = [course(part.name, *[ServiceState.HANGS] * 20) for part in PARTS]
    first = next_restart(hang, (), NOW_S)
    assert first is not None
    assert first.part == RUNTIME
    assert next_restart(hang, restarted(RUNTIME, 29), NOW_S) is None
    second = next_restart(hang, restarted(RUNTIME, 31), NOW_S)
    assert second is not None
    assert second.part == KUBELET
