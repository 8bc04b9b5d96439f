"""Call the real handlers, each in a copy of one warm process, and print what each call needs.

Each line of the input is a scene and a size. The clients' timeouts are off, so that a busy host
changes no decision.
"""

from __future__ import annotations

import importlib
import json
import math
import os
import pkgutil
import resource
import sys
import threading
import time
import traceback
from collections.abc import Collection
from dataclasses import replace
from typing import Any
from urllib.parse import urlsplit

from functions.clients import aws, kubernetes, ssm_commands, tcp_probe
from functions.domain.machine.silent_hosts import Probe
from tools.bench.scale import waiting
from tools.bench.scale.scenes import NOW, SCENES, address

RESULT = "RESULT "
# An assumption: a full processor of Lambda needs this long for a million squares.
_SQUARES_IN_LAMBDA_S = 0.10
_PATIENT_S = 200
_LONGEST_ANSWER = 6 * 2**20


def main() -> None:
    for config in (aws.CONFIG, aws.CONFIG_OF_CALLS):
        config._user_provided_options |= {"read_timeout": _PATIENT_S}
        config.read_timeout = _PATIENT_S
    defaults = kubernetes.KubernetesClient.__init__.__kwdefaults__ or {}
    defaults["timeout_s"] = (_PATIENT_S, _PATIENT_S)
    defaults = ssm_commands.SsmCommandsClient.__init__.__kwdefaults__ or {}
    defaults |= {"clock": waiting.waited_s, "sleep": waiting.sleep}
    app: Any = importlib.import_module("app")
    app._now = lambda: NOW
    ports_of = app._ports
    # No budget of time ends any work early, so the counts limit it.
    app._ports = lambda *arguments: replace(ports_of(*arguments), timer=lambda: 0.0)
    for module in pkgutil.walk_packages(sys.modules["functions"].__path__, "functions."):
        importlib.import_module(module.name)
    waiting.install(vars(one) for name, one in sys.modules.items() if name.startswith("functions."))
    for library in ("kubernetes.client", "cryptography.x509"):
        importlib.import_module(library)
    app._create_ahead(*map(app._client, ("ec2", "autoscaling", "dynamodb")), app._queues()._client)
    app._create_ahead(*map(aws.LazyClient, ("ssm", "lambda", "sns", "elbv2", "s3")))
    for line in sys.stdin:
        if os.fork() == 0:
            result: dict[str, object]
            try:
                result = {**_call(app, *json.loads(line))}
            except Exception:
                result = {"error": traceback.format_exc()}
            print(RESULT + json.dumps(result), flush=True)
            os._exit(0)
        os.wait()


def _call(app: Any, name: str, size: int) -> dict[str, float]:
    scene = SCENES[name]
    os.environ.update(scene.settings)
    app._settings.cache_clear()
    silent = set(map(address, scene.silent(size)))
    # The stand-in has this port only on 127.0.0.1, so the hosts' addresses refuse it.
    port = urlsplit(os.environ["AWS_ENDPOINT_URL"]).port or 0

    def probe(addresses: Collection[str], _: int, timeout_s: float) -> dict[str, Probe]:
        lost = silent.intersection(addresses)
        waiting.sleep(math.ceil(len(lost) / tcp_probe.AT_ONCE) * timeout_s)
        return tcp_probe.probe(addresses, port) | dict.fromkeys(lost, Probe.SILENT)

    vars(kubernetes)["probe"] = probe
    squares_s, done = list[float](), threading.Event()
    beside = threading.Thread(target=_time_squares, args=(squares_s, done))
    began_s = time.process_time()
    beside.start()
    try:
        answer = json.dumps(getattr(app, scene.function)(scene.event, None))
    finally:
        done.set()
        beside.join()
    cpu_s = time.process_time() - began_s - sum(squares_s)
    if len(answer) > _LONGEST_ANSWER:
        raise ValueError(f"Lambda does not return an answer of {len(answer)} bytes")
    million_s = 50 * sum(squares_s) / len(squares_s)
    return {
        "cpu_s": cpu_s * _SQUARES_IN_LAMBDA_S / million_s,
        "answer_mb": len(answer) / 1e6,
        "waited_s": waiting.waited_s(),
        "memory_mib": resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024,
    }


def _time_squares(times_s: list[float], done: threading.Event) -> None:
    """Time 20,000 squares again and again, because a shared processor changes its speed."""
    while not times_s or not done.wait(0.1):
        began_s = time.thread_time()
        sum(number * number for number in range(490_000, 510_000))
        times_s.append(time.thread_time() - began_s)


if __name__ == "__main__":
    main()
