"""A cluster on vSphere, a person who works on it, and two ways to run Regrow there."""

import json
import os
import re
import ssl
import subprocess
import sys
import textwrap
import threading
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

from pyVim.connect import SmartConnect
from pyVmomi import vim

from lab.light import volumes
from lab.light.api import ApiError
from lab.light.kubelets import Kubelets
from lab.light.vsphere import PASSWORD, USER, vm_node
from lab.machines.fake_nodes import lease_of
from lab.network.plan import LOOPBACK
from lab.paths import CHECKOUT
from regrow.kubeconfig.files import read_kubeconfig
from regrow.kubeconfig.kubeconfig import Context, connect
from regrow.vsphere.healer import Healer
from regrow.vsphere.reports import Reports
from regrow.vsphere.vcenter import Login, VCenter
from tests.light.looking import objects, until

LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
TAINT = "node.kubernetes.io/out-of-service"
POWER_ON, REBOOT, RESET = "regrow PowerOnVM_Task", "regrow RebootGuest", "regrow ResetVM_Task"


def from_the_manual(language):
    page = (CHECKOUT / "docs/vsphere.md").read_text()
    return textwrap.dedent(re.findall(rf"```{language}\n(.*?) *```", page, re.DOTALL)[0])


class Cluster:
    def __init__(self, servers, simulator, folder):
        self.servers, self.api, self.simulator, self.folder = (
            servers,
            servers.api,
            simulator,
            folder,
        )
        self.vms = simulator.vms()
        self.tls = ssl.create_default_context(cafile=simulator.ca_file)
        self.person = SmartConnect(
            host=LOOPBACK, port=simulator.port, user="alice", pwd="any", sslContext=self.tls
        )
        self.environment = {
            "PATH": os.pathsep.join([str(servers.programs), os.defpath]),
            "PYTHONPATH": str(CHECKOUT),
            "PYTHONPYCACHEPREFIX": sys.pycache_prefix or "",
            "HOME": str(folder),
            "KUBECONFIG": str(servers.kubeconfig),
            "VSPHERE_SERVER": simulator.server,
            "VSPHERE_USER": USER,
            "VSPHERE_PASSWORD": PASSWORD,
            "VSPHERE_CA_FILE": str(simulator.ca_file),
        }

    def vm(self, name):
        return vim.VirtualMachine(self.vms[name]["id"], self.person._stub)

    def turn_off(self, name):
        self.vm(name).PowerOffVM_Task()
        until(lambda: not self.simulator.vms()[name]["on"])

    def turn_on(self, name):
        self.vm(name).PowerOnVM_Task()
        until(lambda: self.simulator.vms()[name]["on"])

    def disconnect_host_of(self, name):
        vim.HostSystem(self.vms[name]["host"], self.person._stub).DisconnectHost_Task()

    def expire_sessions(self):
        manager = self.person.RetrieveContent().sessionManager
        manager.TerminateSession([one.key for one in manager.sessionList if one.userName == USER])

    def boots(self):
        """Return who has started, rebooted or reset which VM."""
        return {name: vm["boots"] for name, vm in self.simulator.vms().items() if vm["boots"]}

    def nodes(self):
        items = json.loads(self.api.send("GET", "/api/v1/nodes"))["items"]
        return {node["metadata"]["name"]: node for node in items}

    def tainted(self):
        nodes = self.nodes().items()
        return {
            n
            for n, one in nodes
            for taint in one["spec"].get("taints", ())
            if taint["key"] == TAINT
        }

    def events(self, name):
        events = objects(self, "events.events.k8s.io").values()
        own = [one for one in events if one.get("reportingController") == "regrow"]
        own.sort(key=lambda one: one["eventTime"])
        return [one["reason"] for one in own if one["regarding"]["name"] == name]

    def kubectl(self, *arguments, manifest=None):
        admin = self.environment | {"KUBECONFIG": str(self.servers.kubeconfig)}
        return subprocess.check_output(
            ["kubectl", *arguments], input=manifest, env=admin, text=True
        )

    def regrow(self, *arguments, **variables):
        command = [sys.executable, "-m", "regrow", "vsphere", *arguments]
        environment = self.environment | variables
        done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        assert PASSWORD not in done.stdout + done.stderr
        return done

    @contextmanager
    def running(self, *options, name="regrow"):
        """Run the command during the block, and yield a function that reads its log."""
        log = self.folder / f"{name}.log"
        command = [sys.executable, "-m", "regrow", "vsphere", *options]
        with (
            log.open("w") as file,
            subprocess.Popen(command, env=self.environment, stderr=file) as one,
        ):
            try:
                until(lambda: "has found the VMs" in log.read_text(), within_s=60)
                yield log.read_text
            finally:
                one.terminate()
                print(f"\n{log.read_text()}")
        assert one.returncode == 0
        assert PASSWORD not in log.read_text()

    @contextmanager
    def alive(self):
        """Run the controllers and the kubelets. Regrow gets the account from the manual."""
        self.servers.start("kube-controller-manager")
        self.servers.start("kube-scheduler")
        volumes.create_storage_classes(self.api)
        stop = threading.Event()
        thread = threading.Thread(target=self._run_kubelets, args=(stop,))
        thread.start()
        try:
            self.kubectl("apply", "-f", "-", manifest=from_the_manual("yaml"))
            secret = ("-n", "kube-system", "get", "secret", "regrow-vsphere", "-o", "json")
            until(lambda: "data" in json.loads(self.kubectl(*secret)))
            script = ["sh", "-ec", from_the_manual("sh")]
            subprocess.check_output(script, env=self.environment, cwd=self.folder)
            self.environment["KUBECONFIG"] = str(self.folder / "kubeconfig")
            until(lambda: len(self.api.items(LEASES)) == len(self.vms))
            yield
        finally:
            stop.set()
            thread.join()

    def _run_kubelets(self, stop):
        def new_node(name, boot_id):
            return vm_node(name, self.vms[name]["uuid"], boot_id)

        kubelets = Kubelets(self.api, self.simulator.boots, new_node)
        while not stop.wait(0.5):
            try:
                kubelets.step()
                volumes.step(self.api)
            except ApiError as error:
                print(f"The next step tries again: {error}")


class KilledError(BaseException):
    """The process has died."""


class Rounds:
    """Runs Regrow's rounds in this process, by a clock that jumps, against both real servers.

    It renews the Leases and sets the readiness itself, so the cluster must not be `alive`.
    `before_call` and `after_call` get the name of each call to Kubernetes or vCenter.
    """

    def __init__(self, cluster):
        self.cluster = cluster
        self.now = datetime.now(UTC)
        self.hung = set()
        self.password = PASSWORD
        self.before_call = self.after_call = lambda _: None
        self._event_times = {}
        self._ready = dict.fromkeys(cluster.vms, True)
        for name, vm in cluster.vms.items():
            node = vm_node(name, vm["uuid"])
            del node["status"]["images"]
            cluster.api.send("POST", "/api/v1/nodes", node)
            cluster.api.send("POST", LEASES, lease_of(name))

    def healer(self, mode, slack_url=""):
        servers, simulator = self.cluster.servers, self.cluster.simulator
        config = read_kubeconfig([str(servers.kubeconfig)])
        assert config
        context = Context("", "", servers.server, config.clusters["local"], config.users["local"])
        login = Login(LOOPBACK, simulator.port, USER, lambda: self.password, self.cluster.tls)
        kubernetes: Any = _Watched(connect(context), self)
        vcenter: Any = _Watched(VCenter(login, lambda: self.now), self)
        reports = Reports(kubernetes, "lab", slack_url)
        return Healer(kubernetes, vcenter, reports, mode, lambda: self.now)

    def play(self, seconds, *healers):
        for _ in range(seconds // 30):
            self.advance()
            for healer in healers:
                healer.round()

    def advance(self):
        self.now += timedelta(seconds=30)
        if "kube-apiserver" not in self.cluster.servers.running:
            return
        running = self.cluster.simulator.boots().keys() - self.hung
        for name in self.cluster.vms:
            if is_ready := name in running:
                lease = {"spec": {"renewTime": f"{self.now:%FT%T.%f}Z"}}
                self.cluster.api.patch(f"{LEASES}/{name}", lease)
            if is_ready != self._ready[name]:
                self._ready[name] = is_ready
                ready = {"type": "Ready", "status": "True" if is_ready else "Unknown"}
                ready["lastTransitionTime"] = f"{self.now:%FT%T}Z"
                status = {"status": {"conditions": [ready]}}
                self.cluster.api.patch(f"/api/v1/nodes/{name}/status", status)

    def aged(self, events):
        """The simulator's clock does not jump. So an event keeps the time of its first reading."""
        times = self._event_times
        return tuple(replace(one, at=times.setdefault(one.key, one.at)) for one in events)


class _Watched:
    def __init__(self, client, rounds):
        self._client, self._rounds = client, rounds

    def __getattr__(self, name):
        def call(*arguments, **options):
            self._rounds.before_call(name)
            answer = getattr(self._client, name)(*arguments, **options)
            self._rounds.after_call(name)
            return self._rounds.aged(answer) if name == "events" else answer

        return call
