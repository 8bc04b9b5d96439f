"""Runs chalice. Its local record is rebuilt from the account, so any computer can deploy."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from botocore.exceptions import ClientError
from botocore.session import Session

from regrow.aws.waiting import patiently, wait_for
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say
from regrow.deploy.configuring import await_active
from regrow.deploy.daily_calls import rule_name, targets_of
from regrow.deploy.packaging.chalice_project import APP_NAME, FUNCTIONS, Project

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
_MAIN = """
import signal, sys
for ending in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
    signal.signal(ending, signal.SIG_IGN)
from chalice.cli import main
sys.exit(main())
"""
CHALICE = [sys.executable, "-c", _MAIN]
"""Starts chalice with the Python that runs Regrow, so that it need not be on the PATH.

It ignores signals, because it sends a function's code and configuration in two calls. It prints a
line before each function, so it stops there once nobody reads its output.
"""
_WAITER_GAVE_UP = "Max attempts exceeded"
_STEPS = {
    "Creating lambda function:": "creating function",
    "Updating lambda function:": "updating function",
    "Subscribing": "subscribing",
}
"""The lines of chalice that are progress, by their beginnings, each with Regrow's words."""


def deploy(project: Project, session: Any, say: Say) -> None:
    """Run `chalice deploy`. Queue mappings stay, so that healing goes on meanwhile."""
    await_leaving_mappings(project, session, say)
    configured = project.configured()["lambda_functions"].values()
    is_in_vpc = any("subnet_ids" in function for function in configured)
    if is_in_vpc and len(existing_functions(project, session)) < len(FUNCTIONS):
        say("Lambda needs several minutes to connect the first function to a VPC")

    def run() -> None:
        rebuild_record(project, session)
        _chalice(project, "deploy", "--stage", project.stage, session=session, say=say)

    despite_pending(
        run, lambda: existing_functions(project, session), session.client("lambda"), say
    )
    deployed = {resource["name"] for resource in deployed_state(project)}
    for function in FUNCTIONS:
        if function.name not in deployed:
            raise DeploymentError(
                f"chalice deployed no function {function.name}; does app.py declare it?"
            )


def despite_pending(
    run: Callable[[], None], existing: Callable[[], list[str]], functions: Any, say: Say
) -> None:
    """Call `run` again after each function for which it has not waited long enough.

    chalice gives up after five minutes. `existing` returns the ARNs of the functions.
    """
    for _ in FUNCTIONS:
        try:
            return run()
        except DeploymentError as failure:
            pending = [arn for arn in existing() if _is_pending(arn, functions)]
            if not pending and _WAITER_GAVE_UP not in str(failure):
                raise
        for arn in pending:
            say(f"{arn.rpartition(':')[2]} is still pending: waiting")
            await_active(functions, arn)
    return run()


def _is_pending(function: str, functions: Any) -> bool:
    found: dict[str, object] = functions.get_function_configuration(FunctionName=function)
    return found.get("State") == "Pending" or found.get("LastUpdateStatus") == "InProgress"


def await_leaving_mappings(project: Project, session: Any, say: Say) -> None:
    for mapping in filter(_is_leaving, mappings(project, session)):
        say(f"waiting until Lambda has deleted the mapping of {mapping['EventSourceArn']}")
        wait_until_deleted(mapping["UUID"], session.client("lambda"))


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


def recursive_loops(function: str, functions: Any) -> str:
    """Return the function's setting `RecursiveLoop`, which is LOOPS if it may call itself.

    In a region without loop detection, the result is always LOOPS.
    """
    try:
        answer = functions.get_function_recursion_config(FunctionName=function)
        return str(answer["RecursiveLoop"])
    except ClientError as refusal:
        if means_no_loop_detection(refusal):
            return LOOPS
        raise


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


def rebuild_record(project: Project, session: Any) -> None:
    """Write chalice's record from what the account has.

    chalice finds functions and rules by name. But it creates a queue mapping without a record a
    second time, and AWS refuses that.
    """
    record = {"resources": _resources(project, session), "schema_version": "2.0", "backend": "api"}
    project.state_file.parent.mkdir(parents=True, exist_ok=True)
    project.state_file.write_text(json.dumps(record, indent=2))


def without_trigger(project: Project, session: Any) -> set[str]:
    """Return the short names of the functions that lack their queue mapping or their schedule."""
    present = {resource["name"] for resource in _resources(project, session)}
    triggers = {f"{one.name}-sqs-event-source": one.name for one in FUNCTIONS if one.queue}
    triggers |= {f"{one.name}-event": one.name for one in FUNCTIONS if one.is_scheduled}
    return {function for trigger, function in triggers.items() if trigger not in present}


def _resources(project: Project, session: Any) -> list[dict[str, Any]]:
    """Return the functions and their triggers in the account, in the form of chalice's record."""
    arns = {arn.rpartition("-")[2]: arn for arn in existing_functions(project, session)}
    by_ends = {
        (mapping["FunctionArn"], mapping["EventSourceArn"].rpartition(":")[2]): mapping
        for mapping in mappings(project, session)
        if not _is_leaving(mapping)
    }
    resources = []
    for function in FUNCTIONS:
        name, arn = function.name, arns.get(function.name)
        if arn is None:
            continue
        resources.append({"name": name, "resource_type": "lambda_function", "lambda_arn": arn})
        queue = f"{APP_NAME}-{project.stage}-{function.queue}"
        if mapping := by_ends.get((arn, queue)):
            resources.append(
                {
                    "name": f"{name}-sqs-event-source",
                    "resource_type": "sqs_event",
                    "queue_arn": mapping["EventSourceArn"],
                    "event_uuid": mapping["UUID"],
                    "queue": queue,
                    "lambda_arn": arn,
                }
            )
        rule = f"{project.function_name(name)}-event"
        if function.is_scheduled and _invokes(rule, arn, session):
            resources.append(
                {"name": f"{name}-event", "resource_type": "cloudwatch_event", "rule_name": rule}
            )
    return resources


def _invokes(rule: str, function_arn: str, session: Any) -> bool:
    """Return whether the rule invokes the function, and is allowed to."""
    targets = targets_of(rule, session.client("events"))
    if all(target["Arn"] != function_arn for target in targets):
        return False
    functions = session.client("lambda")
    try:
        return f':rule/{rule}"' in functions.get_policy(FunctionName=function_arn)["Policy"]
    except functions.exceptions.ResourceNotFoundException:
        return False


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

    def gone() -> bool | None:
        try:
            functions.get_event_source_mapping(UUID=mapping)
        except functions.exceptions.ResourceNotFoundException:
            return True
        return None

    wait_for(f"the deletion of the queue mapping {mapping}", gone, within_s=GONE_WITHIN_S)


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


def remove(project: Project, session: Any, say: Say) -> None:
    """Delete the functions, their queue mappings and rules. Some may already be gone."""
    project.state_file.unlink(missing_ok=True)
    functions = session.client("lambda")
    events = session.client("events")
    for mapping in mappings(project, session):
        delete_mapping(mapping, functions)
    for arn in existing_functions(project, session):
        say(f"deleting function {arn.rpartition(':')[2]}")
        delete_function(arn, functions)
    for function in FUNCTIONS:
        function_name = project.function_name(function.name)
        _delete_rule(f"{function_name}-event", events)
    _delete_rule(rule_name(project.stage), events)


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


def credentials_after_mfa(session: Any) -> dict[str, str]:
    """Return the variables that keep a child process from asking for another MFA code.

    Without MFA there are none, because a process that assumes the role itself can also renew it.
    """
    credentials = session.get_credentials()
    if credentials is None or credentials.method != "assume-role":
        return {}
    if "mfa_serial" not in Session(profile=session.profile_name).get_scoped_config():
        return {}
    frozen = credentials.get_frozen_credentials()
    return {
        "AWS_ACCESS_KEY_ID": frozen.access_key,
        "AWS_SECRET_ACCESS_KEY": frozen.secret_key,
        "AWS_SESSION_TOKEN": frozen.token,
    }


def _chalice(project: Project, *arguments: str, session: Any, say: Say) -> None:
    """Run chalice in the project's folder, and report the lines that name a step.

    chalice runs as a separate process, which takes its AWS login from the environment variables. If
    it fails, raise DeploymentError with its reason.
    """
    environment = {
        **os.environ,
        **credentials_after_mfa(session),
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
        assert process.stdout  # noqa: S101
        try:
            for printed in process.stdout:
                output.append(printed)
                _say_step(printed.strip(), say)
        except KeyboardInterrupt:
            process.stdout.close()
            say("waiting until chalice has finished the function that it has begun")
            process.wait()
            raise
    if process.returncode:
        command = arguments[0]
        reason = failure_in(output)
        raise DeploymentError(
            f"chalice {command} exited with status {process.returncode}: {reason}"
        )


def _say_step(line: str, say: Say) -> None:
    for beginning, words in _STEPS.items():
        if line.startswith(beginning):
            say(words + line.removeprefix(beginning))


def failure_in(output: Sequence[str]) -> str:
    """Return the error after the last frame of chalice's traceback, or else its last lines."""
    *before_frames, rest = re.split(r'(?m)^  File ".*\n(?:    .*\n)*', "".join(output))
    lines = [line.strip() for line in rest.splitlines() if line.strip()]
    text = " ".join(lines if before_frames else lines[-6:])
    return text.removeprefix("chalice.deploy.deployer.ChaliceDeploymentError: ERROR - ")
