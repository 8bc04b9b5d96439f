"""Kubernetes: read from a pod's spec what the scheduler must find for it."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from operator import add
from typing import Any

from functions.clients.kubernetes_api import resources_of
from functions.domain.objects.node_selectors import Requirement
from functions.domain.objects.pod_needs import AntiAffinity, HostPort, Resources

_REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
Raw = Mapping[str, Any]


def requests_of(pod: Raw) -> Resources:
    """Count as `PodRequests` does (Kubernetes, component-helpers, resource/helpers.go).

    During a resize in place, a container counts with the larger of its old and its new request.
    """
    spec, status = pod.get("spec", {}), pod.get("status", {})
    statuses = (*status.get("containerStatuses", ()), *status.get("initContainerStatuses", ()))
    allocated = {one.get("name"): one.get("allocatedResources", {}) for one in statuses}

    def of(container: Raw) -> Resources:
        had = resources_of(allocated.get(container.get("name"), {}))
        return _combined(max, _requested(container), had)

    sidecars: Resources = {}
    starting: Resources = {}
    for container in spec.get("initContainers", ()):
        beside_sidecars = _combined(add, sidecars, of(container))
        starting = _combined(max, starting, beside_sidecars)
        if _is_sidecar(container):
            sidecars = beside_sidecars
    total = _combined(max, _combined(add, sidecars, *map(of, spec.get("containers", ()))), starting)
    return _combined(add, {**total, **_requested(spec)}, resources_of(spec.get("overhead", {})))


def _combined(combine: Callable[[int, int], int], *each: Resources) -> Resources:
    """Leave out amounts of zero. `Counter` does the same, but takes twice as long."""
    found: dict[str, int] = {}
    for amounts in each:
        for name, amount in amounts.items():
            if amount:
                found[name] = combine(found[name], amount) if name in found else amount
    return found


def _requested(holder: Raw) -> Resources:
    return resources_of(holder.get("resources", {}).get("requests", {}))


def _is_sidecar(container: Raw) -> bool:
    return container.get("restartPolicy") == "Always"


def host_ports_of(spec: Raw) -> tuple[HostPort, ...]:
    """With `hostNetwork`, the API server has already copied each container port to `hostPort`."""
    containers = (*filter(_is_sidecar, spec.get("initContainers", ())), *spec.get("containers", ()))
    return tuple(
        HostPort(one["hostPort"], one.get("protocol", "TCP"), one.get("hostIP") or HostPort.address)
        for container in containers
        for one in container.get("ports", ())
        if one.get("hostPort")
    )


def anti_affinity_of(spec: Raw, namespace: str) -> tuple[AntiAffinity, ...]:
    """A term with a `namespaceSelector` counts for all namespaces, so that it misses no pod."""
    return tuple(
        AntiAffinity(
            term["topologyKey"],
            tuple(requirements_of(term["labelSelector"])),
            frozenset(() if "namespaceSelector" in term else term.get("namespaces") or [namespace]),
        )
        for term in spec.get("affinity", {}).get("podAntiAffinity", {}).get(_REQUIRED, ())
        if "labelSelector" in term
    )


def requirements_of(selector: Raw) -> Iterator[Requirement]:
    for key, value in selector.get("matchLabels", {}).items():
        yield Requirement(key, "In", (value,))
    for one in selector.get("matchExpressions", ()):
        yield Requirement(one["key"], one["operator"], tuple(one.get("values", ())))


def label_selector(term: AntiAffinity) -> str:
    """Return the term's selector as the parameter of a list."""
    forms = {"In": "{} in ({})", "NotIn": "{} notin ({})", "Exists": "{}", "DoesNotExist": "!{}"}
    return ",".join(
        forms[one.operator].format(one.key, ",".join(one.values)) for one in term.selector
    )


def has_other_rules(spec: Raw) -> bool:
    """Return whether its place also depends on a rule that only the scheduler judges."""
    spreads = spec.get("topologySpreadConstraints", ())
    return bool(
        any(one.get("whenUnsatisfiable") == "DoNotSchedule" for one in spreads)
        or spec.get("affinity", {}).get("podAffinity", {}).get(_REQUIRED)
        or spec.get("resourceClaims")
    )
