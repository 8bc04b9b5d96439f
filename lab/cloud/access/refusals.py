"""Build the answers to refused requests.

Each service has its own protocol and codes, so that an SDK sees the same error code as in AWS.
"""

from __future__ import annotations

import json
import uuid
from dataclasses import dataclass
from enum import Enum
from http import HTTPStatus
from xml.sax.saxutils import escape

from lab.cloud.access.access import Access
from lab.cloud.access.policies import Decision


class Kind(Enum):
    """The reason why a request is refused.

    - `DENIED`: the role's policies do not allow the call.
    - `UNKNOWN_KEY`: no session has this temporary key together with this token.
    - `EXPIRED`: the session has ended.
    - `INTERNAL`: the local AWS cannot decide about the call.
    - `UNSIGNED`: the request has no key.
    - `THROTTLED`: the request is beyond a rate limit. Only EC2 has these.
    - `INVALID_IDENTITY` and `EXPIRED_IDENTITY`: STS refuses a web identity token.
    """

    DENIED = "denied"
    UNKNOWN_KEY = "unknown key"
    EXPIRED = "expired"
    INTERNAL = "internal"
    UNSIGNED = "unsigned"
    THROTTLED = "throttled"
    INVALID_IDENTITY = "invalid identity"
    EXPIRED_IDENTITY = "expired identity"


@dataclass(frozen=True)
class Code:
    """The code and HTTP status of an error.

    - `name` is the error code that an SDK reports, such as `AccessDenied`.
    - `status` is the HTTP status.
    - `query` is the code that the service had in its former query protocol. Only SQS has one.
      An XML answer uses it in place of `name`. A JSON answer has it in a header.
    """

    name: str
    status: int
    query: str | None = None


@dataclass(frozen=True)
class Refusal:
    """An HTTP answer in the form that WSGI needs. `status` is a text such as `403 Forbidden`."""

    status: str
    headers: tuple[tuple[str, str], ...]
    body: bytes


_INVALID_TOKEN = "The security token included in the request is invalid."  # noqa: S105 - AWS's text
_TEXTS = {
    Kind.UNKNOWN_KEY: _INVALID_TOKEN,
    Kind.EXPIRED: "The security token included in the request is expired",
    Kind.UNSIGNED: "Request is missing Authentication Token",
    Kind.THROTTLED: "Request limit exceeded.",
}
"""The standard message for each kind of refusal that has one."""
_QUERY = {
    Kind.DENIED: Code("AccessDenied", 403),
    Kind.UNKNOWN_KEY: Code("InvalidClientTokenId", 403),
    Kind.EXPIRED: Code("ExpiredToken", 403),
    Kind.INTERNAL: Code("InternalFailure", 500),
    Kind.UNSIGNED: Code("MissingAuthenticationToken", 403),
}
"""The codes for a request that is not JSON, unless `_OF_SERVICE` has the service."""
_JSON = {
    Kind.DENIED: Code("AccessDeniedException", 400),
    Kind.UNKNOWN_KEY: Code("UnrecognizedClientException", 400),
    Kind.EXPIRED: Code("ExpiredTokenException", 400),
    Kind.INTERNAL: Code("InternalFailure", 500),
    Kind.UNSIGNED: Code("MissingAuthenticationTokenException", 400),
}
"""The codes for a JSON request, unless `_OF_SERVICE` has the service."""
_REST_JSON = {kind: Code(code.name, max(code.status, 403)) for kind, code in _JSON.items()}
"""The names of `_JSON`, with the status 403 in place of 400."""
_EC2 = {
    Kind.DENIED: Code("UnauthorizedOperation", 403),
    Kind.UNKNOWN_KEY: Code("AuthFailure", 401),
    Kind.EXPIRED: Code("RequestExpired", 400),
    Kind.INTERNAL: Code("InternalError", 500),
    Kind.UNSIGNED: Code("MissingAuthenticationToken", 403),
    Kind.THROTTLED: Code("RequestLimitExceeded", 503),
}
_SNS = {**_QUERY, Kind.DENIED: Code("AuthorizationError", 403)}
_SQS = {kind: Code(_JSON[kind].name, code.status, query=code.name) for kind, code in _QUERY.items()}
"""SQS's codes: the names of `_JSON`, with the statuses and the former names of `_QUERY`."""
_S3 = {
    Kind.DENIED: Code("AccessDenied", 403),
    Kind.UNKNOWN_KEY: Code("InvalidAccessKeyId", 403),
    Kind.EXPIRED: Code("ExpiredToken", 400),
    Kind.INTERNAL: Code("InternalError", 500),
    Kind.UNSIGNED: Code("AccessDenied", 403),
}
_STS = _QUERY | {
    Kind.INVALID_IDENTITY: Code("InvalidIdentityToken", 400),
    Kind.EXPIRED_IDENTITY: Code("ExpiredTokenException", 400),
}
_OF_SERVICE = {
    "sts": _STS,
    "s3": _S3,
    "ec2": _EC2,
    "sns": _SNS,
    "sqs": _SQS,
    "lambda": _REST_JSON,
    "arc-zonal-shift": _REST_JSON,
}
"""The services with codes of their own. These codes apply to both JSON and XML answers."""
_XML_HEAD = '<?xml version="1.0" encoding="UTF-8"?>\n'


def denied(
    principal_arn: str, access: Access, decision: Decision, service: str, json_form: bool
) -> Refusal:
    """Return the answer to a denied access, in AWS's words.

    The message names the principal, the action and the resource. It ends with the reason, which is
    the text of `decision`. `refusal` explains `json_form`.

    Source: IAM user guide, "Troubleshoot access denied error messages".
    """
    reason = decision.value.format(action=access.action)
    text = (
        f"User: {principal_arn} is not authorized to perform: {access.action} on resource: "
        f"{access.resource} {reason}"
    )
    if service == "ec2":
        text = f"You are not authorized to perform this operation. {text}"
    return refusal(Kind.DENIED, service, json_form, text)


def refusal(kind: Kind, service: str, json_form: bool, text: str | None = None) -> Refusal:
    """Return the answer in the protocol of the service.

    `json_form` says whether the request was JSON, because some services accept both JSON and forms.
    `text` is the error's message. DENIED and INTERNAL need it, because only the other kinds have a
    standard text.
    """
    usual_codes = _JSON if json_form else _QUERY
    codes = _OF_SERVICE.get(service, usual_codes)
    code = codes[kind]
    message = text or _TEXTS[kind]
    request_id = str(uuid.uuid4())
    if json_form:
        body = _json_body(code, message)
        headers = _json_headers(kind, code)
    else:
        body = _xml(code, message, request_id, service).encode()
        headers = [("Content-Type", "text/xml")]
    content_length = str(len(body))
    headers += [("x-amzn-RequestId", request_id), ("Content-Length", content_length)]
    phrase = HTTPStatus(code.status).phrase
    status_line = f"{code.status} {phrase}"
    return Refusal(status_line, tuple(headers), body)


def _json_body(code: Code, message: str) -> bytes:
    """Return the error as JSON, with its code at the end of `__type`."""
    error_type = f"com.amazon.coral.service#{code.name}"
    answer = {"__type": error_type, "message": message}
    return json.dumps(answer).encode()


def _json_headers(kind: Kind, code: Code) -> list[tuple[str, str]]:
    """Return the headers that only a JSON error has.

    A code from the former query protocol gets a further header. This header also says who is at
    fault: the receiver for an internal error, and otherwise the sender.
    """
    headers = [("Content-Type", "application/x-amz-json-1.0"), ("X-Amzn-ErrorType", code.name)]
    if code.query:
        fault = "Receiver" if kind is Kind.INTERNAL else "Sender"
        query_error = f"{code.query};{fault}"
        headers.append(("x-amzn-query-error", query_error))
    return headers


def _xml(code: Code, message: str, request_id: str, service: str) -> str:
    """Return the error as XML. S3 and EC2 each have a layout of their own."""
    code_name = code.query or code.name
    escaped_message = escape(message)
    error = f"<Code>{code_name}</Code><Message>{escaped_message}</Message>"
    if service == "s3":
        return f"{_XML_HEAD}<Error>{error}<RequestId>{request_id}</RequestId></Error>"
    if service == "ec2":
        inner = f"<Errors><Error>{error}</Error></Errors><RequestID>{request_id}</RequestID>"
        return f"{_XML_HEAD}<Response>{inner}</Response>"
    fault = "Sender" if code.status < 500 else "Receiver"
    inner = f"<Error><Type>{fault}</Type>{error}</Error><RequestId>{request_id}</RequestId>"
    return f"<ErrorResponse>{inner}</ErrorResponse>"
