"""moto's Lambda with functions that really run: the Invoke API, and the queue mappings."""

from __future__ import annotations

import base64
import json
import math
import time
from contextlib import suppress
from functools import cached_property
from typing import Any

from moto.awslambda import models
from moto.awslambda.exceptions import LambdaClientError
from moto.awslambda.models import EventSourceMapping, LambdaBackend, LambdaFunction

from lab.cloud.extension import replace, replace_backend
from lab.cloud.functions.deployed import deployed
from lab.cloud.functions.emulation import EmulatorError
from lab.cloud.functions.environments import Functions
from lab.cloud.functions.invocation import LoopError, ThrottledError
from lab.cloud.functions.packages import PackageRefusedError
from lab.cloud.loop_detection import trace_of_request


class TooManyRequestsError(LambdaClientError):
    """The API's answer if the function is throttled."""

    code = 429

    def __init__(self) -> None:
        super().__init__("TooManyRequestsException", "Rate Exceeded.")


class RecursiveInvocationError(LambdaClientError):
    """The API's answer if the loop detection has stopped the invocation."""

    def __init__(self, reason: str) -> None:
        super().__init__("RecursiveInvocationException", reason)


class InvalidRequestContentError(LambdaClientError):
    """The API's answer if the payload is not JSON."""

    def __init__(self, reason: str) -> None:
        super().__init__(
            "InvalidRequestContentException", f"Could not parse request body into json: {reason}"
        )


class ServiceError(LambdaClientError):
    """The API's answer if the package or the emulator cannot run."""

    code = 500

    def __init__(self, reason: str) -> None:
        super().__init__("ServiceException", reason)


class MappingInUseError(LambdaClientError):
    """The API's answer if a mapping is deleted too soon after its creation."""

    def __init__(self) -> None:
        reason = "Cannot delete the event source mapping because it is in use."
        super().__init__("ResourceInUseException", reason)


class EmulatedFunction(LambdaFunction):
    """A function that keeps its dead-letter configuration, which moto drops."""

    def __init__(
        self, account_id: str, spec: dict[str, Any], region: str, version: str | int = 1
    ) -> None:
        super().__init__(account_id, spec, region, version)
        self.dead_letter_config: dict[str, str] = spec.get("DeadLetterConfig") or {}

    def get_configuration(self, on_create: bool = False) -> dict[str, Any]:
        configuration: dict[str, Any] = super().get_configuration(on_create)
        if self.dead_letter_config:
            configuration["DeadLetterConfig"] = self.dead_letter_config
        return configuration

    def update_configuration(self, config_updates: dict[str, Any]) -> dict[str, Any]:
        self.dead_letter_config = config_updates.get("DeadLetterConfig", self.dead_letter_config)
        configuration: dict[str, Any] = super().update_configuration(config_updates)
        return configuration


class EmulatedLambda(LambdaBackend):
    """moto's Lambda. `functions` runs its invocations."""

    functions: Functions
    mapping_settles_s = 0.0
    mapping_deletes_s = 0.0

    def create_event_source_mapping(self, spec: dict[str, Any]) -> EventSourceMapping:
        """Create the mapping. It cannot be deleted for the next `mapping_settles_s` seconds."""
        mapping = super().create_event_source_mapping(spec)
        self._settled_at[mapping.uuid] = time.monotonic() + self.mapping_settles_s
        return mapping

    def get_event_source_mapping(self, uuid: str) -> EventSourceMapping | None:
        """Return the mapping, or None once its deletion has ended."""
        gone_at = self._gone_at.get(uuid, math.inf)
        if time.monotonic() >= gone_at:
            super().delete_event_source_mapping(uuid)
        return super().get_event_source_mapping(uuid)

    def list_event_source_mappings(
        self, event_source_arn: str, function_name: str
    ) -> list[EventSourceMapping]:
        """Return the mappings, without those whose deletion has ended."""
        # Reading a mapping removes it if its deletion has ended.
        for uuid in list(self._gone_at):
            self.get_event_source_mapping(uuid)
        return list(super().list_event_source_mappings(event_source_arn, function_name))

    def delete_event_source_mapping(self, uuid: str) -> EventSourceMapping | None:
        """Disable the mapping at once.

        It stays visible until Lambda has deleted it.

        Source: Lambda developer guide, states of a mapping.
        """
        now = time.monotonic()
        if now < self._settled_at.get(uuid, now):
            raise MappingInUseError
        mapping = self.get_event_source_mapping(uuid)
        if mapping is not None:
            mapping.enabled = False
            self._gone_at.setdefault(uuid, now + self.mapping_deletes_s)
            self.get_event_source_mapping(uuid)
        return mapping

    @cached_property
    def _settled_at(self) -> dict[str, float]:
        """For each mapping, the time of the monotonic clock from which it may be deleted."""
        return {}

    @cached_property
    def _gone_at(self) -> dict[str, float]:
        """For each deleted mapping, the time of the monotonic clock when it disappears."""
        return {}

    def create_function(self, spec: dict[str, Any]) -> LambdaFunction:
        function = super().create_function(spec)
        self._prepare(function.function_arn)
        return function

    def update_function_code(
        self, function_name: str, qualifier: str, body: dict[str, Any]
    ) -> dict[str, Any] | None:
        configuration: dict[str, Any] | None = super().update_function_code(
            function_name, qualifier, body
        )
        self._prepare(function_name)
        return configuration

    def _prepare(self, function: str) -> None:
        """Unpack the code.

        As in Lambda, a package that cannot run causes an error at its first invocation.
        """
        with suppress(PackageRefusedError):
            self.functions.prepare(function)

    def invoke(
        self,
        function_name: str,
        qualifier: str | None,
        body: Any,
        headers: Any,
        response_headers: Any,
    ) -> str | bytes | None:
        """The Invoke API: RequestResponse, Event and DryRun, with Lambda's headers."""
        function = deployed(function_name, qualifier)
        payload = body if isinstance(body, bytes) else (body or "").encode()
        try:
            json.loads(payload or b"{}")
        except ValueError as error:
            raise InvalidRequestContentError(str(error)) from error
        response_headers["X-Amz-Executed-Version"] = function.version
        kind = headers.get("X-Amz-Invocation-Type", "RequestResponse")
        if kind == "DryRun":
            return b""
        try:
            invocation = self.functions.invoke(
                function.arn, payload, asynchronous=kind == "Event", traces=[trace_of_request()]
            )
        except LoopError as error:
            raise RecursiveInvocationError(str(error)) from error
        except ThrottledError as error:
            raise TooManyRequestsError from error
        except (PackageRefusedError, EmulatorError) as error:
            raise ServiceError(str(error)) from error
        response_headers["x-amzn-RequestId"] = invocation.request_id
        if invocation.error is not None:
            response_headers["X-Amz-Function-Error"] = invocation.error
        encoded_log = base64.b64encode(invocation.log.encode()).decode()
        # moto removes this header again, unless the caller asked for the tail of the log.
        response_headers["x-amz-log-result"] = encoded_log
        return invocation.payload


def install(
    functions: Functions, mapping_settles_s: float = 0.0, mapping_deletes_s: float = 0.0
) -> None:
    """Make moto's Lambda run its invocations with `functions`.

    Call this before the first backend is created. `Delays` explains the other two parameters.
    """
    replace(models, "LambdaFunction", EmulatedFunction)
    attributes = {
        "functions": functions,
        "mapping_settles_s": mapping_settles_s,
        "mapping_deletes_s": mapping_deletes_s,
    }
    backend_class = type("RunningLambda", (EmulatedLambda,), attributes)
    replace_backend(models.lambda_backends, backend_class)
