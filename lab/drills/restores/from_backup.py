"""The drill `from-backup`: a cluster is destroyed, and `regrow create` brings it back."""

from __future__ import annotations

import json

from lab import cluster as local_cluster
from lab.building.modules import build_storage_driver
from lab.cluster import API_ADDRESS, Cluster, create_arguments, description_file
from lab.drills.existing_clusters.install import ExistingDrill
from lab.drills.helpers import cluster_file
from lab.drills.helpers.restore_setup import await_regular_snapshot
from lab.drills.helpers.volume_setup import APP, CONTROLLER, Ledger, start_ledger, storage_driver
from lab.drills.installing.pod_roles import assume_role, in_pod
from lab.drills.workers.volume import judge_one_writer
from lab.progress import Progress
from lab.versions import PAUSE_IMAGE
from regrow.checks.findings import Finding, judge_none

NEW_ADDRESS = "10.77.1.11"
_PASSWORD = "precious"  # noqa: S105
_ROLES = 'pod_roles = [{ service_account = "default/default", policies = [] }]'
_TOKEN = {"serviceAccountToken": {"audience": "sts.amazonaws.com", "path": "token"}}
_FILES = {"name": "files", "projected": {"sources": [{"secret": {"name": "shop"}}, _TOKEN]}}
_MOUNT = {"name": "pause", "volumeMounts": [{"name": "files", "mountPath": "/files"}]}


def world_with_services(name: str, *, delays: str, progress: Progress) -> Cluster:
    build_storage_driver(progress)
    world = local_cluster.empty_world(name, delays=delays, services=True, progress=progress)
    return local_cluster.enter(world)


def destroy_and_bring_back(drill: ExistingDrill, control_planes: int = 1) -> None:
    cluster, file = drill.cluster, description_file(drill.cluster)
    command = ("create", *create_arguments(cluster), "--from-backup")
    cluster_file.create(drill, 'pod_identity = "on"', _ROLES, control_planes=control_planes)
    with storage_driver(cluster):
        volume = _start_workloads(cluster)
        await_regular_snapshot(cluster)
        old_nodes = set(drill.nodes())
        _says(drill, "it refuses while the cluster exists", "still has its stack", *command)
        drill.regrow("destroy", str(file), "--yes")
        drill.timeline.note("the cluster is destroyed", milestone="destroyed")
        written = volume.lines()
        file.write_text(file.read_text().replace(API_ADDRESS, NEW_ADDRESS))
        _says(drill, "a plain check names the snapshots", "--from-backup --at", "check", str(file))

        drill.kill_after("restoring the snapshot", *command)
        said = drill.regrow(*command)
        drill.findings += (
            _has("the plan has the snapshot's age and version", "old, and has Kubernetes", said),
            _has("a second run finishes the first", "is ready, and heals itself", said),
            _has("it names the new issuer", "must trust the new issuer: https://", said),
        )
        drill.timeline.note("the cluster is back", milestone="back")
        drill.findings.append(judge_none("no old Node is left", old_nodes & set(drill.nodes()), ""))
        _await_writer(drill, volume, "the volume's pod writes again")
        is_kept = volume.lines()[: len(written)] == written
        drill.findings.append(Finding("the volume has its data", is_kept, f"{len(written)} lines"))
        _judge_shop(drill)
        _judge_addresses(drill)
        _says(drill, "a third run restores nothing", "so nothing is restored", *command)

        _lose(drill, "worker", min(cluster.members()[0]))
        _await_writer(drill, volume, "the volume follows its pod")
        # A single control plane comes back from a snapshot of the new cluster.
        await_regular_snapshot(cluster)
        _lose(drill, "control plane", cluster.world.control_planes()[0])
        drill.findings.append(judge_one_writer(volume.lines()))


def _start_workloads(cluster: Cluster) -> Ledger:
    # The driver then calls the API through its Service, so it needs kube-proxy and a new token.
    own_address = ("KUBERNETES_SERVICE_HOST-", "KUBERNETES_SERVICE_PORT-")
    cluster.kubectl("set", "env", "--namespace=kube-system", CONTROLLER, *own_address)
    cluster.kubectl("create", "secret", "generic", "shop", f"--from-literal=password={_PASSWORD}")
    cluster.kubectl("create", "deployment", "shop", f"--image={PAUSE_IMAGE}")
    pod = {"spec": {"template": {"spec": {"volumes": [_FILES], "containers": [_MOUNT]}}}}
    cluster.kubectl("patch", "deployment", "shop", "--patch", json.dumps(pod))
    volume = start_ledger(cluster, APP, nodes={})
    cluster.kubectl("rollout", "status", "deployment/shop", "--timeout=180s")
    return volume


def _says(drill: ExistingDrill, promise: str, words: str, *arguments: str) -> None:
    drill.findings.append(_has(promise, words, drill.regrow(*arguments, may_fail=True)))


def _has(promise: str, words: str, said: str) -> Finding:
    seen = next((line for line in said.splitlines() if words in line), said)
    return Finding(promise, words in said, seen.strip())


def _await_writer(drill: ExistingDrill, volume: Ledger, promise: str) -> None:
    def writes() -> bool:
        pods = cluster_file.read(drill.cluster, "pods", "-l", f"app={APP}")["items"]
        writers = [pod["metadata"]["uid"] for pod in pods if pod["spec"].get("nodeName") in workers]
        return volume.lines()[-1].writer in writers

    workers, _ = drill.cluster.members()
    drill.check(promise, writes)


def _judge_shop(drill: ExistingDrill) -> None:
    cluster = drill.cluster
    workers, _ = cluster.members()

    def running() -> list[str]:
        return [
            pod["metadata"]["name"]
            for pod in cluster_file.read(cluster, "pods", "-l", "app=shop")["items"]
            if pod["spec"].get("nodeName") in workers and pod["status"]["phase"] == "Running"
        ]

    drill.check("the Deployment runs on a new worker", lambda: bool(running()))
    for pod in running():
        password = in_pod(cluster, pod, "cat /proc/$pid/root/files/password").strip()
        token = in_pod(cluster, pod, "cat /proc/$pid/root/files/token").strip()
        roles = cluster.client("iam").list_roles()["Roles"]
        (role,) = (one["Arn"] for one in roles if "-pod-" in one["RoleName"])
        assumed = assume_role(cluster, role, token)
        drill.findings += [
            Finding("its pod reads the Secret", password == _PASSWORD, password),
            Finding("its token gets the IAM role of the file", "-pod-" in assumed, assumed),
        ]


def _judge_addresses(drill: ExistingDrill) -> None:
    maps = cluster_file.read(drill.cluster, "configmaps", "--all-namespaces")["items"]
    old, new = (
        [one["metadata"]["name"] for one in maps if f"{address}:" in json.dumps(one.get("data"))]
        for address in (API_ADDRESS, NEW_ADDRESS)
    )
    is_moved = not old and {"kubeadm-config", "kube-proxy"} <= set(new)
    drill.findings.append(Finding("ConfigMaps have the API's new address", is_moved, f"{new}"))


def _lose(drill: ExistingDrill, role: str, victim: str) -> None:
    def is_whole() -> bool:
        # The API is away while its control plane is replaced.
        table = drill.cluster.kubectl("get", "nodes", "--request-timeout=5s", check=False)
        states = [state for groups in drill.cluster.groups() for state in groups["Instances"]]
        in_service = [one for one in states if one["LifecycleState"] == "InService"]
        return victim not in table and table.count(" Ready ") == len(in_service) == machines

    machines = sum(group["DesiredCapacity"] for group in drill.cluster.groups())
    drill.cluster.client("ec2").terminate_instances(InstanceIds=[victim], SkipOsShutdown=True)
    drill.timeline.note(f"the {role} {victim} is terminated")
    drill.check(f"a dead {role} is replaced", is_whole)
