"""Test the eviction requests, and the meaning of each answer of the API server.

The answers are exact copies from a real API server.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import Any

import pytest

from functions.clients.evictions import SLOW_DOWN, TIME_IS_UP, RateLimit, evict, group_by_budget
from functions.clients.kubernetes import KubernetesClient
from functions.clients.kubernetes_api import Credentials, KubernetesApi
from functions.domain.policy.drain_policy import Obstacle
from functions.errors import RetryableError
from functions.reconcile.ports import BlockedPod
from tests.integration.functions.answering import Answer, Request, Server, answer_json, answering
from tests.integration.functions.kubernetes_objects import not_found, status
from tests.model.builders import pod

PODS = tuple(pod(f"web-{number}") for number in range(5))
EVERY_PATH = {f"/api/v1/namespaces/default/pods/web-{number}/eviction" for number in range(5)}
BUDGETS = "/apis/policy/v1/poddisruptionbudgets?limit=500"
VIOLATES = "Cannot evict pod as it would violate the pod's disruption budget."
SEVERAL = (
    "This pod has more than one PodDisruptionBudget, which the eviction subresource does not "
    "support."
)


def failure(code: int, message: str, **content: object) -> Answer:
    whole = {
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "status": "Failure",
        "message": message,
    }
    return answer_json(whole | content | {"code": code}, code)


def caused(code: int, message: str, *causes: tuple[str, str]) -> Answer:
    return failure(
        code,
        message,
        details={"causes": [{"reason": reason, "message": said} for reason, said in causes]},
    )


def slow_down(seconds: str) -> Answer:
    headers = {"Retry-After": seconds}
    return Answer(
        429,
        b"Too many requests, please try again later.\n",
        "text/plain; charset=utf-8",
        headers=headers,
    )


EVICTED = answer_json(
    {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201}, 201
)
HELD = caused(
    429,
    VIOLATES,
    ("DisruptionBudget", "The disruption budget web needs 2 healthy pods and has 2 currently"),
)
OTHER_UID = (
    'Operation cannot be fulfilled on Pod "web-0": the UID in the precondition (uid-of-web-0) '
    "does not match the UID "
    "in record (5b0d). The object might have been deleted and then recreated"
)
ENDING = (
    'pods "web-0" is forbidden: unable to create new content in namespace default because it is '
    "being terminated"
)


@dataclass
class Clock:
    """A fake clock that advances only when `sleep` is called."""

    now: float = 100.0
    slept: list[float] = field(default_factory=list)

    def sleep(self, seconds: float) -> None:
        self.slept.append(seconds)
        self.now += seconds

    def pace(self, within_s: float = 5.0) -> RateLimit:
        return RateLimit(within_s, clock=lambda: self.now, sleep=self.sleep)


def edge(server: Server) -> KubernetesClient:
    return KubernetesClient(lambda: Credentials(server.url, b"", b"", b""))


def api(server: Server) -> KubernetesApi:
    return KubernetesApi(lambda: Credentials(server.url, b"", b"", b""))


def test_each_pod_is_evicted_by_its_uid() -> None:
    with answering(EVICTED) as server:
        assert edge(server).evict(PODS[:2]) == ()
    assert sorted(server.requests, key=lambda request: request.path) == [
        Request(
            "POST",
            f"/api/v1/namespaces/default/pods/{name}/eviction",
            "application/json",
            {
                "apiVersion": "policy/v1",
                "kind": "Eviction",
                "metadata": {"name": name, "namespace": "default"},
                "deleteOptions": {"preconditions": {"uid": f"uid-of-{name}"}},
            },
        )
        for name in ("web-0", "web-1")
    ]


def test_a_configured_grace_period_replaces_the_pods_own() -> None:
    with answering(EVICTED) as server:
        assert edge(server).evict(PODS[:1], grace_s=10) == ()
    (request,) = server.requests
    assert isinstance(request.body, dict)
    assert request.body["deleteOptions"] == {
        "gracePeriodSeconds": 10,
        "preconditions": {"uid": "uid-of-web-0"},
    }


def test_without_pods_there_is_no_request() -> None:
    with answering(EVICTED) as server:
        assert edge(server).evict([]) == ()
        assert server.requests == []


GONE = {
    "evicted": EVICTED,
    "evicted, as other versions say it": answer_json({"kind": "Status", "metadata": {}}, 200),
    "gone already": not_found("pods", "web-0"),
    "another one by now": failure(409, OTHER_UID, reason="Conflict"),
    "its namespace takes it away": caused(
        403, ENDING, ("NamespaceTerminating", "namespace default is being …")
    ),
}


@pytest.mark.parametrize("answer", GONE)
def test_evicting_a_pod_that_is_gone_succeeds(answer: str) -> None:
    with answering(GONE[answer]) as server:
        assert edge(server).evict(PODS) == ()
        assert len(server.requests) == len(PODS)


def test_a_pod_that_a_budget_protects_is_blocked_with_the_api_servers_message() -> None:
    with answering(HELD, at={BUDGETS: failure(403, "no")}) as server:
        (blocked,) = edge(server).evict(PODS[:1])
        assert [request.method for request in server.requests] == ["POST", "GET"]
    assert blocked == BlockedPod(
        PODS[0], "The disruption budget web needs 2 healthy pods and has 2 currently"
    )


def test_each_pod_gets_its_own_answer() -> None:
    held = "/api/v1/namespaces/default/pods/web-1/eviction"
    again = "/api/v1/namespaces/default/pods/web-3/eviction"
    with answering(EVICTED, at={held: HELD, again: failure(500, SEVERAL)}) as server:
        blocked = edge(server).evict(PODS)
    assert [one.pod.name for one in blocked] == ["web-1", "web-3"]
    assert [one.reason.split(".")[0] for one in blocked] == [
        "The disruption budget web needs 2 healthy pods and has 2 currently",
        SEVERAL.rstrip("."),
    ]


def test_a_budget_that_is_still_being_processed_does_not_slow_down_evictions() -> None:
    processed = "The disruption budget web is still being processed by the server."
    answer = Answer(
        429,
        caused(429, VIOLATES, ("DisruptionBudget", processed)).body,
        headers={"Retry-After": "10"},
    )
    with answering(answer) as server:
        assert edge(server).evict(PODS) == tuple(BlockedPod(one, processed) for one in PODS)


def test_two_budgets_for_one_pod_are_reported_as_a_problem_for_the_operator() -> None:
    with answering(failure(500, SEVERAL)) as server:
        (blocked,) = edge(server).evict(PODS[:1])
    assert blocked.reason.startswith(SEVERAL)
    assert "Correct their selectors" in blocked.reason
    assert blocked.obstacle is Obstacle.SEVERAL_BUDGETS


@pytest.mark.parametrize(
    ("expected", "observed", "app", "obstacle"),
    [
        (2, 1, "web", Obstacle.STRICT_BUDGET),
        (1, 1, "web", Obstacle.STRICT_BUDGET),
        (3, 1, "web", None),
        (0, 1, "web", None),
        (2, 0, "web", None),
        (2, 1, "db", None),
    ],
)
def test_only_a_budget_that_needs_all_its_pods_is_an_obstacle(
    expected: int, observed: int, app: str, obstacle: Obstacle | None
) -> None:
    budget = {
        "metadata": {"namespace": "default", "name": "web", "generation": 1},
        "spec": {"minAvailable": 2, "selector": {"matchLabels": {"app": app}}},
        "status": {"observedGeneration": observed, "expectedPods": expected, "desiredHealthy": 2},
    }
    pods = [replace(one, owner="web", labels={"app": "web"}) for one in PODS[:2]]
    with answering(HELD, at={BUDGETS: answer_json({"metadata": {}, "items": [budget]})}) as server:
        assert [one.obstacle for one in edge(server).evict(pods)] == [obstacle] * 2
    assert [request.path for request in server.requests].count(BUDGETS) == 1


LABELLED = replace(PODS[0], labels={"app": "web", "tier": "front"})
SELECTORS: dict[str, tuple[dict[str, Any] | None, bool]] = {
    "none-at-all": (None, False),
    "everything": ({}, True),
    "label": ({"matchLabels": {"app": "web"}}, True),
    "labels": ({"matchLabels": {"app": "web", "tier": "back"}}, False),
    "in": ({"matchExpressions": [{"key": "app", "operator": "In", "values": ["db", "web"]}]}, True),
    "in-without": (
        {"matchExpressions": [{"key": "zone", "operator": "In", "values": ["a"]}]},
        False,
    ),
    "not-in": (
        {"matchExpressions": [{"key": "app", "operator": "NotIn", "values": ["web"]}]},
        False,
    ),
    "not-in-without": (
        {"matchExpressions": [{"key": "zone", "operator": "NotIn", "values": ["a"]}]},
        True,
    ),
    "exists": ({"matchExpressions": [{"key": "tier", "operator": "Exists"}]}, True),
    "exists-not": ({"matchExpressions": [{"key": "tier", "operator": "DoesNotExist"}]}, False),
    "without": ({"matchExpressions": [{"key": "zone", "operator": "DoesNotExist"}]}, True),
    "another-kind": (
        {"matchExpressions": [{"key": "tier", "operator": "Gt", "values": ["1"]}]},
        False,
    ),
    "both": (
        {
            "matchLabels": {"app": "web"},
            "matchExpressions": [{"key": "tier", "operator": "NotIn", "values": ["front"]}],
        },
        False,
    ),
}


def test_budgets_that_protect_the_same_pod_are_named() -> None:
    def budget(
        name: str, selector: dict[str, Any] | None, namespace: str = "default"
    ) -> dict[str, Any]:
        spec = {"minAvailable": 1} | ({} if selector is None else {"selector": selector})
        return {"metadata": {"namespace": namespace, "name": name}, "spec": spec}

    there = [budget(name, selector) for name, (selector, _) in SELECTORS.items()] + [
        budget("foreign", {}, "other")
    ]
    listed = answer_json({"metadata": {}, "items": there})
    with answering(failure(500, SEVERAL), at={BUDGETS: listed}) as server:
        (blocked,) = edge(server).evict([LABELLED])
    assert blocked.reason.startswith(f"{SEVERAL} Correct their selectors")
    assert blocked.reason.rpartition(": ")[2].split(", ") == [
        name for name, (_, holds) in SELECTORS.items() if holds
    ]


def test_without_a_list_of_budgets_the_api_servers_message_is_used() -> None:
    with answering(failure(500, SEVERAL), at={BUDGETS: failure(500, "no")}) as server:
        (blocked,) = edge(server).evict([LABELLED])
    assert blocked.reason.startswith(SEVERAL)


@pytest.mark.parametrize(
    "why", ["pdb disruptions allowed is negative", "DisruptedPods map too big - too many evictions"]
)
def test_a_budget_that_cannot_count_blocks_its_pod_and_is_named(why: str) -> None:
    said = f'poddisruptionbudget.policy "web" is forbidden: {why}'
    with answering(failure(403, said, reason="Forbidden")) as server:
        assert edge(server).evict(PODS[:1]) == (BlockedPod(PODS[0], said),)


OTHERWISE = {
    "an object that is not the API server's own": Answer(404, b"404 page not found", "text/plain"),
    "a precondition of somebody else": failure(
        409, "the object has been modified", reason="Conflict"
    ),
    "a webhook that is down": failure(
        500, 'Internal error occurred: failed calling webhook "no.example"', reason="InternalError"
    ),
    "no permission": status(403, "Forbidden"),
    "unknown credentials": status(401, "Unauthorized"),
    "trouble inside": failure(500, "etcdserver: request timed out", reason="InternalError"),
    "a load balancer's page": Answer(503, b"<html>", "text/html"),
    "causes that are none": failure(403, "?", details={"causes": None}),
    "something else with a good status": Answer(200, b"<html>"),
}


@pytest.mark.parametrize("answer", OTHERWISE)
def test_a_failed_eviction_does_not_stop_the_others_and_is_reported(answer: str) -> None:
    with (
        answering(OTHERWISE[answer], EVICTED) as server,
        pytest.raises(RetryableError, match="evict Pod default/web-"),
    ):
        edge(server).evict(PODS)
    assert {request.path for request in server.requests} == EVERY_PATH


def test_the_api_servers_message_about_a_failure_is_reported() -> None:
    with (
        answering(OTHERWISE["a webhook that is down"]) as server,
        pytest.raises(RetryableError, match=r"no\.example"),
    ):
        edge(server).evict(PODS[:1])


WEBHOOK = 'admission webhook "keep.example.com" denied the request'
POLICY = "pods \"web-0\" is forbidden: ValidatingAdmissionPolicy 'keep'"


@pytest.mark.parametrize(
    ("code", "said"),
    [
        (429, f"{WEBHOOK}: it is being copied"),
        (400, f"{WEBHOOK} without explanation"),
        (403, f"{WEBHOOK}: no"),
        (500, f"{WEBHOOK}: it will be rolled"),
        (422, f"{POLICY} with binding 'all' denied request: no"),
        (403, f"{POLICY} denied request: no"),
    ],
)
def test_a_webhook_or_policy_that_denies_blocks_its_pod_and_is_named(code: int, said: str) -> None:
    clock = Clock()
    with answering(failure(code, f"{said}\x1b[2J\n")) as server:
        (blocked,) = evict(api(server), PODS[:1], clock.pace)
    assert blocked == BlockedPod(PODS[0], f"{said}\\x1b[2J\\n", Obstacle.ADMISSION)
    assert clock.slept == []


def test_an_eviction_waits_as_long_as_the_api_server_requests() -> None:
    clock = Clock()
    with answering(slow_down("2"), slow_down("1"), EVICTED) as server:
        assert evict(api(server), PODS[:1], clock.pace) == ()
        assert len(server.requests) == 3
    assert clock.slept == [2.0, 1.0]


@pytest.mark.parametrize("told", ["", "soon", "-1", "Sat, 21 Nov 2026 12:00:00 GMT"])
def test_a_request_to_slow_down_without_a_time_means_one_second(told: str) -> None:
    clock = Clock()
    with answering(slow_down(told), EVICTED) as server:
        assert evict(api(server), PODS[:1], clock.pace) == ()
    assert clock.slept == [1.0]


def test_pods_are_blocked_if_the_api_server_requests_more_time_than_there_is() -> None:
    clock = Clock()
    many = tuple(pod(f"web-{number}") for number in range(200))
    with answering(slow_down("60")) as server:
        assert evict(api(server), many, clock.pace) == tuple(
            BlockedPod(one, SLOW_DOWN) for one in many
        )
        assert len(server.requests) < len(many), "the others heard what the first ones were told"
    assert clock.slept == []


def test_repeated_requests_to_slow_down_are_followed_until_the_time_is_over() -> None:
    clock = Clock()
    with answering(slow_down("2")) as server:
        assert evict(api(server), PODS[:1], lambda: clock.pace(within_s=5.0)) == (
            BlockedPod(PODS[0], SLOW_DOWN),
        )
        assert len(server.requests) == 3
    assert clock.now == 104.0


def test_a_pod_is_not_evicted_after_the_time_is_over() -> None:
    clock = Clock()
    pace = clock.pace(within_s=5.0)
    clock.sleep(5.0)
    with answering(EVICTED) as server:
        assert evict(api(server), PODS[:1], lambda: pace) == (BlockedPod(PODS[0], TIME_IS_UP),)
        assert server.requests == []


def test_brief_evictions_do_not_sit_out_a_pause_that_the_api_server_asks_for() -> None:
    with answering(slow_down("1"), EVICTED) as server:
        assert [blocked.pod for blocked in edge(server).evict(PODS[:1], briefly=True)] == [PODS[0]]
    with answering(slow_down("1"), EVICTED) as server:
        assert edge(server).evict(PODS[:1]) == ()


OWNED = tuple(replace(one, owner="web") for one in PODS)


def budgets(*namespaces: str) -> Answer:
    return answer_json(
        {"metadata": {}, "items": [{"metadata": {"namespace": one}} for one in namespaces]}
    )


def test_pods_of_one_controller_are_evicted_one_by_one_if_a_budget_may_apply() -> None:
    lanes = group_by_budget((*OWNED, replace(pod("db"), owner="db"), pod("bare")), {"default"})
    assert [[one.name for one in lane] for lane in lanes] == [
        ["web-0", "web-1", "web-2", "web-3", "web-4"],
        ["db"],
        ["bare"],
    ]
    assert [len(lane) for lane in group_by_budget(OWNED, {"other"})] == [1] * 5


def test_budgets_are_listed_once_and_only_if_pods_may_share_one() -> None:
    with answering(EVICTED, at={BUDGETS: budgets("default")}) as server:
        assert edge(server).evict((*PODS, OWNED[0])) == ()
        assert BUDGETS not in [request.path for request in server.requests]
        assert edge(server).evict(OWNED) == ()
    paths = [request.path for request in server.requests[6:]]
    assert paths == [
        BUDGETS,
        *(f"/api/v1/namespaces/default/pods/web-{number}/eviction" for number in range(5)),
    ]


def test_a_failed_eviction_does_not_stop_later_ones_of_the_same_controller() -> None:
    first = "/api/v1/namespaces/default/pods/web-0/eviction"
    with answering(EVICTED, at={BUDGETS: budgets("default"), first: failure(500, "no")}) as server:
        with pytest.raises(RetryableError, match="web-0"):
            edge(server).evict(OWNED)
        assert len([request for request in server.requests if request.method == "POST"]) == 5


def test_without_a_list_of_budgets_pods_that_may_share_one_are_evicted_one_by_one() -> None:
    with answering(EVICTED, at={BUDGETS: failure(500, "no")}) as server:
        assert edge(server).evict(OWNED) == ()
    paths = [request.path for request in server.requests[1:]]
    assert paths == [
        f"/api/v1/namespaces/default/pods/web-{number}/eviction" for number in range(5)
    ]


def test_the_time_for_evictions_begins_with_the_first_eviction() -> None:
    begun: list[int] = []
    with answering(EVICTED, at={BUDGETS: budgets("default")}) as server:

        def pace() -> RateLimit:
            begun.append(len(server.requests))
            return RateLimit(5.0)

        assert evict(api(server), OWNED, pace) == ()
    assert begun == [1]
