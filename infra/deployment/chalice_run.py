"""Runs chalice. If its local records differ from the AWS account, the account is right."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from botocore.exceptions import ClientError

from infra.deployment.chalice_project import FUNCTIONS, Project
from infra.deployment.daily_calls import call_daily, rule_name
from infra.deployment.errors import DeploymentError
from infra.deployment.patience import patiently

Say = Callable[[str], None]
GONE_WITHIN_S = 600.0
"""Lambda may take minutes to delete a queue mapping."""
LOOPS = "Allow"
"""The functions' `RecursiveLoop` setting. `allow_recursive_invocation` gives the reason."""
NO_LOOP_DETECTION = (
    "InvalidParameterValueException",
    "UnknownOperationException",
    "UnsupportedOperationException",
)
"""Lambda's error codes for a call that does not exist in a region."""
UNKNOWN_CALL = "Unable to determine service/operation name to be authorized"
"""Lambda may refuse such a call like a missing right, but with this message."""
SWEEP_IS_NOT_REPEATED = {"MaximumRetryAttempts": 0, "MaximumEventAgeInSeconds": 60}
"""The next sweep starts within a minute and checks everything again."""
LOGS_KEPT_DAYS = 180
"""The retention for each function's log group that has no retention yet."""
CHALICE = [sys.executable, "-c", "import sys; from chalice.cli import main; sys.exit(main())"]
"""Starts chalice with the Python that runs Regrow, so that it need not be on the PATH."""


def deploy(project: Project, session: Any, say: Say) -> None:
    """Correct chalice's records, and run `chalice deploy`."""
    repair_deployed_state(project, session, say)
    _chalice(project, "deploy", "--stage", project.stage, say=say)


def configure_functions(project: Project, session: Any, say: Say) -> None:
    """Set what chalice cannot configure. Every step can be repeated.

    - Each function may call itself through queues.
    - Lambda does not repeat a failed sweep.
    - A rule calls the rarely used functions once a day.
    - The logs expire, unless AWS refuses this call.
    """
    functions = session.client("lambda")
    arns = {}
    for arn in existing_functions(project, session):
        short_name = arn.rpartition("-")[2]
        arns[short_name] = arn
    # `verify` reports functions that are missing here.
    for arn in arns.values():
        allow_recursive_invocation(arn, functions, say)
    if "sweep" in arns:
        functions.put_function_event_invoke_config(
            FunctionName=arns["sweep"], **SWEEP_IS_NOT_REPEATED
        )
    call_daily(project, arns, session)
    # A login without rights to logs can still deploy.
    with suppress(ClientError):
        logs = session.client("logs")
        for function in FUNCTIONS:
            function_name = project.function_name(function.name)
            expire_logs(f"/aws/lambda/{function_name}", logs)


def allow_recursive_invocation(function: str, functions: Any, say: Say) -> None:
    """Allow a function to call itself through queues.

    Each pass orders the next pass of its machine through a queue. Lambda would stop this loop after
    about 16 passes (Lambda developer guide, "Use Lambda recursive loop detection"). A region
    without that detection refuses this call.
    """
    try:
        functions.put_function_recursion_config(FunctionName=function, RecursiveLoop=LOOPS)
    except ClientError as refusal:
        if not means_no_loop_detection(refusal):
            raise
        say(f"this region does not detect loops of {function}: {refusal}")


def means_no_loop_detection(refusal: ClientError) -> bool:
    """Return whether the region has no loop detection, so that there is nothing to configure."""
    error = refusal.response["Error"]
    if error["Code"] in NO_LOOP_DETECTION:
        return True
    return UNKNOWN_CALL in error["Message"]


def expire_logs(group: str, logs: Any) -> None:
    """Let a function's logs expire, unless the operator has set a retention.

    `group` is the name of the log group. It is created if it does not exist yet.
    """
    with suppress(logs.exceptions.ResourceAlreadyExistsException):
        logs.create_log_group(logGroupName=group)
    candidates = logs.describe_log_groups(logGroupNamePrefix=group)["logGroups"]
    for log_group in candidates:
        if log_group["logGroupName"] == group and "retentionInDays" not in log_group:
            logs.put_retention_policy(logGroupName=group, retentionInDays=LOGS_KEPT_DAYS)


def remove(project: Project, session: Any, say: Say) -> None:
    """Delete everything that chalice made for this stage.

    This also works if chalice has no record of it, or if something is already gone.
    """
    if project.state_file.exists() and project.configuration_file.exists():
        try:
            _chalice(project, "delete", "--stage", project.stage, say=say)
        except DeploymentError as problem:
            say(f"deleting the functions by their names, because {problem}")
        project.state_file.unlink(missing_ok=True)
    remove_by_name(project, session, say)


def deployed_state(project: Project) -> list[dict[str, Any]]:
    """Return the resources that chalice has recorded for this stage, or an empty list.

    Each has a `resource_type`, such as `lambda_function`, `sqs_event` or `cloudwatch_event`. The
    record is a local file, so the account may differ from it.
    """
    if not project.state_file.exists():
        return []
    record = json.loads(project.state_file.read_text())
    resources: list[dict[str, Any]] = record["resources"]
    return resources


def repair_deployed_state(project: Project, session: Any, say: Say) -> None:
    """Remove records of functions that are gone, and delete queue mappings without a record.

    chalice finds functions and rules by name. But it creates a mapping without a record a second
    time, and AWS refuses that. AWS also refuses it while the first mapping is being deleted.
    Messages wait in their queue for the seconds without a mapping.
    """
    functions = session.client("lambda")
    if deployed_state(project) and not existing_functions(project, session):
        say("deleting chalice's records, because this account does not have their functions")
        project.state_file.unlink()
    recorded = _recorded_mappings(project)
    for mapping in mappings(project, session):
        is_recorded = mapping["UUID"] in recorded
        if is_recorded and not _is_leaving(mapping):
            continue
        queue = mapping["EventSourceArn"]
        say(f"deleting the mapping of {queue}, which chalice will create again")
        delete_mapping(mapping, functions)
        wait_until_deleted(mapping["UUID"], functions)


def _recorded_mappings(project: Project) -> set[str]:
    """Return the UUIDs of the queue mappings that chalice has recorded for this stage."""
    uuids = set()
    for resource in deployed_state(project):
        if resource["resource_type"] == "sqs_event":
            uuids.add(resource["event_uuid"])
    return uuids


def delete_mapping(mapping: Mapping[str, Any], functions: Any) -> None:
    """Delete the mapping, as soon as Lambda has finished an earlier change of it.

    The mapping may still exist when this returns. `wait_until_deleted` waits for its end.
    """
    if not _is_leaving(mapping):
        uuid = mapping["UUID"]
        patiently(
            lambda: functions.delete_event_source_mapping(UUID=uuid), "ResourceInUseException"
        )


def _is_leaving(mapping: Mapping[str, Any]) -> bool:
    """Return whether Lambda is already deleting this queue mapping."""
    return mapping.get("State") == "Deleting"


def wait_until_deleted(mapping: str, functions: Any) -> None:
    """Wait until the mapping is gone, because AWS refuses a second mapping for the same queue.

    `mapping` is its UUID. Raises DeploymentError if it still exists after GONE_WITHIN_S.
    """
    deadline = time.monotonic() + GONE_WITHIN_S
    while time.monotonic() < deadline:
        try:
            functions.get_event_source_mapping(UUID=mapping)
        except functions.exceptions.ResourceNotFoundException:
            return
        time.sleep(0.5)
    raise DeploymentError(f"the queue mapping {mapping} is still being deleted; run this again")


def existing_functions(project: Project, session: Any) -> list[str]:
    """Return the ARNs of this stage's functions that exist in the account.

    Names must match exactly, because those of another cluster may begin with the same text.
    """
    functions = session.client("lambda")
    arns: list[str] = []
    for function in FUNCTIONS:
        name = project.function_name(function.name)
        try:
            configuration = functions.get_function_configuration(FunctionName=name)
        except functions.exceptions.ResourceNotFoundException:
            continue
        arns.append(configuration["FunctionArn"])
    return arns


def mappings(project: Project, session: Any) -> list[dict[str, Any]]:
    """Return the event source mappings of this stage's functions, as the account has them."""
    paginator = session.client("lambda").get_paginator("list_event_source_mappings")
    found: list[dict[str, Any]] = []
    for arn in existing_functions(project, session):
        for page in paginator.paginate(FunctionName=arn):
            found += page["EventSourceMappings"]
    return found


def remove_by_name(project: Project, session: Any, say: Say) -> None:
    """Delete the functions, their queue mappings and rules by name, without chalice's records."""
    functions = session.client("lambda")
    events = session.client("events")
    for mapping in mappings(project, session):
        delete_mapping(mapping, functions)
    for arn in existing_functions(project, session):
        say(f"deleting {arn}")
        delete_function(arn, functions)
    for function in FUNCTIONS:
        function_name = project.function_name(function.name)
        _delete_rule(f"{function_name}-event", events)
    _delete_rule(rule_name(project), events)


def delete_function(function: str, functions: Any) -> None:
    """Delete the function, as soon as Lambda has finished an earlier change of it."""
    patiently(lambda: functions.delete_function(FunctionName=function), "ResourceConflictException")


def _delete_rule(name: str, events: Any) -> None:
    """Delete the rule and its targets. It is not an error if it does not exist."""
    try:
        targets = events.list_targets_by_rule(Rule=name)["Targets"]
    except ClientError as refusal:
        if refusal.response["Error"]["Code"] == "ResourceNotFoundException":
            return
        raise
    if targets:
        target_ids = [target["Id"] for target in targets]
        events.remove_targets(Rule=name, Ids=target_ids)
    events.delete_rule(Name=name)


def _chalice(project: Project, *arguments: str, say: Say) -> None:
    """Run chalice in the project's folder, and report the lines that name a step.

    chalice runs as a separate process, which takes its AWS login from the environment variables. If
    it fails, raise DeploymentError with its last lines.
    """
    environment = {
        **os.environ,
        # The app builds the names of its queues from this value.
        "REGROW_CLUSTER": project.stage,
        "PYTHONUNBUFFERED": "1",
        # Byte code in the project would change the package's name.
        "PYTHONDONTWRITEBYTECODE": "1",
    }
    output: list[str] = []
    with subprocess.Popen(
        [*CHALICE, *arguments],
        cwd=project.directory,
        env=environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        stripped_lines = map(str.strip, process.stdout or ())
        for line in filter(None, stripped_lines):
            output.append(line)
            if line.startswith(("Creating", "Updating", "Reusing", "Subscribing", "Deleting")):
                say(f"chalice: {line}")
    if process.returncode:
        command = arguments[0]
        last_lines = " ".join(output[-6:])
        raise DeploymentError(f"chalice {command} ended with {process.returncode}: {last_lines}")
