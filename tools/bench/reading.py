"""`python -m tools.bench.reading WAY CLUSTER`: read all Nodes in one way, and print what it cost.

This process must run in the network of the cluster's world.
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import boto3

from functions.clients.kubernetes import KubernetesClient
from functions.clients.kubernetes_api import Credentials, KubernetesApi, node_of
from functions.clients.parameters import read_credentials

ReadCredentials = Callable[[], Credentials]
"""A function that returns the credentials for the API server."""
ReadNodes = Callable[[ReadCredentials], int]
"""A function that reads the Nodes and returns their number."""
SWEEP_EVENT = Path(__file__).parents[2] / "events" / "sweep.json"
"""The event with which the measurement of memory invokes the sweep."""
METADATA_ONLY = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
"""The Accept header with which the way `metadata` asks for Nodes without spec and status."""


@dataclass(frozen=True)
class Way:
    """One way to read the Nodes.

    `name` is the argument WAY of this program. `read` gets a function that returns the credentials,
    and returns the number of Nodes. It keeps all Nodes in a list, so that they count in its memory.
    """

    name: str
    about: str
    read: ReadNodes


def _complete(page_size: int) -> ReadNodes:
    """Return a way that reads whole Nodes, in pages of this size."""

    def read(credentials: ReadCredentials) -> int:
        api = KubernetesApi(credentials, page_size=page_size)
        listing = api.list("list Nodes", "CoreV1Api", "list_node")
        nodes = [node_of(raw) for raw in listing]
        return len(nodes)

    return read


def _as_the_client_does(credentials: ReadCredentials) -> int:
    """Read the Nodes with the same code as the functions."""
    return len(KubernetesClient(credentials).nodes())


def _metadata(credentials: ReadCredentials) -> int:
    """Read only the names, labels and annotations.

    That is not enough for Regrow. It also needs providerID, taints, and whether a Node is Ready or
    cordoned.
    """
    listing = _list(credentials, "Accept", METADATA_ONLY, page_size=500)
    nodes = [_names_and_labels(raw) for raw in listing]
    return len(nodes)


def _compressed(credentials: ReadCredentials) -> int:
    """Read whole Nodes in pages of 100, and ask the API server to compress them."""
    listing = _list(credentials, "Accept-Encoding", "gzip", page_size=100)
    nodes = [node_of(raw) for raw in listing]
    return len(nodes)


def _list(
    credentials: ReadCredentials, header: str, value: str, *, page_size: int
) -> Iterator[dict[str, Any]]:
    """List the Nodes with a request header that Regrow's Kubernetes client does not send."""
    api = KubernetesApi(credentials, page_size=page_size)
    connection = api._connection()[0]
    connection.set_default_header(header, value)
    return api.list("list Nodes", "CoreV1Api", "list_node")


def _names_and_labels(raw: dict[str, Any]) -> tuple[str, dict[str, str], dict[str, str]]:
    """Return the name, the labels and the annotations of a Node."""
    metadata = raw["metadata"]
    labels = metadata.get("labels", {})
    annotations = metadata.get("annotations", {})
    return metadata["name"], labels, annotations


def _nothing(credentials: ReadCredentials) -> int:
    """Ask for one Node that does not exist, to measure the memory of the client alone."""
    KubernetesClient(credentials).node("none")
    return 0


WAYS = (
    Way("nothing", "the client alone", _nothing),
    Way("client", "as KubernetesClient.nodes() does it", _as_the_client_does),
    Way("pages of 1000", "whole Nodes", _complete(1000)),
    Way("pages of 500", "whole Nodes", _complete(500)),
    Way("pages of 100", "whole Nodes", _complete(100)),
    Way("gzip", "whole Nodes, pages of 100, compressed on the way", _compressed),
    Way("metadata", "names, labels and annotations alone, pages of 500", _metadata),
)
"""The compared ways. The memory of `nothing` is the base to which each other way adds."""


def peak_mib(process: Path) -> float:
    """Return the peak memory of a process in MiB, as the kernel counts it (VmHWM).

    `process` is its folder in /proc. getrusage would include the memory of the parent process.
    """
    status = (process / "status").read_text()
    _, _, after_label = status.partition("VmHWM:")
    peak_kib = int(after_label.split()[0])
    return peak_kib / 1024


def main(name: str, world: str) -> None:
    """Read the Nodes in the way with this name, and print the seconds and the memory as JSON.

    `world` is the cluster's name. The read uses the credentials of the function `remediate`.
    """
    (way,) = (candidate for candidate in WAYS if candidate.name == name)
    ssm = boto3.Session().client("ssm")
    parameter = f"/regrow/{world}/kubeconfig/remediate"
    started = time.monotonic()
    count = way.read(lambda: read_credentials(ssm, parameter))
    duration_s = time.monotonic() - started
    memory_mib = peak_mib(Path("/proc/self"))
    figures = {
        "way": name,
        "about": way.about,
        "nodes": count,
        "s": round(duration_s, 2),
        "mib": round(memory_mib, 1),
    }
    print(json.dumps(figures))


if __name__ == "__main__":
    main(*sys.argv[1:])
