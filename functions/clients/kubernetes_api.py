"""The connection to the Kubernetes API that all its clients share.

Within `functions`, only this module imports the `kubernetes` library. It does so on first use,
because most events are about machines outside the cluster and need no connection. In the deployed
package, the library loads only the parts that are used (regrow/deploy/packaging/lazy_imports.py).

Answers are read as plain JSON, because creating the library's model objects takes longer than the
request.
"""

from __future__ import annotations

import base64
import json
import math
import re
import ssl
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from decimal import Context, Decimal, InvalidOperation, localcontext
from functools import lru_cache
from pathlib import Path
from threading import Lock
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from functions.clients.tls_errors import clear_tls_errors
from functions.domain.machine.facts import Absent
from functions.domain.machine.known_lines import without_secrets
from functions.domain.objects.pod_needs import UNIT, Resources
from functions.domain.objects.printable import excerpt, printable
from functions.domain.objects.resources import VOLUMES_FINALIZER, Condition, Node, Taint
from functions.domain.objects.timestamps import parse_timestamp
from functions.errors import (
    ConfigurationError,
    ConflictError,
    FailureKind,
    RetryableError,
)

# k3s and RKE2 use the Node's own name as its providerID, so it does not name the EC2 instance.
_NAMES_AS_PROVIDER_IDS = ("k3s://", "rke2://")
_LONGEST_MESSAGE = 300
_LONGEST_API_MESSAGE = 1000
_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----[\w\s+/=]+-----END CERTIFICATE-----")
# The status codes after which newer credentials may help. 403 is one of them: if an identity leaks,
# the operator gives its permissions to a new identity.
_REFUSALS = (401, 403)
_CREDENTIALS_AGAIN_S = 30.0
_KEPT_IDLE_S = 1.0
# So many requests may run in parallel, because an eviction mostly waits. The API server lists the
# disruption budgets, which lasts until its next progress request. It sends one every 100 ms.
PARALLEL = 64


@dataclass(frozen=True)
class Credentials:
    """The address of an API server, its certificate authority, and Regrow's identity there.

    Certificates and the key are PEM. An identity has either a certificate or a token. If tokens are
    short-lived, `new_token` returns one for each request.

    `lifetime` holds the start and the end of this identity's validity. The control plane may add
    those of the other functions' identities.
    """

    server: str
    ca: bytes
    client_certificate: bytes
    client_key: bytes = field(repr=False)
    token: str = field(default="", repr=False)
    lifetime: tuple[tuple[datetime, datetime], ...] = ()
    new_token: Callable[[], str] | None = field(default=None, repr=False)

    def lifetime_left(self, now: datetime) -> float | None:
        """Return the smallest share of their lifetime that the credentials have left.

        Return None if it is unknown.
        """
        shares: list[float] = []
        for begins, ends in self.lifetime:
            time_left = max(timedelta(0), ends - now)
            shares.append(time_left / (ends - begins))
        return min(shares, default=None)

    @classmethod
    def from_json(
        cls, text: str, *, source: str, server: str = "", ca_data: str = ""
    ) -> Credentials:
        """Read the credentials that the control plane published.

        If they are incomplete, the ConfigurationError names `source`. A given `server` replaces the
        one in the text.

        The text is a JSON object with these fields:

        - `server` and `ca_data`: the API server and its certificate authority.
        - `token`, or else `client_certificate_data` and `client_key_data`: the identity.
        - `issued_at` and `expires_at`: its lifetime, if that is known.
        - `others`: the start and the end of other functions' identities, if there are any.

        The fields that end with `_data` are in base64.
        """
        try:
            content = json.loads(text)
            if server:
                content |= {"server": server, "ca_data": ca_data}
            server = content["server"]
            ca = base64.b64decode(content["ca_data"])
            others = content.get("others", {})
            lifetimes = list(others.values())
            if "expires_at" in content:
                own_lifetime = (content["issued_at"], content["expires_at"])
                lifetimes.insert(0, own_lifetime)
            lifetime = tuple(
                (datetime.fromisoformat(begins), datetime.fromisoformat(ends))
                for begins, ends in lifetimes
            )
            if "token" in content:
                return cls(server, ca, b"", b"", token=content["token"], lifetime=lifetime)
            certificate = base64.b64decode(content["client_certificate_data"])
            key = base64.b64decode(content["client_key_data"])
            return cls(server, ca, certificate, key, lifetime=lifetime)
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            raise ConfigurationError(
                f"{source} does not hold a kubeconfig as the control plane publishes it: {error!r}",
                kind=FailureKind.NO_CREDENTIALS,
            ) from error


_FAILURE_KINDS = {401: FailureKind.CREDENTIALS_REFUSED, 403: FailureKind.KUBERNETES_DENIES}


class ApiError(RetryableError):
    """The API server answered with an error.

    `status` is the Status object in the answer, or empty if there was none.
    """

    def __init__(
        self,
        message: str,
        *,
        code: int,
        status: Mapping[str, Any],
        headers: Mapping[str, str] | None = None,
    ) -> None:
        super().__init__(message, kind=_FAILURE_KINDS.get(code, FailureKind.OTHER))
        self.code = code
        self.status = status
        self.headers = headers or {}

    @property
    def api_message(self) -> str:
        """Return the message of the Status object, or an empty text if there is none."""
        return _message(self.status)

    def causes(self, reason: str) -> list[str]:
        """Return the messages of the error's causes that have this reason."""
        details = self.status.get("details")
        if not isinstance(details, Mapping):
            return []
        causes = details.get("causes") or []
        matching = (cause for cause in causes if cause.get("reason") == reason)
        return [_message(cause) or reason for cause in matching]


class NotFoundError(ApiError):
    """The API server answered 404 for the object itself. Only this answer means absent."""


class ResourceVersionConflictError(ApiError, ConflictError):
    """The API server answered 409, because a precondition does not hold."""


class _UntrustedServerError(RetryableError):
    """The API server's certificate has another authority or name, or it has expired."""


class _Connection(NamedTuple):
    """A client of the `kubernetes` library, and the credentials that it uses."""

    client: Any
    credentials: Credentials


class KubernetesApi:
    """One identity at one API server.

    The client calls `credentials` again if the API server refuses the identity, or if its
    certificate has an unexpected authority. If the credentials were renewed, the client repeats the
    request.

    A connection is not used again after a pause or a failure. The load balancer would send its
    requests to the same API server, which may have died. The load balancer also forgets a
    connection after six minutes (Elastic Load Balancing, "Connection idle timeout"). A new
    connection reaches a healthy API server.
    """

    def __init__(
        self,
        credentials: Callable[[], Credentials],
        *,
        timeout_s: tuple[float, float] = (2.0, 5.0),
        page_size: int = 500,
        clock: Callable[[], float] = time.time,
        connect: Callable[[Credentials], Any] | None = None,
    ) -> None:
        """`timeout_s` holds the timeouts for the connection and for the answer.

        The `kubernetes` library has no default timeouts. `clock` must not stop while Lambda has
        frozen the function. A monotonic clock may stop then.
        """
        self._credentials = credentials
        self._connect = connect or _connect
        self._timeout_s = timeout_s
        self._page_size = page_size
        self._current: _Connection | None = None
        # The time of the last request. None if there was none yet, or if it got no answer.
        self._last_request_s: float | None = None
        self._lock = Lock()
        self._clock = clock
        # The time when the credentials were last read again.
        self._reread_at_s: float | None = None
        self._confirmed_at_s = 0.0

    def ask(
        self, what: str, api: str, method: str, *arguments: Any, **options: Any
    ) -> dict[str, Any]:
        """Call a method of the `kubernetes` library and return the object in the answer.

        For example, ask("get Node", "CoreV1Api", "read_node", name) returns a Node. Error messages
        contain `what`.

        A failed request raises one of these errors, which are all RetryableErrors:

        - NotFoundError: the object does not exist.
        - ResourceVersionConflictError: the API server answered 409.
        - ApiError: the API server answered with another error.
        - RetryableError itself: there was no answer, or it cannot be read.
        """
        return self._call(what, ("metadata", dict), api, method, *arguments, **options)

    def version(self) -> str:
        """Return the version of the API server, such as v1.36.3.

        The answer is not an object of the API, so it has no metadata.
        """
        answer = self._call("get version", ("gitVersion", str), "VersionApi", "get_code")
        return excerpt(answer["gitVersion"])

    def credentials(self) -> Credentials:
        """Return the credentials of this connection."""
        return self._connection().credentials

    def confirm_credentials(self) -> None:
        """Read the credentials again, and stop using them if their KMS key was disabled.

        Otherwise a warm function would go on to terminate machines whose replacements cannot join.
        This reads every 30 seconds at most. Raises the errors of the read.
        """
        if self._current is None or self._clock() - self._confirmed_at_s < _CREDENTIALS_AGAIN_S:
            return
        self._confirmed_at_s = self._clock()
        try:
            self._credentials()
        except ConfigurationError as error:
            if error.kind is FailureKind.KEY_UNUSABLE:
                with self._lock:
                    self._current = None
            raise

    def _call(
        self,
        what: str,
        required: tuple[str, type],
        api: str,
        method: str,
        *arguments: Any,
        **options: Any,
    ) -> dict[str, Any]:
        """Call a method of the library and return the answer.

        `required` has the name and the type of a field. An answer without this field is an error.

        If the credentials are refused, the call is repeated once, but only with newer credentials.
        """
        from kubernetes import client

        options.setdefault("_request_timeout", self._timeout_s)

        def send(connection: _Connection) -> dict[str, Any]:
            api_group = getattr(client, api)(connection.client)
            call = getattr(api_group, method)
            with translate_errors(what, connection.credentials.server):
                answer = call(*arguments, **options, _preload_content=False).data
            return _parse_object(what, answer, *required)

        connection = self._connection()
        try:
            return send(connection)
        except RetryableError as error:
            if not isinstance(error, ApiError):
                self._last_request_s = None
            if not _is_about_credentials(error):
                raise
            renewed = self._renew(connection)
            if renewed is connection:
                raise
        return send(renewed)

    def list(
        self, what: str, api: str, method: str, *, most_a_page: int | None = None, **query: Any
    ) -> Iterator[dict[str, Any]]:
        """Yield the objects of a list, page by page.

        To save memory, each page is released before the next one is requested.

        `most_a_page` lowers the size of a page for large objects. `query` has further arguments of
        the method, such as a selector. The first request is sent when the iteration begins.
        """
        limit = min(self._page_size, most_a_page or self._page_size)
        while True:
            page = self.ask(what, api, method, limit=limit, **query)
            if not isinstance(page.get("items"), list):
                raise RetryableError(f"Kubernetes failed to {what}: the answer is not a list")
            yield from page["items"]
            next_page = page["metadata"].get("continue")
            if not next_page:
                return
            query["_continue"] = next_page
            del page

    def node(self, name: str) -> Node | Absent:
        """Return the Node with this name, or Absent if the API server says that there is none."""
        try:
            return node_of(self.ask("get Node", "CoreV1Api", "read_node", name))
        except NotFoundError:
            return Absent()

    def _connection(self) -> _Connection:
        """Return the connection for the next request. The first call reads the credentials.

        Open sockets are dropped if the last request got no answer, or began more than _KEPT_IDLE_S
        ago.
        """
        with self._lock:
            if self._current is None:
                self._current = self._connect_with(self._credentials())
                self._confirmed_at_s = self._clock()
            now_s = self._clock()
            is_stale = self._last_request_s is None or now_s - self._last_request_s > _KEPT_IDLE_S
            if is_stale:
                # Requests that are still running get their answers.
                self._current.client.rest_client.pool_manager.clear()
            self._last_request_s = now_s
            return self._current

    def _renew(self, refused: _Connection) -> _Connection:
        """Return a connection with newer credentials, or the refused one if there are none.

        Credentials are read again every 30 seconds at most.
        """
        with self._lock:
            now_s = self._clock()
            if self._current is not refused and self._current is not None:
                # Another thread has already renewed the connection.
                return self._current
            reread_at_s = self._reread_at_s
            was_just_read = reread_at_s is not None and now_s - reread_at_s < _CREDENTIALS_AGAIN_S
            if was_just_read:
                return refused
            self._reread_at_s = now_s
            credentials = self._credentials()
            if credentials == refused.credentials:
                return refused
            self._current = self._connect_with(credentials)
            return self._current

    def _connect_with(self, credentials: Credentials) -> _Connection:
        return _Connection(self._connect(credentials), credentials)


def _parse_object(what: str, text: bytes, field_name: str, kind: type) -> dict[str, Any]:
    """Return the object in an answer, which must have a field of this name and type."""
    unreadable = f"Kubernetes failed to {what}: the answer cannot be read"
    try:
        content = json.loads(text)
    except ValueError as error:
        raise RetryableError(f"{unreadable}, because it is not JSON") from error
    if not isinstance(content, dict) or not isinstance(content.get(field_name), kind):
        raise RetryableError(f"{unreadable}, because it has no {field_name}")
    return content


def node_of(raw: dict[str, Any]) -> Node:
    """Convert a Node of the API into Regrow's own small type.

    A providerID of k3s or RKE2 becomes empty, because it does not name the EC2 instance.

    Root on a machine can write its own Node. The API server checks names, labels and taints, so
    only the other texts are escaped. Annotations are parsed later, and stay as they are.
    """
    metadata = raw["metadata"]
    spec = raw.get("spec", {})
    status = raw.get("status", {})
    conditions = tuple(_condition(condition) for condition in status.get("conditions", []))
    provider_id = excerpt(spec.get("providerID", ""), _LONGEST_MESSAGE)
    if provider_id.startswith(_NAMES_AS_PROVIDER_IDS):
        provider_id = ""
    addresses = status.get("addresses", [])
    is_ready = any(
        condition.type == "Ready" and condition.status == "True" for condition in conditions
    )
    taints = tuple(
        Taint(taint["key"], taint["effect"], taint.get("value"), taint.get("timeAdded"))
        for taint in spec.get("taints", [])
    )
    return Node(
        name=metadata["name"],
        uid=metadata["uid"],
        resource_version=metadata["resourceVersion"],
        provider_id=provider_id,
        addresses=tuple(excerpt(address["address"], _LONGEST_MESSAGE) for address in addresses),
        ready=is_ready,
        unschedulable=spec.get("unschedulable", False),
        taints=taints,
        labels=metadata.get("labels", {}),
        annotations=metadata.get("annotations", {}),
        created_at=datetime.fromisoformat(metadata["creationTimestamp"]),
        conditions=conditions,
        boot_id=status.get("nodeInfo", {}).get("bootID", "")[:64],
        has_volumes_attached=bool(status.get("volumesAttached")),
        has_volumes_finalizer=VOLUMES_FINALIZER in metadata.get("finalizers", ()),
        deleted_at=parse_timestamp(metadata.get("deletionTimestamp")),
        system_uuid=status.get("nodeInfo", {}).get("systemUUID", "")[:64],
        allocatable=resources_of(status.get("allocatable", {})),
    )


def resources_of(quantities: Mapping[str, str]) -> Resources:
    return {name: _thousandths(quantity) for name, quantity in quantities.items()}


@lru_cache(maxsize=4096)
def _thousandths(quantity: str) -> int:
    """Root on a machine can give its Node any exponent. Kubernetes caps it in the same way."""
    from kubernetes.utils.quantity import parse_quantity

    with localcontext(Context(traps=[InvalidOperation])):
        amount: Decimal = parse_quantity(quantity)
    return math.ceil(max(Decimal(0), min(amount, Decimal(2**63))) * UNIT)


def _condition(raw: dict[str, Any]) -> Condition:
    """Convert a condition of a Node. Keep its message only if the condition is bad.

    The other messages are the same on thousands of Nodes.
    """
    is_good_if_true = raw["type"].endswith("Ready")
    healthy_status = "True" if is_good_if_true else "False"
    message = ""
    if raw["status"] != healthy_status:
        message = _condition_message(raw.get("message", "")[: 5 * _LONGEST_MESSAGE])
    return Condition(
        type=excerpt(raw["type"], _LONGEST_MESSAGE),
        status=excerpt(raw["status"]),
        reason=excerpt(raw.get("reason", ""), _LONGEST_MESSAGE),
        message=message,
        since=parse_timestamp(raw.get("lastTransitionTime")),
        heartbeat_at=parse_timestamp(raw.get("lastHeartbeatTime")),
    )


@lru_cache(maxsize=64)
def _condition_message(text: str) -> str:
    """Remove secrets, and only then cut the text, because a part of a secret is not recognised."""
    return printable(without_secrets(text)[:_LONGEST_MESSAGE])


def _is_about_credentials(error: RetryableError) -> bool:
    """Return whether newer credentials may help. The API server has not done the request then.

    An unexpected certificate authority causes an error in the TLS handshake.
    """
    if isinstance(error, ApiError):
        return error.code in _REFUSALS
    return isinstance(error, _UntrustedServerError)


@contextmanager
def translate_errors(what: str, server: str = "") -> Iterator[None]:
    """Turn the errors of the `kubernetes` library into Regrow's own, each with one sentence.

    `what` begins with a verb, as in "get Node". `server` is the URL, if it is known.
    """
    from kubernetes.client.exceptions import ApiException
    from urllib3.exceptions import HTTPError

    try:
        yield
    except ApiException as error:
        raise _answered(what, error) from error
    except HTTPError as error:
        clear_tls_errors()
        raise _unanswered(what, server, error) from error
    except ValueError:
        # Neither the text nor the cause is kept, because both may show the header with the token.
        raise RetryableError(
            f"Regrow cannot ask Kubernetes to {what}: the token or another part of the request "
            "has an invalid character"
        ) from None


def _answered(what: str, error: Any) -> ApiError:
    status = _status(error.body)
    code = error.status or 0
    failure = f"Kubernetes failed to {what}"
    if code == 401:
        failure = f"Kubernetes refuses the credentials to {what}"
    elif code == 403:
        failure = f"Kubernetes refuses to {what}"
    message = f"{failure}: {code} {excerpt(str(error.reason))}"
    if _message(status) not in ("", error.reason):
        message += f": {_message(status)}"
    kind = ApiError
    if code == 404 and _says_not_found(status):
        kind = NotFoundError
    elif code == 409:
        kind = ResourceVersionConflictError
    return kind(message, code=code, status=status, headers=error.headers)


def _unanswered(what: str, server: str, error: Exception) -> RetryableError:
    from urllib3 import exceptions as http

    address = urlsplit(server).netloc
    if not address and (peer := getattr(error, "conn", None) or getattr(error, "pool", None)):
        address = f"{peer.host}:{peer.port}"
    at = f" at {address}" if address else ""
    if isinstance(error, http.MaxRetryError) and error.reason:
        error = error.reason
    cause = error.args[0] if error.args else None
    if isinstance(cause, ssl.SSLCertVerificationError):
        problem = excerpt(cause.verify_message.rstrip("."), _LONGEST_MESSAGE)
        return _UntrustedServerError(f"The certificate of Kubernetes{at} is not trusted: {problem}")
    if isinstance(cause, ssl.SSLError) and re.search("ALERT.*(CERT|UNKNOWN_CA)", str(cause.reason)):
        problem = f"Kubernetes refuses the credentials: TLS reports {cause.reason}"
        return RetryableError(problem, kind=FailureKind.CREDENTIALS_REFUSED)
    # NewConnectionError is a ConnectTimeoutError, so the order counts.
    reasons = {
        http.ProxyError: "the proxy does not connect to it",
        http.NameResolutionError: "its name does not resolve",
        http.NewConnectionError: "the connection failed",
        http.ConnectTimeoutError: "the connection timed out",
        http.ReadTimeoutError: f"the request to {what} timed out",
        http.SSLError: "TLS failed",
        http.ResponseError: "a server there redirects the request",
    }
    matching = (reason for kind, reason in reasons.items() if isinstance(error, kind))
    reason = next(matching, f"the connection broke during the request to {what}")
    if isinstance(error.__cause__, ConnectionRefusedError):
        reason = "nothing listens on that port"
    return RetryableError(
        f"Kubernetes does not answer{at}: {reason}", kind=FailureKind.KUBERNETES_SILENT
    )


def _message(status: Mapping[str, Any]) -> str:
    """Return the message of a Status or a cause, escaped, because webhooks can write it."""
    return excerpt(str(status.get("message", "")), _LONGEST_API_MESSAGE)


def _status(body: object) -> Mapping[str, Any]:
    """Return the Status object in the body of an error, or an empty object."""
    if not isinstance(body, (str, bytes)):
        return {}
    try:
        status = json.loads(body)
    except ValueError:
        return {}
    is_status = isinstance(status, Mapping) and status.get("kind") == "Status"
    return status if is_status else {}


def _says_not_found(status: Mapping[str, Any]) -> bool:
    """Return whether a 404 is about the object itself. A proxy or a wrong path may be its cause."""
    details = status.get("details")
    if status.get("reason") != "NotFound" or not isinstance(details, Mapping):
        return False
    return bool(details.get("name"))


def _connect(credentials: Credentials) -> Any:
    """Return a client of the `kubernetes` library that uses these credentials.

    It authenticates with the first of these that is set: `new_token`, `token`, the client
    certificate.
    """
    from kubernetes import client
    from urllib3 import Retry

    from functions.clients.tls_connections import TlsConnections

    configuration = client.Configuration()
    configuration.host = credentials.server
    if new_token := credentials.new_token:

        def renew(current: Any) -> None:
            current.api_key["authorization"] = f"Bearer {new_token()}"

        # The library sends no token at all if there is none at the beginning.
        renew(configuration)
        configuration.refresh_api_key_hook = renew
    elif credentials.token:
        configuration.api_key = {"authorization": f"Bearer {credentials.token}"}
    # Retry only a failed connection, and only once. The load balancer may have chosen an API server
    # that has just died, and no request was sent then. The pass decides about all other retries.
    configuration.retries = Retry(total=None, connect=1, read=False, redirect=0, status=0, other=0)
    configuration.connection_pool_maxsize = PARALLEL
    # The API server compresses only large answers. A list of Nodes shrinks to a tenth or less.
    api = client.ApiClient(configuration, "Accept-Encoding", "gzip")
    if urlsplit(credentials.server).scheme == "https":
        # The library has no setting for a TLS context, and would add the public authorities to it.
        tls = {"ssl_context": _tls_of(credentials), "ca_certs": None}
        pools = api.rest_client.pool_manager
        pools.connection_pool_kw |= tls
        pools.pool_classes_by_scheme = {**pools.pool_classes_by_scheme, "https": TlsConnections}
    return api


def _tls_of(credentials: Credentials) -> ssl.SSLContext:
    try:
        if credentials.new_token or credentials.token:
            return tls_context(credentials.ca)
        return tls_context(credentials.ca, credentials.client_certificate, credentials.client_key)
    except ssl.SSLError as error:
        raise ConfigurationError(
            "The certificates of Regrow's identity in Kubernetes cannot be read. "
            "See: regrow runbook credentials"
        ) from error


def tls_context(ca: bytes, certificate: bytes = b"", key: bytes = b"") -> ssl.SSLContext:
    """Return a context that checks a server's chain and name as Go does, and trusts only `ca`.

    The default context refuses authorities without key identifiers, which
    older clusters have. In Go, an intermediate authority may end a chain, and a common name is no
    host name. All arguments are PEM. Raises SSLError if one cannot be read.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags = ssl.VERIFY_X509_TRUSTED_FIRST | ssl.VERIFY_X509_PARTIAL_CHAIN
    context.hostname_checks_common_name = False
    if ca:
        authorities = b"\n".join(_CERTIFICATE.findall(ca))
        context.load_verify_locations(cadata=authorities.decode() + "\n")
    if certificate:
        # ssl reads a key only from a file. Only this user may read the folder.
        with tempfile.TemporaryDirectory(prefix="regrow-") as folder:
            file = Path(folder, "identity.pem")
            file.write_bytes(certificate + b"\n" + key)
            # Without a password, OpenSSL would ask at the terminal for that of an encrypted key.
            context.load_cert_chain(file, password=b"")
    return context
