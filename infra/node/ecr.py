"""Answers the kubelet's requests for credentials of ECR, with this machine's role.

The protocol is that of Kubernetes' "Configure a kubelet image credential provider".
"""

from __future__ import annotations

import json
import re
import sys
import time
from collections.abc import Callable
from typing import Any

from .base.aws import Api, endpoint_override
from .base.failures import NodeError
from .base.machine import read_image
from .base.metadata import Metadata

NAME = "regrow-ecr"
_PROTOCOL = "credentialprovider.kubelet.k8s.io/v1"
_DOMAINS = ("amazonaws.com", "amazonaws.com.cn", "amazonaws.eu")
_REGISTRIES = (
    *(f"*.dkr.ecr.*.{domain}" for domain in _DOMAINS),
    "*.dkr.ecr-fips.*.amazonaws.com",
    # These are the dual-stack addresses.
    "*.dkr-ecr.*.on.aws",
    "*.dkr-ecr-fips.*.on.aws",
    "*.dkr-ecr.*.on.amazonwebservices.com.cn",
)
"""The first star is the account, and the second the region."""
CONFIGURATION = {
    "apiVersion": "kubelet.config.k8s.io/v1",
    "kind": "CredentialProviderConfig",
    "providers": [
        {
            "name": NAME,
            "apiVersion": _PROTOCOL,
            "matchImages": list(_REGISTRIES),
            "defaultCacheDuration": "1h",
        }
    ],
}


def answer(image: str, api_in: Callable[[str], Api], now_s: float) -> dict[str, Any]:
    """A token works only in its own region. The kubelet keeps it for half of its lifetime."""
    registry = image.partition("/")[0]
    forms = (one.replace(".", r"\.").split("*") for one in _REGISTRIES)
    pattern = "|".join(f"[0-9]{{12}}{before}([a-z0-9-]+){after}" for _, before, after in forms)
    found = re.fullmatch(pattern, registry)
    if not found:
        raise NodeError(f"{registry!r} is not a registry of ECR")
    user, password, expires_s = api_in("".join(found.groups(""))).registry_login()
    return {
        "apiVersion": _PROTOCOL,
        "kind": "CredentialProviderResponse",
        "cacheKeyType": "Registry",
        "cacheDuration": f"{max(0, int(expires_s - now_s) // 2)}s",
        "auth": {registry: {"username": user, "password": password}},
    }


def _api_in(region: str) -> Api:
    endpoint = endpoint_override(read_image().aws_endpoint_url)
    return Api(region, Metadata(wait_s=5.0).credentials, endpoint)


if __name__ == "__main__":
    try:
        print(json.dumps(answer(json.load(sys.stdin)["image"], _api_in, time.time())))
    except NodeError as problem:
        sys.exit(str(problem))
