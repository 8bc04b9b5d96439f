"""A drill that upgrades Kubernetes with `regrow upgrade`, while a client counts its requests.

A world has neither a registry nor Kubernetes' packages. So the drill first gives the old machines
the new container images, and the control planes a mirror with the real kubeadm.
"""

from __future__ import annotations

import io
import json
import re
import shutil
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from infra.node.patch_etcd import PATCHED
from lab.building import image, modules
from lab.building.services import build_with_services
from lab.cluster import Cluster, create, description_file
from lab.drills.context import DrillContext, DrillResult
from lab.drills.control_planes import lost_control_planes
from lab.drills.existing_clusters.install import ExistingDrill
from lab.drills.helpers.actions import invoke_drill
from lab.drills.helpers.etcd_witness import judge_voters
from lab.drills.helpers.service_requests import counting
from lab.drills.helpers.terminal import REGROW, Process, follow
from lab.machines import image_store, stock
from lab.paths import PROGRAMS
from lab.progress import Progress
from lab.versions import UPGRADED_TO
from regrow.checks.etcd import judge_etcd
from regrow.checks.findings import Finding, judge_none
from regrow.checks.observer import judge_budget, watch
from regrow.checks.outage_findings import judge_kept

_VERSION = UPGRADED_TO.version.removeprefix("v")
_MIRROR = "/opt/regrow/storage/mirror"
"""All machines see the world's storage here."""
_KUBEADM_RESTARTS_PODS = "[upgrade/staticpods]"
_SHORT_RENEWAL = "settings = { REGROW_RENEW_SETTLE_S = 30 }"
_WITHIN_S = 3000
"""The client of the Service stops after an hour."""

# The read-only PROGRAMS come first in the PATH, so installed programs would never run. The new etcd
# tools only say their version, and the old ones do their work. The local `pause` cannot run the Job
# of kubeadm's check CreateJob.
LET_PACKAGES_COUNT = f"""
mkdir /run/original /run/programs
mount --bind {PROGRAMS} /run/original
mount --make-private /run/original
ln -s /run/original/* /run/programs
cd /run/programs
mv kubeadm /usr/bin
for tool in etcdctl etcdutl; do
    rm $tool
    cat > $tool <<END
#!/bin/sh
[ "\\$1" = version ] && [ -x /usr/local/bin/$tool ] && exec /usr/local/bin/$tool version
exec /run/original/$tool "\\$@"
END
    chmod 755 $tool
done
mount --bind /run/programs {PROGRAMS}
rm -f /etc/apt/sources.list /etc/apt/sources.list.d/*
echo 'APT::Sandbox::User "root";' > /etc/apt/apt.conf.d/sandbox
echo '{{"kubernetes_source": "file:{_MIRROR} ./", "etcd_source": "file://{_MIRROR}"}}' \\
    > /etc/regrow/sources.json
sed -i 's/"SystemVerification"/&, "CreateJob"/' /etc/regrow/image.json
"""


def upgrade_kubernetes(drill: DrillContext) -> DrillResult:
    """Write the new version into the cluster's file, and run the command. Nothing is undone.

    The command is killed while kubeadm works, and then runs again.
    """
    cluster = drill.cluster
    old = set(_kubelets(cluster))
    control_planes = sorted(cluster.members(cluster.control_plane_group)[0])
    _offer_new_version(drill, old, control_planes)
    file = description_file(cluster)
    create(cluster, f"{_SHORT_RENEWAL}\n{file.read_text()}", Progress(io.StringIO()))
    wanted = f'kubernetes = "{_VERSION}"'
    file.write_text(re.sub(r"^image = .*", wanted, file.read_text(), flags=re.MULTILINE))
    arguments = ("upgrade", str(file), "--yes")
    versions: list[dict[str, str]] = []

    with (
        counting(drill) as requests,
        lost_control_planes.control_planes(drill, check_every_s=3.0, keeps_writes=True) as planes,
    ):
        etcd, writer = planes.etcd, planes.writer
        etcd.react = lambda state: versions.append(etcd.versions(state.reported_by))
        watcher = watch(drill, control_planes[0])
        drill.timeline.begin()
        began = time.monotonic()
        drill.show(f"regrow upgrade, with {wanted}")
        ExistingDrill(cluster, drill.timeline).kill_after(_KUBEADM_RESTARTS_PODS, *arguments)
        exit_code = _regrow(drill, *arguments)
        took_s = time.monotonic() - began
        machines, wanted_voters = cluster.members(cluster.control_plane_group)
        whole = drill.until(
            lambda: judge_etcd(
                etcd.last, wanted=wanted_voters, machines=machines, nodes=drill.witness.nodes
            ),
            within_s=60,
        )
        writes, figures = planes.end_writing(None)
    kubelets = _kubelets(cluster)
    others = [name for name, version in kubelets.items() if version != UPGRADED_TO.version]
    pauses = [pause["reason"] for pause in invoke_drill(cluster, {"do": "explain"})["pauses"]]
    bindings = cluster.kubectl("get", "clusterrolebindings", "-o", "name").split()
    findings = (
        Finding("the second run finished the upgrade", exit_code == 0, f"exit code {exit_code}"),
        judge_etcd_versions(versions, members=len(control_planes)),
        judge_voters(etcd.states, least=wanted_voters - 1),
        *whole,
        *writes,
        judge_kept("each of them exists", writer.confirmed(), writer.found()),
        _judge_pods(cluster),
        judge_none(f"every kubelet has {_VERSION}", others, f"{len(kubelets)} Nodes"),
        judge_none("every machine was replaced", sorted(old & set(kubelets)), "no old one is left"),
        judge_none("the pause has ended", pauses, "no pause"),
        judge_none(
            "no binding approves the certificates of tokens",
            [name for name in bindings if name.endswith("node-autoapprove-bootstrap")],
            "there is none",
        ),
        judge_budget(watcher.least_ready),
        requests.finding(),
    )
    figures |= {"upgraded_s": took_s, **requests.figures()}
    return DrillResult(control_planes[0], findings, figures)


def judge_etcd_versions(readings: Sequence[Mapping[str, str]], *, members: int) -> Finding:
    """Each reading has the versions of the members that answered, by their addresses."""
    promise = "all members of etcd ran 3.6.11 or later before the first ran 3.7"
    before: dict[str, str] = {}
    for reading in readings:
        before |= {url: version for url, version in reading.items() if version.startswith("3.6.")}
        if any(version.startswith("3.7.") for version in reading.values()):
            patched = sum(int(version.split(".")[2]) >= 11 for version in before.values())
            return Finding(promise, patched == members, ", ".join(before.values()))
    return Finding(promise, False, "none ran 3.7")


def _offer_new_version(drill: DrillContext, machines: set[str], control_planes: list[str]) -> None:
    cluster = drill.cluster
    programs = build_with_services(Progress(io.StringIO()), UPGRADED_TO)
    drill.show(f"giving the machines the container images of {_VERSION}, and a mirror")
    mirror = cluster.world.place.storage / Path(_MIRROR).name
    kubeadm = {"usr/bin/kubeadm": f'exec {_MIRROR}/kubeadm "$@"'}
    stock.write_repository(mirror, [("kubeadm", f"{_VERSION}-1.1", kubeadm)])
    shutil.copy(programs / "kubeadm", mirror)
    names = " ".join(image.image_names(programs / "kubeadm", UPGRADED_TO.version))
    stock.write_etcd_release(mirror, re.findall(r"/etcd:([0-9.]+)", names)[0])
    static_pods, *add_ons = image_store.archives(programs)
    etcd = modules.compiled(modules.PATCHED_ETCD, Progress(io.StringIO())) / "etcd"
    patch = mirror / "etcd.tar"
    image.write_image(patch, {f"{image.FOLDER}/etcd": etcd}, [f"registry.k8s.io/etcd:{PATCHED}-0"])
    for machine in machines:
        for archive in [static_pods, patch, *add_ons] if machine in control_planes else add_ons:
            cluster.world.shell(machine, "ctr --namespace k8s.io images import -", stdin=archive)
    for machine in control_planes:
        cluster.world.shell(machine, LET_PACKAGES_COUNT)


def _regrow(drill: DrillContext, *arguments: str) -> int:
    def show(line: str, _: Process) -> None:
        drill.news.read()
        drill.show(f"  {line}")

    return follow([*REGROW, *arguments], drill.cluster.environment, show, within_s=_WITHIN_S)[0]


def _judge_pods(cluster: Cluster) -> Finding:
    wanted = ("get", "pods", "-n", "kube-system", "-o", "jsonpath={..containers[*].image}")
    images = {name for name in cluster.kubectl(*wanted).split() if "/kube-" in name}
    tags = {name.rpartition(":")[2] for name in images}
    promise = f"the control plane and kube-proxy have {_VERSION}"
    return Finding(promise, tags == {UPGRADED_TO.version}, ", ".join(sorted(images)))


def _kubelets(cluster: Cluster) -> dict[str, str]:
    nodes = json.loads(cluster.kubectl("get", "nodes", "-o", "json"))["items"]
    return {one["metadata"]["name"]: one["status"]["nodeInfo"]["kubeletVersion"] for one in nodes}
