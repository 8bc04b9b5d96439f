"""Drills that install Regrow on an existing cluster, which plain kubeadm has made.

Regrow observes the cluster or heals it, and is removed at the end.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime
from ipaddress import ip_network
from typing import Any

from botocore.exceptions import ClientError

from lab import plain
from lab.cloud.compute.instances import FIRST_ADDRESS
from lab.cluster import COMES_WITHIN_S, Cluster
from lab.drills.actions import WORKLOAD
from lab.drills.findings import Finding, judge_none
from lab.drills.timeline import Timeline
from lab.paths import WorldError

_REGROW = (sys.executable, "-m", "regrow")
_REPLICAS = 20


@dataclass
class ExistingDrill:
    """The cluster of a drill, with its timeline and its findings."""

    cluster: Cluster
    timeline: Timeline
    findings: list[Finding] = field(default_factory=list)

    def regrow(self, *arguments: str, may_fail: bool = False) -> str:
        """Run the command `regrow` as a user does, and return its output."""
        command = " ".join(["regrow", *arguments])
        started = time.monotonic()
        done = subprocess.run(
            [*_REGROW, *arguments],
            env=self.cluster.environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
        reports_problem = arguments[0] == "status" and done.returncode == 1
        if done.returncode and not (reports_problem or may_fail):
            raise WorldError(f"`{command}` ended with {done.returncode}: {done.stderr.strip()}")
        self.timeline.note(f"{command}: {time.monotonic() - started:.1f} s")
        return done.stdout + done.stderr

    def kill_after(self, progress: str, *arguments: str) -> None:
        """Start the command, and kill it with its children when it shows this progress."""
        command = " ".join(["regrow", *arguments])
        shown = []
        with subprocess.Popen(
            [*_REGROW, *arguments],
            env=self.cluster.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            process_group=0,
        ) as process:
            try:
                for line in process.stdout or ():
                    if progress in line:
                        self.timeline.note(f"{command} is killed after: {line.strip()}")
                        return
                    shown.append(line)
            finally:
                os.killpg(process.pid, signal.SIGKILL)
        raise WorldError(f"`{command}` ended before {progress!r}:\n{''.join(shown)}")

    def check(self, promise: str, holds: Callable[[], bool]) -> None:
        """Wait until the promise is kept or the time is over. Add a finding with the result."""
        started = time.monotonic()
        kept = holds()
        while not kept and time.monotonic() - started < COMES_WITHIN_S:
            time.sleep(0.5)
            kept = holds()
        seen = f"after {time.monotonic() - started:.1f} s" if kept else "not in time"
        self.findings.append(Finding(promise, kept, seen))
        self.timeline.note(f"{promise}: {seen}")

    def workers(self) -> list[str]:
        group = self.cluster.group(plain.GROUP)
        return [instance["InstanceId"] for instance in group["Instances"]]

    def terminate(self) -> str:
        """Terminate a worker without telling its group. Return the name of its Node."""
        victim = self.workers()[0]
        node = self.node_of(victim)
        self.cluster.client("ec2").terminate_instances(InstanceIds=[victim])
        self.timeline.note(f"{victim} is terminated; its Node is {node}", milestone="terminated")
        return node

    def instance(self, instance: str) -> dict[str, Any]:
        described = self.cluster.client("ec2").describe_instances(InstanceIds=[instance])
        return dict(described["Reservations"][0]["Instances"][0])

    def node_of(self, instance: str) -> str:
        return str(self.instance(instance)["PrivateDnsName"])

    def uid(self, node: str) -> str:
        return self.cluster.kubectl("get", "node", node, "-o", "jsonpath={.metadata.uid}")

    def swept_about(self, machine: str) -> bool:
        """Return whether a sweep has ordered a pass about this machine, as the pass has logged."""
        group = f"/aws/lambda/{self.cluster.function('remediate')}"
        pages = self.cluster.client("logs").get_paginator("filter_log_events")
        events = [event for page in pages.paginate(logGroupName=group) for event in page["events"]]
        messages = [event["message"] for event in events]
        return any(machine in message and "the sweep: " in message for message in messages)

    def nodes(self) -> dict[str, str]:
        """Return the state of each Node by its name."""
        lines = self.cluster.kubectl("get", "nodes", "--no-headers").splitlines()
        rows = [line.split() for line in lines]
        return {name: state for name, state, *_ in rows}

    def is_whole(self) -> bool:
        """Return whether the group is complete and each worker has a Ready Node."""
        group = self.cluster.group(plain.GROUP)
        members = group["Instances"]
        if {member["LifecycleState"] for member in members} != {"InService"}:
            return False
        if len(members) != group["DesiredCapacity"]:
            return False
        nodes = self.nodes()
        return all(self._has_ready_node(member["InstanceId"], nodes) for member in members)

    def _has_ready_node(self, instance: str, nodes: dict[str, str]) -> bool:
        # If Regrow lets a machine join, its Node has the name of the instance.
        return "Ready" in (nodes.get(instance), nodes.get(self.node_of(instance)))

    def pods_ready(self, without: str = "") -> bool:
        """Return whether all pods of the workload are Ready.

        Pods on the Node `without` do not count.
        """
        columns = "NODE:.spec.nodeName,READY:.status.containerStatuses[0].ready"
        pods = self.cluster.kubectl(
            *("get", "pods", "--selector", "app=web", "--no-headers"),
            *("-o", f"custom-columns={columns}"),
        )
        rows = [line.split() for line in pods.splitlines()]
        nodes = [row[0] for row in rows if row[1:] == ["true"]]
        return len(nodes) - nodes.count(without) == _REPLICAS


@dataclass(frozen=True)
class ExistingKind:
    """A drill on a cluster without Regrow."""

    name: str
    about: str
    proves: str
    play: Callable[[ExistingDrill], None]


def heal_and_remove(drill: ExistingDrill) -> None:
    """Install Regrow, change a setting, let Regrow heal a group, and remove it."""
    install(drill)
    name = drill.cluster.name
    drill.regrow("deploy", "--cluster", name, "--setting", "REGROW_TELL=all")
    drill.findings.append(_judge_settings(drill, "observe", "after the change of a setting"))
    drill.regrow("heal", plain.GROUP, "--yes")
    drill.findings.append(_judge_settings(drill, "by-group", "after `regrow heal`"))
    node = drill.terminate()
    drill.check("its pods run elsewhere", lambda: drill.pods_ready(without=node))
    drill.timeline.note("all pods are Ready", milestone="pods_ready")
    drill.check("its Node is deleted", lambda: node not in drill.nodes())
    drill.timeline.note(f"{node} is gone", milestone="node_gone")
    drill.check("its successor has joined by its own script", drill.is_whole)
    drill.timeline.note("the cluster is whole", milestone="closed")
    drill.regrow("heal", plain.GROUP, "--hold-launches", "--yes")
    leaving, staying = drill.workers()
    drill.regrow("replace", leaving, "--yes")
    drill.check("a replaced worker is drained and gone", lambda: leaving not in drill.workers())
    drill.check("the cluster is whole again", drill.is_whole)
    (successor,) = set(drill.workers()) - {staying}
    drill.check(
        "with --hold-launches, Regrow has put its successor into service",
        lambda: "CompleteHook" in drill.regrow("history", successor, "-o", "json"),
    )
    drill.regrow("observe", plain.GROUP)
    drill.findings.append(_judge_settings(drill, "observe", "after `regrow observe`"))
    uninstall(drill)


def _judge_settings(drill: ExistingDrill, mode: str, when: str) -> Finding:
    """Return a finding that the functions have this mode, and the setting of the user."""
    function = drill.cluster.function("remediate")
    functions = drill.cluster.client("lambda")
    configuration = functions.get_function_configuration(FunctionName=function)
    variables = configuration["Environment"]["Variables"]
    seen = (variables.get("REGROW_MODE"), variables.get("REGROW_TELL"))
    return Finding(f"the settings are as chosen {when}", seen == (mode, "all"), f"{seen}")


def reuse_the_address(drill: ExistingDrill) -> None:
    """Terminate a worker. Its successor gets the same address, and so takes over the Node.

    Regrow is paused until the successor runs. Then it must clean up after the dead machine, and
    leave the Node and its pods alone.
    """
    install(drill)
    drill.regrow("heal", plain.GROUP, "--yes")
    autoscaling = drill.cluster.client("autoscaling")
    launches = {"AutoScalingGroupName": plain.GROUP, "ScalingProcesses": ["Launch"]}
    autoscaling.suspend_processes(**launches)
    subnet = drill.instance(drill.workers()[0])["SubnetId"]
    autoscaling.update_auto_scaling_group(
        AutoScalingGroupName=plain.GROUP, VPCZoneIdentifier=subnet
    )
    _hold_free_addresses(drill.cluster.client("ec2"), subnet)
    drill.regrow("pause", plain.GROUP, "--for", "1h", "--reason", "a drill")
    dead = drill.workers()[0]
    node = drill.terminate()
    before = drill.uid(node)
    # kubeadm does not join under the name of a Node that is Ready.
    drill.check("its Node is not Ready", lambda: drill.nodes()[node] == "NotReady")
    autoscaling.resume_processes(**launches)
    drill.check(
        "its successor has its address and its Node", lambda: drill.nodes()[node] == "Ready"
    )
    drill.check("all pods are Ready", drill.pods_ready)
    drill.regrow("resume", plain.GROUP)
    # The group's hook holds the dead worker until Regrow has cleaned up.
    drill.check("Regrow has cleaned up after the worker", lambda: dead not in drill.workers())
    after = drill.uid(node)
    kept = before == after and drill.nodes()[node] == "Ready" and drill.pods_ready()
    drill.findings.append(
        Finding("Regrow has left the successor's Node and pods alone", kept, f"uid {after}")
    )
    drill.check("Regrow sees a healthy cluster", lambda: " · healthy" in drill.regrow("status"))
    uninstall(drill)


def _hold_free_addresses(ec2: Any, subnet: str) -> None:
    """Reserve all free addresses of a subnet, so that the next machine gets a returned one."""
    described = ec2.describe_subnets(SubnetIds=[subnet])
    addresses = list(ip_network(described["Subnets"][0]["CidrBlock"]).hosts())
    for address in addresses[FIRST_ADDRESS - 1 :]:
        # The request fails for an address that is in use.
        with suppress(ClientError):
            ec2.create_network_interface(SubnetId=subnet, PrivateIpAddress=str(address))


def install(drill: ExistingDrill) -> None:
    """Run a workload, check that `regrow status` works, and install Regrow."""
    drill.cluster.kubectl("apply", "-f", str(WORKLOAD))
    drill.check("the workload runs", drill.pods_ready)
    drill.check(
        "`regrow status` reads the cluster without an installation",
        lambda: " · healthy" in drill.regrow("status"),
    )
    drill.regrow("install", "--yes")


def uninstall(drill: ExistingDrill) -> None:
    """Remove Regrow, and add a finding about everything that is left."""
    drill.regrow("uninstall", "--yes")
    leftovers = list(_leftovers(drill.cluster))
    drill.findings.append(judge_none("only logs of Regrow are left", leftovers, "nothing else"))


def _leftovers(cluster: Cluster) -> Iterator[str]:
    """Yield the names of everything that Regrow has left in the account and in the cluster."""
    for function in cluster.client("lambda").list_functions()["Functions"]:
        yield str(function["FunctionName"])
    for stack in cluster.client("cloudformation").describe_stacks()["Stacks"]:
        yield str(stack["StackName"])
    for parameter in cluster.client("ssm").describe_parameters()["Parameters"]:
        yield str(parameter["Name"])
    for tag in cluster.client("autoscaling").describe_tags()["Tags"]:
        yield f"the tag {tag['Key']}"
    hooks = cluster.client("autoscaling").describe_lifecycle_hooks(AutoScalingGroupName=plain.GROUP)
    for hook in hooks["LifecycleHooks"]:
        yield f"the hook {hook['LifecycleHookName']}"
    kinds = "clusterroles,clusterrolebindings,validatingadmissionpolicies"
    for name in cluster.kubectl("get", kinds, "-o", "name").splitlines():
        if "regrow" in name:
            yield name


def play_drill(cluster: Cluster, kind: ExistingKind, show: Callable[[str], None]) -> dict[str, Any]:
    """Play the drill, and return its record."""
    timeline = Timeline(show)
    timeline.begin()
    drill = ExistingDrill(cluster, timeline)
    kind.play(drill)
    return {
        "drill": kind.name,
        "at": datetime.now(UTC).isoformat(timespec="seconds"),
        "delays": cluster.delays,
        "machine": plain.GROUP,
        "healed": all(finding.kept for finding in drill.findings),
        "milestones": timeline.milestone_seconds(),
        "findings": [asdict(finding) for finding in drill.findings],
        "timeline": timeline.as_data(),
        "alerts": [],
        "explained": None,
    }
