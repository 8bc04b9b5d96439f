"""A control plane renews the functions' identities while they are in use.

The tests use a real kubeadm, a real API server and RBAC.
"""

from __future__ import annotations

import json
import time
from base64 import urlsafe_b64encode
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.asymmetric.padding import PKCS1v15
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from kubernetes import client

from functions.clients.kubernetes_api import KubernetesApi
from functions.clients.parameters import read_credentials
from functions.domain.machine.facts import Absent
from functions.errors import RetryableError
from infra.node.base.aws import Api
from infra.node.base.failures import NodeError
from infra.node.base.function_credentials import FUNCTION_GROUPS, TOKEN, Issuer, renew, renew_if_due
from infra.node.base.machine import Image, Machine
from infra.node.base.metadata import Identity
from infra.node.base.signing import Credentials
from infra.node.joining.init_cluster import MANIFESTS
from tests.lab.local.control_plane import ControlPlane

LEEWAY_S = 60
"""The API server accepts a token for this long after it expires (go-jose's DefaultLeeway)."""


@pytest.fixture(scope="module")
def plane(new_plane: ControlPlane) -> ControlPlane:
    new_plane.apply(MANIFESTS)
    new_plane.apply(MANIFESTS / "tokens")
    return new_plane


@pytest.fixture
def machine(plane: ControlPlane) -> Machine:
    identity = Identity("i-0123456789abcdef0", "us-east-1a", "us-east-1", "10.77.1.5")
    return Machine(identity, Image(), "drill", plane.server.removeprefix("https://"))


@pytest.fixture
def api(api: Api, machine: Machine) -> Api:
    """Return the client of an account in which the cluster is published."""
    api.publish(machine.initialised_parameter, machine.node_name, overwrite=True, secret=False)
    return api


@pytest.fixture
def issuer(plane: ControlPlane, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Issuer:
    monkeypatch.setenv("PATH", f"{plane.programs}:/usr/bin:/bin")
    folder = plane.authority.folder
    return Issuer(certificates=folder, admin=folder / "admin.conf", secrets=tmp_path / "secrets")


@pytest.fixture
def function(ssm: Any, machine: Machine) -> Callable[[str], KubernetesApi]:
    """Return a factory for the Kubernetes client of a warm function, with cached credentials."""

    def warm(identity: str) -> KubernetesApi:
        kubernetes = KubernetesApi(
            lambda: read_credentials(ssm, machine.kubeconfig_parameter(identity))
        )
        assert kubernetes.credentials()
        return kubernetes

    return warm


def leave_ended(
    api: Api, machine: Machine, plane: ControlPlane, identity: str, **user: str
) -> None:
    """Publish an expired identity."""
    document = {
        "server": plane.server,
        "ca_data": plane.authority.data,
        "issued_at": "2026-01-01T00:00:00+00:00",
    }
    api.publish(
        machine.kubeconfig_parameter(identity), json.dumps({**document, **user}), overwrite=True
    )


def ended_certificate(plane: ControlPlane, identity: str) -> dict[str, str]:
    user = plane.authority.user(f"regrow:{identity}", FUNCTION_GROUPS[identity], ended=True)
    return {f"client_{kind}_data": user[f"client-{kind}-data"] for kind in ("certificate", "key")}


def now() -> datetime:
    return datetime.now(UTC)


def token_that_ends_in(seconds: float, plane: ControlPlane, name: str) -> str:
    """Sign a token as the API server does, because it issues none for less than ten minutes."""
    account = client.CoreV1Api(plane.admin).read_namespaced_service_account(name, "regrow")
    audience = "https://kubernetes.default.svc"
    ends = int(time.time() + seconds - LEEWAY_S)
    claims = {
        "aud": [audience],
        "iss": audience,
        "sub": f"system:serviceaccount:regrow:{name}",
        "iat": ends - 600,
        "nbf": ends - 600,
        "exp": ends,
        "kubernetes.io": {
            "namespace": "regrow",
            "serviceaccount": {"name": name, "uid": account.metadata.uid},
        },
    }
    key = load_pem_private_key((plane.authority.folder / "sa.key").read_bytes(), None)
    assert isinstance(key, rsa.RSAPrivateKey)
    parts = [
        urlsafe_b64encode(json.dumps(part).encode()).rstrip(b"=")
        for part in ({"alg": "RS256"}, claims)
    ]
    signature = key.sign(b".".join(parts), PKCS1v15(), SHA256())
    return b".".join([*parts, urlsafe_b64encode(signature).rstrip(b"=")]).decode()


LARGEST_PARAMETER = 4096
"""The character limit of the standard tier (SSM API reference, PutParameter).

The local AWS also accepts larger parameters.
"""


def test_no_request_fails_when_a_renewed_certificate_expires(
    plane: ControlPlane,
    machine: Machine,
    api: Api,
    issuer: Issuer,
    function: Callable[[str], KubernetesApi],
) -> None:
    leave_ended(api, machine, plane, "remediate", **ended_certificate(plane, "remediate"))
    kubernetes = function("remediate")
    with pytest.raises(RetryableError, match="401"):
        function("remediate").node("i-0")
    assert len(renew_if_due(machine, api, now=now(), issuer=issuer)) == len(FUNCTION_GROUPS)
    published = [
        api.parameter(machine.kubeconfig_parameter(identity)) or "" for identity in FUNCTION_GROUPS
    ]
    assert all(0 < len(one) <= LARGEST_PARAMETER for one in published), [
        len(one) for one in published
    ]
    with ThreadPoolExecutor(8) as at_once:
        answers = list(at_once.map(lambda _: kubernetes.node("i-0"), range(50)))
    assert answers == [Absent()] * 50
    assert renew_if_due(machine, api, now=now(), issuer=issuer) == []
    assert not list(issuer.secrets.iterdir())


def test_an_expiring_certificate_is_renewed_during_an_api_outage_and_a_token_after_it(
    plane: ControlPlane,
    machine: Machine,
    api: Api,
    issuer: Issuer,
    function: Callable[[str], KubernetesApi],
) -> None:
    renew(machine, api, now=now(), issuer=issuer, only=["mint"])
    leave_ended(api, machine, plane, "remediate", **ended_certificate(plane, "remediate"))
    leave_ended(api, machine, plane, "approve", token=token_that_ends_in(-1, plane, "approve"))
    by_certificate, by_token = function("remediate"), function("approve")
    with (
        plane.outage(),
        pytest.raises(
            NodeError, match=r"kubeconfig/approve is not renewed: .*; published .*/remediate"
        ),
    ):
        renew_if_due(machine, api, now=now(), issuer=issuer)

    assert isinstance(by_certificate.node("i-0"), Absent)
    with pytest.raises(RetryableError, match="401"):
        function("approve").node("i-0")
    assert len(renew_if_due(machine, api, now=now(), issuer=issuer)) == 1
    assert isinstance(by_token.node("i-0"), Absent)


def test_a_leaked_identity_has_no_rights_while_its_function_continues_with_a_token(
    plane: ControlPlane,
    machine: Machine,
    api: Api,
    issuer: Issuer,
    function: Callable[[str], KubernetesApi],
) -> None:
    """The run-book docs/runbooks/credentials.md relies on this."""
    renew(machine, api, now=now(), issuer=issuer, only=["remediate"])
    kubernetes = function("remediate")
    leaked = kubernetes.credentials()
    renew(machine, api, now=now(), issuer=issuer, only=["remediate"], way=TOKEN)
    client.RbacAuthorizationV1Api(plane.admin).delete_cluster_role_binding("regrow:remediate")
    try:
        eventually_refused(KubernetesApi(lambda: leaked))
        assert isinstance(kubernetes.node("i-0"), Absent)
        assert kubernetes.credentials().token
    finally:
        plane.apply(MANIFESTS)


def eventually_refused(kubernetes: KubernetesApi) -> None:
    """Wait for a 403, because the API server learns of a deleted binding through a watch."""
    deadline = time.monotonic() + 300
    with pytest.raises(RetryableError, match="403"):
        while time.monotonic() < deadline:
            kubernetes.node("i-0")


def test_a_function_with_a_token_has_the_same_policies_and_cannot_create_tokens(
    plane: ControlPlane,
) -> None:
    for name in FUNCTION_GROUPS:
        api = plane.with_token(token_that_ends_in(60, plane, name))
        secret = {"metadata": {"name": "any", "namespace": "kube-system"}}
        with pytest.raises(
            client.ApiException, match="regrow-mint" if name == "mint" else "cannot create"
        ):
            client.CoreV1Api(api).create_namespaced_secret("kube-system", secret)
        with pytest.raises(client.ApiException, match="cannot create resource"):
            client.CoreV1Api(api).create_namespaced_service_account_token(
                name, "regrow", {"spec": {"audiences": []}}
            )


def test_workers_and_machines_of_unpublished_clusters_renew_no_credentials(
    machine: Machine, api: Api, issuer: Issuer, tmp_path: Path
) -> None:
    def refused() -> Credentials:
        raise AssertionError("a worker may not ask")

    # A worker has the cluster's CA certificate, but not the CA's key.
    worker = replace(issuer, admin=tmp_path / "admin.conf")
    assert renew_if_due(machine, Api("us-east-1", refused), now=now(), issuer=worker) == []
    unpublished = replace(machine, cluster="other")
    assert renew_if_due(unpublished, api, now=now(), issuer=issuer) == []
    assert api.parameter(unpublished.kubeconfig_parameter("mint")) is None
