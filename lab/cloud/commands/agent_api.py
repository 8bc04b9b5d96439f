"""The calls of the SSM Agent that no SDK has: register, get messages, acknowledge and reply.

Each call is about the machine whose credentials have signed it.
"""

from __future__ import annotations

import io
import json
import logging
from collections.abc import Callable, Iterable
from http import HTTPStatus
from typing import Any, cast

from moto.ssm.models import ssm_backends

from lab.cloud.access import calls, sessions
from lab.cloud.commands.run_command import RunCommandBackend
from lab.cloud.extension import ACCOUNT

log = logging.getLogger(__name__)

Application = Callable[[dict[str, Any], Any], Iterable[bytes]]

LONG_POLL_S = 20.0
VISIBILITY_S = 10.0
"""The visibility timeout of a message if GetMessages does not give one."""
_SOURCE = "ec2:sourceinstancearn"


class RefusedError(Exception):
    """The request is refused. `code` is AWS's error code."""

    def __init__(self, code: str, text: str) -> None:
        super().__init__(text)
        self.code = code


class AgentApi:
    """A WSGI application that answers agents, and passes on every other request."""

    def __init__(self, inner: Application) -> None:
        self._inner = inner

    def __call__(self, environ: dict[str, Any], start_response: Any) -> Iterable[bytes]:
        signed = calls.signature(environ)
        operation = calls.agents_operation(environ, signed) if signed else None
        if signed is None or operation is None:
            return self._inner(environ, start_response)
        status = HTTPStatus.OK
        try:
            instance_id = _instance_of(signed.access_key)
            answer = _answer(operation, instance_id, signed.region, environ)
        except RefusedError as error:
            log.info("%s was refused: %s: %s", operation, error.code, error)
            status = HTTPStatus.BAD_REQUEST
            answer = {"__type": error.code, "message": str(error)}
        body = json.dumps(answer).encode()
        headers = [
            ("Content-Type", "application/x-amz-json-1.1"),
            ("Content-Length", str(len(body))),
        ]
        start_response(f"{status.value} {status.phrase}", headers)
        return [body]


def _answer(
    operation: str, instance_id: str, region: str, environ: dict[str, Any]
) -> dict[str, Any]:
    """Run one operation of an agent, and return the body of the answer.

    `instance_id` is the machine that has signed the request. Raise RefusedError if the request
    names another machine, an unknown operation or a message that is no longer valid.
    """
    backend = cast(RunCommandBackend, ssm_backends[ACCOUNT][region])
    params = _params(environ)
    addressed_id = params.get("InstanceId") or params.get("Destination") or instance_id
    if addressed_id != instance_id:
        raise RefusedError(
            "AccessDeniedException", f"{instance_id} speaks for itself, not for {addressed_id}."
        )
    if operation == "UpdateInstanceInformation":
        backend.register(instance_id, params)
        return {}
    if operation == "GetMessages":
        visibility_s = float(params.get("VisibilityTimeoutInSeconds", VISIBILITY_S))
        message = backend.next_message(instance_id, visibility_s, LONG_POLL_S)
        return {
            "Destination": instance_id,
            "MessagesRequestId": params.get("MessagesRequestId"),
            "Messages": [] if message is None else [message],
        }
    message_id = str(params.get("MessageId"))
    if operation == "AcknowledgeMessage":
        valid = backend.acknowledge(instance_id, message_id)
    elif operation == "SendReply":
        payload = str(params.get("Payload"))
        valid = _reply(backend, instance_id, message_id, payload)
    else:
        raise RefusedError(
            "UnknownOperationException", f"The local AWS does not know ec2messages:{operation}."
        )
    if not valid:
        raise RefusedError(
            "InvalidMessageException", f"{message_id} is not to be handled any more."
        )
    return {}


def _reply(backend: RunCommandBackend, instance_id: str, message_id: str, payload: str) -> bool:
    """Store the agent's reply. Return False if the backend no longer expects this reply.

    Raise RefusedError if the payload is malformed.
    """
    try:
        return backend.reply(instance_id, message_id, json.loads(payload))
    except (ValueError, KeyError, TypeError) as error:
        raise RefusedError(
            "ValidationException", f"This is not a reply of an agent: {error!r}"
        ) from error


def _instance_of(access_key: str) -> str:
    """Return the machine that got these credentials from its metadata service.

    Raise RefusedError for all other credentials.
    """
    temporary = access_key.startswith(sessions.TEMPORARY)
    caller = sessions.principal(access_key) if temporary else None
    if caller is None or _SOURCE not in caller.context:
        raise RefusedError(
            "AccessDeniedException", "Only a machine's own credentials speak for its agent."
        )
    instance_arn = caller.context[_SOURCE][0]
    return instance_arn.rpartition("/")[2]


def _params(environ: dict[str, Any]) -> dict[str, Any]:
    """Return the parameters in the request's body, and keep the body readable."""
    length = int(environ.get("CONTENT_LENGTH") or 0)
    body: bytes = environ["wsgi.input"].read(length)
    environ["wsgi.input"] = io.BytesIO(body)
    return calls.agents_params(body)
