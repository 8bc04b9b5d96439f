"""Create tokens for EKS clusters. A function uses its own IAM role, so no secret is stored.

The token is a signed request to STS for the caller's identity. The API server sends that request,
and maps the role to Kubernetes groups. It accepts a token for 15 minutes.
"""

from __future__ import annotations

import base64
import os
import time
from collections.abc import Callable
from typing import Any

_KEPT_S = 600.0
"""The API server calls STS for each new token. So the client uses one token for ten minutes."""
_SIGNED_FOR_S = 60
"""STS ignores this value, but the API server expects one (aws-iam-authenticator, token.go)."""
_DOMAINS = {"cn": "amazonaws.com.cn", "eusc": "amazonaws.eu"}
"""The domains of STS by the first word of the region. All other regions use amazonaws.com."""


class EksIdentity:
    """Creates tokens for one cluster. `credentials` returns the function's AWS credentials."""

    def __init__(
        self,
        cluster: str,
        region: str,
        credentials: Callable[[], Any],
        clock: Callable[[], float] = time.time,
    ) -> None:
        self._cluster = cluster
        self._region = region
        self._credentials = credentials
        self._clock = clock
        self._token = ""
        self._signed_at_s = 0.0

    def token(self) -> str:
        """Return a token that is valid for at least five minutes."""
        now_s = self._clock()
        age_s = now_s - self._signed_at_s
        if not self._token or age_s >= _KEPT_S:
            self._token = self._sign()
            self._signed_at_s = now_s
        return self._token

    def _sign(self) -> str:
        """Return a new token: the signed URL of GetCallerIdentity in base64, after a prefix.

        The URL is only signed here. This method sends no request to STS.
        """
        from botocore.auth import SigV4QueryAuth
        from botocore.awsrequest import AWSRequest

        region_prefix = self._region.partition("-")[0]
        domain = _DOMAINS.get(region_prefix, "amazonaws.com")
        request = AWSRequest(
            "GET",
            f"https://sts.{self._region}.{domain}/",
            params={"Action": "GetCallerIdentity", "Version": "2011-06-15"},
            headers={"x-k8s-aws-id": self._cluster},
        )
        signer = SigV4QueryAuth(self._credentials(), "sts", self._region, expires=_SIGNED_FOR_S)
        signer.add_auth(request)
        signed_url = request.url.encode()
        encoded = base64.urlsafe_b64encode(signed_url).rstrip(b"=")
        return f"k8s-aws-v1.{encoded.decode()}"


def identity_of_function(cluster: str) -> EksIdentity:
    """Return the identity of the Lambda function that runs this code."""
    from botocore.session import get_session

    def credentials() -> Any:
        return get_session().get_credentials().get_frozen_credentials()

    return EksIdentity(cluster, os.environ["AWS_REGION"], credentials)
