"""Measure the reading commands of an installed `regrow`, beside kubectl on the same cluster."""

from __future__ import annotations

import os
import resource
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Mapping
from pathlib import Path
from statistics import median
from typing import Any

from functions.admin.history import MOST_HISTORIES
from lab.cluster import wait_for
from lab.light.cluster import WORKERS, LightCluster, fetch_programs, light_cluster
from lab.network.plan import LOOPBACK_VPC
from lab.paths import CHECKOUT, WorldError, WorldPaths
from lab.progress import Progress
from tools.bench import Figures

SIZES = (5, 1000)
"""The numbers of machines. Each gets a light world of its own."""
_ROUNDS = 5
"""The timed runs of each command. One more run before them warms the function up."""
_ZONE = "d"
"""The zone of the machines. The subnets of the other zones are too small for them."""
_OF_THE_CHECKOUT = ("PYTHONPATH", "PYTHONPYCACHEPREFIX")


def measure(progress: Progress, sizes: tuple[int, ...] = SIZES) -> Figures:
    """Return the median seconds of each command, by the number of machines."""
    programs = fetch_programs(progress)
    figures = {}
    with tempfile.TemporaryDirectory() as folder:
        with progress.watching(lambda: "installing the package"):
            regrow = _install(Path(folder) / "venv")
        for size in sizes:
            with light_cluster(WorldPaths.of("commands", Path(folder)), programs) as cluster:
                with progress.watching(lambda: "launching machines, and installing Regrow"):
                    _populate(cluster, size)
                with progress.watching(lambda: "timing the commands"):
                    figures[str(size)] = _time_all(cluster, regrow)
            for name, seconds in figures[str(size)].items():
                progress.say(f"{size} machines: {name} {seconds}")
    return {"machines": figures}


def _install(venv: Path) -> str:
    """Build the wheel, install it with bytecode as pip does, and return the command's path."""
    uv = [sys.executable, "-m", "uv", "--quiet"]
    own = _without_checkout(os.environ)
    subprocess.run([*uv, "venv", "-p", sys.executable, venv], env=own, check=True)
    install = ["pip", "install", "--compile-bytecode", "--reinstall-package", "regrow"]
    subprocess.run([*uv, *install, "--python", venv, CHECKOUT], env=own, check=True)
    return str(venv / "bin" / "regrow")


def _without_checkout(variables: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in variables.items() if name not in _OF_THE_CHECKOUT}


def _populate(cluster: LightCluster, size: int) -> None:
    """Let Regrow heal this many workers. Then stop its sweeps, which share the local AWS."""
    ec2, events = cluster.client("ec2"), cluster.client("events")
    (vpc,) = ec2.describe_vpcs(Filters=[{"Name": "cidr", "Values": [str(LOOPBACK_VPC)]}])["Vpcs"]
    ec2.create_subnet(
        VpcId=vpc["VpcId"],
        CidrBlock=str(list(LOOPBACK_VPC.subnets(new_prefix=18))[1]),
        AvailabilityZone=f"{ec2.meta.region_name}{_ZONE}",
        TagSpecifications=[
            {"ResourceType": "subnet", "Tags": [{"Key": "Name", "Value": "regrow"}]}
        ],
    )
    cluster.add_workers(size, zones=_ZONE)

    def await_all(what: str, count: Callable[[], int]) -> None:
        wait_for(f"{size} {what}", lambda: count() == size, within_s=180 + size, every_s=3.0)

    await_all("Ready Nodes", lambda: _ready_nodes(cluster))
    cluster.regrow("install", "--yes")
    cluster.regrow("heal", WORKERS, "--yes")
    await_all("records", lambda: len(cluster.query("machine")))
    for rule in events.list_rules()["Rules"]:
        if rule.get("ScheduleExpression"):
            events.disable_rule(Name=rule["Name"])


def _ready_nodes(cluster: LightCluster) -> int:
    return cluster.kubectl("get", "nodes").count(" Ready ")


def _time_all(cluster: LightCluster, regrow: str) -> dict[str, float]:
    """Run the commands in turns, so that a busy moment of the host slows them all alike.

    `_cpu_s` is the CPU time of the command alone. `local_aws_` is how long the local AWS takes to
    answer the calls that grow with the cluster. Raises WorldError if the host starves the kubelets.
    """
    machines = sorted(cluster.members()[0])
    commands = {
        "kubectl_get_nodes": ("kubectl", "get", "nodes"),
        "regrow_help": (regrow, "--help"),
        "regrow_status": (regrow, "status"),
        "regrow_machines": (regrow, "machines"),
        "regrow_explain": (regrow, "explain", machines[0]),
        "regrow_history": (regrow, "history"),
        "regrow_history_of_one": (regrow, "history", machines[0]),
    }
    ec2, groups = cluster.client("ec2"), cluster.client("autoscaling")
    runs = defaultdict(list)
    for _ in range(_ROUNDS + 1):
        for name, command in commands.items():
            wall_s, cpu_s = _run(command, cluster)
            runs[f"{name}_s"].append(wall_s)
            runs[f"{name}_cpu_s"].append(cpu_s)
        runs["local_aws_lists_s"].append(
            _answers_s(ec2, ec2.describe_instances)
            + _answers_s(groups, groups.describe_auto_scaling_groups)
        )
        runs["local_aws_histories_s"].append(
            _answers_s(
                cluster.client("dynamodb"),
                lambda: [cluster.query(f"history#{one}") for one in machines[:MOST_HISTORIES]],
            )
        )
        if (ready := _ready_nodes(cluster)) < len(machines):
            raise WorldError(f"The host is too busy: {ready} of {len(machines)} Nodes are Ready.")
    return {name: round(median(seconds[1:]), 2) for name, seconds in runs.items()}


def _run(command: tuple[str, ...], cluster: LightCluster) -> tuple[float, float]:
    """Return the command's seconds, and its CPU time. Raises WorldError if it fails."""
    variables = _without_checkout(cluster.world.environment())
    began, cpu_before = time.monotonic(), _cpu_of_children_s()
    done = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
    took = time.monotonic() - began, _cpu_of_children_s() - cpu_before
    # `regrow status` exits with status 1 when the stopped sweeps are overdue.
    has_failed = done.returncode and not (done.returncode == 1 and command[1] == "status")
    # On a busy host, the function's calls time out, and it answers without those facts.
    if has_failed or "could not be read" in done.stdout:
        raise WorldError(f"`{' '.join(command)}` has failed:\n{done.stdout}{done.stderr}")
    return took


def _cpu_of_children_s() -> float:
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def _answers_s(client: Any, call: Callable[[], object]) -> float:
    """Return how long the client's requests wait for their answers, without botocore's parsing."""
    times: list[float] = []

    def note(**_: object) -> None:
        times.append(time.monotonic())

    for event in ("before-send", "before-parse"):
        client.meta.events.register(event, note)
    call()
    for event in ("before-send", "before-parse"):
        client.meta.events.unregister(event, note)
    return sum(times[1::2]) - sum(times[::2])
