"""Checks that the account has what was deployed. This only reads, and invokes no function."""

from __future__ import annotations

import base64
import time
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from botocore.exceptions import ClientError

from infra.deployment.chalice_project import FUNCTIONS, Project
from infra.deployment.chalice_run import LOOPS, deployed_state, means_no_loop_detection
from infra.deployment.errors import DeploymentError
from infra.deployment.package import Package

WAIT_S = 120.0
"""How long `verify` waits for each function to become active and to finish its update."""

_Record = Mapping[str, Any]
"""A resource that chalice has deployed, as an entry of `deployed_state`.

Its `resource_type` says which other keys it has. This module reads three types:

- `lambda_function`: `name` and `lambda_arn`
- `sqs_event`, a queue mapping: `event_uuid`, `queue`, `queue_arn` and `lambda_arn`
- `cloudwatch_event`, a rule: `rule_name`, and as `name` the function's name with `-event`
"""


@dataclass(frozen=True)
class Deployed:
    """One function in the account.

    `wakes` says what invokes it: a queue, a schedule or a rule. It is `("by hand",)` if chalice has
    recorded no such trigger.

    `--output json` prints the names of these fields, so they must not change.
    """

    name: str
    arn: str
    runtime: str
    memory_mib: int
    timeout_s: int
    wakes: tuple[str, ...]


def verify(project: Project, package: Package, session: Any) -> list[Deployed]:
    """Check all functions, queue mappings and rules, and return the functions.

    Every function must be active, be configured as wanted and run exactly this package. Otherwise a
    DeploymentError names what is wrong. chalice's record says which resources to check. If a
    recorded resource is gone, the ClientError of AWS passes through.

    `package` is the build that should be running. The result has the order of FUNCTIONS. Each
    function may take up to WAIT_S to become active.
    """
    functions = session.client("lambda")
    events = session.client("events")
    resources = deployed_state(project)
    wakes = _wakes(resources, functions, events)
    _event_rule(events, project.stage)
    digest = _code_digest(package)
    deployed = []
    for function in FUNCTIONS:
        arn = _function_arn(resources, function.name)
        configuration = _active(functions, arn)
        if configuration["CodeSha256"] != digest:
            raise DeploymentError(f"{arn} does not run the package that was built; deploy again")
        different = _differences(configuration, project.configured(), function.name)
        if recursive_loops(arn, functions) != LOOPS:
            different.append("recursive loops")
        if different:
            aspects = ", ".join(different)
            raise DeploymentError(f"{arn} is not as configured ({aspects}); deploy again")
        triggers = wakes.get(arn, ["by hand"])
        deployed.append(
            Deployed(
                name=configuration["FunctionName"],
                arn=arn,
                runtime=configuration["Runtime"],
                memory_mib=configuration["MemorySize"],
                timeout_s=configuration["Timeout"],
                wakes=tuple(sorted(triggers)),
            )
        )
    return deployed


def _code_digest(package: Package) -> str:
    """Return the package's digest as Lambda reports it: in base64, not in hexadecimal."""
    raw_digest = bytes.fromhex(package.sha256)
    return base64.b64encode(raw_digest).decode()


def _wakes(resources: Sequence[_Record], functions: Any, events: Any) -> Mapping[str, list[str]]:
    """Check queue mappings and rules, and return what invokes each function, by its ARN.

    `resources` are chalice's records. A function without a mapping or a rule has no entry.
    """
    wakes = defaultdict(list)
    for resource in resources:
        if resource["resource_type"] == "sqs_event":
            arn = resource["lambda_arn"]
            queue = _mapping(functions, resource)
            wakes[arn].append(queue)
        if resource["resource_type"] == "cloudwatch_event":
            function = resource["name"].removesuffix("-event")
            arn = _function_arn(resources, function)
            rule = _rule(events, resource, arn)
            wakes[arn].append(rule)
    return wakes


def verified_or_none(project: Project, package: Package, session: Any) -> list[Deployed] | None:
    """Return the result of `verify` if a deployment would change nothing, else None.

    A call that AWS refuses also gives None. The caller then deploys, and a lasting error shows
    there.
    """
    try:
        return verify(project, package, session)
    except (DeploymentError, ClientError):
        return None


def _differences(deployed: Mapping[str, Any], stage: Mapping[str, Any], function: str) -> list[str]:
    """Return where a function differs from its configuration, such as `["memory", "subnets"]`.

    `deployed` is Lambda's description of the function. `stage` is the result of
    `Project.configured`, and `function` is a short name in it. The order of subnets and of security
    groups does not matter.
    """
    wanted = stage["lambda_functions"][function]
    network = deployed.get("VpcConfig", {})
    environment = deployed.get("Environment", {})
    variables = environment.get("Variables", {})
    subnets = sorted(network.get("SubnetIds", []))
    security_groups = sorted(network.get("SecurityGroupIds", []))
    wanted_subnets = sorted(wanted.get("subnet_ids", []))
    wanted_security_groups = sorted(wanted.get("security_group_ids", []))
    pairs = {
        "role": (deployed["Role"], wanted["iam_role_arn"]),
        "memory": (deployed["MemorySize"], wanted["lambda_memory_size"]),
        "timeout": (deployed["Timeout"], wanted["lambda_timeout"]),
        "environment": (variables, stage["environment_variables"]),
        "subnets": (subnets, wanted_subnets),
        "security groups": (security_groups, wanted_security_groups),
    }
    different = []
    for aspect, (current, expected) in pairs.items():
        if current != expected:
            different.append(aspect)
    return different


def recursive_loops(arn: str, functions: Any) -> str:
    """Return the function's setting `RecursiveLoop`, which is LOOPS if it may call itself.

    In a region without loop detection, the result is always LOOPS.
    """
    try:
        answer = functions.get_function_recursion_config(FunctionName=arn)
        return str(answer["RecursiveLoop"])
    except ClientError as refusal:
        if means_no_loop_detection(refusal):
            return LOOPS
        raise


def _function_arn(resources: Sequence[_Record], name: str) -> str:
    """Return the ARN that chalice has recorded for a short name, or raise DeploymentError."""
    for resource in resources:
        is_function = resource["resource_type"] == "lambda_function"
        if is_function and resource["name"] == name:
            arn: str = resource["lambda_arn"]
            return arn
    raise DeploymentError(f"chalice deployed no function {name}; does app.py declare it?")


def _active(functions: Any, arn: str) -> Mapping[str, Any]:
    """Return the function's configuration as soon as the function is active and updated.

    Raises DeploymentError if the function or its update has failed, or after WAIT_S.
    """
    deadline = time.monotonic() + WAIT_S
    while True:
        found: Mapping[str, Any] = functions.get_function_configuration(FunctionName=arn)
        state = found.get("State", "Active")
        update = found.get("LastUpdateStatus", "Successful")
        # Lambda deactivates functions that were not called for weeks.
        if state in ("Active", "Inactive") and update == "Successful":
            return found
        has_failed = "Failed" in (state, update)
        if has_failed or time.monotonic() >= deadline:
            explanation = _reason_of(found)
            raise DeploymentError(f"{arn} is {state}, its update {update}: {explanation}")
        time.sleep(1.0)


def _reason_of(configuration: Mapping[str, Any]) -> str:
    """Return Lambda's reason for the status of a function's update, or else for its state."""
    for field in ("LastUpdateStatusReason", "StateReason"):
        if reason := configuration.get(field):
            return str(reason)
    return "no reason given"


def _mapping(functions: Any, resource: _Record) -> str:
    """Check a queue mapping that chalice has recorded, and return `queue NAME`.

    Raises DeploymentError if it connects another queue or function. The mapping must also be
    enabled, or be in the middle of its creation, enabling or update.
    """
    mapping = functions.get_event_source_mapping(UUID=resource["event_uuid"])
    queue = resource["queue_arn"]
    function = mapping["FunctionArn"]
    actual_ends = (function, mapping["EventSourceArn"])
    recorded_ends = (resource["lambda_arn"], queue)
    if actual_ends != recorded_ends:
        raise DeploymentError(f"the mapping of {queue} has another queue or function: {function}")
    state = mapping.get("State")
    if state not in ("Enabled", "Creating", "Enabling", "Updating"):
        raise DeploymentError(f"the mapping of {queue} is {state}; enable it")
    return f"queue {resource['queue']}"


def _event_rule(events: Any, cluster: str) -> None:
    """Check that the event rule is enabled, because Regrow receives no events without it.

    The rule `regrow-CLUSTER-events` belongs to the remediator's stack, so chalice has no record of
    it. Raises DeploymentError if the rule is missing or disabled.
    """
    name = f"regrow-{cluster}-events"
    try:
        rule = events.describe_rule(Name=name)
    except events.exceptions.ResourceNotFoundException as error:
        raise DeploymentError(
            f"there is no rule {name}; deploy the remediator's stack again"
        ) from error
    state = rule["State"]
    if state != "ENABLED":
        raise DeploymentError(
            f"rule {name} is {state}; enable it, because Regrow receives no events without it"
        )


def _rule(events: Any, resource: _Record, function_arn: str) -> str:
    """Check a rule that chalice has recorded, and return its schedule, or else `rule NAME`.

    Raises DeploymentError unless the rule is enabled and has the function as a target.
    """
    name = resource["rule_name"]
    rule = events.describe_rule(Name=name)
    state = rule["State"]
    if state != "ENABLED":
        raise DeploymentError(f"rule {name} is {state}; enable it, so that its function runs")
    targets = events.list_targets_by_rule(Rule=name)["Targets"]
    target_arns = [target["Arn"] for target in targets]
    if function_arn not in target_arns:
        raise DeploymentError(f"rule {name} does not lead to {function_arn}")
    return rule.get("ScheduleExpression") or f"rule {name}"
