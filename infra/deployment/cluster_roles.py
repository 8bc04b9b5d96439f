"""Applies the rights of functions and joining machines in the cluster, as this checkout has them.

The control plane that creates a cluster applies the rights that its image has. Later, each
deployment applies them by an SSM command document. No function may send that document.
"""

from __future__ import annotations

import base64
import gzip
import json
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Set
from contextlib import suppress
from pathlib import Path
from typing import Any

import yaml
from botocore.exceptions import ClientError, WaiterError

from infra.node.function_credentials import FUNCTION_GROUPS, TOKEN, way_of

KUBERNETES = Path(__file__).resolve().parents[1] / "kubernetes"
MANIFESTS = sorted(KUBERNETES.glob("*.yaml"))
OF_TOKENS = sorted(KUBERNETES.glob("tokens/*.yaml"))
POLL_S = 1
POLLS = 60
_HAS_NOT_RUN = -1  # GetCommandInvocation, ResponseCode


def apply_roles(cluster: str, session: Any, say: Callable[[str], None]) -> str | None:
    """Apply the rights through a control plane.

    Return why the operator must apply them by hand, or None. A new cluster needs nothing, because
    its first control plane applies them. A cluster that `create` did not make has no such document.
    """
    by_hand = "kubectl apply -f infra/kubernetes"
    document = f"regrow-{cluster}-rights"
    try:
        ssm = session.client("ssm")
        initialised_by = f"/regrow/{cluster}/initialised-by"
        creators = ssm.get_parameters(Names=[initialised_by])["Parameters"]
        if not creators:
            say("rights in the cluster: the first control plane will apply them from its image")
            return None
        revoked = groups_without_roles(cluster, ssm)
        if revoked:
            say(
                f"no rights for {', '.join(sorted(revoked))}: these functions use a token now, and "
                "their old certificates may have leaked"
            )
            by_hand = "do it by hand, as `regrow runbook credentials` says"
        with_name = [{"Key": "Name", "Values": [document]}]
        if not ssm.list_documents(Filters=with_name)["DocumentIdentifiers"]:
            say(
                f"rights in the cluster: there is no document {document}, so they are yours to "
                f"apply: {by_hand}"
            )
            return None
        instances = control_planes(cluster, session.client("autoscaling"))
        instances = instances or [creators[0]["Value"]]
        failure = apply(ssm, document, instances, bundled(revoked), say)
    except (ClientError, ValueError) as error:
        failure = str(error)
    return f"{failure}; run this again, or {by_hand}" if failure else None


def groups_without_roles(cluster: str, ssm: Any) -> set[str]:
    """Return the groups of functions that use tokens now.

    Functions use tokens after a certificate has leaked. The leaked certificate must not get their
    rights.
    """
    names = {
        f"/regrow/{cluster}/kubeconfig/{identity}": group
        for identity, group in FUNCTION_GROUPS.items()
    }
    published = ssm.get_parameters(Names=list(names), WithDecryption=True)["Parameters"]
    return {
        names[parameter["Name"]]
        for parameter in published
        if way_of(json.loads(parameter["Value"])) == TOKEN
    }


def control_planes(cluster: str, autoscaling: Any) -> list[str]:
    """Return the control planes in service."""
    answer = autoscaling.describe_auto_scaling_groups(
        AutoScalingGroupNames=[f"regrow-{cluster}-control-plane"]
    )
    return [
        instance["InstanceId"]
        for group in answer["AutoScalingGroups"]
        for instance in group["Instances"]
        if instance["LifecycleState"] == "InService"
    ]


def apply(
    ssm: Any, document: str, instances: Iterable[str], manifests: str, say: Callable[[str], None]
) -> str | None:
    """Apply the manifests on one instance. Return None after success, else why it failed.

    Another instance is used only if the command did not run, because all use the same API.
    """
    failure = "there is no control plane"
    for instance in instances:
        try:
            invocation = run(ssm, document, instance, manifests)
        except ClientError as error:
            failure = f"{instance}: {error}"
            continue
        if invocation["Status"] == "Success":
            say(f"rights in the cluster: {summary(invocation['StandardOutputContent'])}")
            return None
        errors = invocation["StandardErrorContent"].strip()[-1000:]
        failure = f"{instance}: {invocation['StatusDetails']} {errors}".strip()
        if invocation["ResponseCode"] != _HAS_NOT_RUN:
            break
    return failure


def run(ssm: Any, document: str, instance: str, manifests: str) -> dict[str, Any]:
    """Run the document on an instance and return the result within a minute.

    Raises ClientError if the command cannot be sent.
    """
    answer = ssm.send_command(
        DocumentName=document,
        # After an update of the stack, the default version may still be an older one.
        DocumentVersion="$LATEST",
        InstanceIds=[instance],
        Parameters={"manifests": [manifests]},
        TimeoutSeconds=30,
    )
    command = {"CommandId": answer["Command"]["CommandId"], "InstanceId": instance}
    # If the command fails, the invocation has a better message than the waiter.
    with suppress(WaiterError):
        ssm.get_waiter("command_executed").wait(
            **command, WaiterConfig={"Delay": POLL_S, "MaxAttempts": POLLS}
        )
    invocation: dict[str, Any] = ssm.get_command_invocation(**command)
    return invocation


def bundled(revoked: Set[str] = frozenset()) -> str:
    """Return all objects as one List, compressed so that it fits into a command's parameter.

    The format is JSON, gzip, base64. A `revoked` group gets no rights. The ServiceAccounts that its
    functions use instead get them.
    """
    files = [*MANIFESTS, *OF_TOKENS] if revoked else MANIFESTS
    manifests: list[dict[str, Any]] = []
    for file in files:
        manifests += filter(None, yaml.safe_load_all(file.read_text()))
    kept = [manifest for manifest in manifests if not _binds(manifest, revoked)]
    text = json.dumps({"apiVersion": "v1", "kind": "List", "items": kept}, separators=(",", ":"))
    return base64.b64encode(gzip.compress(text.encode(), mtime=0)).decode()


def _binds(manifest: Mapping[str, Any], groups: Set[str]) -> bool:
    return any(subject["name"] in groups for subject in manifest.get("subjects", ()))


def summary(output: str) -> str:
    """Summarise kubectl's line for each object: `3 configured, 12 unchanged`."""
    results = Counter(line.rpartition(" ")[2] for line in output.splitlines() if line)
    return ", ".join(f"{count} {result}" for result, count in sorted(results.items()))
