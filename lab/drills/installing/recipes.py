"""The drill `recipes`: a new user follows docs/workloads.md, with an installed package."""

from __future__ import annotations

import http.client
import json
import re
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path

from lab.building.tools import run
from lab.cluster import Cluster
from lab.drills.existing_clusters.install import ExistingDrill
from lab.drills.helpers import cluster_file
from lab.drills.helpers.denials import AwsLog, judge_denials
from lab.drills.installing.from_nothing import FILE, NAME, destroy, empty_account, type_command
from lab.paths import CHECKOUT
from lab.progress import Progress
from regrow.checks.findings import Finding

_LOCAL_COPIES = {
    r"github\.com/kubernetes-sigs/aws-ebs-csi-driver/(\S+)\?ref=v([\d.]+)": r"{}/ebs-\2/\1",
    r"curl -fsSL https://\S+/aws-load-balancer-controller/v": "cat {}/balancers-",
    r"(\S+) --repo https://aws.github.io/eks-charts --version (\S+)": r"{}/balancers-\2/helm/\1",
}
"""A world has no internet, so each address becomes the same version's source on the disk."""


def account_for_recipes(name: str, *, delays: str, progress: Progress) -> Cluster:
    cluster_file.choose_kubernetes_with_pod_roles()
    return empty_account(name, delays=delays, progress=progress)


def blocks(language: str, section: str = "Recipes") -> list[str]:
    page = (CHECKOUT / "docs/workloads.md").read_text()
    recipes = page.partition(f"\n## {section}\n")[2].partition("\n## ")[0]
    return re.findall(rf"```{language}\n(.*?)```", recipes, re.DOTALL)


def follow_the_manual(file: Path, programs: Path, environment: Mapping[str, str]) -> None:
    script = "".join(blocks("sh"))
    for address, copy in _LOCAL_COPIES.items():
        script = re.sub(address, copy.format(programs), script)
    run(["sh", "-ec", script], cwd=file.parent, env=environment, otherwise="A recipe has failed.")
    text = file.read_text()
    file.write_text("\n".join([text, *(lines for lines in blocks("toml") if lines not in text)]))


def use_the_recipes(drill: ExistingDrill) -> None:
    cluster, kubectl = drill.cluster, drill.cluster.kubectl
    version = cluster.kubernetes.removeprefix("v")
    # With three control planes, nine machines and their add-ons would starve etcd on two CPUs.
    type_command(drill, "init", NAME, "--kubernetes", version, "--control-planes", "1")
    follow_the_manual(
        Path(cluster.environment["HOME"], FILE), cluster.programs, cluster.environment
    )
    log = AwsLog(cluster.world.place.log / "aws.log")
    said = type_command(drill, "check", FILE)
    drill.findings.append(
        Finding("each zone keeps a worker", "EBS volume" not in said, said.strip())
    )
    type_command(drill, "create", FILE)
    type_command(drill, "diff", FILE)
    type_command(drill, "connect")
    kubectl("wait", "--for=condition=Available", "deployments", "--all", "-A", "--timeout=300s")
    kubectl("apply", "-f", str(Path(__file__).with_suffix(".yaml")))

    drill.check("a pod with a volume runs", lambda: cluster_file.runs(cluster, "shop"))
    node = cluster_file.read(cluster, "pod", "shop")["spec"]["nodeName"]
    volume_id = kubectl("get", "persistentvolumes", "-ojsonpath={..volumeHandle}")
    (volume,) = cluster.client("ec2").describe_volumes(VolumeIds=[volume_id])["Volumes"]
    seen = (volume["Encrypted"], [one["InstanceId"] for one in volume["Attachments"]])
    drill.findings.append(
        Finding("it is encrypted and attached", seen == (True, [node]), f"{seen}")
    )
    drill.check("the Service answers through a load balancer", lambda: _answer(cluster) == node)
    drill.check(
        "`kubectl top` shows the pod", lambda: "shop" in kubectl("top", "pods", check=False)
    )
    drill.findings += _judge_audit_log(cluster)

    stacks = cluster.client("cloudformation").describe_stacks
    before = stacks()["Stacks"]
    said = type_command(drill, "destroy", FILE, "--yes", exit_code=1)
    stops = "Service default/shop" in said and volume_id in said and stacks()["Stacks"] == before
    drill.findings.append(Finding("destroy names both, and deletes nothing", stops, volume_id))
    kubectl("delete", "service", "shop", "--timeout=300s")
    # AWS's own policy refuses a dry run of the EBS driver, which then uses built-in limits.
    of_pods = [line for line in log.lines() if "-pod-" in line and "IopsLimitDryRun" not in line]
    drill.findings.append(judge_denials(of_pods))
    destroy(drill)


def _judge_audit_log(cluster: Cluster) -> list[Finding]:
    kubectl = cluster.kubectl
    kubectl("create", "secret", "generic", "keys")
    kubectl("get", "secret", "keys")
    kubectl("exec", "shop", "--", "true", check=False)
    log = kubectl("logs", "-n", "kube-system", "-l", "component=kube-apiserver", "--tail=-1")
    events = [json.loads(line) for line in log.splitlines() if line.startswith('{"kind":"Event"')]
    findings = []
    for what, verbs, path in (
        ("the claim", ("create",), "/default/persistentvolumeclaims"),
        ("the read of a Secret", ("get",), "/secrets/keys"),
        ("the exec", ("get", "create"), "/pods/shop/exec"),
    ):
        users = [
            one["user"] for one in events if one["verb"] in verbs and path in one["requestURI"]
        ]
        callers = [one for user in users for one in user["groups"] if one.startswith("regrow:iam:")]
        findings.append(Finding(f"the audit log has {what}, and who", bool(callers), f"{callers}"))
    return findings


def _answer(cluster: Cluster) -> str:
    host = cluster.kubectl("get", "service", "shop", "-ojsonpath={..ingress[0].hostname}")
    if not host:
        return "no load balancer"
    try:
        with closing(
            http.client.HTTPConnection(host.removesuffix(".invalid"), 8080, timeout=5)
        ) as connection:
            connection.request("GET", "/")
            return connection.getresponse().read().decode().strip()
    except OSError as error:
        return str(error)
