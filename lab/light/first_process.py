"""The process that runs a light world: `python -m lab.light.first_process STATE NAME LOCK`.

It leads a process group, which has all processes of the world. It prints `up`, or why the world
cannot start. It ends with SIGTERM, and with its standard input unless that has said `stay`.
"""

from __future__ import annotations

import gc
import json
import logging
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Any

from lab.light import volumes
from lab.light.api import ApiError
from lab.light.machines import PlayedMachines
from lab.light.servers import Ports, Servers
from lab.network.plan import LOOPBACK, LOOPBACK_VPC
from lab.paths import WorldError, WorldPaths

log = logging.getLogger(__name__)

_STEP_EVERY_S = 0.25


def main(state: str, name: str, lock: str) -> int:
    # This shell outlives even a SIGKILL of this process, and then kills the whole group.
    _cleaner = subprocess.Popen(
        ["/bin/sh", "-c", "read _; kill -s KILL 0"],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        pass_fds=[int(lock)],
    )
    # Python's default of 700 costs the start about a second.
    gc.set_threshold(50_000)
    signal.signal(signal.SIGTERM, _end)
    threading.Thread(target=_end_with_owner, daemon=True).start()
    try:
        _run(WorldPaths.of(name, Path(state)))
    except (WorldError, ApiError, OSError) as error:
        log.exception("The world ends")
        print(error, flush=True)
    return 1


def _end(*_: object) -> None:
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    sys.exit(0)


def _end_with_owner() -> None:
    if os.read(sys.stdin.fileno(), 100) != b"stay\n":
        os.kill(os.getpid(), signal.SIGTERM)


def _run(paths: WorldPaths) -> None:
    settings = json.loads(paths.settings.read_text())
    ports = Ports(**settings["ports"])
    _require_free(ports)
    servers = Servers(Path(settings["programs"]), paths.directory, paths.log, ports)
    machines = PlayedMachines()
    try:
        servers.start("etcd")
        servers.start("kube-apiserver")
        with _aws(paths, settings, machines):
            from lab.light.kubelets import Kubelets, instance_node

            servers.await_api()
            servers.start("kube-controller-manager")
            servers.start("kube-scheduler")
            volumes.create_storage_classes(servers.api)
            print("up", flush=True)
            kubelets = Kubelets(servers.api, machines.boots, instance_node)
            _repeat(servers.require_running, kubelets.step, partial(volumes.step, servers.api))
    finally:
        servers.stop()


def _require_free(ports: Ports) -> None:
    """The ports were free a moment ago, but another program may have taken one since."""
    for name, port in asdict(ports).items():
        try:
            socket.create_server((LOOPBACK, port)).close()
        except OSError as error:
            raise WorldError(
                f"Port {port} for {name} cannot be used: {os.strerror(error.errno or 0)}. "
                "Run this again, because each run chooses new ports."
            ) from error


@contextmanager
def _aws(paths: WorldPaths, settings: dict[str, Any], machines: PlayedMachines) -> Iterator[None]:
    # Importing moto takes seconds, in which the API server starts.
    from lab.cloud.assembly import log_to, serving
    from lab.cloud.delays import Delays
    from lab.cloud.functions.environments import Functions
    from lab.cloud.server import Cloud

    log_to(paths.log / "aws.log")
    delays, port = Delays.named(settings["delays"]), settings["ports"]["aws"]
    endpoint = f"http://{LOOPBACK}:{port}"
    functions = Functions(paths.directory, endpoint, None, retry_after_s=delays.async_retry_s)
    new_cloud = partial(Cloud, machines, delays, port=port, admin_key=settings["key"])
    with serving(paths, delays, new_cloud, functions, vpc=LOOPBACK_VPC, claim=lambda _: None):
        yield


def _repeat(*steps: Callable[[], None]) -> None:
    while True:
        time.sleep(_STEP_EVERY_S)
        for step in steps:
            try:
                step()
            except ApiError as error:
                log.warning("The next step tries again: %s", error)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
