"""The part of the Systems Manager API for commands, and for the machines that run them."""

from __future__ import annotations

import time
from collections.abc import Mapping
from datetime import UTC, datetime
from functools import partial
from typing import Any, cast
from urllib.parse import urlsplit

from moto.core.responses import ActionResult, EmptyResult
from moto.ec2.models import ec2_backends
from moto.ssm import urls as ssm_urls
from moto.ssm.models import ssm_backends
from moto.ssm.responses import SimpleSystemManagerResponse

from lab.cloud.access import calls, sessions
from lab.cloud.commands.documents import ACTION
from lab.cloud.commands.invocations import Command, Invocation, Status
from lab.cloud.commands.refusals import InvocationDoesNotExistError, NotKnownHereError
from lab.cloud.commands.run_command import RunCommandBackend
from lab.cloud.lag import delays_of_request
from lab.cloud.services import Services

DELIVERY_TIMEOUT_S = 3600
"""The delivery timeout if SendCommand does not give one."""
_MOST_OF_A_PLUGIN = 2500
"""How many characters of output ListCommandInvocations returns."""
_UNSUPPORTED = (
    "Targets",
    "OutputS3BucketName",
    "CloudWatchOutputConfig",
    "NotificationConfig",
    "AlarmConfiguration",
)
"""Parameters of SendCommand that the local AWS refuses."""
_INFORMATION_FILTERS = {"InstanceIds": "InstanceId", "PingStatus": "PingStatus"}
"""Filters of DescribeInstanceInformation, and the field that each filter compares."""


class CommandsResponse(SimpleSystemManagerResponse):
    """Read each request, call the backend, and return the answer in its documented form."""

    @property
    def _commands(self) -> RunCommandBackend:
        return cast(RunCommandBackend, self.ssm_backend)

    def send_command(self) -> ActionResult:
        self._refuse(_UNSUPPORTED)
        command = self._commands.send(
            document_name=self._get_param("DocumentName"),
            document_version=self._get_param("DocumentVersion"),
            instance_ids=self._get_param("InstanceIds", []),
            given=self._get_param("Parameters", {}),
            comment=self._get_param("Comment", ""),
            timeout_s=self._get_int_param("TimeoutSeconds") or DELIVERY_TIMEOUT_S,
        )
        return ActionResult({"Command": _described(command)})

    def list_commands(self) -> ActionResult:
        self._refuse(("Filters",))
        command_id = self._get_param("CommandId")
        instance_id = self._get_param("InstanceId")
        commands = self._commands.commands(command_id, instance_id)
        return ActionResult({"Commands": [_described(command) for command in commands]})

    def get_command_invocation(self) -> ActionResult:
        """GetCommandInvocation. A command that has never begun gets no end time."""
        command_id = self._get_param("CommandId")
        instance_id = self._get_param("InstanceId")
        command, invocation = self._commands.invocation(command_id, instance_id)
        age_s = time.time() - command.requested_at.replace(tzinfo=UTC).timestamp()
        if age_s < delays_of_request.get().invocation_lag_s:
            raise InvocationDoesNotExistError
        if self._get_param("PluginName") not in (None, command.document.step):
            raise InvocationDoesNotExistError
        ended_at = invocation.ended_at if invocation.started_at else None
        return ActionResult(
            {
                **_shared_fields(command, invocation),
                "PluginName": ACTION,
                "ResponseCode": invocation.response_code,
                "ExecutionStartDateTime": _text(invocation.started_at),
                "ExecutionElapsedTime": _elapsed(invocation),
                "ExecutionEndDateTime": _text(ended_at),
                "StandardOutputContent": invocation.output,
                "StandardOutputUrl": "",
                "StandardErrorContent": invocation.error,
                "StandardErrorUrl": "",
            }
        )

    def list_command_invocations(self) -> ActionResult:
        """ListCommandInvocations. The entries have the output only if `Details` is set."""
        self._refuse(("Filters",))
        instance_id = self._get_param("InstanceId")
        wants_details = bool(self._get_param("Details"))
        entries = []
        for command in self._commands.commands(self._get_param("CommandId"), instance_id):
            for invocation in command.invocations.values():
                if instance_id not in (None, invocation.instance_id):
                    continue
                entry = {
                    **_shared_fields(command, invocation),
                    "RequestedDateTime": command.requested_at,
                    "CommandPlugins": [_plugin(command, invocation)] if wants_details else [],
                }
                entries.append(entry)
        return ActionResult({"CommandInvocations": entries})

    def cancel_command(self) -> ActionResult:
        command_id = self._get_param("CommandId")
        instance_ids = self._get_param("InstanceIds", [])
        self._commands.cancel(command_id, instance_ids)
        return EmptyResult()

    def describe_instance_information(self) -> ActionResult:
        """DescribeInstanceInformation, by tags or with the filters in `_INFORMATION_FILTERS`."""
        self._refuse(("InstanceInformationFilterList",))
        filters = {entry["Key"]: entry["Values"] for entry in self._get_param("Filters", [])}
        by_tags = all(name.startswith("tag:") for name in filters)
        if not by_tags and (unknown := filters.keys() - _INFORMATION_FILTERS.keys()):
            raise NotKnownHereError(f"the filter {sorted(unknown)[0]}")
        ec2 = ec2_backends[self.current_account][self.region]

        def value(node: Mapping[str, Any], name: str) -> object:
            if by_tags:
                return ec2.tags[node["InstanceId"]].get(name.removeprefix("tag:"))
            return node[_INFORMATION_FILTERS[name]]

        nodes = [
            node
            for node in self._commands.nodes()
            if all(value(node, name) in values for name, values in filters.items())
        ]
        return ActionResult({"InstanceInformationList": nodes})

    def start_session(self) -> ActionResult:
        signed = calls.signature({"HTTP_AUTHORIZATION": self.headers["Authorization"]})
        is_role = signed is not None and signed.access_key.startswith(sessions.TEMPORARY)
        caller = sessions.principal(signed.access_key) if signed and is_role else None
        session = self._commands.start_session(
            instance_id=self._get_param("Target"),
            document_name=self._get_param("DocumentName", "SSM-SessionManagerRunShell"),
            given=self._get_param("Parameters", {}),
            owner=caller.context["aws:userid"][0] if caller else "root",
            host=str(urlsplit(self.uri).hostname),
        )
        return ActionResult(
            {"SessionId": session.id, "TokenValue": session.token, "StreamUrl": session.url}
        )

    def terminate_session(self) -> ActionResult:
        session_id = self._get_param("SessionId")
        if session := self._commands.sessions.get(session_id):
            session.end()
        return ActionResult({"SessionId": session_id})

    def _refuse(self, names: tuple[str, ...]) -> None:
        """Raise NotKnownHereError if the request has one of these unsupported parameters."""
        for name in names:
            if self._get_param(name):
                raise NotKnownHereError(f"{name} of {self._get_action()}")


def _described(command: Command) -> dict[str, Any]:
    """Return the command as SendCommand and ListCommands describe it."""
    # This comes first, because reading the status times out the invocations that are too late.
    status = command.status(time.monotonic())
    statuses = [invocation.status for invocation in command.invocations.values()]
    return {
        "CommandId": command.command_id,
        "DocumentName": command.document_name,
        "DocumentVersion": command.document_version,
        "Comment": command.comment,
        "Parameters": command.given,
        "InstanceIds": list(command.invocations),
        "RequestedDateTime": command.requested_at,
        "ExpiresAfter": command.expires_at,
        "Status": status.word,
        "StatusDetails": status.details,
        "TimeoutSeconds": command.timeout_s,
        "TargetCount": len(statuses),
        "CompletedCount": sum(status.final for status in statuses),
        "ErrorCount": sum(status.word == "Failed" for status in statuses),
        "DeliveryTimedOutCount": statuses.count(Status.DELIVERY_TIMED_OUT),
    }


def _shared_fields(command: Command, invocation: Invocation) -> dict[str, Any]:
    """Return the fields that GetCommandInvocation and ListCommandInvocations share."""
    status = invocation.current_status(time.monotonic())
    return {
        "CommandId": command.command_id,
        "InstanceId": invocation.instance_id,
        "Comment": command.comment,
        "DocumentName": command.document_name,
        "DocumentVersion": command.document_version,
        "Status": status.word,
        "StatusDetails": status.details,
    }


def _plugin(command: Command, invocation: Invocation) -> Mapping[str, Any]:
    """Return the entry of `CommandPlugins` for the document's only step."""
    return {
        "Name": command.document.step,
        "Status": invocation.status.word,
        "StatusDetails": invocation.status.details,
        "ResponseCode": invocation.response_code,
        "ResponseStartDateTime": invocation.started_at,
        "ResponseFinishDateTime": invocation.ended_at,
        "Output": invocation.output[:_MOST_OF_A_PLUGIN],
    }


def _elapsed(invocation: Invocation) -> str:
    """Return the duration in ISO 8601. It is empty before the command has begun."""
    if invocation.started_at is None:
        return ""
    until = invocation.ended_at or datetime.now(UTC).replace(tzinfo=None)
    elapsed_s = (until - invocation.started_at).total_seconds()
    return f"PT{elapsed_s:.3f}S"


def _text(moment: datetime | None) -> str:
    """Return a UTC time in ISO 8601 with milliseconds, or "" for None."""
    return "" if moment is None else moment.isoformat(timespec="milliseconds") + "Z"


def install(services: Services) -> None:
    """Install this Systems Manager in moto. Call this before the first backend is created."""
    ssm_backends.backend = partial(RunCommandBackend, services)
    ssm_urls.url_paths["{0}/$"] = CommandsResponse.dispatch
