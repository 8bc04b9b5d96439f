"""An API server that refuses the optional role, as it does for a pipeline with few permissions."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from tests.released.kubernetes_api import Json, KubernetesApi

ROLE = "/apis/rbac.authorization.k8s.io/v1/clusterroles/regrow:read-workloads"
_ESCALATION = (
    'clusterroles.rbac.authorization.k8s.io "regrow:read-workloads" is forbidden: user "ci" is '
    "attempting to grant RBAC permissions not currently held:\n"
    '{APIGroups:[""], Resources:["persistentvolumes"], Verbs:["list"]}'
)


@contextmanager
def refusing(api: KubernetesApi, refused: str = "PATCH", status: int = 403) -> Iterator[None]:
    """Refuse each request with this method for the optional role and its bindings."""
    usual = api.answer

    def answer(method: str, url: str, body: Any) -> tuple[int, Json]:
        if method == refused and "read-workloads" in url:
            return status, {"kind": "Status", "code": status, "message": _ESCALATION}
        return usual(method, url, body)

    vars(api)["answer"] = answer
    try:
        yield
    finally:
        del vars(api)["answer"]
