"""Run aws-node-termination-handler in queue mode, as its README and its Helm chart set it up.

It runs beside the cluster, in the world's network. Two things differ from its defaults:

- It finds a Node by its provider ID, because the Nodes of a created cluster are named after their
  instances.
- It gets no rebalance recommendations. With them, it misses the notice of some machines in a burst.
"""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from urllib.parse import urlsplit

from lab import plain
from lab.building.modules import TERMINATION_HANDLER, compiled
from lab.building.tools import DIE_WITH_US
from lab.cluster import Cluster, wait_for
from lab.paths import WorldError
from lab.progress import Progress
from regrow.checks.news import HEALTH, TERMINATE_ACTION, WARNING

NAME = "aws-node-termination-handler"
MANAGED = {"Key": f"{NAME}/managed", "Value": "true"}

_RIGHTS = Path(__file__).with_name("termination_handler.yaml")
_STARTED = "has started successfully"
_ACTIONS = (
    "autoscaling:CompleteLifecycleAction",
    "autoscaling:DescribeAutoScalingInstances",
    "autoscaling:DescribeTags",
    "ec2:DescribeInstances",
    "sqs:DeleteMessage",
    "sqs:ReceiveMessage",
)
_EVENTS = (
    ("aws.autoscaling", TERMINATE_ACTION),
    ("aws.ec2", WARNING),
    ("aws.ec2", "EC2 Instance State-change Notification"),
    ("aws.health", HEALTH),
)
# client-go reads a pod's service account from this fixed path. The mount is private to the process.
_AS_IN_A_POD = (
    "mount -t tmpfs tmpfs /var/run && mkdir -p /var/run/secrets/kubernetes.io && "
    'ln -s "$1" /var/run/secrets/kubernetes.io/serviceaccount && exec "$2"'
)


def cluster_for_the_handler(name: str, *, delays: str, progress: Progress) -> Cluster:
    """Compile the handler first, because a world cannot reach Go's module proxy."""
    compiled(TERMINATION_HANDLER, progress)
    return plain.up(name, workers=2, delays=delays, progress=progress)


@contextmanager
def termination_handler(
    cluster: Cluster, machines: Sequence[str], **chosen: str
) -> Iterator[dict[str, str]]:
    """Let the handler look after these machines while the block runs, and yield its variables.

    `chosen` are variables that replace or add to the usual ones.
    """
    program = compiled(TERMINATION_HANDLER, Progress()) / "cmd"
    cluster.client("ec2").create_tags(Resources=list(machines), Tags=[MANAGED])
    account = _service_account(cluster)
    command = ["unshare", "--mount", "sh", "-c", _AS_IN_A_POD, "sh", str(account), str(program)]
    log = cluster.world.place.log / f"{NAME}.log"
    with _queue(cluster) as queue, _role(cluster) as credentials, log.open("wb") as output:
        settings = _settings(cluster, queue) | chosen
        environment = {**cluster.environment, **credentials, **settings}
        process = subprocess.Popen(
            [*DIE_WITH_US, *command], env=environment, stdout=output, stderr=output
        )
        try:
            wait_for(
                f"the start of {NAME} ({log})",
                lambda: _STARTED in log.read_text() or process.poll() is not None,
                within_s=60,
            )
            _require_running(process, log)
            yield settings
            _require_running(process, log)
        finally:
            process.kill()
            process.wait()


def _require_running(process: subprocess.Popen[bytes], log: Path) -> None:
    if process.poll() is not None:
        raise WorldError(f"{NAME} has ended by itself; see {log}.")


def _settings(cluster: Cluster, queue: str) -> dict[str, str]:
    server = cluster.kubectl("config", "view", "-o=jsonpath={.clusters[0].cluster.server}")
    host, _, port = urlsplit(server).netloc.partition(":")
    return {
        "KUBERNETES_SERVICE_HOST": host,
        "KUBERNETES_SERVICE_PORT": port,
        "NODE_NAME": "outside-the-cluster",
        "AWS_REGION": cluster.session.region_name,
        "AWS_ENDPOINT": cluster.client("sqs").meta.endpoint_url,
        "AWS_EC2_METADATA_DISABLED": "true",
        "ENABLE_SQS_TERMINATION_DRAINING": "true",
        "QUEUE_URL": queue,
        "USE_PROVIDER_ID": "true",
    }


def _service_account(cluster: Cluster) -> Path:
    """Return a folder with the files that a kubelet would give the handler's pod."""
    cluster.kubectl("apply", "-f", str(_RIGHTS))
    folder = cluster.world.place.directory / NAME
    folder.mkdir(mode=0o700, exist_ok=True)
    token = cluster.kubectl("create", "token", NAME, "--namespace=kube-system")
    (folder / "token").write_text(token.strip())
    authority = cluster.kubectl("get", "cm/kube-root-ca.crt", r"-o=jsonpath={.data.ca\.crt}")
    (folder / "ca.crt").write_text(authority)
    return folder


@contextmanager
def _queue(cluster: Cluster) -> Iterator[str]:
    """Yield the URL of a new queue, to which EventBridge sends the handler's events."""
    sqs = cluster.client("sqs")
    events = cluster.client("events")
    with ExitStack() as made:
        url = sqs.create_queue(QueueName=NAME)["QueueUrl"]
        made.callback(sqs.delete_queue, QueueUrl=url)
        described = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["QueueArn"])
        target = {"Id": "queue", "Arn": described["Attributes"]["QueueArn"]}
        for number, (source, detail_type) in enumerate(_EVENTS):
            rule = f"{NAME}-{number}"
            pattern = {"source": [source], "detail-type": [detail_type]}
            events.put_rule(Name=rule, EventPattern=json.dumps(pattern))
            made.callback(events.delete_rule, Name=rule)
            events.put_targets(Rule=rule, Targets=[target])
            made.callback(events.remove_targets, Rule=rule, Ids=[target["Id"]])
        yield url


@contextmanager
def _role(cluster: Cluster) -> Iterator[dict[str, str]]:
    """Yield the variables of a role's session, so that AWS checks and logs the handler's calls."""
    iam = cluster.client("iam")
    sts = cluster.client("sts")
    account = {"AWS": f"arn:aws:iam::{sts.get_caller_identity()['Account']}:root"}
    with ExitStack() as made:
        trust = _allowing(Action="sts:AssumeRole", Principal=account)
        role = iam.create_role(RoleName=NAME, AssumeRolePolicyDocument=trust)["Role"]
        made.callback(iam.delete_role, RoleName=NAME)
        rights = _allowing(Action=_ACTIONS, Resource="*")
        iam.put_role_policy(RoleName=NAME, PolicyName=NAME, PolicyDocument=rights)
        made.callback(iam.delete_role_policy, RoleName=NAME, PolicyName=NAME)
        session = sts.assume_role(RoleArn=role["Arn"], RoleSessionName=NAME)["Credentials"]
        yield {
            "AWS_ACCESS_KEY_ID": session["AccessKeyId"],
            "AWS_SECRET_ACCESS_KEY": session["SecretAccessKey"],
            "AWS_SESSION_TOKEN": session["SessionToken"],
        }


def _allowing(**statement: object) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", **statement}]})
