"""A drill with a foreign machine, which is in an Auto Scaling group that does not belong to the
cluster.

The machine tries to join. A bootstrap user that Regrow has not made requests certificates. Regrow
must do nothing. It learns about the machine from events and from a sweep. The drill also asks the
functions `mint` and `approve` directly.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any

from cryptography.hazmat.primitives.asymmetric import ec

from lab.cluster import Cluster, wait_for
from lab.drills.context import DrillContext, DrillResult
from lab.drills.helpers.actions import invoke, launch_template
from lab.drills.helpers.csrs import client_csr
from lab.drills.helpers.join_checks import see_bundles, see_joins, see_tokens
from lab.paths import WorldError
from regrow.checks.findings import Finding, judge_none
from regrow.checks.news import LAUNCH_ACTION, TERMINATE_ACTION
from regrow.checks.witness import SeenNode, SeenRequest

LEFT_ALONE_S = 20.0
"""How long the drill waits before each check, so that Regrow has time to do something wrong."""

TOKEN_ID = "f0re19"  # noqa: S105 - the name of a token that nobody has made
BOOTSTRAP_USER = f"system:bootstrap:{TOKEN_ID}"
BOOTSTRAP_GROUPS = ("system:bootstrappers", "system:bootstrappers:regrow:worker")
HOOKS = {"arrives": "LAUNCHING", "leaves": "TERMINATING"}
"""The lifecycle hooks of the foreign group by name, each with the end of its transition's name."""

HOOK_TIMEOUT_S = 3600


@dataclass(frozen=True)
class ClusterObjects:
    """Everything that Regrow must not change, such as Nodes, pods and tokens.

    - `nodes` has each Node's uid, and whether it is cordoned, draining and out of service.
    - `pods` has the uids of the pods that are not ending.
    - `tokens` and `bundles` have the names of the bootstrap tokens and of the join bundles.
    - `joins` has the machines with a join record.
    """

    nodes: Mapping[str, tuple[str, bool, bool, bool]]
    pods: frozenset[str]
    tokens: frozenset[str]
    bundles: frozenset[str]
    joins: frozenset[str]


@dataclass(frozen=True)
class ForeignMachine:
    """The foreign machine and its certificate requests, after Regrow was asked about them.

    `state` is its lifecycle state, or `gone`. It equals `expected_state` if Regrow has completed no
    hook.
    """

    state: str
    expected_state: str
    requests: tuple[SeenRequest, ...]
    answers: tuple[str, ...]
    """The answers of the function `mint` about this machine."""


def judge_untouched(
    before: ClusterObjects, after: ClusterObjects, when: str
) -> tuple[Finding, ...]:
    """Return findings that Regrow has changed nothing in the cluster.

    Additional Nodes and pods are allowed, but no additional tokens, bundles or joins. `when` begins
    the text of each promise.
    """
    changed = []
    for name, node_before in before.nodes.items():
        node_after = after.nodes.get(name)
        if node_after != node_before:
            changed.append(name)
    gone = before.pods - after.pods
    new_tokens = after.tokens - before.tokens
    new_bundles = after.bundles - before.bundles
    new_joins = after.joins - before.joins
    created = [*new_tokens, *new_bundles, *new_joins]
    pods_seen = f"{len(gone)} of {len(before.pods)} gone"
    return (
        judge_none(f"{when}: no Node was cordoned, tainted or deleted", changed),
        Finding(
            f"{when}: no pod was evicted or deleted",
            not gone,
            pods_seen,
        ),
        judge_none(f"{when}: nothing was minted", sorted(created), "nothing"),
    )


def judge_foreign_machine(machine: ForeignMachine, when: str) -> tuple[Finding, ...]:
    """Return findings that Regrow has done nothing for the foreign machine or to it."""
    requests = machine.requests
    decided = [request for request in requests if not request.pending]
    all_pending = bool(requests) and not decided
    was_refused = bool(machine.answers) and {"nothing", "refused"}.issuperset(machine.answers)
    seen_answers = ", ".join(machine.answers) or "not asked"
    return (
        Finding(
            f"{when}: its hook was left alone",
            machine.state == machine.expected_state,
            machine.state,
        ),
        Finding(
            f"{when}: its certificate requests were neither approved nor denied",
            all_pending,
            f"{len(decided)} of {len(requests)} decided",
        ),
        Finding(
            f"{when}: mint, asked by name, refused",
            was_refused,
            seen_answers,
        ),
    )


def meet_a_stranger(drill: DrillContext) -> DrillResult:
    """Follow the foreign machine from its launch to its end.

    The cluster has a Node with its name all the time. The drill itself completes both lifecycle
    hooks. It checks Regrow four times: in the launch hook, in service, in the terminate hook and
    after the termination.
    """
    cluster = drill.cluster
    published_at = drill.news.published_at
    before = cluster_objects(drill)
    findings: list[Finding] = []
    drill.timeline.begin()
    with foreign_group(cluster) as group:
        wait_for("the stranger's machine in its launch hook", lambda: bool(group.waiting()))
        machine = group.waiting()
        drill.show(
            f"the stranger's machine is {machine} of {group.name}, launched as a worker of "
            f"{cluster.name}"
        )

        def judge(when: str, state: str) -> None:
            """Check that Regrow ignores the machine in this state, and keep the findings."""
            findings.extend(_judge_ignored(drill, group, machine, before, when, state))

        def is_terminated() -> bool:
            """Read the new events, and return whether EC2 has reported the termination."""
            drill.news.read()
            return (machine, "terminated") in published_at

        with requests_by(drill, machine), node_named(cluster, machine, group.zone(machine)):
            wait_for("a Node of its name", lambda: machine in drill.witness.nodes)
            judge("while it arrives", "Pending:Wait")
            group.complete(machine, "arrives")
            wait_for(
                "the stranger's machine in service", lambda: group.state(machine) == "InService"
            )
            judge("in service", "InService")
            group.scale(0)
            wait_for("its terminate hook", lambda: group.state(machine) == "Terminating:Wait")
            judge("while it leaves", "Terminating:Wait")
            group.complete(machine, "leaves")
            wait_for("its end", is_terminated)
            judge("after its end", "gone")
            findings.append(_judge_notified(drill, machine))
    restored = drill.until(lambda: (_judge_restored(drill, before),), within_s=60)
    return DrillResult(machine, (*findings, *restored))


def _judge_notified(drill: DrillContext, machine: str) -> Finding:
    """Return a finding that AWS has published the events about both hooks of the machine.

    This uses the events that the drill has read so far.
    """
    published_at = drill.news.published_at
    actions = (LAUNCH_ACTION, TERMINATE_ACTION)
    hooks = [action for action in actions if (machine, action) in published_at]
    saw_both = len(hooks) == len(HOOKS)
    seen = ", ".join(hooks)
    return Finding("AWS notified Regrow of both hooks", saw_both, seen)


def cluster_objects(drill: DrillContext, *, without: str = "") -> ClusterObjects:
    """Return the current state of the cluster. `without` is a Node that the drill has made."""
    cluster = drill.cluster
    nodes = drill.witness.nodes.values()
    pods = drill.witness.pods.items()
    node_states = {
        node.name: (node.uid, node.unschedulable, node.draining, node.out_of_service)
        for node in nodes
        if node.name != without
    }
    pod_uids = frozenset(uid for uid, pod in pods if not pod.ending)
    return ClusterObjects(
        nodes=node_states,
        pods=pod_uids,
        tokens=frozenset(see_tokens(cluster)),
        bundles=frozenset(see_bundles(cluster)),
        joins=frozenset(join.machine for join in see_joins(cluster)),
    )


def _judge_ignored(
    drill: DrillContext,
    group: ForeignGroup,
    machine: str,
    before: ClusterObjects,
    when: str,
    state: str,
) -> tuple[Finding, ...]:
    """Point Regrow to the machine in every possible way, wait, and check that nothing changed.

    The drill starts a sweep, and invokes `mint` and `approve`. `state` is the lifecycle state that
    the machine must keep. `when` begins the text of each promise.
    """
    node_before = drill.witness.nodes.get(machine)
    drill.cluster.sweep()
    answer = _ask(drill, "mint", machine)
    _ask(drill, "approve", machine)
    drill.wait(LEFT_ALONE_S)
    requests = tuple(_bootstrap_requests(drill))
    current_state = group.state(machine)
    foreign_machine = ForeignMachine(current_state, state, requests, (answer,))
    node = drill.witness.nodes.get(machine)
    ignored = _is_left_alone(node_before, node)
    objects_now = cluster_objects(drill, without=machine)
    return (
        *judge_foreign_machine(foreign_machine, when),
        *judge_untouched(before, objects_now, when),
        Finding(
            f"{when}: the Node of its name was left alone",
            ignored,
            "there" if node else "gone",
        ),
    )


def _is_left_alone(before: SeenNode | None, after: SeenNode | None) -> bool:
    """Return whether a Node is still the same object, with no cordon added or removed.

    None means that the Node did not exist at that moment. The result is then False.
    """
    if before is None or after is None:
        return False
    return after.uid == before.uid and after.unschedulable == before.unschedulable


def _ask(drill: DrillContext, function: str, machine: str) -> str:
    """Invoke a function for the foreign machine, and return what it did.

    The result is the field `did` of the answer, or `error` if the function has failed.
    """
    try:
        answer = invoke(drill.cluster, function, {"machine": machine})
    except WorldError as error:
        drill.timeline.note(str(error), source="asked")
        return "error"
    did = answer["did"]
    reason = answer["reason"]
    drill.timeline.note(f"{function}: {did}: {reason}", source="asked")
    return str(did)


def _judge_restored(drill: DrillContext, before: ClusterObjects) -> Finding:
    """Return a finding that the Nodes are as before the drill, and that no pod is missing."""
    after = cluster_objects(drill)
    same_nodes = after.nodes == before.nodes
    has_all_pods = after.pods >= before.pods
    return Finding(
        "the cluster is as it was",
        same_nodes and has_all_pods,
        "Nodes and pods",
    )


@dataclass(frozen=True)
class ForeignGroup:
    """An Auto Scaling group without the cluster's tag. It has its own lifecycle hooks."""

    name: str
    client: Any

    def members(self) -> dict[str, dict[str, Any]]:
        """Return Auto Scaling's description of each instance in the group, by its ID."""
        described = self.client.describe_auto_scaling_groups(AutoScalingGroupNames=[self.name])
        return {
            member["InstanceId"]: member
            for group in described["AutoScalingGroups"]
            for member in group["Instances"]
        }

    def waiting(self) -> str:
        """Return the machine that waits in its launch hook, or ""."""
        for machine, member in self.members().items():
            if member["LifecycleState"] == "Pending:Wait":
                return machine
        return ""

    def state(self, machine: str) -> str:
        """Return the lifecycle state of the machine, or `gone` if it is not in the group."""
        member = self.members().get(machine, {})
        return str(member.get("LifecycleState", "gone"))

    def zone(self, machine: str) -> str:
        """Return the machine's Availability Zone. Raise KeyError if it is not in the group."""
        member = self.members()[machine]
        return str(member["AvailabilityZone"])

    def scale(self, size: int) -> None:
        """Set the desired capacity of the group."""
        self.client.set_desired_capacity(AutoScalingGroupName=self.name, DesiredCapacity=size)

    def complete(self, machine: str, hook: str) -> None:
        """Complete a lifecycle hook with CONTINUE. `hook` is a key of HOOKS."""
        self.client.complete_lifecycle_action(
            AutoScalingGroupName=self.name,
            LifecycleHookName=hook,
            InstanceId=machine,
            LifecycleActionResult="CONTINUE",
        )


@contextmanager
def foreign_group(cluster: Cluster) -> Iterator[ForeignGroup]:
    """Launch one machine in a foreign group, which is deleted at the end.

    The machine uses the launch template of the workers. So it has the same image, role and user
    data. Only the cluster's tag is missing.
    """
    client = cluster.client("autoscaling")
    group = ForeignGroup(f"stranger-{cluster.name}", client)
    hooks = [
        {
            "LifecycleHookName": name,
            "LifecycleTransition": f"autoscaling:EC2_INSTANCE_{transition}",
            "HeartbeatTimeout": HOOK_TIMEOUT_S,
            "DefaultResult": "ABANDON",
        }
        for name, transition in HOOKS.items()
    ]
    client.create_auto_scaling_group(
        AutoScalingGroupName=group.name,
        MinSize=0,
        MaxSize=1,
        DesiredCapacity=1,
        LaunchTemplate=launch_template(cluster),
        VPCZoneIdentifier=cluster.workers()["VPCZoneIdentifier"],
        LifecycleHookSpecificationList=hooks,
    )
    try:
        yield group
    finally:
        client.delete_auto_scaling_group(AutoScalingGroupName=group.name, ForceDelete=True)


@contextmanager
def requests_by(drill: DrillContext, machine: str) -> Iterator[None]:
    """Request client certificates for the foreign machine and for a worker of the cluster.

    The requests come from a bootstrap user that Regrow does not know. The admin impersonates this
    user. The API server shows such requests like those with a real token.
    """
    cluster = drill.cluster
    members, _ = cluster.members()
    names = {"stranger-0": machine, "stranger-1": min(members)}
    groups = [f"--as-group={group}" for group in BOOTSTRAP_GROUPS]
    manifest = cluster.world.place.directory / "stranger.json"
    try:
        for name, node in names.items():
            request = request_for(name, node)
            manifest.write_text(json.dumps(request))
            cluster.kubectl("create", "-f", str(manifest), f"--as={BOOTSTRAP_USER}", *groups)
        wait_for("the stranger's requests", lambda: len(_bootstrap_requests(drill)) == len(names))
        yield
    finally:
        cluster.kubectl("delete", "certificatesigningrequests", *names, "--ignore-not-found")


def _bootstrap_requests(drill: DrillContext) -> list[SeenRequest]:
    """Return the existing certificate requests of the unknown bootstrap user."""
    requests = drill.witness.requests.values()
    return [request for request in requests if request.user == BOOTSTRAP_USER]


def request_for(name: str, node: str) -> dict[str, Any]:
    """Return the request for a Node's client certificate, as a kubelet makes it.

    `name` is the name of the CertificateSigningRequest. Each request has a new key.
    """
    key = ec.generate_private_key(ec.SECP256R1())
    return {
        "apiVersion": "certificates.k8s.io/v1",
        "kind": "CertificateSigningRequest",
        "metadata": {"name": name},
        "spec": {
            "request": client_csr(node, key=key),
            "signerName": "kubernetes.io/kube-apiserver-client-kubelet",
            "usages": ["digital signature", "client auth"],
        },
    }


@contextmanager
def node_named(cluster: Cluster, machine: str, zone: str) -> Iterator[None]:
    """Make a Node with the foreign machine's name and providerID, as its owner could do."""
    node = {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": machine},
        "spec": {"providerID": f"aws:///{zone}/{machine}"},
    }
    manifest = cluster.world.place.directory / "stranger-node.json"
    manifest.write_text(json.dumps(node))
    try:
        cluster.kubectl("create", "-f", str(manifest))
        yield
    finally:
        with suppress(WorldError):
            cluster.kubectl("delete", "node", machine, "--ignore-not-found", "--wait=false")
