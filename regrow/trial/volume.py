"""The scene in which a pod with an IAM role and an EBS volume loses its machine."""

from __future__ import annotations

from botocore.exceptions import ClientError
from kubernetes import client

from regrow.checks.findings import Finding
from regrow.checks.witness import SeenPod
from regrow.trial.scene import Scene

_APP = "ledger"
"""The name of the StatefulSet and of its service account."""


def move_a_volume(scene: Scene) -> None:
    """The volume stays afterwards, so that the removal must find it."""
    _scale(scene, 1)
    try:
        scene.must("the pod is scheduled", lambda: (pod := _pod(scene)) and pod.node, 300)
        _judge_role(scene)
        runs = scene.expect("it runs with its volume", lambda: bool(_node(scene)), within_s=300)
        scene.answers.give("ebs", runs.kept, runs.seen)
        scene.require([runs])
        old = scene.begin(_node(scene), "terminating the machine with the volume,").victim
        scene.terminate(old)
        scene.must("it runs again on another machine", lambda: _node(scene) not in ("", old))
        attached = [one.node for one in scene.witness.attachments.values()]
        promise = "its volume is attached only there"
        scene.findings.append(Finding(promise, attached == [_node(scene)], ", ".join(attached)))
    finally:
        _scale(scene, 0)


def _judge_role(scene: Scene) -> None:
    core = client.CoreV1Api(scene.kubernetes)
    (container,) = core.read_namespaced_pod(f"{_APP}-0", "default").spec.containers
    role = next((one.value for one in container.env or () if one.name == "AWS_ROLE_ARN"), "")
    scene.require([Finding("the pod is given its role", bool(role), "")])

    def refusal_for(account: str) -> str:
        request = {"spec": {"audiences": ["sts.amazonaws.com"]}}
        token = core.create_namespaced_service_account_token(account, "default", request)
        try:
            scene.cluster.client("sts").assume_role_with_web_identity(
                RoleArn=role, RoleSessionName="trial", WebIdentityToken=token.status.token
            )
        except ClientError as error:
            return str(error)
        return ""

    own, other = refusal_for(_APP), refusal_for("default")
    scene.answers.give("issuer", not own, own)
    scene.findings.append(Finding("another service account is refused", bool(other), other))
    scene.require([Finding("STS gives it the role", not own, own)])


def _scale(scene: Scene, replicas: int) -> None:
    apps = client.AppsV1Api(scene.kubernetes)
    apps.patch_namespaced_stateful_set_scale(_APP, "default", {"spec": {"replicas": replicas}})


def _pod(scene: Scene) -> SeenPod | None:
    return next((pod for pod in scene.witness.pods.values() if pod.app == _APP), None)


def _node(scene: Scene) -> str:
    """Return where the pod is Ready, or an empty text."""
    pod = _pod(scene)
    return (pod.node or "") if pod and pod.ready else ""
