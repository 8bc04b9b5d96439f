"""Run one of a cluster's SSM documents on a machine, and wait for the result."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from botocore.exceptions import WaiterError

from functions.domain.printable import printable_lines

POLL_S = 1
POLLS = 60
_HAS_NOT_RUN = -1
"""The `ResponseCode` of GetCommandInvocation for a command that has not run."""


def run(
    ssm: Any, document: str, instance: str, values: Mapping[str, str], polls: int = POLLS
) -> dict[str, Any]:
    """Run the document on an instance and return the result within about `polls` seconds.

    The result is the answer of GetCommandInvocation. The caller must check its `Status`, because
    the command may have failed or may still run. Raises ClientError if the command cannot be sent.
    """
    answer = ssm.send_command(
        DocumentName=document,
        # After an update of the stack, the default version may still be an older one.
        DocumentVersion="$LATEST",
        InstanceIds=[instance],
        Parameters={name: [value] for name, value in values.items()},
        TimeoutSeconds=30,
    )
    command_id = answer["Command"]["CommandId"]
    command = {"CommandId": command_id, "InstanceId": instance}
    # If the command fails, the invocation has a better message than the waiter.
    with suppress(WaiterError):
        waiter = ssm.get_waiter("command_executed")
        polling = {"Delay": POLL_S, "MaxAttempts": polls}
        waiter.wait(**command, WaiterConfig=polling)
    invocation: dict[str, Any] = ssm.get_command_invocation(**command)
    return invocation


def has_run(invocation: Mapping[str, Any]) -> bool:
    return bool(invocation["ResponseCode"] != _HAS_NOT_RUN)


def failure_of(instance: str, invocation: Mapping[str, Any]) -> str:
    """Describe a command without success: the instance, the status and the end of its errors."""
    error_output = invocation["StandardErrorContent"].strip()
    errors = printable_lines(error_output[-1000:])
    status = invocation["StatusDetails"]
    return f"{instance}: {status} {errors}".strip()
