"""The bootstrap token of one machine.

Source: Kubernetes reference, "Authenticating with Bootstrap Tokens".
"""

from __future__ import annotations

import re
import string
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from functions.domain.objects.join_records import TOKEN_GROUPS
from functions.domain.objects.resources import InstanceId, Role

TOKEN_LIFE = timedelta(minutes=15)
_ALPHABET = string.ascii_lowercase + string.digits
_TOKEN = re.compile(r"(?<![a-z0-9])([a-z0-9]{6})\.[a-z0-9]{16}(?![a-z0-9])")

Choose = Callable[[str], str]
"""Returns one random character of a text: `secrets.choice`, or a replacement in a test."""


@dataclass(frozen=True)
class BootstrapToken:
    """Authenticates the first request of one machine. It cannot sign `cluster-info`.

    `group` is the Kubernetes group of the token's user, not an Auto Scaling group.
    """

    id: str
    secret: str = field(repr=False)
    machine: InstanceId
    group: str
    expires_at: datetime

    @property
    def whole(self) -> str:
        """The token as a kubelet presents it. Write it only into the machine's bundle."""
        return f"{self.id}.{self.secret}"


def generate_token(
    machine: InstanceId, role: Role, choose: Choose, *, now: datetime
) -> BootstrapToken:
    """Return a new random token. Its expiry has whole seconds, as in its Secret."""
    token_id = "".join(choose(_ALPHABET) for _ in range(6))
    secret = "".join(choose(_ALPHABET) for _ in range(16))
    return BootstrapToken(
        id=token_id,
        secret=secret,
        machine=machine,
        group=TOKEN_GROUPS[role],
        expires_at=now.replace(microsecond=0) + TOKEN_LIFE,
    )


def rfc3339(at: datetime) -> str:
    """Return a UTC time in the format that Kubernetes expects.

    Kubernetes deletes a token at once if it cannot read the token's expiry.
    """
    return f"{at:%Y-%m-%dT%H:%M:%SZ}"


def redacted(text: str) -> str:
    """Return the text without the secret part of any bootstrap token.

    Errors of other services need this, because they may quote the request.
    """
    return _TOKEN.sub(r"\1.[secret]", text)
