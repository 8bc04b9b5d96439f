"""An API server with aws-iam-authenticator, as on EKS, identifies a function by its role."""

from __future__ import annotations

import base64
import json
import os
import subprocess
import time

import pytest
from botocore.credentials import Credentials as AwsCredentials

from functions.clients.eks_identity import EksIdentity
from functions.clients.kubernetes_api import ApiError, Credentials, KubernetesApi
from lab.building.build import build
from lab.building.modules import AUTHENTICATOR, compiled
from lab.light.servers import free_ports
from lab.paths import CHECKOUT
from lab.progress import Progress
from tests.lab.local.control_plane import control_plane
from tests.lab.local.sts import OWNER, REGION, sts

CLUSTER = "big"
ROLES = {
    "regrow-prod-read": AwsCredentials("ASIAREAD", "secret", "session"),
    "somebody-else": AwsCredentials("ASIAELSE", "another", "session"),
}


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    folder = tmp_path_factory.mktemp("eks")
    webhook = folder / "webhook.yaml"
    (folder / "sts").mkdir()
    options = [f"--authentication-token-webhook-config-file={webhook}"]
    (folder / "plane").mkdir()
    with sts(folder / "sts", ROLES) as environment:
        authenticator = start_authenticator(folder, webhook, environment)
        try:
            with control_plane(build(), folder / "plane", options) as found:
                found.apply(CHECKOUT / "infra" / "kubernetes" / "observe.yaml")
                yield found
        finally:
            authenticator.kill()
            authenticator.wait()


def start_authenticator(folder, webhook, environment):
    """Start the authenticator, and keep it from asking EC2's metadata service for the region."""
    access = {
        "roleARN": f"arn:aws:iam::{OWNER}:role/regrow-prod-read",
        "username": "regrow-read",
        "groups": ["regrow:observers"],
    }
    config = folder / "config.json"
    config.write_text(json.dumps({"clusterID": CLUSTER, "server": {"mapRoles": [access]}}))
    (port,) = free_ports(1)
    program = compiled(AUTHENTICATOR, Progress()) / "aws-iam-authenticator"
    command = [str(program), "server", f"--config={config}", f"--port={port}"]
    command += [f"--state-dir={folder}", f"--generate-kubeconfig={webhook}"]
    offline = {"AWS_EC2_METADATA_DISABLED": "true", "AWS_REGION": REGION}
    with (folder / "authenticator.log").open("wb") as log:
        process = subprocess.Popen(
            command,
            env={"PATH": os.environ["PATH"], **offline, **environment},
            stdout=log,
            stderr=log,
        )
    deadline = time.monotonic() + 60
    while not webhook.exists():
        assert process.poll() is None, (folder / "authenticator.log").read_text()
        assert time.monotonic() < deadline
        time.sleep(0.1)
    return process


def as_role(plane, role, cluster=CLUSTER):
    identity = EksIdentity(cluster, REGION, lambda: ROLES[role])
    authority = (plane.authority.folder / "ca.crt").read_bytes()
    credentials = Credentials(plane.server, authority, b"", b"", new_token=identity.token)
    return KubernetesApi(lambda: credentials)


def list_nodes(api):
    return list(api.list("list Nodes", "CoreV1Api", "list_node"))


def test_a_function_with_an_access_entry_lists_nodes(plane):
    assert list_nodes(as_role(plane, "regrow-prod-read")) == []


def test_another_role_is_refused(plane):
    with pytest.raises(ApiError) as refused:
        list_nodes(as_role(plane, "somebody-else"))
    assert refused.value.code == 401


def test_a_token_for_another_cluster_is_refused(plane):
    with pytest.raises(ApiError) as refused:
        list_nodes(as_role(plane, "regrow-prod-read", cluster="small"))
    assert refused.value.code == 401


def test_a_token_is_used_for_ten_minutes_and_then_replaced():
    times = iter([1000.0, 1599.0, 1601.0])
    signed = []

    def credentials():
        signed.append(True)
        return ROLES["regrow-prod-read"]

    identity = EksIdentity(CLUSTER, REGION, credentials, clock=lambda: next(times))
    assert identity.token() == identity.token()
    identity.token()
    assert len(signed) == 2


@pytest.mark.parametrize(
    ("region", "domain"),
    [
        ("eu-central-1", "amazonaws.com"),
        ("us-gov-west-1", "amazonaws.com"),
        ("cn-north-1", "amazonaws.com.cn"),
        ("eusc-de-east-1", "amazonaws.eu"),
    ],
)
def test_a_token_leads_to_sts_in_the_region_of_the_cluster(region, domain):
    token = EksIdentity(CLUSTER, region, lambda: ROLES["regrow-prod-read"]).token()
    signed = base64.urlsafe_b64decode(token.removeprefix("k8s-aws-v1.") + "==").decode()
    assert signed.startswith(f"https://sts.{region}.{domain}/?")
