"""Kubernetes: read the events of a pod, and tell from its status whether it has a sandbox."""

from __future__ import annotations

import re
from datetime import datetime
from itertools import islice
from typing import Any

from functions.clients.kubernetes_api import ApiError, KubernetesApi
from functions.clients.workloads import condition
from functions.domain.machine.known_lines import without_secrets
from functions.domain.machine.sandboxes import PAST_SANDBOX, PodEvent
from functions.domain.objects.printable import printable
from functions.domain.objects.timestamps import parse_timestamp

# The kubelet sets this when the sandbox exists and has its network (Kubernetes, "Pod Lifecycle").
_HAS_SANDBOX = "PodReadyToStartContainers"
_MOST_EVENTS = 100
_LONGEST_MESSAGE = 300
_BOILERPLATE = re.compile(
    r"\(combined from similar events\): |rpc error: code = \w+ desc = | \"?[0-9a-f]{64}\"?"
)


def may_list_events(api: KubernetesApi) -> bool:
    """Ask for one event of any namespace, and return False if RBAC forbids that."""
    try:
        api.ask("list Events", "EventsV1Api", "list_event_for_all_namespaces", limit=1)
    except ApiError as error:
        if error.code == 403:
            return False
        raise
    return True


def events_about(api: KubernetesApi, namespace: str, uid: str) -> tuple[PodEvent, ...]:
    events = api.list(
        "list Events",
        "EventsV1Api",
        "list_namespaced_event",
        namespace=namespace,
        field_selector=f"regarding.uid={uid}",
    )
    telling = (
        raw
        for raw in islice(events, _MOST_EVENTS)
        if raw.get("type") == "Warning" or raw.get("reason") in PAST_SANDBOX
    )
    return tuple(filter(None, map(_event, telling)))


def _event(raw: dict[str, Any]) -> PodEvent | None:
    """The kubelet still writes the deprecated times, and the scheduler the newer ones."""
    first_at = parse_timestamp(raw.get("deprecatedFirstTimestamp") or raw.get("eventTime"))
    last_seen = (raw.get("series") or {}).get("lastObservedTime")
    last_at = parse_timestamp(last_seen or raw.get("deprecatedLastTimestamp")) or first_at
    if first_at is None or last_at is None:
        return None
    note = without_secrets(_BOILERPLATE.sub("", raw.get("note", "")[: 10 * _LONGEST_MESSAGE]))
    # Each layer puts its own words in front, so the cause is at the end.
    message = note if len(note) <= _LONGEST_MESSAGE else f"...{note[-_LONGEST_MESSAGE:]}"
    return PodEvent(raw.get("reason", ""), printable(message), first_at, last_at)


def lacks_sandbox(raw: dict[str, Any]) -> bool:
    """Return whether the pod is Pending on a Node, and that Node does not report a sandbox."""
    is_waiting = raw.get("status", {}).get("phase") == "Pending" and "nodeName" in raw["spec"]
    return is_waiting and condition(raw, _HAS_SANDBOX).get("status") != "True"


def networked_at(raw: dict[str, Any]) -> datetime | None:
    """Return when the pod got a network of its own. A finished pod only says when it began."""
    status, sandbox = raw.get("status", {}), condition(raw, _HAS_SANDBOX)
    if raw.get("spec", {}).get("hostNetwork"):
        return None
    if sandbox.get("status") == "True":
        return parse_timestamp(sandbox.get("lastTransitionTime"))
    has_run = status.get("phase") == "Succeeded" or status.get("podIP")
    return parse_timestamp(status.get("startTime")) if has_run else None
