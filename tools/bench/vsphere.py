"""Measure a round of `regrow vsphere --repair` over 1,000 VMs: its CPU time and its calls."""

from __future__ import annotations

import ssl
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path
from statistics import median

from lab.light.servers import Servers
from lab.light.vsphere import PASSWORD, USER, Simulator, api_server, vm_node
from lab.machines.fake_nodes import lease_of
from lab.network.plan import LOOPBACK
from lab.paths import WorldError
from lab.progress import Progress
from regrow.kubeconfig.files import read_kubeconfig
from regrow.kubeconfig.kubeconfig import Context, connect
from regrow.vsphere.facts import Mode
from regrow.vsphere.healer import Healer
from regrow.vsphere.reports import Reports
from regrow.vsphere.vcenter import Login, VCenter
from tools.bench import Figures

VMS = 1000
_MOST_CPU_S = 5.0
_MOST_CALLS = 25
_LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
_SCENES = {"healthy": "all Nodes are healthy", "off": "ten VMs are off and tainted"}
_OFF = [f"vm-{number}" for number in range(1, 11)]


def measure(rounds: int, progress: Progress) -> Figures:
    with tempfile.TemporaryDirectory() as name, api_server(Path(name), progress) as servers:
        with progress.watching(lambda: f"creating {VMS} VMs and their Nodes"):
            simulator = Simulator(Path(name), progress, vms=VMS, hosts=32)
            for node, vm in simulator.vms().items():
                servers.api.send("POST", "/api/v1/nodes", vm_node(node, vm["uuid"]))
                servers.api.send("POST", _LEASES, lease_of(node))
        try:
            with progress.watching(lambda: "measuring rounds"):
                return _measure(servers, simulator, rounds)
        finally:
            simulator.stop()


def _measure(servers: Servers, simulator: Simulator, rounds: int) -> Figures:
    now = [datetime.now(UTC)]
    config = read_kubeconfig([str(servers.kubeconfig)])
    if config is None:
        raise WorldError("The API server has no kubeconfig.")
    context = Context("", "", servers.server, config.clusters["local"], config.users["local"])
    kubernetes, tls = connect(context), ssl.create_default_context(cafile=simulator.ca_file)
    vcenter = VCenter(Login(LOOPBACK, simulator.port, USER, lambda: PASSWORD, tls), lambda: now[0])
    healer = Healer(kubernetes, vcenter, Reports(kubernetes, ""), Mode.REPAIR, lambda: now[0])

    def full_rounds(count: int, alive: list[str]) -> Figures:
        """Measure rounds that read vCenter. The others read only the Leases."""
        cpu_s: list[float] = []
        calls = 0
        while len(cpu_s) < count:
            with ThreadPoolExecutor(4) as pool:
                list(pool.map(lambda n: servers.api.patch(f"{_LEASES}/{n}", lease_of(n)), alive))
            now[0] += timedelta(seconds=30)
            before, began = len(simulator.calls()), time.process_time()
            healer.round()
            took_s = time.process_time() - began
            if made := len(simulator.calls()) - before:
                cpu_s.append(took_s)
                calls = made
        return {"cpu_s": round(median(cpu_s), 2), "vcenter_calls": calls}

    names = list(simulator.vms())
    full_rounds(1, names)
    figures = {"healthy": full_rounds(rounds, names)}
    for name in _OFF:
        servers.api.patch(f"/api/v1/nodes/{name}", {"spec": {"unschedulable": True}})
        simulator.crash(name)
    alive = [name for name in names if name not in _OFF]
    full_rounds(3, alive)
    if sorted(node.name for node in kubernetes.nodes() if node.out_of_service) != sorted(_OFF):
        raise WorldError("Regrow has not tainted exactly the Nodes whose VMs are off.")
    return figures | {"off": full_rounds(rounds, alive)}


def misses(figures: Figures) -> Iterator[str]:
    for name, title in _SCENES.items():
        if figures[name]["cpu_s"] >= _MOST_CPU_S or figures[name]["vcenter_calls"] > _MOST_CALLS:
            yield f"{title}: {figures[name]}"


def rows(figures: Figures) -> list[list[str]]:
    measured = [
        [title, f"{figures[name]['cpu_s']:.1f} s", str(figures[name]["vcenter_calls"])]
        for name, title in _SCENES.items()
        if name in figures
    ]
    return [["", "CPU time", "calls to vCenter"], ["---"] * 3, *measured]
