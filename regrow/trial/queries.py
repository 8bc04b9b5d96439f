"""Count the DNS queries that fail while a worker is silent. CoreDNS needs no further image."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from contextlib import contextmanager

from kubernetes import client

from regrow.trial.scene import CONTROL_PLANES, Scene

_NAMESPACE = "kube-system"
_RESULT = "/run/regrow-trial-queries"
_SENDS_FOR_S, _FAILS_FOR_S = 90, 15
# Each query has a new socket, so that kube-proxy chooses a pod for each.
_CLIENT = """import socket, sys, threading, time
address, seconds = sys.argv[1:]
name = b"".join(bytes([len(p)]) + p for p in b"kubernetes.default.svc.cluster.local.".split(b"."))
query, failed, count = bytes.fromhex("000101000001000000000000") + name + b"\\0\\1\\0\\1", [], 0
def ask(at):
    with socket.socket(type=socket.SOCK_DGRAM) as udp:
        udp.settimeout(2)
        try:
            udp.sendto(query, (address, 53))
            udp.recv(512)
        except OSError:
            failed.append(at)
end = time.monotonic() + int(seconds)
while time.monotonic() < end:
    threading.Thread(target=ask, args=[time.monotonic()]).start()
    count += 1
    time.sleep(0.05)
time.sleep(3)
print(count, len(failed), round(max(failed) - min(failed)) if failed else 0)
"""


@contextmanager
def counting_queries(scene: Scene, victim: str) -> Iterator[None]:
    """Give the victim a pod of CoreDNS. Another worker asks its Service from now on."""
    apps, core = client.AppsV1Api(scene.kubernetes), client.CoreV1Api(scene.kubernetes)
    workers, planes = scene.cluster.members()[0], scene.cluster.members(CONTROL_PLANES)[0]
    asker = min(workers.keys() - {victim})

    def scale(replicas: int) -> None:
        apps.patch_namespaced_deployment_scale(
            "coredns", _NAMESPACE, {"spec": {"replicas": replicas}}
        )

    def serves() -> bool:
        chosen = {"label_selector": "k8s-app=kube-dns", "field_selector": f"spec.nodeName={victim}"}
        pods = core.list_namespaced_pod(_NAMESPACE, **chosen).items
        return any(one.ready for pod in pods for one in pod.status.container_statuses or ())

    before = apps.read_namespaced_deployment_scale("coredns", _NAMESPACE).spec.replicas
    # kubeadm's anti-affinity gives each machine one.
    scale(len(workers) + len(planes))
    try:
        if not scene.happens(serves, 120):
            yield
            return
        address = core.read_namespaced_service("kube-dns", _NAMESPACE).spec.cluster_ip
        command = shlex.join(["setsid", "-f", "python3", "-c", _CLIENT, address, str(_SENDS_FOR_S)])
        scene.shell(asker, f"{command} < /dev/null > {_RESULT} 2> /dev/null")
        yield
        read = f"while [ ! -s {_RESULT} ]; do sleep 1; done; cat {_RESULT}"
        sent, failed, failing_s = map(int, scene.shell(asker, read, _SENDS_FOR_S + 60).split())
        # Without a failure, the host has gone silent only after the last query.
        if failed:
            seen = f"{failed} of {sent} DNS queries failed, within {failing_s} s"
            scene.timeline.note(seen, source="trial")
            scene.answers.give("requests", failing_s <= _FAILS_FOR_S, seen)
    finally:
        scale(before)
