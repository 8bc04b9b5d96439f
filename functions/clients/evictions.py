"""Evict pods through the eviction API, and interpret its answers.

The sources are Kubernetes, "API-initiated eviction", and pod/storage/eviction.go.

Kubernetes checks disruption budgets before it compares the pod's uid. So a refusal may be about a
new pod with the same name.

Evictions under the same budget delay each other if they arrive together. Each eviction after the
first waits for half a second, up to ten times. If the client gives up an eviction, it may count
against the budget for two more minutes. So Regrow evicts pods that may share a budget one after
another. The timeout for the connection is short, and the timeout for the answer is long.
"""

from __future__ import annotations

import re
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import cache
from typing import Any

from functions.clients.kubernetes_api import PARALLEL, ApiError, KubernetesApi, NotFoundError
from functions.domain.objects.resources import Pod
from functions.domain.policy.drain_policy import Obstacle
from functions.errors import RetryableError
from functions.reconcile.ports import BlockedPod

SLOW_DOWN = "the API server asks to slow down"
TIME_IS_UP = "the API server was too slow, so Regrow has not asked for it"
# Regrow starts no new eviction request after this many seconds.
ASK_WITHIN_S = 3.0
ASK_BRIEFLY_S = 0.3
# The timeouts for the connection and for the answer.
_TIMEOUT_S = (2.0, 7.0)
_OTHER_UID = "UID in the precondition"
_SEVERAL_BUDGETS = "more than one PodDisruptionBudget"
_BUDGET_REFUSES = 'poddisruptionbudget.policy "'
_BUDGET_IS_USED_UP = "The disruption budget "
# Webhooks and policies choose the status code, so only the message shows their denial (apiserver,
# admission/plugin: webhook/errors/statuserror.go and policy/validating/dispatcher.go).
_ADMISSION_DENIES = re.compile(
    r'admission webhook "[^"]+" denied the request'
    r"|ValidatingAdmissionPolicy '[^']+' (with binding '[^']+' )?denied request"
)
# The API server never asks for a shorter pause.
_PAUSE_S = 1.0

_ReadBudgets = Callable[[], list[dict[str, Any]] | None]


class RateLimit:
    """Decides when the next request may start. Parallel requests share one pause and one end."""

    def __init__(
        self,
        within_s: float,
        *,
        clock: Callable[[], float] = time.monotonic,
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        """`within_s` is how many seconds from now requests may start."""
        self._clock = clock
        self._sleep = sleep
        self._end = clock() + within_s
        self._resume_at = 0.0

    def pause(self, seconds: float) -> None:
        """Delay all further requests by this time. A longer pause that has begun stays."""
        pause_ends_at = self._clock() + seconds
        self._resume_at = max(self._resume_at, pause_ends_at)

    def blocker(self) -> str | None:
        """Wait until the pause is over and return None.

        If too little time is left for that, return the reason immediately.
        """
        while True:
            now = self._clock()
            if now >= self._end:
                return TIME_IS_UP
            if now >= self._resume_at:
                return None
            if self._resume_at >= self._end:
                return SLOW_DOWN
            self._sleep(self._resume_at - now)


def delete_options(pod: Pod, grace_s: int | None) -> dict[str, Any]:
    """Return the options to delete exactly this pod, and not a new one with the same name.

    Without `grace_s`, the pod's own grace period counts. If a pod is already terminating, its grace
    period can only become shorter.
    """
    grace = {} if grace_s is None else {"gracePeriodSeconds": grace_s}
    return {**grace, "preconditions": {"uid": pod.uid}}


def evict(
    api: KubernetesApi,
    pods: Sequence[Pod],
    start_rate_limit: Callable[[], RateLimit],
    *,
    grace_s: int | None = None,
) -> tuple[BlockedPod, ...]:
    """Request the eviction of each pod by its uid, and return the pods that stay for now.

    `start_rate_limit` is called right before the first eviction, because the time begins then. If
    an eviction fails, the function still tries all others before it raises RetryableError.
    """
    budgets = cache(lambda: _read_budgets(api))
    with_budgets = _namespaces_with_budgets(budgets, pods)
    groups = group_by_budget(pods, with_budgets)
    rate_limit = start_rate_limit()
    with ThreadPoolExecutor(max_workers=PARALLEL) as pool:
        evictions = [
            pool.submit(_evict_in_turn, api, group, rate_limit, grace_s) for group in groups
        ]
    blocked = [pod for eviction in evictions for pod in eviction.result()]
    return tuple(_with_budget_details(pod, budgets) for pod in blocked)


def group_by_budget(
    pods: Iterable[Pod], with_budgets: Collection[str]
) -> tuple[tuple[Pod, ...], ...]:
    """Group the pods that must be evicted one after another, because they may share a budget.

    These are the pods of one controller in a namespace with budgets. Any other pod is alone in its
    group.
    """
    groups: defaultdict[str, list[Pod]] = defaultdict(list)
    for pod in pods:
        controller = pod.owner if pod.namespace in with_budgets else None
        groups[controller or pod.uid].append(pod)
    return tuple(tuple(group) for group in groups.values())


def _namespaces_with_budgets(budgets: _ReadBudgets, pods: Iterable[Pod]) -> frozenset[str]:
    """Return the namespaces of disruption budgets.

    This asks the API server only if several pods have the same controller, because the answer does
    not matter otherwise. If the request fails, assume that all the pods' namespaces have budgets.
    """
    pods_of_controllers = Counter(pod.owner for pod in pods if pod.owner)
    most_pods = max(pods_of_controllers.values(), default=0)
    if most_pods < 2:
        return frozenset()
    known = budgets()
    if known is None:
        return frozenset(pod.namespace for pod in pods)
    return frozenset(budget["metadata"]["namespace"] for budget in known)


def _with_budget_details(blocked: BlockedPod, budgets: _ReadBudgets) -> BlockedPod:
    """Add what the API server leaves out: the names of several budgets, or that one is too strict.

    If the budgets cannot be read, the refusal stays as it is.
    """
    if blocked.obstacle is Obstacle.SEVERAL_BUDGETS:
        own = budgets_of(blocked.pod, budgets() or ())
        names = ", ".join(budget["metadata"]["name"] for budget in own)
        return replace(blocked, reason=f"{blocked.reason}: {names}") if names else blocked
    if blocked.reason.startswith(_BUDGET_IS_USED_UP):
        own = budgets_of(blocked.pod, budgets() or ())
        if any(map(needs_all_pods, own)):
            return replace(blocked, obstacle=Obstacle.STRICT_BUDGET)
    return blocked


def needs_all_pods(budget: dict[str, Any]) -> bool:
    """Return whether the budget allows no disruption even if all its pods are healthy.

    Examples are `maxUnavailable: 0`, and a `minAvailable` as high as the number of replicas.
    """
    status = budget.get("status", {})
    is_current = status.get("observedGeneration") == budget["metadata"].get("generation")
    return bool(is_current and 0 < status.get("expectedPods", 0) <= status.get("desiredHealthy", 0))


def _read_budgets(api: KubernetesApi) -> list[dict[str, Any]] | None:
    """Return all disruption budgets, or None if they cannot be read. Evictions work without."""
    try:
        return list(list_budgets(api))
    except RetryableError:
        return None


def list_budgets(api: KubernetesApi) -> Iterator[dict[str, Any]]:
    """Return the disruption budgets of all namespaces. They are read during the iteration."""
    return api.list(
        "list PodDisruptionBudgets", "PolicyV1Api", "list_pod_disruption_budget_for_all_namespaces"
    )


def budgets_of(pod: Pod, budgets: Iterable[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return the disruption budgets that select the pod."""
    in_namespace = (
        budget for budget in budgets if budget["metadata"]["namespace"] == pod.namespace
    )
    return [
        budget for budget in in_namespace if selects(budget["spec"].get("selector"), pod.labels)
    ]


def selects(selector: dict[str, Any] | None, labels: Mapping[str, str]) -> bool:
    """Return whether the selector matches the labels (apimachinery, LabelSelectorAsSelector).

    An empty selector matches all pods. A missing selector matches no pod.
    """
    if selector is None:
        return False
    pairs = selector.get("matchLabels", {})
    lacks_label = any(labels.get(key) != value for key, value in pairs.items())
    if lacks_label:
        return False
    expressions = selector.get("matchExpressions", [])
    return all(_matches(expression, labels) for expression in expressions)


def _matches(expression: dict[str, Any], labels: Mapping[str, str]) -> bool:
    """Return whether the labels meet one entry of a selector's `matchExpressions`.

    An unknown operator matches no pod.
    """
    operator: str = expression["operator"]
    label = labels.get(expression["key"])
    values = expression.get("values", [])
    match operator:
        case "In":
            return label in values
        case "NotIn":
            return label not in values
        case "Exists":
            return label is not None
        case _:
            return operator == "DoesNotExist" and label is None


def _evict_in_turn(
    api: KubernetesApi, pods: Sequence[Pod], rate_limit: RateLimit, grace_s: int | None
) -> tuple[BlockedPod, ...]:
    """Evict the pods one after another, and return those that stay for now.

    After a RetryableError, the other pods are still tried. The first error is raised at the end.
    """
    blocked: list[BlockedPod] = []
    first_error: RetryableError | None = None
    for pod in pods:
        try:
            if refusal := _evict(api, pod, rate_limit, grace_s):
                blocked.append(refusal)
        except RetryableError as error:
            first_error = first_error or error
    if first_error:
        raise first_error
    return tuple(blocked)


def _evict(
    api: KubernetesApi, pod: Pod, rate_limit: RateLimit, grace_s: int | None
) -> BlockedPod | None:
    """Request the eviction of one pod. Return None if it is accepted or no longer needed.

    Return a BlockedPod if a budget, a webhook or a policy refuses, or if the time is up. Any other
    answer 429 pauses all parallel requests, and this request is then repeated. All other errors are
    raised.
    """
    while not (blocker := rate_limit.blocker()):
        try:
            _request_eviction(api, pod, grace_s)
        except NotFoundError:
            return None
        except ApiError as error:
            if _can_be_deleted(error):
                return None
            if refusal := _refusal(pod, error):
                return refusal
            if error.code != 429:
                raise
            rate_limit.pause(_pause_s(error))
        else:
            return None
    return BlockedPod(pod, blocker)


def _request_eviction(api: KubernetesApi, pod: Pod, grace_s: int | None) -> None:
    """Send one eviction request for exactly this pod. A refusal raises ApiError."""
    eviction = {
        "apiVersion": "policy/v1",
        "kind": "Eviction",
        "metadata": {"name": pod.name, "namespace": pod.namespace},
        "deleteOptions": delete_options(pod, grace_s),
    }
    api.ask(
        f"evict Pod {pod}",
        "CoreV1Api",
        "create_namespaced_pod_eviction",
        pod.name,
        pod.namespace,
        eviction,
        _request_timeout=_TIMEOUT_S,
    )


def _can_be_deleted(error: ApiError) -> bool:
    """Return whether the pod needs no eviction any more.

    Another pod may have its name now, or Kubernetes may be deleting the whole namespace.
    """
    if error.code == 409:
        return _OTHER_UID in error.api_message
    return error.code == 403 and bool(error.causes("NamespaceTerminating"))


def _refusal(pod: Pod, error: ApiError) -> BlockedPod | None:
    """Return why the API server keeps this pod for now, or None if the error has another cause."""
    message = error.api_message
    if _ADMISSION_DENIES.search(message):
        return BlockedPod(pod, message, Obstacle.ADMISSION)
    if error.code == 429 and (causes := error.causes("DisruptionBudget")):
        return BlockedPod(pod, "; ".join(causes))
    if error.code == 500 and _SEVERAL_BUDGETS in message:
        advice = "Correct their selectors, because Kubernetes cannot evict the pod until then"
        return BlockedPod(pod, f"{message} {advice}", Obstacle.SEVERAL_BUDGETS)
    if error.code == 403 and message.startswith(_BUDGET_REFUSES):
        # The message names the budget. The budget's count is negative, or it has too many
        # evictions that are not counted yet.
        return BlockedPod(pod, message)
    return None


def _pause_s(error: ApiError) -> float:
    """Return how long the API server asks to wait.

    API Priority and Fairness gives whole seconds (flow control, Retry-After).
    """
    seconds = error.headers.get("Retry-After", "")
    is_whole_number = seconds.isascii() and seconds.isdigit()
    return float(seconds) if is_whole_number else _PAUSE_S
