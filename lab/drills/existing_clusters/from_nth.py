"""A drill that follows docs/from-nth.md, while the cluster scales in at each of its steps.

The real handler runs beside the cluster. A Deployment with its variables stands for its Helm
release, because the local machines have no image of it.
"""

from __future__ import annotations

import json
import re
import shlex
import time
from collections.abc import Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

from lab import plain
from lab.cluster import COMES_WITHIN_S, Cluster, ready_nodes
from lab.drills.existing_clusters.install import ExistingDrill
from lab.drills.helpers.actions import WORKLOAD
from lab.drills.helpers.terminal import REGROW, Process, follow
from lab.drills.helpers.termination_handler import MANAGED, NAME, termination_handler
from lab.paths import CHECKOUT, WorldError
from regrow.checks.findings import Finding, judge_none
from regrow.checks.witness import Change, SeenPod, Witness

PAGE = CHECKOUT / "docs" / "from-nth.md"
_MOST_COMMANDS = 4
_HOOK = "nth-drain"
_SIZES = {"api": 1, "batch": 1, "cache": 1, "db": 1} | dict.fromkeys(
    ("gpu", "ingress", "spot-a", "spot-b", "spot-c"), 0
)
"""The groups beside `plain.GROUP`, which has two workers."""
_WATCHED = "batch"
"""A careful user lets Regrow only observe this group at first."""
_BY_OTHERS = "another tool drained the Node"


def commands_of(page: str) -> list[list[str]]:
    """Return the arguments of each command of Regrow in the page's numbered steps."""
    steps = page.partition("\n## 1. ")[2]
    steps = re.split(r"\n## (?!\d)", steps)[0]
    return [shlex.split(line) for line in re.findall(r"^\$ regrow (.+)$", steps, re.MULTILINE)]


@dataclass
class _Move:
    """Runs commands in `folder`, and scale-ins beside them. `changes` come from the witness."""

    drill: ExistingDrill
    folder: Path
    pool: ThreadPoolExecutor
    changes: list[Change]
    scale_ins: list[Future[str]] = field(default_factory=list)

    def regrow(self, arguments: list[str], scale_in_at: tuple[str, str] | None = None) -> str:
        """With `scale_in_at`, scale that group in when the command shows this progress."""
        waiting = [scale_in_at] if scale_in_at else []
        command = f"regrow {shlex.join(arguments)}"

        def hear(line: str, _: Process) -> None:
            if waiting and waiting[0][1] in line:
                self.scale_in(waiting.pop()[0], f"during `{command}`")

        environment = {**self.drill.cluster.environment, "COLUMNS": "200"}
        yes = ["--yes"] * (arguments[0] == "install")
        code, output = follow(
            [*REGROW, *arguments, *yes], environment, hear, folder=str(self.folder)
        )
        with (self.drill.cluster.world.place.log / "commands.log").open("a") as log:
            log.write(f"$ {command}\n{output}\n")
        if code or waiting:
            raise WorldError(f"`{command}` exited with status {code}, or lacks a step:\n{output}")
        self.drill.timeline.note(f"{command} is done")
        return output

    def scale_in(self, group: str, when: str) -> Future[str]:
        """Terminate a worker through its group. The result is its id, once it has left."""
        machine = self.drill.cluster.group(group)["Instances"][0]["InstanceId"]
        node = self.drill.node_of(machine)
        pods = self._pods_on(node)
        self.drill.cluster.client("autoscaling").terminate_instance_in_auto_scaling_group(
            InstanceId=machine, ShouldDecrementDesiredCapacity=True
        )
        self.drill.timeline.note(f"{group} scales in {when}: {machine} has {len(pods)} pods")
        self.scale_ins.append(self.pool.submit(self._judge_drain, machine, node, pods, when))
        return self.scale_ins[-1]

    def settle(self) -> list[str]:
        """Wait until all scale-ins are over, and return their machines."""
        machines = [one.result() for one in self.scale_ins]
        self.drill.check("all pods are Ready", self.drill.pods_ready)
        return machines

    def _judge_drain(self, machine: str, node: str, pods: set[str], when: str) -> str:
        deadline = time.monotonic() + COMES_WITHIN_S
        while is_held := self.drill.instance(machine)["State"]["Name"] == "running":
            if time.monotonic() > deadline:
                break
            time.sleep(0.2)
        left = self._pods_on(node)
        seen = [one.of for one in self.changes if isinstance(one.of, SeenPod)]
        evicted = pods & {pod.name for pod in seen if pod.evicted}
        self.drill.findings.append(
            Finding(
                f"the scale-in {when} is drained, and no hook keeps its instance",
                bool(pods) and evicted == pods and not left and not is_held,
                f"{len(evicted)} of {len(pods)} pods evicted, {len(left)} left, held: {is_held}",
            )
        )
        return machine

    def _pods_on(self, node: str) -> set[str]:
        """Return the pods whose containers have not ended. The object of a pod may stay longer."""
        fields = f"spec.nodeName={node},status.phase!=Succeeded,status.phase!=Failed"
        on_node = ("--selector=app=web", f"--field-selector={fields}")
        names = "-o=jsonpath={.items[*].metadata.name}"
        return set(self.drill.cluster.kubectl("get", "pods", *on_node, names).split())


def move_from_the_handler(drill: ExistingDrill) -> None:
    commands = commands_of(PAGE.read_text())
    promise = f"the page has at most {_MOST_COMMANDS} commands of Regrow"
    drill.findings.append(Finding(promise, len(commands) <= _MOST_COMMANDS, f"{len(commands)}"))
    cluster = drill.cluster
    _create_groups(drill)
    cluster.kubectl("apply", "-f", str(WORKLOAD))
    drill.check("the workload runs", drill.pods_ready)
    folder = cluster.world.place.directory / "operator"
    folder.mkdir()
    changes: list[Change] = []
    witness = Witness(cluster.kubeconfig, tell=changes.append)
    witness.start()
    try:
        with ThreadPoolExecutor() as pool:
            _follow_the_page(_Move(drill, folder, pool, changes), commands)
    finally:
        witness.stop()
    wrong = list(_wrong_hooks(cluster))
    drill.findings.append(
        judge_none("each of the ten groups has Regrow's hook, and no other", wrong)
    )


def _follow_the_page(move: _Move, commands: list[list[str]]) -> None:
    drill, cluster = move.drill, move.drill.cluster
    file = move.folder / f"{cluster.name}.toml"
    init, install, history, finish = (
        [file.name if word == "prod.toml" else word for word in command] for command in commands
    )
    machines = [
        machine for group in (plain.GROUP, *_SIZES) for machine in cluster.members(group)[0]
    ]
    nodes = {machine: drill.node_of(machine) for machine in machines}
    chosen = {"USE_PROVIDER_ID": "false", "POD_TERMINATION_GRACE_PERIOD": "4", "TAINT_NODE": "true"}
    with termination_handler(cluster, machines, **chosen) as variables:
        _deploy(cluster, variables, move.folder)
        move.regrow(init)
        written = file.read_text()
        lacking = [
            text
            for text in (
                'REGROW_DRAIN_GRACE_S = "4"',
                "TAINT_NODE",
                *(f".{one}]" for one in _SIZES),
            )
            if text not in written
        ]
        drill.findings.append(judge_none("the file has each group and setting", lacking))
        healed = f'[workers.{_WATCHED}]\nstage = "heal"'
        file.write_text(written.replace(healed, healed.replace("heal", "observe")))
        move.regrow(install, ("api", "creating hook regrow-terminate of api"))
        move.settle()
        observed = move.scale_in(_WATCHED, "of a group that Regrow observes").result()
        move.settle()
        move.scale_in("cache", "while both run")
        gone = move.settle()
        healed_nodes = {nodes[machine] for machine in gone if machine != observed}
        drill.check("Regrow deletes their Nodes", lambda: healed_nodes.isdisjoint(drill.nodes()))
        _judge_history(drill, move.regrow(history), gone, observed)
        file.write_text(written.replace("# remove_hooks", "remove_hooks"))
        move.regrow(finish, ("db", "checking that the functions read the cluster"))
        move.settle()
        cluster.kubectl("delete", "deployment", NAME, "--namespace=kube-system")
    move.scale_in(plain.GROUP, "without the handler")
    move.settle()


def _judge_history(drill: ExistingDrill, history: str, machines: list[str], observed: str) -> None:
    drill.timeline.note(history.strip())
    counts = [history.count(machine) for machine in machines]
    promise = "the history has each scale-in once"
    drill.findings.append(Finding(promise, set(counts) == {1}, f"{counts}"))
    about = history.partition(observed)[2].partition(" i-")[0]
    promise = f"in the observed group, it says that {_BY_OTHERS}"
    drill.findings.append(Finding(promise, _BY_OTHERS in about, " ".join(about.split())[:200]))


def _create_groups(drill: ExistingDrill) -> None:
    """Give the cluster ten groups, each with the tag and the hook of the handler's README."""
    cluster = drill.cluster
    autoscaling = cluster.client("autoscaling")
    for name, size in _SIZES.items():
        autoscaling.create_auto_scaling_group(
            AutoScalingGroupName=name,
            MinSize=0,
            MaxSize=3,
            DesiredCapacity=size,
            VPCZoneIdentifier=cluster.group(plain.GROUP)["VPCZoneIdentifier"],
            LaunchTemplate={"LaunchTemplateName": plain.GROUP, "Version": "$Latest"},
        )
    for name in (plain.GROUP, *_SIZES):
        of_group = {"ResourceId": name, "ResourceType": "auto-scaling-group"}
        autoscaling.create_or_update_tags(Tags=[{**of_group, **MANAGED, "PropagateAtLaunch": True}])
        autoscaling.put_lifecycle_hook(
            AutoScalingGroupName=name,
            LifecycleHookName=_HOOK,
            LifecycleTransition="autoscaling:EC2_INSTANCE_TERMINATING",
            DefaultResult="CONTINUE",
            # It outlasts the drill, so that a hook which nobody completes is noticed.
            HeartbeatTimeout=7200,
        )
    nodes = 1 + len(drill.workers()) + sum(_SIZES.values())
    drill.check("all workers have joined", lambda: ready_nodes(cluster) == nodes)


def _deploy(cluster: Cluster, variables: Mapping[str, str], folder: Path) -> None:
    container = {
        "name": NAME,
        "image": f"public.ecr.aws/aws-ec2/{NAME}",
        "env": [{"name": name, "value": value} for name, value in variables.items()],
    }
    labels = {"k8s-app": NAME}
    deployment = {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": NAME, "namespace": "kube-system"},
        "spec": {
            "replicas": 0,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}},
        },
    }
    (manifest := folder / "handler.json").write_text(json.dumps(deployment))
    cluster.kubectl("apply", "-f", str(manifest))


def _wrong_hooks(cluster: Cluster) -> Iterator[str]:
    for group in (plain.GROUP, *_SIZES):
        answer = cluster.client("autoscaling").describe_lifecycle_hooks(AutoScalingGroupName=group)
        names = [hook["LifecycleHookName"] for hook in answer["LifecycleHooks"]]
        if names != ["regrow-terminate"]:
            yield f"{group} has {names}"
