"""What the first pass of a new function talks to, without a local cluster.

AWS is moto. Kubernetes is a small server with one Node, behind TLS with client certificates. Both
listen on 127.0.0.1. The pass is about a Spot interruption, so it reads all facts and cordons the
Node.
"""

from __future__ import annotations

import base64
import json
import logging
import ssl
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from ipaddress import IPv4Address
from pathlib import Path
from secrets import token_hex
from typing import Any
from urllib.parse import urlsplit

import boto3
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from moto.server import ThreadedMotoServer

from functions.domain.objects.notice import SPOT_NOTICE, Cause, Notice
from functions.domain.objects.requests import ReconcileRequest
from lab.machines.fake_nodes import node_of

PODS = 10
_HOST = "127.0.0.1"
_ACCOUNT = {
    "AWS_ACCESS_KEY_ID": "bench",
    "AWS_SECRET_ACCESS_KEY": "bench",
    "AWS_DEFAULT_REGION": "us-east-1",
}

Object = dict[str, Any]


class OneNode:
    """The objects of a cluster with one Node. An evicted pod is gone at once."""

    def __init__(self, instance: Object) -> None:
        self.node = node_of(instance)
        name = instance["InstanceId"]
        self.node["metadata"] |= _metadata(name)
        self.pods = {f"web-{number}": _pod(f"web-{number}", name) for number in range(PODS)}

    @property
    def is_cordoned(self) -> bool:
        return bool(self.node["spec"].get("unschedulable"))

    def answer(self, method: str, path: str, body: Object) -> Object | None:
        """Return the answer to a request, or None if this server does not know the request."""
        match method, path.split("/"):
            case "GET", [*_, "nodes", _]:
                return self.node
            case "PATCH", [*_, "nodes", _]:
                _merge(self.node, body)
                return self.node
            case "GET", [*_, "leases", name]:
                renewed = f"{datetime.now(UTC):%FT%T.%fZ}"
                return {"metadata": _metadata(name), "spec": {"renewTime": renewed}}
            case "GET", [*_, "pods"]:
                return {"metadata": {}, "items": list(self.pods.values())}
            case "GET", [*_, "persistentvolumes" | "poddisruptionbudgets" | "volumeattachments"]:
                return {"metadata": {}, "items": []}
            case "POST", [*_, "pods", name, "eviction"]:
                self.pods.pop(name, None)
                return {"kind": "Status", "metadata": {}, "status": "Success"}
            case "POST", [*_, "events"]:
                return body
        return None


@dataclass(frozen=True)
class Interruption:
    """`remediate` runs with the variables in `environment`, and is invoked with `event`."""

    environment: dict[str, str]
    event: Object
    kubernetes: OneNode


@contextmanager
def interruption() -> Iterator[Interruption]:
    """Serve a new cluster whose only worker has a Spot interruption."""
    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    aws = ThreadedMotoServer(_HOST, port=0, verbose=False)
    aws.start()
    try:
        endpoint = f"http://{_HOST}:{aws.get_host_and_port()[1]}"
        session = boto3.Session("bench", "bench", region_name=_ACCOUNT["AWS_DEFAULT_REGION"])
        services = ("autoscaling", "dynamodb", "ec2", "sns", "sqs", "ssm")
        clients = {name: session.client(name, endpoint_url=endpoint) for name in services}
        # moto keeps its state as long as this process lives.
        cluster = f"bench-{token_hex(4)}"
        instance = _launch_worker(clients, cluster)
        kubernetes = OneNode(instance)
        with _serving(kubernetes) as credentials:
            variables = _create_resources(clients, cluster, credentials)
            environment = {**_ACCOUNT, "AWS_ENDPOINT_URL": endpoint, **variables}
            yield Interruption(environment, _event(instance), kubernetes)
    finally:
        aws.stop()


def _event(instance: Object) -> Object:
    now = datetime.now(UTC)
    notice = Notice(Cause.SPOT, "terminate", now, now + SPOT_NOTICE)
    request = ReconcileRequest(instance["InstanceId"], "a Spot interruption", notice=notice)
    attributes = {"MessageGroupId": request.message_group, "ApproximateReceiveCount": "1"}
    record = {"messageId": "bench", "receiptHandle": "bench", "attributes": attributes}
    return {"Records": [{**record, "body": request.to_json()}]}


def _launch_worker(clients: dict[str, Any], cluster: str) -> Object:
    """Create a group with one Spot instance, and return EC2's description of it."""
    ec2 = clients["ec2"]
    image = ec2.describe_images()["Images"][0]["ImageId"]
    template = {"ImageId": image, "InstanceType": "m7g.large"}
    ec2.create_launch_template(LaunchTemplateName=cluster, LaunchTemplateData=template)
    tags = [{"Key": "regrow:cluster", "Value": cluster}, {"Key": "regrow:role", "Value": "worker"}]
    clients["autoscaling"].create_auto_scaling_group(
        AutoScalingGroupName=cluster,
        LaunchTemplate={"LaunchTemplateName": cluster, "Version": "$Latest"},
        MinSize=0,
        MaxSize=1,
        AvailabilityZones=["us-east-1a"],
        Tags=tags,
    )
    # moto's groups launch no Spot instances.
    instance: Object = ec2.run_instances(
        **template,
        MinCount=1,
        MaxCount=1,
        InstanceMarketOptions={"MarketType": "spot"},
        TagSpecifications=[{"ResourceType": "instance", "Tags": tags}],
    )["Instances"][0]
    clients["autoscaling"].attach_instances(
        AutoScalingGroupName=cluster, InstanceIds=[instance["InstanceId"]]
    )
    return instance


def _create_resources(clients: dict[str, Any], cluster: str, credentials: str) -> dict[str, str]:
    """Create what the remediator's stack has, and return the variables that name it."""
    keys = {"pk": "HASH", "sk": "RANGE"}
    clients["dynamodb"].create_table(
        TableName=cluster,
        KeySchema=[{"AttributeName": name, "KeyType": kind} for name, kind in keys.items()],
        AttributeDefinitions=[{"AttributeName": name, "AttributeType": "S"} for name in keys],
        BillingMode="PAY_PER_REQUEST",
    )
    path = f"/regrow/{cluster}/kubeconfig"
    clients["ssm"].put_parameter(Name=f"{path}/remediate", Value=credentials, Type="SecureString")
    passes = clients["sqs"].create_queue(
        QueueName=f"regrow-{cluster}-pass.fifo", Attributes={"FifoQueue": "true"}
    )
    inbox = clients["sqs"].create_queue(QueueName=f"regrow-{cluster}-inbox")
    return {
        "REGROW_CLUSTER": cluster,
        "REGROW_PASS_QUEUE_URL": passes["QueueUrl"],
        "REGROW_INBOX_QUEUE_URL": inbox["QueueUrl"],
        "REGROW_TABLE": cluster,
        "REGROW_TOPIC_ARN": clients["sns"].create_topic(Name=cluster)["TopicArn"],
        "REGROW_KUBECONFIG_PATH": path,
        "REGROW_SNAPSHOT_BUCKET": cluster,
    }


@contextmanager
def _serving(kubernetes: OneNode) -> Iterator[str]:
    """Serve the objects, and yield the credentials as a control plane publishes them."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self) -> None:
            content = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            path = urlsplit(self.path).path
            answer = kubernetes.answer(self.command, path, json.loads(content or "{}"))
            body = json.dumps(answer).encode()
            self.send_response(200 if answer else 501)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        do_PATCH = do_POST = do_GET  # noqa: N815

        # The library has chosen the name `format`.
        def log_message(self, format: str, *arguments: Any) -> None:  # noqa: A002
            """Write nothing."""

    certificate, key = _self_signed()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(cadata=certificate.decode())
    with tempfile.NamedTemporaryFile() as file:
        Path(file.name).write_bytes(certificate + key)
        context.load_cert_chain(file.name)
    with ThreadingHTTPServer((_HOST, 0), Handler) as server:
        server.socket.listen(PODS * 2)
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        files = {"ca": certificate, "client_certificate": certificate, "client_key": key}
        encoded = {f"{name}_data": base64.b64encode(pem).decode() for name, pem in files.items()}
        try:
            yield json.dumps({"server": f"https://{_HOST}:{server.server_port}", **encoded})
        finally:
            server.shutdown()


def _self_signed() -> tuple[bytes, bytes]:
    """Return a certificate and its key, as PEM. Server and client both use them."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name.from_rfc4514_string("CN=bench")
    now = datetime.now(UTC)
    certificate = (
        x509.CertificateBuilder(
            name, name, key.public_key(), 1, now - timedelta(hours=1), now + timedelta(hours=1)
        )
        .add_extension(x509.SubjectAlternativeName([x509.IPAddress(IPv4Address(_HOST))]), False)
        .sign(key, hashes.SHA256())
    )
    pem = serialization.Encoding.PEM
    private = key.private_bytes(
        pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    return certificate.public_bytes(pem), private


def _metadata(name: str) -> Object:
    created = f"{datetime.now(UTC):%FT%TZ}"
    return {"name": name, "uid": name, "resourceVersion": "1", "creationTimestamp": created}


def _pod(name: str, node: str) -> Object:
    owner = {"kind": "ReplicaSet", "name": "web", "uid": "web", "controller": True}
    return {
        "metadata": {**_metadata(name), "namespace": "default", "ownerReferences": [owner]},
        "spec": {"nodeName": node, "terminationGracePeriodSeconds": 30, "containers": []},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
    }


def _merge(target: Object, patch: Object) -> None:
    for name, value in patch.items():
        if isinstance(value, dict):
            _merge(target.setdefault(name, {}), value)
        elif value is None:
            target.pop(name, None)
        else:
            target[name] = value
