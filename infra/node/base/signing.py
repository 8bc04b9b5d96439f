"""Signs the AWS calls of a machine with Signature Version 4.

This covers only requests without a query string and with a path that needs no escaping.
"""

from __future__ import annotations

import hashlib
import hmac
import time
from dataclasses import dataclass, field

ALGORITHM = "AWS4-HMAC-SHA256"


@dataclass(frozen=True)
class Credentials:
    """The temporary credentials of a role. `repr` leaves out the secret parts."""

    access_key: str
    secret_key: str = field(repr=False)
    session_token: str = field(repr=False)


def sign(
    credentials: Credentials,
    *,
    service: str,
    region: str,
    host: str,
    headers: dict[str, str],
    body_sha256: str,
    now: time.struct_time,
    method: str = "POST",
    path: str = "/",
) -> dict[str, str]:
    """Return all headers of the request, including the given ones.

    `body_sha256` is in hexadecimal, and `now` is in UTC. `service` is the name under which the
    service signs, such as `ssm`. The names in the result are in lower case. The signature covers
    every given header, so the caller must send their values unchanged.
    """
    timestamp = time.strftime("%Y%m%dT%H%M%SZ", now)
    date = timestamp[:8]
    scope = f"{date}/{region}/{service}/aws4_request"
    signed = {}
    for name, value in headers.items():
        signed[name.lower()] = value
    signed["host"] = host
    signed["x-amz-date"] = timestamp
    signed["x-amz-security-token"] = credentials.session_token
    sorted_names = sorted(signed)
    names = ";".join(sorted_names)
    header_lines = [f"{name}:{signed[name].strip()}" for name in sorted_names]
    query_string = ""
    request_lines = [method, path, query_string, *header_lines, "", names, body_sha256]
    canonical_request = "\n".join(request_lines)
    digest = hashlib.sha256(canonical_request.encode()).hexdigest()
    text_to_sign = "\n".join([ALGORITHM, timestamp, scope, digest])
    signature = _signature(credentials, scope, text_to_sign)
    credential = f"{credentials.access_key}/{scope}"
    signed["authorization"] = (
        f"{ALGORITHM} Credential={credential}, SignedHeaders={names}, Signature={signature}"
    )
    return signed


def _signature(credentials: Credentials, scope: str, text: str) -> str:
    """Return the signature of `text` in hexadecimal.

    `scope` has the form `DATE/REGION/SERVICE/aws4_request`. The signing key is derived from the
    secret key, with one step for each part of the scope.
    """
    key = f"AWS4{credentials.secret_key}".encode()
    for part in scope.split("/"):
        key = hmac.new(key, part.encode(), hashlib.sha256).digest()
    return hmac.new(key, text.encode(), hashlib.sha256).hexdigest()
