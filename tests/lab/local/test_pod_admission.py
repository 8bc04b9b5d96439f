"""A real API server gives pods their roles, and has the keys that Regrow publishes."""

import json

import pytest
from kubernetes import client

from lab.building.build import build
from lab.cluster import wait_for
from lab.progress import Progress
from lab.versions import UPGRADED_TO
from regrow.cluster.workloads import admission, issuer
from tests.lab.local.control_plane import control_plane

APP = {"name": "app", "image": "app"}


def admitted(plane, account="shop", namespace="default", **spec):
    spec = {"containers": [APP], **spec, "serviceAccountName": account}
    answer = client.CoreV1Api(plane.admin).create_namespaced_pod(
        namespace, {"metadata": {"name": "a"}, "spec": spec}, dry_run="All", _preload_content=False
    )
    return json.loads(answer.data)["spec"]


def give(plane, roles):
    file = plane.authority.folder / "policy.json"
    file.write_text(admission.policy(roles, "eu-west-1"))
    plane.apply(file)

    def counts():
        try:
            return ("AWS_ROLE_ARN" in str(admitted(plane))) == bool(roles)
        except client.ApiException as error:
            # An API server that has just started knows no schemas yet.
            if error.status != 503:
                raise
            return False

    wait_for("the policy", counts)


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    with control_plane(build(Progress(), UPGRADED_TO), tmp_path_factory.mktemp("plane")) as plane:
        for namespace, name in (("default", "shop"), ("default", "other"), ("kube-system", "shop")):
            api = client.CoreV1Api(plane.admin)
            api.create_namespaced_service_account(namespace, {"metadata": {"name": name}})
        give(plane, {"default/shop": "the-role"})
        yield plane


@pytest.mark.parametrize("has_volumes", [True, False])
def test_each_container_gets_token_and_role_and_keeps_its_own_region(plane, has_volumes):
    own = [{"name": "Z", "value": "a"}, {"name": "AWS_DEFAULT_REGION", "value": "$(Z)"}]
    first = {**APP, "name": "first", "env": own}
    spec = admitted(plane, initContainers=[first], automountServiceAccountToken=has_volumes)
    (source,) = spec["volumes"][-1]["projected"]["sources"]
    assert source["serviceAccountToken"]["audience"] == "sts.amazonaws.com"
    for (one,), region in ((spec["containers"], "eu-west-1"), (spec["initContainers"], None)):
        given = {entry["name"]: entry["value"] for entry in one["env"]}
        assert (given["AWS_ROLE_ARN"], given.get("AWS_REGION")) == ("the-role", region)
        assert admission.FOLDER in [mount["mountPath"] for mount in one["volumeMounts"]]
    assert [entry for entry in spec["initContainers"][0]["env"] if entry in own] == own
    assert admitted(plane, **spec) == spec


def test_a_pod_may_repeat_a_variable_or_a_port_as_without_a_role(plane):
    twice = {"env": [{"name": "A", "value": "1"}] * 2, "ports": [{"containerPort": 80}] * 2}
    assert "the-role" in str(admitted(plane, containers=[APP | twice]))


def test_other_pods_stay_as_they_are(plane):
    assert "regrow" not in str([admitted(plane, "other"), admitted(plane, "shop", "kube-system")])
    give(plane, {})
    assert "regrow" not in str(admitted(plane))
    give(plane, {"default/shop": "the-role"})


def test_the_published_key_is_that_of_the_api_server(plane):
    served, *_ = plane.admin.call_api("/openid/v1/jwks", "GET", _preload_content=False)
    key = (plane.authority.folder / "sa.pub").read_bytes()
    assert issuer.documents("https://a", key)[issuer.KEYS] == json.loads(served.data)
