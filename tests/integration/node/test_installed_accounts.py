"""On an existing cluster, the functions have only the rights that the user has granted.

They renew their own tokens there.
"""

from __future__ import annotations

import json
from base64 import b64encode
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest
from kubernetes import client
from kubernetes.dynamic import DynamicClient

from functions.clients.kubernetes_api import Credentials, KubernetesApi
from functions.clients.own_tokens import create_token, renew_tokens, token_document
from functions.errors import RetryableError
from regrow.existing.cluster_objects import (
    object_changes,
    object_deletions,
    objects_to_heal,
    objects_to_observe,
)
from tests.lab.local.control_plane import ControlPlane
from tests.model.builders import SETTINGS


class Parameters:
    """The part of SSM that a renewal uses."""

    def __init__(self):
        self.stored = {}

    def put_parameter(self, *, Name, Value, Type, Overwrite):  # noqa: N803 - boto3's names
        assert (Type, Overwrite) == ("SecureString", True)
        self.stored[Name] = json.loads(Value)


def carry_out(changes_of, objects, plane):
    """Return how many changes the objects have needed."""
    changes = list(changes_of(SimpleNamespace(objects=DynamicClient(plane.admin)), objects))
    for change in changes:
        change.make(print)
    return len(changes)


@pytest.fixture(scope="module")
def plane(new_plane: ControlPlane) -> ControlPlane:
    carry_out(object_changes, objects_to_observe(on_eks=False), new_plane)
    return new_plane


def function(plane: ControlPlane, account: str, *, age: timedelta = timedelta(0)) -> KubernetesApi:
    """Return a function's client, with a token of its service account that is `age` old."""
    core = client.CoreV1Api(plane.admin)
    body = {"spec": {"expirationSeconds": 30 * 86_400}}
    made = core.create_namespaced_service_account_token(account, "regrow", body).status
    issued_at = datetime.now(UTC) - age
    document = token_document(
        made.token, issued_at=issued_at, expires_at=made.expiration_timestamp.isoformat()
    )
    authority = b64encode((plane.authority.folder / "ca.crt").read_bytes()).decode()
    given = Credentials.from_json(document, source="a test", server=plane.server, ca_data=authority)
    return KubernetesApi(lambda: given)


def may(plane: ControlPlane, api: KubernetesApi, verb: str, resource: str, **more: str) -> bool:
    """Ask the API server whether the function may send this request, with the function's token."""
    attributes = {"verb": verb, "resource": resource, **more}
    review = {"spec": {"resourceAttributes": attributes}}
    token = api.credentials().token
    answer = client.AuthorizationV1Api(plane.with_token(token)).create_self_subject_access_review(
        review
    )
    return bool(answer.status.allowed)


def test_until_healing_is_allowed_functions_can_only_read(plane: ControlPlane) -> None:
    for account in ("remediate", "read"):
        api = function(plane, account)
        assert may(plane, api, "list", "nodes")
        assert may(plane, api, "list", "pods")
        assert not may(plane, api, "patch", "nodes")
        assert not may(plane, api, "delete", "pods")
        assert not may(plane, api, "create", "pods", subresource="eviction")
        assert not may(plane, api, "get", "secrets")
    assert carry_out(object_changes, objects_to_heal(on_eks=False), plane)
    both = [*objects_to_observe(on_eks=False), *objects_to_heal(on_eks=False)]
    assert not carry_out(object_changes, both, plane)
    assert may(plane, function(plane, "remediate"), "patch", "nodes")
    assert not may(plane, function(plane, "read"), "patch", "nodes")


def test_tokens_are_renewed_after_a_third_of_their_lifetime(plane: ControlPlane) -> None:
    now, parameters = datetime.now(UTC), Parameters()
    assert not renew_tokens(function(plane, "remediate"), parameters, SETTINGS, now=now)
    assert parameters.stored == {}
    old = function(plane, "remediate", age=timedelta(days=20))
    assert renew_tokens(old, parameters, SETTINGS, now=now)
    assert {name.rpartition("/")[2] for name in parameters.stored} == {"remediate", "read"}
    for stored in parameters.stored.values():
        assert "server" not in stored
        assert datetime.fromisoformat(stored["expires_at"]) - now > timedelta(days=29)


def test_a_function_cannot_create_tokens_for_other_accounts(plane: ControlPlane) -> None:
    for account in ("default", "mint"):
        with pytest.raises(RetryableError, match=r"403|orbidden"):
            create_token(function(plane, "remediate"), account)
    with pytest.raises(RetryableError, match=r"403|orbidden"):
        create_token(function(plane, "read"), "remediate")


def test_a_removal_leaves_nothing_in_the_cluster_and_can_be_repeated(plane: ControlPlane) -> None:
    objects = [*objects_to_observe(on_eks=False), *objects_to_heal(on_eks=False)]
    # Keep the namespace, because other tests need it. Without its controller, its deletion would
    # never finish.
    objects = [each for each in objects if each["kind"] != "Namespace"]
    assert carry_out(object_deletions, objects, plane)
    assert not carry_out(object_deletions, objects, plane)
    rights = client.RbacAuthorizationV1Api(plane.admin)
    left = {each.metadata.name for each in rights.list_cluster_role().items}
    left |= {each.metadata.name for each in rights.list_cluster_role_binding().items}
    assert left.isdisjoint(each["metadata"]["name"] for each in objects)
