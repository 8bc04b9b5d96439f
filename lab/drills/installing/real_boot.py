"""The drill `real-boot`: `regrow create` on Debian, with the real systemd and cloud-init."""

from __future__ import annotations

import json
import re
from pathlib import Path

from botocore.exceptions import WaiterError
from kubernetes.utils import parse_quantity

from infra.node.base.service_restarts import UNITS
from infra.node.configuration import reserved_memory_mib
from lab.building import debian
from lab.cluster import (
    COMES_WITHIN_S,
    FLANNEL_NETWORK,
    Cluster,
    create_arguments,
    description_file,
    empty_world,
    enter,
    wait_for,
)
from lab.drills.existing_clusters.install import ExistingDrill
from lab.drills.helpers import service
from lab.drills.helpers.restore_setup import frequent_snapshot
from lab.machines import debian_stock
from lab.paths import CHECKOUT, SYSTEM_TAG, WorldError
from lab.progress import Progress
from regrow.checks.findings import Finding, judge_none

_POD = Path(__file__).with_name("real_boot.yaml")
_LAYER = "images/debian"
_PACKAGE, _FIXED = "debian-archive-keyring", "9999.1"
"""Nothing needs its files here, because the mirror is not signed."""
_FILE = """name = "{name}"
kubernetes = "{kubernetes}"
builder = {{ system = "{image}" }}
control_planes = {{ count = 1 }}
workers.worker = {{ count = 1, kubelet = {{ maxPods = 60 }} }}
pod_network = {{ name = "flannel", cidr = "{cidr}", path = {manifest} }}
"""
_UPGRADE = """for file in /usr/lib/*/libc.so.6 /usr/bin/containerd /usr/bin/kubelet; do
    cp --preserve $file $file.new && mv $file.new $file
done
needrestart -l -r a"""


def account_with_debian(name: str, *, delays: str, progress: Progress) -> Cluster:
    """Start a world with Debian as a base image, and write a cluster's file that names it."""
    root = debian.ensure(progress)
    world = empty_world(name, delays=delays, services=True, progress=progress)
    try:
        cluster = enter(world)
        layer = world.place.directory / _LAYER
        with progress.watching(lambda: "packing the programs for apt"):
            debian_stock.write(layer, cluster.programs, cluster.kubernetes)
        ec2 = cluster.client("ec2")
        image = ec2.register_image(Name="debian-13", Architecture="x86_64")["ImageId"]
        ec2.create_tags(Resources=[image], Tags=[{"Key": SYSTEM_TAG, "Value": f"{layer}:{root}"}])
        text = _FILE.format(
            name=name,
            kubernetes=cluster.kubernetes.removeprefix("v"),
            image=image,
            cidr=FLANNEL_NETWORK,
            manifest=json.dumps(str(cluster.flannel_manifest)),
        )
        description_file(cluster).write_text(text)
    except BaseException:
        world.down()
        raise
    return cluster


def create_and_strain(drill: ExistingDrill) -> None:
    cluster = drill.cluster
    drill.timeline.note("regrow create builds the image and boots two machines")
    drill.regrow("create", *create_arguments(cluster))
    drill.timeline.note("the cluster is created", milestone="created")
    drill.check("both Nodes are Ready", lambda: list(drill.nodes().values()) == ["Ready"] * 2)
    (worker,), _ = cluster.members()
    _run_a_pod(drill)
    _restart_services(drill, worker)
    _reboot_during_a_join(drill, worker)
    with service.service(cluster):
        drill.findings.append(service.call_by_name(cluster))
    _take_all_memory(drill, worker)
    _freeze_the_kubelet(drill, worker)
    drill.check("the timer has taken a snapshot", lambda: bool(frequent_snapshot(cluster)))
    pods = cluster.kubectl("get", "node", worker, "-ojsonpath={.status.capacity.pods}")
    drill.findings.append(Finding("the kubelet has its option", pods == "60", f"{pods} pods"))
    _check_systems(drill)
    _upgrade_a_library(drill, worker)
    _save_journals(drill, worker)
    _patch(drill, worker)


def _run_a_pod(drill: ExistingDrill) -> None:
    kubectl = drill.cluster.kubectl
    kubectl("apply", "-f", str(_POD))
    kubectl("wait", "--for=condition=Ready", f"--timeout={COMES_WITHIN_S:.0f}s", "pod/greedy")
    node = _pod(drill, "{.spec.nodeName}")
    container = _pod(drill, "{.status.containerStatuses[0].containerID}")
    scope = f"cri-containerd-{container.rpartition('/')[2]}.scope"
    parent = _property(drill, node, scope, "Slice")
    ask = ("exec", "greedy", "--", "/busybox", "sh", "-c", "ulimit -Sn")
    wait_for("the kubelet's certificate", lambda: bool(kubectl(*ask, check=False)), every_s=2)
    files = int(kubectl(*ask))
    drill.findings += [
        Finding("a pod runs with the systemd cgroup driver", parent.startswith("kubepods"), parent),
        Finding("a container may open more than 1,024 files", files > 1024, f"{files}"),
    ]


def _restart_services(drill: ExistingDrill, worker: str) -> None:
    for action, unit in UNITS.items():
        before = _property(drill, worker, unit, "MainPID")
        _send(drill, "machine", worker, action=action)
        after = _property(drill, worker, unit, "MainPID")
        restarted = after not in (before, "0")
        drill.findings.append(Finding(f"Regrow restarts {unit}", restarted, f"{before}, {after}"))


def _freeze_the_kubelet(drill: ExistingDrill, worker: str) -> None:
    """Only the real systemd applies the restrictions of the agent's unit."""
    _shell(drill, worker, "systemctl kill --signal=STOP kubelet")
    drill.check(
        "the machine's agent restarts a frozen kubelet",
        lambda: "kubelet was restarted" in _shell(drill, worker, "journalctl --unit regrow-watch"),
    )


def _reboot_during_a_join(drill: ExistingDrill, first: str) -> None:
    cluster = drill.cluster
    cluster.client("autoscaling").set_desired_capacity(
        AutoScalingGroupName=cluster.worker_group, DesiredCapacity=2
    )
    wait_for("a second worker", lambda: len(cluster.members()[0]) == 2)
    (worker,) = cluster.members()[0].keys() - {first}
    console = cluster.world.place.machine(worker).console
    wait_for(
        "kubeadm to start the second worker's kubelet",
        lambda: console.exists() and b"Starting the kubelet" in console.read_bytes(),
        every_s=0.05,
    )
    cluster.client("ec2").reboot_instances(InstanceIds=[worker])
    drill.timeline.note(f"{worker} reboots during its join", milestone="rebooted")
    drill.check(
        "a worker that reboots during its join still joins",
        lambda: b"regrow: done" in console.read_bytes() and drill.nodes().get(worker) == "Ready",
    )
    boots = _send(drill, "boot-log", worker).count("worker of cluster")
    drill.findings.append(Finding("boot-log has the journal of both boots", boots == 2, f"{boots}"))
    taints = ("get", "node", worker, "-o", "jsonpath={.spec.taints}")
    wait_for("the new Node to accept pods", lambda: not cluster.kubectl(*taints), every_s=1)


def _take_all_memory(drill: ExistingDrill, worker: str) -> None:
    def node(path: str) -> str:
        return drill.cluster.kubectl("get", "node", worker, "-o", f"jsonpath={{.status.{path}}}")

    def readiness() -> str:
        fields = ("status", "lastTransitionTime")
        return " since ".join(node(f'conditions[?(@.type=="Ready")].{name}') for name in fields)

    before = readiness()
    capacity, allocatable = (
        int(parse_quantity(node(f"{name}.memory"))) >> 20 for name in ("capacity", "allocatable")
    )
    drill.cluster.kubectl("exec", "greedy", "--", "/busybox", "touch", "/begin")
    drill.check(
        "a pod that takes all memory is evicted",
        lambda: "low on resource: memory" in _pod(drill, "{.status.message}"),
    )
    after = readiness()
    reserves = capacity - allocatable >= reserved_memory_mib(capacity)
    drill.findings += [
        Finding("its Node stays Ready", after == before and after.startswith("True"), after),
        Finding("the Node reserves memory", reserves, f"pods get {allocatable} of {capacity} MiB"),
    ]


def _check_systems(drill: ExistingDrill) -> None:
    machines = list(drill.nodes())
    for promise, complaints in (
        ("cloud-init reports no error", 's=$(cloud-init status --wait --long) || echo "$s"'),
        ("no unit has failed", "systemctl --failed --plain --no-legend"),
        (
            "the agent runs, and has never ended",
            "systemctl show -p SubState,NRestarts regrow-watch | sed '/=running$/d; /=0$/d'",
        ),
    ):
        found = [f"{one}: {said}" for one in machines if (said := _shell(drill, one, complaints))]
        drill.findings.append(judge_none(promise, found, f"on {len(machines)} machines"))
    ids = {_shell(drill, one, "cat /etc/machine-id") for one in machines}
    drill.findings.append(Finding("the machine ids differ", len(ids) == len(machines), f"{ids}"))


def _upgrade_a_library(drill: ExistingDrill, worker: str) -> None:
    units = ("containerd", "kubelet", "regrow-watch", "ssh")
    before = {unit: _property(drill, worker, unit, "MainPID") for unit in units}
    _shell(drill, worker, _UPGRADE)
    new = [unit for unit in units if _property(drill, worker, unit, "MainPID") != before[unit]]
    promise = "needrestart spares containerd, the kubelet and the agent"
    drill.findings.append(Finding(promise, new == ["ssh"], f"restarted: {', '.join(new)}"))


def _save_journals(drill: ExistingDrill, worker: str) -> None:
    cluster = drill.cluster
    account = cluster.client("sts").get_caller_identity()["Account"]
    bucket, region = cluster.snapshot_bucket(), cluster.client("ec2").meta.region_name
    key = f"journals/arn:aws:ec2:{region}:{account}:instance/{worker}/now.json"
    _send(drill, "journals", worker, action="save-journals", first=bucket, second=key)
    journals = json.load(cluster.client("s3").get_object(Bucket=bucket, Key=key)["Body"])
    has_both = all(any(f" {unit}[" in one for one in journals[unit]) for unit in UNITS.values())
    counts = {name: len(lines) for name, lines in journals.items()}
    drill.findings.append(Finding("the machine saves its real journals", has_both, f"{counts}"))


def _patch(drill: ExistingDrill, first: str) -> None:
    """Run the scheduled job of the manual after an update has reached the mirror."""
    cluster = drill.cluster
    ask_version = f"dpkg-query --show --showformat='${{Version}}' {_PACKAGE}"
    before = _shell(drill, first, ask_version)
    debian_stock.offer_update(cluster.world.place.directory / _LAYER, _PACKAGE, _FIXED)
    old = cluster.members()[0].keys()
    file = description_file(cluster)
    file.write_text(file.read_text().replace("kubelet = {", 'renew_window = "always", kubelet = {'))
    (job,) = re.findall(r"```sh\n *regrow (.+)\n", (CHECKOUT / "docs/images.md").read_text())
    drill.regrow(*job.replace("cluster.toml", " ".join(create_arguments(cluster))).split())
    drill.check("the window renews the workers", lambda: old.isdisjoint(cluster.members()[0]))
    workers = list(cluster.members()[0])
    after = {_shell(drill, one, ask_version) for one in workers}
    settings = _shell(drill, workers[0], "/usr/lib/systemd/systemd-sysctl --cat-config")
    images = json.JSONDecoder().raw_decode(drill.regrow("status", "-o", "json"))[0]["images"]
    drill.findings += [
        Finding("they have the update", after == {_FIXED} != {before}, f"{before}, then {after}"),
        # The machines share the host's kernel, so they may not set this.
        Finding("their boot raises the limit of inotify", "instances = 8192" in settings, "8192"),
        Finding(
            "status has both images", [one["age_days"] for one in images] == [0, 0], f"{images}"
        ),
    ]


def _pod(drill: ExistingDrill, template: str) -> str:
    return drill.cluster.kubectl("get", "pod", "greedy", "-o", f"jsonpath={template}")


def _send(drill: ExistingDrill, document: str, machine: str, **values: str) -> str:
    ssm = drill.cluster.client("ssm")
    sent = ssm.send_command(
        DocumentName=f"regrow-{drill.cluster.name}-{document}",
        InstanceIds=[machine],
        Parameters={name: [value] for name, value in values.items()},
    )
    command = {"CommandId": sent["Command"]["CommandId"], "InstanceId": machine}
    try:
        ssm.get_waiter("command_executed").wait(**command)
    except WaiterError as error:
        raise WorldError(f"{document} failed on {machine}: {error.last_response}") from error
    return str(ssm.get_command_invocation(**command)["StandardOutputContent"])


def _property(drill: ExistingDrill, machine: str, unit: str, name: str) -> str:
    return _shell(drill, machine, f"systemctl show --value --property={name} {unit}")


def _shell(drill: ExistingDrill, machine: str, script: str) -> str:
    return drill.cluster.world.shell(machine, script).strip()
