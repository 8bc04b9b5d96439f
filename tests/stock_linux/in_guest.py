"""Worlds work on a stock Linux.

Only `guest.py` runs these tests, because they change the limits of the kernel.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from urllib.request import urlopen

import pytest

from lab.host import probe
from lab.linux.cgroups import Cgroup
from lab.machines.files import image_settings
from lab.paths import is_up, state_directory
from lab.versions import PAUSE_IMAGE, chosen
from lab.worlds.world import World, clean
from tests.lab.local.worlds.light import STANDIN, LightWorld, Machine, eventually
from tests.lab.local.worlds.traces import traces

PROGRAMS = Path("/root/programs")
LIMIT = Path("/proc/sys/fs/inotify/max_user_instances")
MEMORY_BYTES = 256 << 20
ETCD_PORT = 2379
KUBELET_PORT = 10255
IMAGE = image_settings(chosen().version)
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    **IMAGE["kubelet_config"],
    "staticPodPath": "/etc/kubernetes/manifests",
    "authentication": {"webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "readOnlyPort": KUBELET_PORT,
}
POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "etcd"},
    "spec": {
        "securityContext": {"seccompProfile": {"type": "RuntimeDefault"}},
        "containers": [
            {
                "name": "etcd",
                "image": PAUSE_IMAGE,
                "command": [
                    "etcd",
                    f"--listen-client-urls=http://0.0.0.0:{ETCD_PORT}",
                    f"--advertise-client-urls=http://localhost:{ETCD_PORT}",
                ],
                "resources": {"requests": {"cpu": "100m"}, "limits": {"memory": MEMORY_BYTES}},
                "readinessProbe": {"exec": {"command": ["etcd", "--version"]}, "timeoutSeconds": 9},
            }
        ],
    },
}
STANDALONE_KUBELET = f"""
mkdir -p /etc/kubernetes/manifests
echo '{json.dumps(POD)}' > /etc/kubernetes/manifests/etcd.json
cd /var/lib/kubelet
echo 'KUBELET_KUBEADM_ARGS="--kubeconfig= --bootstrap-kubeconfig="' > kubeadm-flags.env
echo '{json.dumps(KUBELET)}' > config.yaml
"""
# The guest has one processor, and the kubelet already listens.
IGNORED = [*IMAGE["ignore_preflight_errors"], "NumCPU", "Port-10250"]
PREFLIGHT = f"""
cat > /run/kubeadm.yaml << END
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
nodeRegistration: {{imagePullPolicy: Never, ignorePreflightErrors: {IGNORED}}}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $(kubeadm version --output short)
END
kubeadm init phase preflight --config /run/kubeadm.yaml > /var/log/preflight.log 2>&1
"""


@pytest.fixture(autouse=True)
def stock_host(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    assert PROGRAMS.is_mount(), "run `python -m tests.stock_linux.guest`"
    assert probe.CONTROLLERS_FILE_V2.exists()
    assert limit() == 128
    monkeypatch.setenv("REGROW_STATE", "/var/tmp/regrow")
    yield
    for log in state_directory().glob("worlds/**/log/*.log"):
        print(log, *log.read_text().splitlines()[-20:], sep="\n")
    clean()
    LIMIT.write_text("128")


def limit() -> int:
    return int(LIMIT.read_text())


def up(name: str, programs: Path | None = None) -> World:
    cloud = [sys.executable, str(STANDIN), name]
    return World.up(name, cloud=cloud, programs=programs, progress=print)


def ready_pod(machine: Machine) -> str | None:
    """Return the address of the machine's pod, if the kubelet reports it as ready."""
    # Frequent requests would take the only processor from the kubelet.
    time.sleep(1)
    if not machine.light.fetch(machine.address, KUBELET_PORT):
        return None
    request = machine.light.inside.submit(urlopen, f"http://{machine.address}:{KUBELET_PORT}/pods")
    with request.result() as answer:
        pods = json.load(answer)["items"] or []
    for pod in pods:
        if any(one["ready"] for one in pod["status"].get("containerStatuses", [])):
            return str(pod["status"]["podIP"])
    return None


def test_the_probe_passes_and_changes_no_limit() -> None:
    assert probe.main() == 0
    assert limit() == 128


def test_the_probe_refuses_a_low_limit_that_it_cannot_raise() -> None:
    script = f"mount -o bind,ro /proc/sys /proc/sys && {sys.executable} -m lab.host.probe"
    read_only = ["unshare", "--mount", "sh", "-c", script]
    refused = subprocess.run(read_only, capture_output=True, text=True)
    assert refused.returncode == 1
    assert "sysctl -w fs.inotify.max_user_instances=1024" in refused.stderr
    LIMIT.write_text("1024")
    assert subprocess.run(read_only).returncode == 0


def test_the_limit_is_raised_until_the_last_world_ends(capsys: pytest.CaptureFixture[str]) -> None:
    first, second = up("first"), up("second")
    assert capsys.readouterr().out.count("raised fs.inotify.max_user_instances to 1024") == 1
    first.down()
    assert limit() == 1024
    os.kill(second.pid, signal.SIGTERM)
    eventually(lambda: not is_up(second.place))
    assert limit() == 128


def test_clean_restores_the_limit_after_a_killed_world() -> None:
    world = up("killed")
    os.kill(world.pid, signal.SIGKILL)
    eventually(lambda: not is_up(world.place))
    assert limit() == 1024
    clean()
    assert limit() == 128


def test_a_higher_limit_that_the_user_sets_stays() -> None:
    up("before")
    LIMIT.write_text("8192")
    up("after")
    assert limit() == 8192
    clean()
    assert limit() == 8192


def test_a_machine_runs_a_pod_and_is_frozen_killed_and_removed() -> None:
    before = traces(state_directory())
    light = LightWorld(up("pod", PROGRAMS))
    machine = light.machine(STANDALONE_KUBELET).start()
    # systemd owns the top of the tree, and sets its controllers again at a reload.
    subprocess.run(["systemctl", "daemon-reload"], check=True)
    pod = eventually(lambda: ready_pod(machine), 90)
    eventually(lambda: light.fetch(pod, ETCD_PORT))
    group = probe.CGROUPS / Cgroup.of(light.world.place.group, machine.instance_id).name
    limits = [file.read_text() for file in group.glob("kubepods/burstable/pod*/*/memory.max")]
    assert f"{MEMORY_BYTES}\n" in limits
    machine.run("sh", "-ec", PREFLIGHT)

    machine.call("freeze")
    assert light.fetch(pod, ETCD_PORT, timeout_s=3) is None
    machine.call("thaw")
    assert light.fetch(pod, ETCD_PORT)

    machine.call("freeze")
    machine.call("kill")
    assert not machine.runs
    assert not group.exists()
    machine.call("remove")
    assert not machine.place.disk.exists()
    light.end()
    clean()
    assert traces(state_directory()) == before
    assert limit() == 128
