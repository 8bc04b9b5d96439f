"""The command's one client of Run Command."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from botocore.exceptions import ClientError

from functions.domain.machine.known_lines import without_secrets
from functions.domain.objects.printable import printable_lines
from regrow.aws.waiting import GaveUpError, wait_for
from regrow.basics.progress import Say, say_plainly

SHELL = "AWS-RunShellScript"
_HAS_NOT_RUN = -1
"""The `ResponseCode` of GetCommandInvocation for a command that has not run."""
_UNFINISHED = ("Pending", "InProgress", "Delayed", "Cancelling")

Invocation = dict[str, Any]
"""The answer of GetCommandInvocation."""


def run(
    ssm: Any, document: str, instance: str, values: Mapping[str, str], within_s: float = 60
) -> Invocation:
    """The caller must check the `Status`, because the command may have failed or may still run.

    Raises ClientError if the command cannot be sent.
    """
    return result(ssm, send(ssm, document, instance, values), instance, within_s)


def send(
    ssm: Any, document: str, instance: str, values: Mapping[str, str], delivery_s: int = 30
) -> str:
    """Return the command's id."""
    answer = ssm.send_command(
        DocumentName=document,
        # After an update of the stack, the default version may still be an older one.
        **({} if document == SHELL else {"DocumentVersion": "$LATEST"}),
        InstanceIds=[instance],
        Parameters={name: [value] for name, value in values.items()},
        TimeoutSeconds=delivery_s,
    )
    return str(answer["Command"]["CommandId"])


def result(
    ssm: Any, command_id: str, instance: str, within_s: float, say: Say = say_plainly
) -> Invocation:
    """Wait for the command's end. After `within_s`, return the last that was known about it."""
    known: Invocation = {
        "Status": "Pending",
        "StatusDetails": "unknown to Systems Manager",
        "ResponseCode": _HAS_NOT_RUN,
        "StandardOutputContent": "",
        "StandardErrorContent": "",
    }

    def ended() -> Invocation | None:
        try:
            known.update(ssm.get_command_invocation(CommandId=command_id, InstanceId=instance))
        except ClientError as error:
            # Run Command is eventually consistent.
            if error.response["Error"]["Code"] != "InvocationDoesNotExist":
                raise
        return None if known["Status"] in _UNFINISHED else known

    with suppress(GaveUpError):
        wait_for(f"a command on {instance}", ended, say, within_s, longest_pause_s=2.0)
    return known


def has_run(invocation: Mapping[str, Any]) -> bool:
    return bool(invocation["ResponseCode"] != _HAS_NOT_RUN)


def failure_of(instance: str, invocation: Mapping[str, Any]) -> str:
    """Describe a command without success: the instance, the status and the end of its errors."""
    return f"{instance}: {invocation['StatusDetails']} {errors_of(invocation)}".strip()


def errors_of(invocation: Mapping[str, Any]) -> str:
    """Return the end of a command's standard error, without secrets."""
    return printable_lines(without_secrets(invocation["StandardErrorContent"].strip())[-1000:])
