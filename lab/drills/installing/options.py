"""The drill `options`: options arrive by renewal and stay, and a wrong flag does no harm."""

from __future__ import annotations

import json

from lab.cluster import Cluster, description_file, wait_for
from lab.drills.existing_clusters.install import ExistingDrill
from lab.drills.helpers import cluster_file
from lab.drills.installing.upgrade_kubernetes import LET_PACKAGES_COUNT
from lab.drills.renewals.worker_renewal import stored_renewal
from lab.machines import stock
from regrow.checks.alerts import Subscriber
from regrow.checks.findings import Finding

_TEXT = "$(reboot) `id` ${HOME} '\"\\ ü\n---\n"
"""A shell, CloudFormation or YAML would change this text."""
_LINES = (
    "settings.REGROW_JOIN_DEADLINE_S = 120",
    'control_planes.api_server.event-ttl = "2h"',
    "control_planes.kubelet.maxPods = 40",
    "workers.worker.kubelet.maxPods = 50",
    f"workers.worker.files.note = {json.dumps(_TEXT)}",
    'workers.worker.before_join = "tune.sh"',
)
_UPGRADE = """cd /opt/regrow && python3 -c '
from node.base.upgrade_lock import UNFINISHED
UNFINISHED.write_text("{version} node")'
python3 -m node.upgrade_control_plane --kubernetes {version} \\
    --etcd-source file:///opt/regrow/storage
"""


def change_options(drill: ExistingDrill) -> None:
    cluster = drill.cluster
    script = "[ ! -e /etc/kubernetes/kubelet.conf ]\r\ncp /etc/regrow/files/note /root/note\r\n"
    description_file(cluster).with_name("tune.sh").write_text(script)
    cluster_file.create(drill, *_LINES, control_planes=3)
    _judge(drill, "after init and join", cluster.world.control_planes(), "2h")
    (worker,), _ = cluster.members()
    note = cluster.world.shell(worker, "cat /root/note")
    drill.findings.append(Finding("the script finds the file as typed", note == _TEXT, repr(note)))

    cluster_file.check_refuses(drill, "maxPods = 50", "maxPod = 60", "did you mean maxPods")
    cluster_file.change(drill, "maxPods = 50", "maxPods = 60")
    drill.regrow("renew", "--yes", "--wait")
    drill.check(
        "a renewal gives the worker its changed option",
        lambda: [_most_pods(cluster, one) for one in cluster.members()[0]] == ["60"],
    )

    new = _survive_a_wrong_flag(drill)
    _judge(drill, "after the correction", [new], "3h")

    # kubeadm writes the static pods again, as in each upgrade, but keeps their version.
    images = cluster.world.shell(new, "grep -o 'etcd:[0-9.]*' /etc/kubernetes/manifests/etcd.yaml")
    stock.write_etcd_release(cluster.world.place.storage, images.split()[0].removeprefix("etcd:"))
    cluster.world.shell(new, LET_PACKAGES_COUNT)
    cluster.world.shell(new, _UPGRADE.format(version=cluster.kubernetes.removeprefix("v")))
    _judge(drill, "after `kubeadm upgrade`", [new], "3h")

    _judge(drill, "after a restore", [cluster_file.lose_all_control_planes(drill)], "3h")


def _survive_a_wrong_flag(drill: ExistingDrill) -> str:
    """Return the control plane that joins after the correction."""
    cluster, group = drill.cluster, drill.cluster.control_plane_group
    old, _ = cluster.members(group)
    alerts = Subscriber(cluster.session, cluster.topic_arn(), region=cluster.session.region_name)
    cluster_file.change(drill, 'event-ttl = "2h"', 'event-tl = "3h"')
    drill.regrow("renew", "--yes")
    writes: list[bool] = []

    def serving() -> set[str]:
        """Also try a write, which needs the quorum."""
        write = ("create", "configmap", f"write-{len(writes)}", "--request-timeout=10s")
        writes.append(bool(cluster.kubectl(*write, check=False)))
        return {name for name, state in cluster.members(group)[0].items() if state == "InService"}

    def has_failed() -> bool:
        return len(serving()) < 3 and stored_renewal(cluster, group).get("stage") == "failed"

    wait_for("the renewal's failure", has_failed, within_s=600, every_s=3)
    drill.check(
        "an alert has the API server's own error",
        lambda: bool(alerts.heard("unknown flag: --event-tl")),
    )
    cluster_file.change(drill, "event-tl =", "event-ttl =")
    wait_for("a third control plane", lambda: len(serving()) == 3, within_s=900, every_s=3)
    kept = serving() & old.keys()
    # One write may meet the API server that leaves.
    failed = writes.count(False)
    drill.findings += [
        Finding("the renewal stopped after one machine", len(kept) == 2, f"{len(kept)} are left"),
        Finding("etcd kept its quorum", failed <= 1, f"{failed} of {len(writes)} writes failed"),
    ]
    return min(serving() - kept)


def _judge(drill: ExistingDrill, when: str, machines: list[str], ttl: str) -> None:
    cluster, flag = drill.cluster, "pgrep -ax kube-apiserver | grep -o 'event-ttl=[^ ]*' || true"
    seen = {(cluster.world.shell(one, flag).strip(), _most_pods(cluster, one)) for one in machines}
    promise = f"{when}, the API server and its kubelet have their options"
    drill.findings.append(Finding(promise, seen == {(f"event-ttl={ttl}", "40")}, str(seen)))
    drill.timeline.note(f"{when}: {seen}")


def _most_pods(cluster: Cluster, node: str) -> str:
    return cluster.kubectl("get", "node", node, "-ojsonpath={.status.capacity.pods}", check=False)
