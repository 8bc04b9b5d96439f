"""Lambda: let the function `remediate` cordon a machine, without the wait in the pass queue."""

from __future__ import annotations

import json
from typing import Any

from functions.clients.aws import translate_errors
from functions.domain.objects.requests import CORDON_FIELD, ReconcileRequest
from functions.errors import RetryableError


class RemediateFunctionClient:
    """`client` is a boto3 Lambda client with a short timeout and without retries."""

    def __init__(self, client: Any, *, function: str) -> None:
        self._client = client
        self._function = function

    def cordon(self, request: ReconcileRequest) -> None:
        # During an upgrade, an older `remediate` sees an empty batch.
        payload = json.dumps({"Records": [], CORDON_FIELD: request.to_json()})
        with translate_errors("Lambda", f"Invoke {self._function}"):
            answer = self._client.invoke(FunctionName=self._function, Payload=payload)
            text = answer["Payload"].read()
        if error := answer.get("FunctionError"):
            raise RetryableError(f"{self._function} failed ({error}): {text[:300]!r}")
