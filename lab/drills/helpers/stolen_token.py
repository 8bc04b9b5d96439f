"""Use the secrets of a joining machine, as an attacker who controls the machine can do.

These are the credentials of its role, its join bundle and its token.
"""

from __future__ import annotations

import json
import subprocess
from typing import Any

import boto3
from botocore.config import Config
from kubernetes import client, config

from lab.cluster import Cluster, wait_for
from lab.paths import WorldError

CLIENT_SIGNER = "kubernetes.io/kube-apiserver-client-kubelet"
SERVING_SIGNER = "kubernetes.io/kubelet-serving"
CLIENT_USAGES = ("digital signature", "client auth")
SERVING_USAGES = ("digital signature", "server auth")
_CREDENTIALS_OF_ITS_ROLE = """
import urllib.request
def ask(path, method="GET", **headers):
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    url = "http://169.254.169.254/latest/" + path
    request = urllib.request.Request(url, method=method, headers=named)
    return urllib.request.urlopen(request, timeout=5).read().decode()
token = ask("api/token", "PUT", X_aws_ec2_metadata_token_ttl_seconds="60")
roles = "meta-data/iam/security-credentials/"
named = ask(roles, X_aws_ec2_metadata_token=token)
print(ask(roles + named, X_aws_ec2_metadata_token=token))
"""
"""A Python script that `aws_as` runs inside a machine of the world.

It prints the credentials of the machine's role as JSON, as the metadata service returns them.
"""


def run_in(cluster: Cluster, machine: str, *argv: str) -> str:
    """Run a command as root in the machine, and return its output. Raise WorldError if it fails."""
    command = cluster.world.machine_command(machine, argv)
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        error = done.stderr.strip()
        raise WorldError(f"{argv[0]} in {machine} exited with status {done.returncode}: {error}")
    return done.stdout


def aws_as(cluster: Cluster, machine: str, service: str) -> Any:
    """Return a boto3 client with the credentials that the metadata service gives this machine."""
    output = run_in(cluster, machine, "python3", "-c", _CREDENTIALS_OF_ITS_ROLE)
    credentials = json.loads(output)
    return client_with(
        service,
        credentials["AccessKeyId"],
        credentials["SecretAccessKey"],
        credentials["Token"],
    )


def client_with(service: str, key: str, secret: str, token: str) -> Any:
    """Return a boto3 client with these temporary credentials. It does not retry failed requests."""
    return boto3.client(
        service,
        aws_access_key_id=key,
        aws_secret_access_key=secret,
        aws_session_token=token,
        config=Config(retries={"max_attempts": 0}),
    )


def bundle_name(cluster: Cluster, machine: str) -> str:
    """Return the name of the machine's join bundle in the Parameter Store."""
    return f"/regrow/{cluster.name}/join/{machine}"


def bundle_of(cluster: Cluster, machine: str) -> dict[str, str]:
    """Read the machine's join bundle with the machine's own credentials.

    `with_token` needs its keys `server`, `ca_data` and `token`.
    """
    ssm = aws_as(cluster, machine, "ssm")
    parameter_name = bundle_name(cluster, machine)
    answer = ssm.get_parameter(Name=parameter_name, WithDecryption=True)
    bundle_json = answer["Parameter"]["Value"]
    bundle: dict[str, str] = json.loads(bundle_json)
    return bundle


def connection(server: str, ca_data: str, user: dict[str, str]) -> client.ApiClient:
    """Return a client of the API server. `user` has credentials in the format of a kubeconfig."""
    cluster = {"server": server, "certificate-authority-data": ca_data}
    kubeconfig = {
        "current-context": "it",
        "contexts": [{"name": "it", "context": {"cluster": "it", "user": "it"}}],
        "clusters": [{"name": "it", "cluster": cluster}],
        "users": [{"name": "it", "user": user}],
    }
    return config.new_client_from_config_dict(kubeconfig)


def with_token(bundle: dict[str, str]) -> client.ApiClient:
    """Return a client of the API server with the token in the bundle."""
    user = {"token": bundle["token"]}
    return connection(bundle["server"], bundle["ca_data"], user)


def with_new_token(bundle: dict[str, str]) -> client.ApiClient:
    """Return the same client as `with_token`, as soon as the API server accepts the token."""
    api = with_token(bundle)
    wait_for("an API server that knows the token", lambda: is_known(api))
    return api


def is_known(api: client.ApiClient) -> bool:
    """Return whether the API server accepts the token.

    It accepts a new token only a moment after the Secret was created.
    """
    try:
        client.CertificatesV1Api(api).list_certificate_signing_request()
    except client.ApiException as refusal:
        if refusal.status != 401:
            raise
        return False
    return True


def send(
    api: client.ApiClient,
    csr: str,
    signer: str = CLIENT_SIGNER,
    usages: tuple[str, ...] = CLIENT_USAGES,
    name: str = "",
) -> str:
    """Request a certificate, and return the name of the request.

    `csr` is PEM in base64. Without a `name`, the API server makes a name that begins with
    `hostile-`. Raise ApiException if the API server refuses the request.
    """
    spec = {"request": csr, "signerName": signer, "usages": list(usages)}
    metadata = {"name": name} if name else {"generateName": "hostile-"}
    certificates = client.CertificatesV1Api(api)
    request = certificates.create_certificate_signing_request({"metadata": metadata, "spec": spec})
    return str(request.metadata.name)


def forget_abandoned(cluster: Cluster) -> None:
    """Delete Regrow's records of launches that a drill let fail on purpose.

    Otherwise Regrow would count them and suspend launches in the group.
    """
    for item in cluster.query("abandoned"):
        key = {"pk": item["pk"], "sk": item["sk"]}
        table = f"regrow-{cluster.name}"
        cluster.client("dynamodb").delete_item(TableName=table, Key=key)
