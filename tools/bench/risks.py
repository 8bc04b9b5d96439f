"""Measure `regrow risks` with up to 5,000 Nodes and 150,000 pods: CPU time, wall time and memory.

The real command reads from a small server, which has compressed its pages beforehand. The Nodes and
pods have a real size. The workloads of each scene are as hard as possible in one way.
"""

from __future__ import annotations

import gzip
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from threading import Thread
from typing import Any
from urllib.parse import parse_qsl, urlsplit

from lab.paths import CHECKOUT, WorldError
from regrow.basics.progress import Say
from regrow.risks.reading import NODES_A_PAGE, PODS_A_PAGE
from tools.bench import Figures
from tools.bench.scale.kubernetes import filled, stamp
from tools.bench.scale.scenes import BORN, SIZES, ZONES, machine, uid

SCENES = {
    "usual": "half full; a tenth each with anti-affinity, a spread or one replica",
    "apart": "anti-affinity on every pod; half of the workloads have a pod on each Node",
    "full": "requests of 200 sizes, and room for 20 pods in the whole cluster",
}
_PODS_EACH = 30
_MOST_CPU_S = {SIZES[0]: 2.0, SIZES[-1]: 60.0}
_MOST_MIB = 1024
_HOST, _ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"
# A child inherits the peak memory of its parent, so a small process starts the command.
_LAUNCHER = """import json, resource, subprocess, sys
subprocess.run(sys.argv[2:], check=True)
used = resource.getrusage(resource.RUSAGE_CHILDREN)
open(sys.argv[1], "w").write(json.dumps([used.ru_utime + used.ru_stime, used.ru_maxrss]))"""


def measure(say: Say) -> Figures:
    figures: Figures = {scene: {} for scene in SCENES}
    for size in SIZES:
        for scene in SCENES:
            figures[scene][str(size)] = measure_one(scene, size)
            say(f"{scene}, {size} Nodes: {figures[scene][str(size)]}")
    return {"scenes": figures}


def measure_one(scene: str, size: int) -> Figures:
    with tempfile.TemporaryDirectory() as name, serving(scene, size, Path(name)) as kubeconfig:
        usage = Path(name, "usage")
        command = [sys.executable, "-c", _LAUNCHER, usage, sys.executable, "-m", "regrow", "risks"]
        environment = os.environ | {"KUBECONFIG": str(kubeconfig)}
        began = time.monotonic()
        done = subprocess.run(
            list(map(str, command)), cwd=CHECKOUT, env=environment, capture_output=True, text=True
        )
        wall_s = time.monotonic() - began
        if done.returncode or "IF LOST" not in done.stdout or f" of {size:,}" not in done.stdout:
            raise WorldError(f"`regrow risks` has not judged the cluster: {done.stderr}")
        cpu_s, kib = json.loads(usage.read_text())
    return {
        "cpu_s": round(cpu_s, 1),
        "wall_s": round(wall_s, 1),
        "peak_mib": round(kib / 1024),
        "lines_of_progress": len(done.stderr.splitlines()),
    }


def misses(figures: Figures) -> Iterator[str]:
    for scene, sizes in figures["scenes"].items():
        for size, most_s in _MOST_CPU_S.items():
            if sizes[str(size)]["cpu_s"] > most_s or sizes[str(size)]["peak_mib"] > _MOST_MIB:
                yield f"{scene}, {size} Nodes: {sizes[str(size)]}"
        # A fifth is left for the noise of a single run.
        middle_s, large_s = (sizes[str(size)]["cpu_s"] / size for size in SIZES[1:])
        if large_s > 1.2 * middle_s:
            yield f"{scene}: the time grows faster than the cluster"


@contextmanager
def serving(scene: str, size: int, folder: Path) -> Iterator[Path]:
    """Yield the kubeconfig of the scene. Lists have the sizes of the pages that Regrow asks for."""
    cluster = _Cluster(scene)
    lists: dict[str, tuple[int, int, Callable[[int], str]]] = {
        "nodes": (size, NODES_A_PAGE, cluster.node),
        "pods": (size * _PODS_EACH, PODS_A_PAGE, cluster.pod),
        "persistentvolumes": (size, 500, cluster.volume),
        "poddisruptionbudgets": (size, 500, cluster.budget),
    }
    for kind, (count, limit, make) in lists.items():
        for first in range(0, count, limit):
            end = min(count, first + limit)
            metadata = json.dumps({"continue": str(end)} if end < count else {})
            page = f'{{"metadata":{metadata},"items":[{",".join(map(make, range(first, end)))}]}}'
            (folder / f"{kind}-{first}").write_bytes(gzip.compress(page.encode(), 1))

    class Pages(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            url = urlsplit(self.path)
            first = dict(parse_qsl(url.query)).get("continue", 0)
            body = (folder / f"{url.path.rpartition('/')[2]}-{first}").read_bytes()
            self.send_response(200)
            self.send_header("Content-Encoding", "gzip")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_: object) -> None: ...

    with HTTPServer(("127.0.0.1", 0), Pages) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        address = {"server": f"http://127.0.0.1:{server.server_port}"}
        config = {
            "current-context": scene,
            "contexts": [{"name": scene, "context": {"cluster": scene}}],
            "clusters": [{"name": scene, "cluster": address}],
        }
        (folder / "kubeconfig").write_text(json.dumps(config))
        try:
            yield folder / "kubeconfig"
        finally:
            server.shutdown()


class _Cluster:
    """Each Node has 30 slots. A slot of three Nodes, one in each zone, is mostly one workload."""

    def __init__(self, scene: str) -> None:
        self._scene = scene
        pod = json.loads(filled("pod.json", 0))
        pod["metadata"] |= {"name": "@NAME", "namespace": "@NAMESPACE", "uid": "@UID"}
        pod["metadata"] |= {"labels": "@LABELS", "ownerReferences": "@OWNERS"}
        pod["spec"] |= {"nodeName": "@NODE", "affinity": "@AFFINITY", "volumes": "@VOLUMES"}
        pod["spec"]["topologySpreadConstraints"] = "@SPREADS"
        pod["spec"]["containers"][0]["resources"]["requests"] = "@REQUESTS"
        # To dump each pod whole would take longer than the command does.
        self._pieces = [
            piece.partition('"') for piece in json.dumps(pod, separators=(",", ":")).split('"@')
        ]

    def node(self, host: int) -> str:
        used = sum(self._cpu(host, slot) + 25 for slot in range(_PODS_EACH))
        free = 250 * (host < 20) if self._scene == "full" else used
        return filled("node.json", host, READY="True", SINCE=stamp(BORN), CPU=f"{used + free}m")

    def pod(self, number: int) -> str:
        host, slot = divmod(number, _PODS_EACH)
        name = self._workload(host, slot)
        own = {"labelSelector": {"matchLabels": {"app": name}}}
        apart = own | {"topologyKey": _ZONE if slot % 4 == 2 else _HOST}
        required = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [apart]}}
        spread = own | {"topologyKey": _ZONE, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
        claim = {"name": "data", "persistentVolumeClaim": {"claimName": f"data-{host}"}}
        owner = {"kind": "ReplicaSet", "name": f"{name}-5d9c7", "uid": name, "controller": True}
        values: dict[str, Any] = {
            "NAME": f"{name}-5d9c7-{host}",
            "NAMESPACE": f"team-{slot}",
            "UID": uid(16 + slot, host),
            "LABELS": {"app": name, "pod-template-hash": "5d9c7", "team": f"team-{slot}"},
            "OWNERS": [owner],
            "NODE": machine(host),
            "AFFINITY": required if self._scene == "apart" or slot % 10 == 2 else {},
            "SPREADS": [spread] if slot % 10 == 3 else [],
            "VOLUMES": [claim] if slot == 0 else [],
            "REQUESTS": {"cpu": f"{self._cpu(host, slot)}m", "memory": f"{32 + slot}Mi"},
        }
        first, *others = self._pieces
        return "".join(first) + "".join(json.dumps(values[key]) + rest for key, _, rest in others)

    def volume(self, host: int) -> str:
        """Every tenth is local."""
        key, value = (_ZONE, ZONES[host % len(ZONES)]) if host % 10 else (_HOST, machine(host))
        term = {"matchExpressions": [{"key": key, "operator": "In", "values": [value]}]}
        spec = {
            "claimRef": {"namespace": "team-0", "name": f"data-{host}"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
        }
        return json.dumps({"metadata": {}, "spec": spec, "status": {"phase": "Bound"}})

    def budget(self, number: int) -> str:
        """Every hundredth can never open."""
        slot, allowed = 2 + 2 * (number % 3), int(number % 100 > 0)
        name = self._workload(number, slot)
        status = {"disruptionsAllowed": allowed, "expectedPods": 3, "desiredHealthy": 3 - allowed}
        metadata = {"name": name, "namespace": f"team-{slot}"}
        spec = {"selector": {"matchLabels": {"app": name}}}
        return json.dumps({"metadata": metadata, "spec": spec, "status": status})

    def _workload(self, host: int, slot: int) -> str:
        if self._scene == "apart" and slot % 2:
            return f"everywhere-{slot}"
        return f"single-{host}-{slot}" if slot % 10 == 1 else f"app-{host // 3}-{slot}"

    def _cpu(self, host: int, slot: int) -> int:
        return 25 + (host // 3 * 31 + slot * 7) % 200 if self._scene == "full" else 25
