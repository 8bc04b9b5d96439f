"""Time how long a workload has no Ready pod when its only machine leaves.

Each run has a pool of its own, and all runs of a row play at the same time. Regrow heals its pools
with default settings, and the peer looks after the others.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from pathlib import Path

from lab import plain
from lab.cluster import Cluster, wait_for
from lab.drills.drains.spot_storm import recorded
from lab.drills.helpers.aws_notices import interrupt
from lab.drills.helpers.host_faults import host_ends_slowly
from lab.drills.helpers.terminal import REGROW, follow
from lab.drills.helpers.termination_handler import termination_handler
from lab.drills.helpers.volume_setup import start_ledger, storage_driver
from lab.drills.workers.unhealthy import forget_tries
from lab.paths import CHECKOUT, WorldError
from regrow.checks.witness import SeenPod
from tools.bench import Say
from tools.bench.comparing.announced import Seen, watching
from tools.bench.comparing.pools import autoscaling, create_pools, deploy_single
from tools.bench.comparing.rows import Contender, Runs

SHUTDOWN_S = 60.0
"""How long the worker with a volume is `shutting-down`."""
_TIMERS_S = 10.0
"""The period of the autoscaler and of a kubelet's reports. The runs are spread over it."""
_WITHIN_S = 600.0


@dataclass(frozen=True)
class Stage:
    """`own` names Regrow's pools, and `of_peer` those of the peer."""

    cluster: Cluster
    seen: Seen
    own: Sequence[str]
    of_peer: Sequence[str]
    say: Say

    def install(self, tree: Path) -> None:
        """Install the version of Regrow in this folder, or upgrade to it. It heals `own`."""
        self._regrow("install", "--yes", tree=tree)
        for pool in self.own:
            self._regrow("heal", pool, "--yes", tree=tree)

    def interrupt(self, *, with_autoscaler: bool) -> Runs:
        """Interrupt the Spot instance of each pool."""
        machines = self._with_singles([*self.own, *self.of_peer])
        of_peer = [machines[pool] for pool in self.of_peer]
        in_pairs = [pool for pair in zip(self.own, self.of_peer, strict=True) for pool in pair]
        with (
            termination_handler(self.cluster, of_peer),
            autoscaling(self.cluster) if with_autoscaler else nullcontext(),
        ):
            down_s = self._down_s(in_pairs, lambda machine: interrupt(self.cluster, [machine]))
        self._await_ends(of_peer)
        # The peer leaves that to a cloud controller.
        self.cluster.kubectl("delete", "node", "--ignore-not-found", *of_peer)
        sizes = {pool: self.cluster.members(pool)[1] for pool in machines}
        self.say(f"the desired capacities are {sizes}")
        return {
            Contender.REGROW: [down_s[pool] for pool in self.own],
            Contender.PEER: [down_s[pool] for pool in self.of_peer],
        }

    def replace(self) -> list[float]:
        """Run `regrow replace` for the machine of each of Regrow's pools."""
        self._with_singles(self.own)
        down_s = self._down_s(
            self.own, lambda machine: self._regrow("replace", machine, "--yes", "--no-wait")
        )
        return list(down_s.values())

    def scale_in_with_volumes(self) -> list[float]:
        """Scale each of Regrow's pools in. Its pod moves with a volume to the plain worker."""
        cluster, groups = self.cluster, self.cluster.client("autoscaling")
        machines = self._await_whole(self.own)

        def scale_in(machine: str) -> None:
            host_ends_slowly(cluster, machine, SHUTDOWN_S)
            groups.terminate_instance_in_auto_scaling_group(
                InstanceId=machine, ShouldDecrementDesiredCapacity=True
            )

        with storage_driver(cluster, plain.CONTROL_PLANE):
            apps = [f"ledger-{machine}" for machine in machines.values()]
            for app, machine in zip(apps, machines.values(), strict=True):
                cluster.kubectl("label", "node", machine, f"{app}=yes")
                start_ledger(cluster, app, nodes={app: "yes"})
            spare = "--selector=!pool,!node-role.kubernetes.io/control-plane"
            cluster.kubectl("label", "node", spare, *(f"{app}=yes" for app in apps))
            down_s = self._down_s(apps, scale_in)
            for pool in self.own:
                groups.set_desired_capacity(AutoScalingGroupName=pool, DesiredCapacity=1)
            cluster.kubectl("delete", "statefulsets", *apps)
            wait_for("the detachment of the volumes", lambda: not self.seen.witness.attachments)
        return list(down_s.values())

    def _down_s(self, apps: Sequence[str], cause: Callable[[str], object]) -> dict[str, float]:
        """Call `cause` for the machine of each app. Return its seconds without a Ready pod.

        A pod that still looks Ready counts as down from the shutdown of its instance.
        """
        old = {app: self._await_ready(app) for app in apps}
        for pod in old.values():
            next_at = time.monotonic() + _TIMERS_S / len(apps)
            cause(str(pod.node))
            time.sleep(max(0, next_at - time.monotonic()))
        down_s = {}
        for app, pod in old.items():
            up_at = self.seen.ready_at[self._await_ready(app, other_than=pod.uid).uid]
            shut_down_at = self.seen.published_at("shutting-down").get(str(pod.node), up_at)
            down_at = min(self.seen.unready_at.get(pod.uid, up_at), shut_down_at, up_at)
            down_s[app] = (up_at - down_at).total_seconds()
            self.say(f"{app} on {pod.node}: down at {down_at:%T}, for {down_s[app]:.1f} s")
        return down_s

    def _await_ready(self, app: str, other_than: str = "") -> SeenPod:
        def ready() -> list[SeenPod]:
            pods = [pod for pod in self.seen.witness.pods.values() if pod.app == app and pod.ready]
            return [pod for pod in pods if pod.uid != other_than and pod.uid in self.seen.ready_at]

        wait_for(f"a Ready pod of {app}", lambda: bool(ready()), within_s=_WITHIN_S)
        return ready()[0]

    def _with_singles(self, pools: Sequence[str]) -> Mapping[str, str]:
        machines = self._await_whole(pools)
        for pool in pools:
            deploy_single(self.cluster, pool)
        return machines

    def _await_whole(self, pools: Sequence[str]) -> dict[str, str]:
        """Return the machine of each pool, once it is the only one and Regrow has no open case."""
        machines = {}

        def is_whole(pool: str) -> bool:
            members, _ = self.cluster.members(pool)
            if list(members.values()) != ["InService"]:
                return False
            (machines[pool],) = members
            node = self.seen.witness.nodes.get(machines[pool])
            return node is not None and node.ready and node.untouched

        wait_for("pools of one machine", lambda: all(map(is_whole, pools)), every_s=1)
        self.cluster.sweep()
        own = [machines[pool] for pool in self.own]
        wait_for("a record of each", lambda: recorded(self.cluster).issuperset(own), every_s=1)
        wait_for("closed cases", lambda: not self.cluster.query("case"), every_s=1)
        forget_tries(self.cluster)
        return machines

    def _await_ends(self, machines: Sequence[str]) -> None:
        ended = self.seen.published_at
        wait_for("the end of the instances", lambda: ended("terminated").keys() >= set(machines))

    def _regrow(self, *arguments: str, tree: Path = CHECKOUT) -> None:
        environment = {**self.cluster.environment, "PYTHONPATH": str(tree)}
        code, output = follow([*REGROW, *arguments], environment, folder=str(tree))
        if code:
            raise WorldError(f"`regrow {arguments[0]}` exited with status {code}:\n{output}")


@contextmanager
def staged(cluster: Cluster, runs: int, say: Say, *, with_peer: bool) -> Iterator[Stage]:
    """Add the pools to a plain cluster that has one worker."""
    own = [f"own-{run}" for run in range(1, runs + 1)]
    of_peer = [f"peer-{run}" for run in range(1, runs + 1) if with_peer]
    create_pools(cluster, [*own, *of_peer])
    with watching(cluster, "default") as seen:
        nodes = 2 + len(own) + len(of_peer)
        wait_for("the pools' Nodes", lambda: len(seen.witness.nodes) == nodes)
        yield Stage(cluster, seen, own, of_peer, say)
