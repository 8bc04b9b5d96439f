"""The instance metadata service, version 2: who this machine is, and its role's credentials."""

from __future__ import annotations

import http.client
import json
import os
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from dataclasses import dataclass

from .failures import NodeError, UnreachableError
from .signing import Credentials

SERVICE = "http://169.254.169.254"
TOKEN_TTL_S = 300
ROLES = "/latest/meta-data/iam/security-credentials/"
# The address is link-local, so requests must never go through a proxy.
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


@dataclass(frozen=True)
class Identity:
    """This machine, as its instance identity document describes it.

    `zone` is its Availability Zone, and `address` is its private IP address.
    """

    instance_id: str
    zone: str
    region: str
    address: str
    instance_type: str = ""


class Metadata:
    """A client that only uses IMDSv2.

    Each call sends a session token, which the client renews in time. `service` is the URL of the
    metadata service. If it is empty, AWS_EC2_METADATA_SERVICE_ENDPOINT or else `SERVICE` is used.
    """

    def __init__(
        self,
        service: str = "",
        *,
        wait_s: float = 60.0,
        clock: Callable[[], float] = time.monotonic,
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        address = service or os.environ.get("AWS_EC2_METADATA_SERVICE_ENDPOINT") or SERVICE
        self._service = address.rstrip("/")
        self._wait_s = wait_s
        self._clock = clock
        self._sleep = sleep
        self._token = ""
        self._token_until = 0.0

    def identity(self) -> Identity:
        """Read the instance identity document."""
        document = json.loads(self.get("/latest/dynamic/instance-identity/document"))
        return Identity(
            instance_id=document["instanceId"],
            zone=document["availabilityZone"],
            region=document["region"],
            address=document["privateIp"],
            instance_type=document.get("instanceType", ""),
        )

    def credentials(self) -> Credentials:
        """Return the role's credentials. They are read for each use, so they are always valid.

        Raises UnreachableError if the service has no credentials yet, and NodeError if it names no
        role.
        """
        role = self.get(ROLES).strip()
        if not role:
            raise NodeError(
                "this machine has no instance profile; its launch template must name one"
            )
        answer = self.get(f"{ROLES}{role}")
        document = json.loads(answer)
        try:
            return Credentials(
                document["AccessKeyId"], document["SecretAccessKey"], document["Token"]
            )
        except KeyError as problem:
            raise UnreachableError(
                f"instance metadata gives no credentials: {document.get('Code')}"
            ) from problem

    def get(self, path: str) -> str:
        """Return the text at a path.

        The service may start later than this program, so the request is repeated for `wait_s`.
        """
        deadline = self._clock() + self._wait_s
        while True:
            try:
                headers = {"X-aws-ec2-metadata-token": self._session()}
                return self._request("GET", path, headers)
            except UnreachableError:
                if self._clock() >= deadline:
                    raise
                self._sleep(1.0)

    def _session(self) -> str:
        """Return the session token. A new token is fetched after half of its lifetime."""
        if self._clock() >= self._token_until:
            self._token = self._request(
                "PUT",
                "/latest/api/token",
                {"X-aws-ec2-metadata-token-ttl-seconds": str(TOKEN_TTL_S)},
            )
            self._token_until = self._clock() + TOKEN_TTL_S / 2
        return self._token

    def _request(self, method: str, path: str, headers: dict[str, str]) -> str:
        """Send one request, and return the text of the answer.

        Raises UnreachableError if another attempt may succeed, and NodeError for all other
        refusals.
        """
        url = self._service + path
        request = urllib.request.Request(url, method=method, headers=headers)  # noqa: S310
        try:
            with DIRECT.open(request, timeout=5) as answer:
                text: str = answer.read().decode()
                return text
        except urllib.error.HTTPError as refusal:
            # The token has expired, or the machine has a new one since a reboot.
            if refusal.code == 401:
                self._token_until = 0.0
                raise UnreachableError(
                    f"instance metadata wants a new session token for {path}"
                ) from refusal
            # A machine may have started before its credentials are there.
            if refusal.code == 404 and path.startswith(ROLES):
                raise UnreachableError(
                    "instance metadata has no credentials; is there an instance profile?"
                ) from refusal
            if refusal.code >= 500:
                raise UnreachableError(
                    f"instance metadata failed on {path}: HTTP {refusal.code}"
                ) from refusal
            raise NodeError(f"instance metadata has no {path}: HTTP {refusal.code}") from refusal
        except (OSError, http.client.HTTPException) as problem:
            raise UnreachableError(
                f"instance metadata at {self._service} does not answer: {problem}"
            ) from problem
