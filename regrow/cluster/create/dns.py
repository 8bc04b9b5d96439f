"""Gives CoreDNS a disruption budget, and puts its pods on two machines.

Both pods start while only the first control plane exists. One of them is deleted, and its
replacement avoids the other by kubeadm's anti-affinity. After a restart of the whole Deployment,
both new pods would avoid the old ones, and could share the only other Node.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError

from functions.domain.objects.printable import printable
from infra.node.upgrade_control_plane import OWN_API
from regrow.aws.groups import control_planes
from regrow.aws.shell import Shell
from regrow.aws.waiting import wait_for
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say

BUDGET = "regrow-coredns"
_BUDGET = {
    "apiVersion": "policy/v1",
    "kind": "PodDisruptionBudget",
    "metadata": {"name": BUDGET},
    "spec": {
        "selector": {"matchLabels": {"k8s-app": "kube-dns"}},
        "maxUnavailable": 1,
        "unhealthyPodEvictionPolicy": "AlwaysAllow",
    },
}
_TOLERATED = {"node-role.kubernetes.io/control-plane", "CriticalAddonsOnly"}


def protect_dns(cluster: str, session: Any, say: Say) -> None:
    """Call this once the Nodes are Ready. A failure is only reported, because the cluster works."""
    try:
        machines = control_planes(cluster, session.client("autoscaling"))
        if not machines:
            raise DeploymentError("no control plane is in service")
        CoreDns(Shell(session.client("ssm"), machines[0], say).run, say).protect()
    except (DeploymentError, ClientError, BotoCoreError) as error:
        say(
            f"Warning: DNS may depend on one machine: {printable(str(error))}. The next "
            "`regrow create` tries again"
        )


@dataclass(frozen=True)
class CoreDns:
    """`run` runs a script on a control plane, and returns its output."""

    run: Callable[[str], str]
    say: Say
    kubectl: Sequence[str] = tuple(OWN_API)
    within_s: float = 180.0

    def protect(self) -> None:
        found = self._rows("deployments --field-selector=metadata.name=coredns", ".spec.replicas")
        replicas = int(found[0][0]) if found else 0
        if replicas < 2:
            return
        self._ensure_budget()
        nodes = self._rows("nodes", '.spec.taints[?(@.effect!="PreferNoSchedule")].key')
        if sum(set(taints.split()) <= _TOLERATED for (taints,) in nodes) < 2:
            self.say("CoreDNS stays on one machine, because no second Node accepts its pods")
            return
        pods = self._ready_pods(replicas)
        if len(set(pods.values())) == 1:
            self.say("moving a pod of CoreDNS to a second machine")
            self.run(
                self._command("delete", "pod", max(pods), "--wait=false", "--ignore-not-found")
            )
            if len(set(self._ready_pods(replicas).values())) == 1:
                raise DeploymentError("the scheduler has put CoreDNS on the same Node again")

    def _ensure_budget(self) -> None:
        """Give way to the user's budget, because Kubernetes evicts no pod that has two."""
        budgets = self._rows("poddisruptionbudgets", ".metadata.name", ".spec.selector")
        selectors = [selector for name, selector in budgets if name != BUDGET]
        if any('"kube-dns"' in selector or selector == "{}" for selector in selectors):
            self.run(self._command("delete", "poddisruptionbudget", BUDGET, "--ignore-not-found"))
        elif all(name != BUDGET for name, _ in budgets):
            self.say("giving CoreDNS a PodDisruptionBudget")
            apply = self._command("apply", "--filename=-")
            self.run(f"echo {shlex.quote(json.dumps(_BUDGET))} | {apply}")

    def _ready_pods(self, replicas: int) -> dict[str, str]:
        """Wait for that many Ready pods, and return the Node of each."""

        def read() -> dict[str, str] | None:
            rows = self._rows(
                "pods --selector=k8s-app=kube-dns",
                *(".metadata.name", ".spec.nodeName", ".metadata.deletionTimestamp"),
                '.status.conditions[?(@.type=="Ready")].status',
            )
            pods = {name: node for name, node, ends, ready in rows if ready == "True" and not ends}
            return pods if len(pods) >= replicas else None

        return wait_for(f"{replicas} Ready pods of CoreDNS", read, self.say, self.within_s)

    def _rows(self, objects: str, *fields: str) -> list[list[str]]:
        """Whole objects would not fit into the answer of Run Command."""
        row = "|".join(f"{{{field}}}" for field in fields)
        output = f"--output=jsonpath={{range .items[*]}}{row};{{end}}"
        answer = self.run(self._command("get", *objects.split(), output))
        return [line.split("|") for line in answer.split(";")[:-1]]

    def _command(self, *arguments: str) -> str:
        return shlex.join([*self.kubectl, "--namespace=kube-system", *arguments])
