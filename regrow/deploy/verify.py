"""Checks that the account has what was deployed. This only reads, and invokes no function."""

from __future__ import annotations

import base64
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from functions.domain.objects.printable import command_line
from regrow.aws import names
from regrow.basics.changes import old_and_new
from regrow.basics.errors import DeploymentError
from regrow.deploy.chalice_run import LOOPS, deployed_state, recursive_loops
from regrow.deploy.configuring import await_active
from regrow.deploy.function_configuration import Configuration
from regrow.deploy.packaging.chalice_project import FUNCTIONS, Project
from regrow.deploy.packaging.package import Package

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

    `wakes` says what invokes it: a queue, a schedule or a rule. It is `by hand` if chalice has
    recorded no such trigger.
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
    DeploymentError names what is wrong. chalice's record must be fresh from `rebuild_record`.

    `package` is the build that should be running. The result has the order of FUNCTIONS.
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
        configuration = await_active(functions, arn)
        if configuration["CodeSha256"] != digest:
            raise DeploymentError(f"{arn} does not run the package that was built; deploy again")
        wanted = Configuration.in_stage(project.configured(), function.name)
        different = old_and_new(Configuration.of(configuration).as_texts(), wanted.as_texts())
        if recursive_loops(arn, functions) != LOOPS:
            different.append("recursive loops")
        if different:
            aspects = ", ".join(different)
            raise DeploymentError(f"{arn} is not as configured ({aspects}); deploy again")
        if (function.queue or function.is_scheduled) and arn not in wakes:
            raise DeploymentError(f"nothing invokes {arn}; deploy again")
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
            wakes[arn].append(
                events.describe_rule(Name=resource["rule_name"])["ScheduleExpression"]
            )
    return wakes


def _function_arn(resources: Sequence[_Record], name: str) -> str:
    """Return the ARN that chalice has recorded for a short name, or raise DeploymentError."""
    for resource in resources:
        is_function = resource["resource_type"] == "lambda_function"
        if is_function and resource["name"] == name:
            arn: str = resource["lambda_arn"]
            return arn
    raise DeploymentError(f"the function {name} is missing; deploy again")


def _mapping(functions: Any, resource: _Record) -> str:
    """Return `queue NAME`. Raise DeploymentError if the mapping is not enabled, or about to be."""
    mapping = functions.get_event_source_mapping(UUID=resource["event_uuid"])
    queue = resource["queue_arn"]
    state = mapping.get("State")
    if state not in ("Enabled", "Creating", "Enabling", "Updating"):
        enable = command_line(
            *("aws", "lambda", "update-event-source-mapping", "--enabled"),
            *("--uuid", resource["event_uuid"], "--region", functions.meta.region_name),
        )
        raise DeploymentError(f"the mapping of {queue} is {state}; to enable it, run: {enable}")
    return f"queue {resource['queue']}"


def _event_rule(events: Any, cluster: str) -> None:
    """Check that the event rule is enabled, because Regrow receives no events without it.

    The rule `regrow-CLUSTER-events` belongs to the remediator's stack, so chalice has no record of
    it. Raises DeploymentError if the rule is missing or disabled.
    """
    name = names.resource(cluster, "events")
    try:
        rule = events.describe_rule(Name=name)
    except events.exceptions.ResourceNotFoundException as error:
        raise DeploymentError(
            f"there is no rule {name}; deploy the remediator's stack again"
        ) from error
    state = rule["State"]
    if state != "ENABLED":
        options = ("--name", name, "--region", events.meta.region_name)
        raise DeploymentError(
            f"rule {name} is {state}, so Regrow receives no events. To enable it, run: "
            f"{command_line('aws', 'events', 'enable-rule', *options)}"
        )
