"""Fill etcd with objects like those of a real cluster, because zeros would compress too well."""

from __future__ import annotations

import base64
import http.client
import json
import random
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import cache, partial
from itertools import count
from typing import Any

from lab.cluster import Cluster
from lab.drills.helpers.api_writer import api_server_of
from lab.paths import CHECKOUT, WorldError
from regrow.checks.writer import ApiServer
from tools.bench import Say

ETCDCTL = (
    "etcdctl --cacert=/etc/kubernetes/pki/etcd/ca.crt "
    "--cert=/etc/kubernetes/pki/etcd/healthcheck-client.crt "
    "--key=/etc/kubernetes/pki/etcd/healthcheck-client.key"
)
_WRITERS = 4
_APPLICATIONS = 8
_SAY_EVERY_S = 15.0


def size_mb(cluster: Cluster) -> float:
    status = cluster.world.shell(
        cluster.world.control_planes()[0], f"{ETCDCTL} endpoint status -w json"
    )
    return float(json.loads(status)[0]["Status"]["dbSize"] / 1e6)


def fill(cluster: Cluster, megabytes: int, say: Say) -> None:
    write, seeds, said_s = partial(_write, api_server_of(cluster)), count(), 0.0
    with ThreadPoolExecutor(_WRITERS) as pool:
        while (size := size_mb(cluster)) < megabytes:
            if time.monotonic() - said_s > _SAY_EVERY_S:
                say(f"filling etcd: {size:.0f} of {megabytes} MB")
                said_s = time.monotonic()
            list(pool.map(write, [next(seeds) for _ in range(_WRITERS)]))


def _write(api: ApiServer, seed: int) -> None:
    luck = random.Random(seed)  # noqa: S311
    with closing(
        http.client.HTTPSConnection(api.host, api.port, timeout=60, context=api.tls)
    ) as connection:
        for _ in range(_APPLICATIONS):
            for group, kind, content in _application(luck):
                body = json.dumps({"metadata": {"generateName": "filling-"}, **content})
                path = f"/{group}/namespaces/kube-public/{kind}"
                connection.request("POST", path, body, {"Content-Type": "application/json"})
                answer = connection.getresponse()
                text = answer.read()
                if answer.status != http.HTTPStatus.CREATED:
                    raise WorldError(f"The API server refuses {kind}: {text[:300]!r}")


def _application(luck: random.Random) -> Iterator[tuple[str, str, dict[str, Any]]]:
    """Yield text, specifications of pods, and a Secret that does not compress, as Helm's."""
    begin = luck.randrange(len(_text()) - 100_000)
    yield (
        "api/v1",
        "configmaps",
        {"data": {"file": _text()[begin : begin + luck.randrange(100_000)]}},
    )
    release = base64.b64encode(luck.randbytes(luck.randrange(16_000))).decode()
    yield "api/v1", "secrets", {"data": {"release": release}}
    variables = [{"name": f"SETTING_{n}", "value": luck.randbytes(6).hex()} for n in range(60)]
    container = {"name": "app", "image": f"app@sha256:{luck.randbytes(32).hex()}", "env": variables}
    for _ in range(2):
        yield "api/v1", "podtemplates", {"template": {"spec": {"containers": [container]}}}


@cache
def _text() -> str:
    files = [*CHECKOUT.glob("infra/**/*.yaml"), *CHECKOUT.glob("tests/released/*/*.json")]
    return "".join(file.read_text() for file in sorted(files))
