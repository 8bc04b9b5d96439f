"""A drill that upgrades Kubernetes as docs/runbooks/upgrade.md describes it."""

from __future__ import annotations

import io
import json
import subprocess
from pathlib import Path

from lab.building.build import build
from lab.cluster import Cluster
from lab.drills.actions import invoke_drill
from lab.drills.context import DrillContext, DrillResult
from lab.drills.findings import Finding, judge_none
from lab.drills.observer import judge_budget, watch
from lab.drills.setup import replace
from lab.drills.upgrading import workers_image
from lab.machines import image_store
from lab.paths import PROGRAMS, PROGRAMS_TAG, VERSION_TAG, WorldError
from lab.progress import Progress
from lab.versions import UPGRADED_TO

_UNSEEN_APPROVAL = "kubeadm:node-autoapprove-bootstrap"
"""The ClusterRoleBinding that the drill deletes after the upgrade of the control plane."""

_NOT_IN_A_LOCAL_CLUSTER = (
    "SystemVerification",
    "CoreDNSUnsupportedPlugins",
    "CoreDNSMigration",
    "CreateJob",
)
"""The preflight checks whose errors `kubeadm upgrade apply` ignores in this drill."""

_INSTALL = f"""
cat > /var/lib/kube-upgraded
chmod 755 /var/lib/kube-upgraded
mount --bind /var/lib/kube-upgraded {PROGRAMS}/kube
"""
"""Install the new version of Kubernetes, as a package manager does it on a real machine.

In a local cluster, all programs of Kubernetes are one file.
"""


def upgrade_kubernetes(drill: DrillContext) -> DrillResult:
    """Upgrade the control plane during a pause, then replace each worker.

    The cluster must have exactly one control plane. The workers get the new version from a new
    image. The drill does not undo the upgrade.
    """
    cluster = drill.cluster
    version = UPGRADED_TO.version
    silent = Progress(io.StringIO())
    programs = build(silent, UPGRADED_TO)
    state = cluster.world.place.state
    if store := image_store.store_of(programs, state):
        image_store.ensure(store, programs, state, drill.show)
    (control_plane,), _ = cluster.members(cluster.control_plane_group)
    watcher = watch(drill, control_plane)
    drill.timeline.begin()

    invoke_drill(cluster, {"do": "pause", "minutes": 120, "reason": "upgrade"})
    drill.show(f"upgrading {control_plane} to {version}")
    _upgrade(cluster, control_plane, programs)
    upgraded = drill.expect(
        f"the control plane runs {version}",
        lambda: _versions(cluster).get(control_plane) == version,
        within_s=drill.healed_within_s,
    )
    paused = judge_none("Regrow repaired nothing during the pause", drill.open_cases(), "no case")
    cluster.kubectl("delete", "clusterrolebinding", _UNSEEN_APPROVAL, "--ignore-not-found")

    tags = {VERSION_TAG: version, PROGRAMS_TAG: str(programs)}
    with workers_image(cluster, f"kubernetes-{version}", tags) as use_image:
        use_image()
        invoke_drill(cluster, {"do": "resume"})
        workers, _ = cluster.members()
        for worker in sorted(workers):
            drill.show(f"replacing {worker}")
            replace(cluster, drill.witness, worker, within_s=drill.healed_within_s)
    versions = set(_versions(cluster).values())
    listed = ", ".join(sorted(versions))
    all_upgraded = versions == {version}
    everywhere = Finding(f"every machine runs {version}", all_upgraded, listed)
    findings = (upgraded, paused, everywhere, judge_budget(watcher.least_ready))
    return DrillResult(control_plane, findings)


def _upgrade(cluster: Cluster, machine: str, programs: Path) -> None:
    """Upgrade a control plane in place: install the programs, run kubeadm and restart the kubelet.

    `programs` is the directory with the build of the new version.
    """
    _run(cluster, machine, _INSTALL, programs / "kube")
    _run(cluster, machine, "ctr --namespace k8s.io images import -", programs / "image.tar")
    # A local cluster has neither CoreDNS nor kube-proxy, and its image runs no test job.
    ignored_checks = ",".join(_NOT_IN_A_LOCAL_CLUSTER)
    _run(
        cluster,
        machine,
        f"kubeadm upgrade apply {UPGRADED_TO.version} --yes --skip-phases addon "
        f"--ignore-preflight-errors {ignored_checks}",
    )
    _run(cluster, machine, "systemctl restart kubelet")


def _run(cluster: Cluster, machine: str, script: str, file: Path = Path("/dev/null")) -> None:
    """Run the script as root in the machine, with the file as its standard input.

    The script stops at its first failing command. Then raise WorldError with the script's output.
    """
    command = cluster.world.machine_command(machine, ["sh", "-ec", script])
    with file.open("rb") as stdin:
        done = subprocess.run(command, stdin=stdin, capture_output=True, text=True, check=False)
    if done.returncode:
        output = (done.stderr or done.stdout).strip()
        raise WorldError(f"`{script.strip()}` failed in {machine}: {output}")


def _versions(cluster: Cluster) -> dict[str, str]:
    """Return the kubelet's version on each Node.

    The result is empty while kubectl gets no answer, so that the caller can poll during the
    upgrade.
    """
    output = cluster.kubectl("get", "nodes", "-o", "json", check=False)
    nodes = json.loads(output or "{}")
    versions = {}
    for node in nodes.get("items", ()):
        name = node["metadata"]["name"]
        node_info = node["status"]["nodeInfo"]
        versions[name] = node_info["kubeletVersion"]
    return versions
