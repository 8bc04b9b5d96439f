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
CONFIGURATION = {
    "apiVersion": "kubelet.config.k8s.io/v1",
    "kind": "CredentialProviderConfig",
    "providers": [
        {
            "name": NAME,
            "apiVersion": _PROTOCOL,
            "matchImages": [f"*.dkr.ecr.*.{domain}" for domain in _DOMAINS],
            "defaultCacheDuration": "1h",
        }
    ],
}


def answer(image: str, api_in: Callable[[str], Api], now_s: float) -> dict[str, Any]:
    """A token works only in its own region. The kubelet keeps it for half of its lifetime."""
    registry = image.partition("/")[0]
    found = re.fullmatch(r"[0-9]{12}\.dkr\.ecr\.([a-z0-9-]+)\.(.+)", registry)
    if not found or found[2] not in _DOMAINS:
        raise NodeError(f"{registry!r} is not a registry of ECR")
    user, password, expires_s = api_in(found[1]).registry_login()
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
