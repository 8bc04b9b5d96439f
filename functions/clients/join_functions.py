"""Lambda: call the functions `mint` and `approve`, and wait for their answers."""

from __future__ import annotations

import json
from threading import Semaphore
from typing import Any

from botocore.exceptions import ConnectionClosedError

from functions.clients.aws import translate_errors
from functions.domain.objects.resources import InstanceId, Role
from functions.errors import RetryableError
from functions.reconcile.ports import JoinResult

# Each call needs a function of its own, and an account may write three parameters a second. So the
# passes of a batch take turns. They wait so briefly that they can still request the next pass.
_CALLS_AT_ONCE = 2
_TURN_WITHIN_S = 5.0


class JoinFunctionsClient:
    """`client` is a boto3 Lambda client without retries.

    Its timeout is short enough for the pass to request the next pass. After a timeout, the function
    may still finish its work. That is harmless, because both functions can be called again.
    """

    def __init__(
        self, client: Any, *, mint: str, approve: str, turn_within_s: float = _TURN_WITHIN_S
    ) -> None:
        self._client = client
        self._mint = mint
        self._approve = approve
        self._turns = Semaphore(_CALLS_AT_ONCE)
        self._turn_within_s = turn_within_s

    def mint(self, instance: InstanceId) -> JoinResult:
        """Let `mint` create or delete the machine's join token and its bundle."""
        return self._call(self._mint, {"machine": instance})

    def check_cluster(self, role: Role) -> JoinResult:
        return self._call(self._mint, {"check": role.value})

    def revoke_again(self) -> JoinResult:
        return self._call(self._mint, {"revoke": "ended"})

    def approve(self, instance: InstanceId | None) -> JoinResult:
        """Let `approve` decide the certificate requests of one machine. None means all machines."""
        request: dict[str, str] = {"machine": instance} if instance else {}
        return self._call(self._approve, request)

    def _call(self, function: str, request: dict[str, str]) -> JoinResult:
        """Call a function and return its answer.

        Raises RetryableError if the function fails, or if its answer lacks `did` or `reason`.
        """
        if not self._turns.acquire(timeout=self._turn_within_s):
            raise RetryableError(f"{function} is busy with other machines")
        try:
            with translate_errors("Lambda", f"Invoke {function}"):
                answer = self._invoke(function, json.dumps(request).encode())
                text = answer["Payload"].read()
        finally:
            self._turns.release()
        if error := answer.get("FunctionError"):
            raise RetryableError(f"{function} failed ({error}): {text[:300]!r}")
        try:
            result = json.loads(text)
            return JoinResult(str(result["did"]), str(result["reason"]))
        except (ValueError, KeyError, TypeError) as problem:
            raise RetryableError(
                f"{function} gave an answer that Regrow cannot read: {text[:300]!r}"
            ) from problem

    def _invoke(self, function: str, payload: bytes) -> Any:
        """Invoke the function, and repeat the call once if the connection was closed.

        The connection may have been idle for minutes.
        """
        try:
            return self._client.invoke(FunctionName=function, Payload=payload)
        except ConnectionClosedError:
            return self._client.invoke(FunctionName=function, Payload=payload)
