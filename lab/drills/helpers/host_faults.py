"""Cause faults of hosts and networks, which users cannot cause in the real AWS.

Only the simulated AWS accepts these requests.
"""

from __future__ import annotations

import json
import os
import urllib.error
import urllib.request
from typing import Any, Protocol

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from lab.paths import WorldError

_TIMEOUT_S = 60.0
"""The limit of a request. A repair takes long, because a dead machine boots before the answer."""


class InLocalAws(Protocol):
    """A cluster of real machines or of played ones."""

    def client(self, service: str, /) -> Any: ...


def host_dies(cluster: InLocalAws, machine: str) -> None:
    """Kill all processes of the machine at once. EC2 still reports that the instance runs."""
    order(cluster, "/hosts", {"do": "die", "instance": machine})


def network_fails(cluster: InLocalAws, machine: str) -> None:
    """Disconnect the machine from the network. It continues to run. A reboot does not help."""
    order(cluster, "/hosts", {"do": "cut", "instance": machine})


def host_is_mended(cluster: InLocalAws, machine: str) -> None:
    """Connect the machine's network again. If its host had died, the machine boots."""
    order(cluster, "/hosts", {"do": "mend", "instance": machine})


def host_ends_slowly(cluster: InLocalAws, machine: str, seconds: float) -> None:
    """Let a later termination of this instance stay in `shutting-down` for this long."""
    order(cluster, "/hosts", {"do": "slow-end", "instance": machine, "seconds": seconds})


def order(cluster: InLocalAws, path: str, body: dict[str, Any]) -> dict[str, Any]:
    """Send a request that only the simulated AWS knows. Raise WorldError if it refuses.

    `body` is sent as JSON, and its key `do` names the action. The result is the JSON of the answer.
    The requests are in maintenance_api.py and hosts_api.py in lab/cloud/compute.
    """
    meta = cluster.client("ec2").meta
    url = f"{meta.endpoint_url}{path}"
    payload = json.dumps(body).encode()
    signed = AWSRequest("POST", url, data=payload)
    # The simulated AWS does not check signatures. Only that of a light world demands its own key.
    credentials = Credentials(os.environ.get("AWS_ACCESS_KEY_ID", "drill"), "drill")
    signer = SigV4Auth(credentials, "ec2", meta.region_name)
    signer.add_auth(signed)
    headers = dict(signed.headers)
    request = urllib.request.Request(url, signed.data, headers, method="POST")  # noqa: S310
    try:
        with urllib.request.urlopen(request, timeout=_TIMEOUT_S) as response:  # noqa: S310
            answer: dict[str, Any] = json.loads(response.read())
            return answer
    except urllib.error.HTTPError as error:
        reason = error.read().decode()
        raise WorldError(f"EC2 refuses {body['do']} of {path}: {reason}") from error
