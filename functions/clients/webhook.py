"""Post messages to an incoming webhook, such as Slack's.

The webhook's URL is a secret, so no error message contains it.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

import urllib3

from functions.clients.aws import translate_errors
from functions.domain.objects.printable import excerpt
from functions.errors import PermanentError, RetryableError

_TIMEOUT_S = 5.0


def read_webhook_url(client: Any, cluster: str) -> str:
    """Return the webhook's URL, which a deployment has stored. `client` is a boto3 SSM client."""
    name = f"/regrow/{cluster}/slack-webhook"
    with translate_errors("SSM", f"GetParameter {name}"):
        answer = client.get_parameter(Name=name, WithDecryption=True)
        return str(answer["Parameter"]["Value"])


def post(url: str, payload: Mapping[str, str]) -> None:
    """Post the payload. Raise RetryableError if another try may succeed, else PermanentError.

    Each call makes a new connection. Since the last alert, Lambda may have frozen the function for
    minutes, and an old connection may be dead.
    """
    headers = {"Content-Type": "application/json"}
    try:
        with urllib3.PoolManager() as connections:
            answer = connections.request(
                "POST",
                url,
                body=json.dumps(payload),
                headers=headers,
                timeout=_TIMEOUT_S,
                retries=False,
                redirect=False,
            )
    except urllib3.exceptions.HTTPError as error:
        # The text of the error contains the URL, so only its type is shown.
        kind = type(error).__name__
        raise RetryableError(f"the webhook does not answer: {kind}") from None
    if answer.status < 300:
        return
    text = excerpt(answer.data.decode(errors="replace"), 200)
    message = f"the webhook answers {answer.status}: {text}"
    if answer.status == 429 or answer.status >= 500:
        raise RetryableError(message)
    raise PermanentError(message)
