"""Actions that several drills need. They use only the normal APIs of AWS and Kubernetes.

The context managers undo their change at the end.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from lab.cluster import Cluster, wait_for
from lab.paths import WorldError
from regrow.checks.findings import REPLICAS, WORKLOAD_APP
from regrow.checks.witness import SeenNode, Witness

WORKLOAD = Path(__file__).with_name("workload.yaml")
"""The manifest of the Deployment `web` and its disruption budget."""


ATTEMPTS = 5
"""How often `invoke_drill` sends a request. Each failed attempt has waited for a timeout."""


class RetryableFunctionError(WorldError):
    """A function has failed because a service did not answer. Another attempt may succeed."""


def prepare_workload(cluster: Cluster, witness: Witness) -> None:
    """Start the workload, and wait until every worker runs some of its pods.

    The workload is the Deployment `web` with its disruption budget. It stays after the drill.
    """
    cluster.kubectl("apply", "-f", str(WORKLOAD))
    wait_for("the workload's pods, Ready on every worker", lambda: _spread(cluster, witness))


def first_in_service(members: Mapping[str, str]) -> str:
    """Return the lowest instance ID among the machines that are in service.

    `members` has the lifecycle state of each machine. Raise ValueError if none is in service.
    """
    return min(machine for machine, state in members.items() if state == "InService")


def invoke(cluster: Cluster, function: str, request: dict[str, Any]) -> dict[str, Any]:
    """Invoke a deployed function and return its answer. Raise WorldError if the function fails.

    `function` is the short name without the cluster's prefix, such as `mint`.
    """
    payload = json.dumps(request).encode()
    functions = cluster.client("lambda")
    full_name = cluster.function(function)
    response = functions.invoke(FunctionName=full_name, Payload=payload)
    body = response["Payload"].read()
    answer: dict[str, Any] = json.loads(body)
    if "FunctionError" in response:
        message = answer.get("errorMessage", answer)
        is_retryable = answer.get("errorType") == "RetryableError"
        error_type = RetryableFunctionError if is_retryable else WorldError
        raise error_type(f"The {function} function says: {message}")
    return answer


def invoke_drill(cluster: Cluster, request: dict[str, Any]) -> dict[str, Any]:
    """Invoke the deployed function `drill`, and return its answer.

    The key `do` selects the action. Example: `{"do": "drill", "machine": "i-0abc"}` kills a worker.
    Before a kill, the function reads the whole cluster, which can time out on a busy host. So a
    request is sent up to `ATTEMPTS` times if a service does not answer.
    """
    for _ in range(ATTEMPTS - 1):
        try:
            return invoke(cluster, "drill", request)
        except RetryableFunctionError as error:
            print(f"{error} Trying again.", file=sys.stderr)
    return invoke(cluster, "drill", request)


def await_whole(
    cluster: Cluster,
    witness: Witness,
    *,
    without: str | None = None,
    within_s: float | None = None,
) -> None:
    """Wait until the workers' group is complete and Regrow has nothing left to do.

    Then all workers are in service with a Ready Node, no case is open and no machine is joining.
    `without` names a machine that must be gone. Raise WorldError after `within_s` seconds.
    """

    def is_complete() -> bool:
        """Read the group, the Nodes and Regrow's table, and return whether the wait is over."""
        members, desired = cluster.members()
        nodes = witness.nodes
        if without in members or without in nodes:
            return False
        all_in_service = set(members.values()) == {"InService"}
        if len(members) != desired or not all_in_service:
            return False
        for machine in members:
            if machine not in nodes or not _serves(nodes[machine]):
                return False
        if cluster.query("case"):
            return False
        return not _joins_open(cluster)

    state = f"a whole cluster without {without}" if without else "a whole cluster"
    wait_for(state, is_complete, within_s=within_s)


def _serves(node: SeenNode) -> bool:
    """Return whether the Node is Ready and has no cordon or other change of Regrow."""
    return node.ready and node.untouched


def _joins_open(cluster: Cluster) -> bool:
    """Return whether Regrow's table has a join record that has not ended."""
    joins = cluster.query("join")
    return any(item["state"]["S"] != "ended" for item in joins)


def event_rules(cluster: Cluster) -> list[str]:
    """Return all EventBridge rules that match events. The schedule of the sweep is not included."""
    rules = cluster.client("events").list_rules()["Rules"]
    return [rule["Name"] for rule in rules if rule.get("EventPattern")]


def all_rules(cluster: Cluster) -> list[str]:
    """Return all EventBridge rules, with the schedule of the sweep."""
    rules = cluster.client("events").list_rules()["Rules"]
    return [rule["Name"] for rule in rules]


@contextmanager
def rules_disabled(cluster: Cluster, rules: Sequence[str]) -> Iterator[None]:
    """Disable these EventBridge rules while the block runs.

    All of them are enabled at the end, even a rule that was disabled before.
    """
    events = cluster.client("events")
    for rule in rules:
        events.disable_rule(Name=rule)
    try:
        yield
    finally:
        for rule in rules:
            events.enable_rule(Name=rule)


@contextmanager
def suspended(cluster: Cluster, *processes: str) -> Iterator[None]:
    """Suspend these processes of the workers' Auto Scaling group while the block runs."""
    autoscaling = cluster.client("autoscaling")
    settings = {"AutoScalingGroupName": cluster.worker_group, "ScalingProcesses": list(processes)}
    autoscaling.suspend_processes(**settings)
    try:
        yield
    finally:
        autoscaling.resume_processes(**settings)


@contextmanager
def protected(cluster: Cluster, machines: Sequence[str]) -> Iterator[None]:
    """Protect these machines from scale-in while the block runs.

    A drill protects all workers but one, so that it knows which machine the group will terminate.
    At the end, only the machines that are still in the group lose their protection.
    """

    def protect(instances: list[str], *, protection: bool) -> None:
        cluster.client("autoscaling").set_instance_protection(
            AutoScalingGroupName=cluster.worker_group,
            InstanceIds=instances,
            ProtectedFromScaleIn=protection,
        )

    protect(list(machines), protection=True)
    try:
        yield
    finally:
        members, _ = cluster.members()
        remaining = [machine for machine in machines if machine in members]
        if remaining:
            protect(remaining, protection=False)


@contextmanager
def configured(
    cluster: Cluster, functions: Sequence[str], variables: dict[str, str]
) -> Iterator[None]:
    """Add environment variables to these functions while the block runs.

    `functions` has short names, such as `sweep`. The block begins when Lambda has applied all
    changes.
    """
    client = cluster.client("lambda")

    def variables_of(name: str) -> dict[str, str]:
        """Return the current environment variables of the function with this full name."""
        configuration = client.get_function_configuration(FunctionName=name)
        return dict(configuration["Environment"]["Variables"])

    def configure(name: str, environment: dict[str, str]) -> None:
        """Replace all variables of the function, and wait until the update has finished."""
        client.update_function_configuration(
            FunctionName=name, Environment={"Variables": environment}
        )
        client.get_waiter("function_updated_v2").wait(FunctionName=name)

    full_names = map(cluster.function, functions)
    before = {name: variables_of(name) for name in full_names}
    try:
        for name, environment in before.items():
            configure(name, {**environment, **variables})
        yield
    finally:
        for name, environment in before.items():
            configure(name, environment)


def set_capacity(cluster: Cluster, desired: int) -> None:
    """Set the desired capacity of the workers' group. Do not wait for the machines."""
    cluster.client("autoscaling").set_desired_capacity(
        AutoScalingGroupName=cluster.worker_group, DesiredCapacity=desired, HonorCooldown=False
    )


def terminate_in_group(cluster: Cluster, machine: str) -> None:
    """Let the Auto Scaling group terminate this machine and launch a replacement."""
    cluster.client("autoscaling").terminate_instance_in_auto_scaling_group(
        InstanceId=machine, ShouldDecrementDesiredCapacity=False
    )


@contextmanager
def template_changed(cluster: Cluster, changes: dict[str, Any]) -> Iterator[None]:
    """Change the launch template of new workers while the block runs.

    The template keeps the additional version.
    """
    before = launch_template(cluster)
    change_template(cluster, changes)
    try:
        yield
    finally:
        _use_template(cluster, before)


def launch_template(cluster: Cluster, group: str | None = None) -> dict[str, str]:
    """Return the ID and the version of a group's launch template, by default the workers'.

    The keys are `LaunchTemplateId` and `Version`, so the result can be passed to Auto Scaling.
    """
    template = cluster.group(group or cluster.worker_group)["LaunchTemplate"]
    return {key: template[key] for key in ("LaunchTemplateId", "Version")}


def change_template(cluster: Cluster, changes: dict[str, Any], group: str | None = None) -> None:
    """Make a version of a group's launch template with these changes, and use it.

    `changes` has the format of `LaunchTemplateData`. Example: `{"ImageId": "ami-0abc"}`.
    """
    template = launch_template(cluster, group)
    created = cluster.client("ec2").create_launch_template_version(
        LaunchTemplateId=template["LaunchTemplateId"],
        SourceVersion=template["Version"],
        LaunchTemplateData=changes,
    )
    version = created["LaunchTemplateVersion"]["VersionNumber"]
    _use_template(cluster, {**template, "Version": str(version)}, group)


def _use_template(cluster: Cluster, template: dict[str, str], group: str | None = None) -> None:
    """Let the group launch new machines from this version of a launch template."""
    cluster.client("autoscaling").update_auto_scaling_group(
        AutoScalingGroupName=group or cluster.worker_group, LaunchTemplate=template
    )


def _spread(cluster: Cluster, witness: Witness) -> bool:
    """Return whether all pods are Ready and every worker runs some of them.

    If a worker has none, restart the pods. After an earlier drill, all may be on one worker.
    """
    pods = [pod for pod in witness.pods.values() if pod.app == WORKLOAD_APP]
    all_ready = all(pod.ready for pod in pods)
    if len(pods) != REPLICAS or not all_ready:
        return False
    workers, _ = cluster.members()
    busy = {pod.node for pod in pods}
    idle = set(workers) - busy
    if idle:
        cluster.kubectl("rollout", "restart", "deployment/web")
        cluster.kubectl("rollout", "status", "deployment/web", "--timeout=300s")
    return not idle
