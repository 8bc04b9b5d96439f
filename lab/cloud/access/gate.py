"""Check each request against IAM and EC2's rate limits before moto sees it.

The gate answers and logs the requests that it refuses.
"""

from __future__ import annotations

import json
import logging
import threading
import time
from collections.abc import Callable, Iterable
from typing import Any

from lab.cloud.access import calls, refusals, trail, web_identity
from lab.cloud.access.access import UnknownAccessError, context_of
from lab.cloud.access.authority import Authority
from lab.cloud.access.calls import Call, Signature
from lab.cloud.access.policies import Decision
from lab.cloud.access.refusals import Kind, Refusal
from lab.cloud.access.services import accesses
from lab.cloud.access.sessions import TEMPORARY, Principal, principal, utc_now
from lab.cloud.extension import ACCOUNT
from lab.cloud.throttling import Throttle

log = logging.getLogger(__name__)

_OF_REQUEST = {"aws:SecureTransport": "true"}
"""A local cluster has no TLS in its network. Each request counts as sent over TLS, because it would
be in AWS.
"""

THROTTLING_PATH = "/_local/throttling"
"""Answers {"calls": {ACTION: N}, "throttled": {ACTION: N}} to any request, also without a key."""

Application = Callable[[dict[str, Any], Any], Iterable[bytes]]
"""A WSGI application. It takes the request's environment and `start_response`."""


class Gate:
    """A WSGI application around another one.

    A temporary key belongs to a session of a role, and may do what the role's policies allow. Every
    other key has all rights of the account's administrator: the operator, the deployment and the
    tests use such keys. A request without a key is refused, unless it has a web identity token.

    With `admin_key`, only that key is the administrator's. An AWS on the host's own loopback needs
    this, because it would run the functions of every user of the host.

    EC2's rate limits apply to sessions, except those of instances. So neither a drill that polls
    nor a machine that boots shares its tokens with the functions.
    """

    def __init__(self, inner: Application, refill_second_s: float, admin_key: str = "") -> None:
        self._admin_key = admin_key
        self._refill_second_s = refill_second_s
        self._throttle = Throttle()
        self._throttle_lock = threading.Lock()
        self._inner = inner
        self._authority = Authority()

    def __call__(self, environ: dict[str, Any], start_response: Any) -> Iterable[bytes]:
        """Answer the request with a refusal, or pass it on to the inner application."""
        if environ.get("PATH_INFO") == THROTTLING_PATH:
            start_response("200 OK", [("Content-Type", "application/json")])
            return [self._counts()]
        signed = calls.signature(environ)
        refused: Refusal | None = None
        form = calls.form(environ) if signed is None or signed.service == "sts" else {}
        if form.get("Action") == web_identity.OPERATION:
            token, role = form.get("WebIdentityToken", ""), form.get("RoleArn", "")
            refused = web_identity.refusal_of(token, role)
        elif signed is None:
            json_form = "json" in environ.get("CONTENT_TYPE", "")
            refused = refusals.refusal(Kind.UNSIGNED, "", json_form)
        elif signed.access_key.startswith(TEMPORARY):
            refused = self._refusal(environ, signed)
        elif self._admin_key and signed.access_key != self._admin_key:
            refused = refusals.refusal(Kind.UNKNOWN_KEY, signed.service, _has_json(environ, signed))
        if refused is None:
            return self._inner(environ, start_response)
        start_response(refused.status, list(refused.headers))
        return [refused.body]

    def _refusal(self, environ: dict[str, Any], signed: Signature) -> Refusal | None:
        """Check a request with a temporary key. Return None if it may pass.

        The key must belong to a session, the session must be current, and IAM must allow the call.
        If the local AWS cannot decide, the refusal is an internal error with the reason.
        """
        json_form = _has_json(environ, signed)
        caller: Principal | None = None
        try:
            caller = principal(signed.access_key)
            if caller is None or not caller.holds(signed.token):
                log.warning(
                    "refused: no session has the key %s (%s)", signed.access_key, signed.service
                )
                return refusals.refusal(Kind.UNKNOWN_KEY, signed.service, json_form)
            if caller.expired(utc_now()):
                log.warning(
                    "refused: the session of %s has expired (%s)", caller.arn, signed.service
                )
                return refusals.refusal(Kind.EXPIRED, signed.service, json_form)
            return self._denial(environ, signed, caller, json_form)
        except UnknownAccessError as error:
            name = signed.access_key
            if caller:
                name = caller.arn
            log.error("cannot decide: principal=%s service=%s: %s", name, signed.service, error)
            text = f"The local AWS cannot decide: {error}"
            return refusals.refusal(Kind.INTERNAL, signed.service, json_form, text)

    def _denial(
        self, environ: dict[str, Any], signed: Signature, caller: Principal, json_form: bool
    ) -> Refusal | None:
        """Return the refusal for the first access of the call that IAM denies.

        One call can need several accesses, such as a parameter and its KMS key. Each is decided
        with the condition keys of the caller's session and of the request.

        If IAM allows all accesses, log the call in the trail, even if it is throttled. Raise
        UnknownAccessError if the local AWS cannot decide about the call.
        """
        call = calls.read(environ, signed, ACCOUNT)
        target = {"aws:RequestedRegion": signed.region, "aws:ResourceAccount": ACCOUNT}
        context = context_of(caller.context, _OF_REQUEST, target)
        needed = accesses(call)
        for access in needed:
            decision = self._authority.decision(caller.arn, caller.role_arn, access, context)
            if decision is not Decision.ALLOWED:
                return refusals.denied(caller.arn, access, decision, signed.service, json_form)
        actions = [access.action for access in needed]
        request_bytes = int(environ.get("CONTENT_LENGTH") or 0)
        trail.keep(caller, call, actions, request_bytes)
        is_instance = caller.arn.rpartition("/")[2].startswith("i-")
        if call.service == "ec2" and not is_instance and not self._admit(call):
            log.warning("throttled: principal=%s action=%s", caller.arn, call.action)
            return refusals.refusal(Kind.THROTTLED, signed.service, json_form)
        return None

    def _admit(self, call: Call) -> bool:
        given = {name for name, value in call.params.items() if value}
        is_filtered = any(
            name in ("Filters", "MaxResults") or name.endswith("Ids") for name in given
        )
        instances = len(call.params.get("InstanceIds", ())) or int(call.params.get("MaxCount", 1))
        with self._throttle_lock:
            now_s = time.monotonic() / self._refill_second_s
            return self._throttle.admit(
                call.operation, now_s, filtered=is_filtered, instances=instances
            )

    def _counts(self) -> bytes:
        with self._throttle_lock:
            counts = {"calls": self._throttle.calls, "throttled": self._throttle.throttled}
            return json.dumps(counts).encode()


def _has_json(environ: dict[str, Any], signed: Signature) -> bool:
    content_type = environ.get("CONTENT_TYPE", "")
    return signed.service in ("lambda", "arc-zonal-shift") or "json" in content_type
