"""Drills that lose control planes.

This module has the simple drills, and the checks that all drills with control planes need.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime

from lab.cloud.delays import Delays
from lab.cluster import Cluster, wait_for
from lab.drills.context import DrillContext, DrillResult
from lab.drills.helpers.actions import terminate_in_group
from lab.drills.helpers.api_writer import writing
from lab.drills.helpers.etcd_witness import EVERY_S, EtcdWitness, judge_course, judge_voters
from lab.drills.helpers.target_groups import Targets, api_targets, deregistrations
from lab.paths import WorldError
from regrow.checks.etcd import EtcdState, judge_etcd
from regrow.checks.findings import (
    Before,
    ClusterState,
    Finding,
    before_kill,
    judge_complete,
    judge_gone,
    judge_none,
)
from regrow.checks.observer import in_order, within
from regrow.checks.witness import SeenNode
from regrow.checks.writer import LONGEST_GAP_S, Writer, judge_writes

MEMBER_REMOVED_WITHIN_S = 15.0
"""The time limit from the machine's end to the removal of its etcd member."""

REPLACED_WITHIN_S = {"instant": 90.0, "aws": 240.0, "slow": 420.0}
"""The time limits from the kill until the replacement's etcd member votes and its Node is Ready.

With AWS's delays, the replacement is launched a minute later.
"""


@dataclass(frozen=True)
class ControlPlanes:
    """The control planes of a cluster, with everything that observes them.

    - `etcd` records the members of etcd and its leader.
    - `writer` writes to the cluster all the time, to measure what clients notice.
    - `targets` is the target group of the API servers.
    - `wanted` is the desired capacity of the control planes' group.
    - `workers` has the workers before the drill. Regrow must not touch them.
    """

    drill: DrillContext
    etcd: EtcdWitness
    writer: Writer
    targets: Targets
    wanted: int
    workers: frozenset[str]

    def kill(self, victims: Sequence[str]) -> tuple[Before, ...]:
        """Terminate these machines at once, without telling their group, as a failing host does.

        The timeline is about the first machine. This does not use the deployed drill function,
        because that function only kills workers.
        """
        before = self._announce("killing", victims)
        kill(self.drill.cluster, victims)
        return before

    def replace(self, victims: Sequence[str]) -> tuple[Before, ...]:
        """Let the group replace these machines, as an instance refresh does.

        The terminate hook holds each machine until Regrow completes the hook.
        """
        before = self._announce("replacing", victims)
        for victim in victims:
            terminate_in_group(self.drill.cluster, victim)
        return before

    def _announce(self, action: str, victims: Sequence[str]) -> tuple[Before, ...]:
        """Prepare all observers for the end of these machines, and return the state before it."""
        drill = self.drill
        before = tuple(before_kill(drill.witness, victim) for victim in victims)
        self.etcd.victims.extend(victims)
        drill.news.about(before[0])
        leaders = self.leaders()
        names = []
        for victim in victims:
            name = f"{victim}, the leader" if victim in leaders else victim
            names.append(name)
        listed = " and ".join(names)
        drill.show(f"{action} {listed}, of {self.wanted} control planes")
        return before

    def leaders(self) -> list[str]:
        """Return the machine with etcd's leader. The list is empty while there is no leader."""
        leader = self.etcd.last.leader_name if self.etcd.last else None
        return [leader] if leader else []

    def followers(self) -> list[str]:
        """Return the machines with an etcd member that votes but is not the leader.

        The list is sorted by name. It is empty while etcd does not answer.
        """
        etcd = self.etcd.last
        if etcd is None:
            return []
        return sorted(member.name for member in etcd.voters if member.id != etcd.leader_id)

    def judge_healed(self, before: Sequence[Before]) -> tuple[Finding, ...]:
        """Return findings that the cluster and its etcd have healed without these machines.

        This checks the current state once. Call it through `DrillContext.until` to wait for the
        healing.
        """
        drill = self.drill
        state = drill.state(drill.cluster.control_plane_group)
        return (
            judge_gone(before, state),
            *self.judge_whole(state),
            # The successor of the only voter must join before that leaves.
            *judge_course(self.etcd.states, wanted=max(2, self.wanted)),
            drill.reached("member_removed", "its member was removed"),
            drill.reached("voting", "another one votes"),
            *drill.judge_join(),
            drill.reached("closed", "its case is closed"),
        )

    def judge_whole(self, state: ClusterState | None = None) -> tuple[Finding, ...]:
        """Return findings that the group, etcd and the load balancer have the same machines."""
        cluster = self.drill.cluster
        state = state or self.drill.state(cluster.control_plane_group)
        machines = state.members
        workers, _ = cluster.members()
        return (
            *judge_complete(state),
            *judge_etcd(self.etcd.last, wanted=self.wanted, machines=machines, nodes=state.nodes),
            judge_targets(self.targets.states(), machines),
            judge_workers(self.workers, workers, state.nodes),
        )

    def judge_times(self, killed_at: datetime) -> tuple[Finding, ...]:
        """Return findings about the time limits. They are checked once, at the end of the drill.

        The limit for the removal of the etcd member counts from the instance's end, which Regrow
        may learn late. The limit for the replacement counts from `killed_at`, until the new member
        votes and its Node is Ready.
        """
        reached = self.drill.timeline.milestones
        limit_s = REPLACED_WITHIN_S[self.drill.cluster.delays]
        replaced_at = later_of(reached.get("voting"), reached.get("ready"))
        delays = Delays.named(self.drill.cluster.delays)
        removal_s = MEMBER_REMOVED_WITHIN_S + delays.event_spread_s + delays.describe_lag_s
        return (
            within(
                f"its member was removed within {removal_s:.0f} s of its end",
                reached.get("terminated") or reached.get("event"),
                reached.get("member_removed"),
                removal_s,
            ),
            within(
                f"within {limit_s:.0f} s of the kill another one voted and was Ready",
                killed_at,
                replaced_at,
                limit_s,
            ),
        )

    def end_writing(
        self, at_most_s: float | None
    ) -> tuple[tuple[Finding, ...], dict[str, float | None]]:
        """Stop the test writer, and return the findings and the figures about its writes.

        `at_most_s` is the longest allowed time without a write. None allows any time.
        """
        self.writer.end()
        writes = self.writer.results()
        return judge_writes(writes, at_most_s), writes.figures()


@contextmanager
def control_planes(
    drill: DrillContext, *, check_every_s: float = EVERY_S, keeps_writes: bool = False
) -> Iterator[ControlPlanes]:
    """Observe the control planes and write to the cluster while the block runs.

    `check_every_s` is the pause between two checks of etcd. `keeps_writes` is `Writer.keeps_each`.

    Raise WorldError if the control planes are not complete and healthy before.
    """
    cluster = drill.cluster
    members, wanted = cluster.members(cluster.control_plane_group)
    workers, _ = cluster.members()
    etcd = EtcdWitness(cluster.world, drill.timeline, every_s=check_every_s)
    etcd.start()
    try:
        findings = judge_etcd(etcd.last, wanted=wanted, machines=members, nodes=drill.witness.nodes)
        _require_healthy(findings)
        with writing(cluster, keeps_each=keeps_writes) as writer:
            targets = api_targets(cluster)
            yield ControlPlanes(drill, etcd, writer, targets, wanted, frozenset(workers))
    finally:
        etcd.stop()


def _require_healthy(findings: Sequence[Finding]) -> None:
    """Raise WorldError if a promise about etcd is already broken before the drill.

    The error lists each broken promise with what was seen.
    """
    broken = [finding for finding in findings if not finding.kept]
    if broken:
        listed = "; ".join(f"{finding.promise}: {finding.seen}" for finding in broken)
        raise WorldError(f"The control planes are not healthy before the drill: {listed}.")


def lose_one(drill: DrillContext, *, longest_gap_s: float | None = LONGEST_GAP_S) -> DrillResult:
    """Terminate a control plane with an etcd member that is not the leader.

    `longest_gap_s` is the longest allowed time without a successful write. None allows any time.
    """
    return _lose(drill, lambda planes: planes.followers()[:1], longest_gap_s)


def lose_the_leader(
    drill: DrillContext, *, longest_gap_s: float | None = LONGEST_GAP_S
) -> DrillResult:
    """Terminate the control plane with etcd's leader. The others must first elect a new leader."""
    return _lose(drill, ControlPlanes.leaders, longest_gap_s)


def lose_two_at_once(
    drill: DrillContext, *, longest_gap_s: float | None = LONGEST_GAP_S
) -> DrillResult:
    """Terminate two of five control planes. etcd keeps its quorum.

    Regrow must replace them one after the other.
    """
    return _lose(drill, lambda planes: planes.followers()[:2], longest_gap_s)


def let_two_go(drill: DrillContext) -> DrillResult:
    """Let the group terminate two control planes at once, one of them with etcd's leader.

    Both machines still run while their hooks hold them. So etcd may never lack more than one voter.
    """
    with control_planes(drill) as planes:
        one_follower = planes.followers()[:1]
        victims = [*planes.leaders(), *one_follower]
        before = planes.replace(victims)
        healed = _await_healed(planes, before)
        fewest_allowed = planes.wanted - 1
        voters = judge_voters(planes.etcd.states, least=fewest_allowed)
        writes, write_figures = planes.end_writing(LONGEST_GAP_S)
    figures = _figures(drill) | write_figures
    findings = (*healed, voters, *writes)
    return DrillResult(victims[0], findings, figures)


def _lose(
    drill: DrillContext, choose: Callable[[ControlPlanes], list[str]], longest_gap_s: float | None
) -> DrillResult:
    """Kill the control planes that `choose` returns, and wait until the cluster has healed.

    `choose` is called when etcd has a leader. The time limits for the removal and the replacement
    are checked only if there is a single victim.
    """
    with control_planes(drill) as planes:
        # etcd may be electing a leader at this moment.
        wait_for("an etcd leader", lambda: bool(planes.leaders()))
        victims = choose(planes)
        with deregistrations(planes.targets, victims) as deregistered:
            killed_at = datetime.now(UTC)
            before = planes.kill(victims)
            findings = _await_healed(planes, before)
        for machine, at in deregistered.seen_at.items():
            what = f"{machine} is out of the API's target group"
            drill.timeline.add(at, "AWS", what, milestone="deregistered")
        if len(victims) == 1:
            findings += planes.judge_times(killed_at)
        writes, write_figures = planes.end_writing(longest_gap_s)
    figures = _figures(drill) | write_figures
    return DrillResult(victims[0], findings + writes, figures)


def _await_healed(planes: ControlPlanes, before: Sequence[Before]) -> tuple[Finding, ...]:
    """Wait until the cluster has healed. Several members must be removed one after the other.

    `before` has one entry for each victim, and each victim adds the whole time limit. After a
    timeout, the result has a finding that is not kept.
    """
    reached = planes.drill.timeline.milestones

    def judge_all() -> tuple[Finding, ...]:
        """Check the healing. With several victims, also check the order of their removals."""
        findings = planes.judge_healed(before)
        if len(before) == 1:
            return findings
        removed = in_order(
            "one was removed, then the other",
            reached.get("member_removed"),
            reached.get("second_removed"),
        )
        return (*findings, removed)

    within_s = planes.drill.healed_within_s * len(before)
    return planes.drill.until(judge_all, within_s=within_s)


def _figures(drill: DrillContext) -> dict[str, float | None]:
    """Return how long the removal and the replacement of a control plane took.

    Each figure is the time in seconds between two milestones. It is None if the drill has not
    reached one of them.
    """
    between = drill.timeline.between
    reached = drill.timeline.milestone_seconds()
    return {
        "event_to_deregistered_s": between("event", "deregistered"),
        "event_to_member_removed_s": between("event", "member_removed"),
        "killed_to_voting_s": reached.get("voting"),
        "killed_to_ready_s": reached.get("ready"),
        "killed_to_closed_s": reached.get("closed"),
        **drill.approval_figures(),
    }


def kill(cluster: Cluster, machines: Sequence[str]) -> None:
    """Terminate machines without a shutdown and without telling their group."""
    ec2 = cluster.client("ec2")
    ec2.terminate_instances(InstanceIds=list(machines), SkipOsShutdown=True)


def machine_at(cluster: Cluster, address: str) -> str | None:
    """Return the pending or running instance with this private address, or None.

    An etcd member has no name until it has started. Only its address then leads to its machine.
    """
    has_address = {"Name": "private-ip-address", "Values": [address]}
    is_alive = {"Name": "instance-state-name", "Values": ["pending", "running"]}
    filters = [has_address, is_alive]
    described = cluster.client("ec2").describe_instances(Filters=filters)
    for reservation in described["Reservations"]:
        for instance in reservation["Instances"]:
            return str(instance["InstanceId"])
    return None


def voters_without_node(state: EtcdState | None, nodes: Mapping[str, object]) -> tuple[str, ...]:
    """Return the names of voting etcd members without a Node of the same name.

    `state` is None while etcd does not answer. The result is then empty.
    """
    voters = state.voters if state else ()
    return tuple(member.name for member in voters if member.name not in nodes)


def later_of(first: datetime | None, second: datetime | None) -> datetime | None:
    """Return the later of two moments, or None if one of them is missing."""
    return max(first, second) if first and second else None


def judge_targets(states: Mapping[str, str], members: Mapping[str, str]) -> Finding:
    """Return a finding that the load balancer has all machines of the group and no others.

    `states` has the health of each target, and all targets must be healthy. `members` has the
    machines of the group. An empty group does not keep the promise.
    """
    wrong = []
    for machine, state in states.items():
        if machine not in members or state != "healthy":
            wrong.append(f"{machine} {state}")
    unregistered = [machine for machine in members if machine not in states]
    wrong += [f"{machine} not registered" for machine in unregistered]
    matches_group = not wrong and bool(members)
    seen = ", ".join(wrong) or f"{len(states)} healthy"
    return Finding(
        "the API's target group has every control plane, healthy, and nothing else",
        matches_group,
        seen,
    )


def judge_workers(
    before: frozenset[str], now: Mapping[str, str], nodes: Mapping[str, SeenNode]
) -> Finding:
    """Return a finding that the workers are the same as before and Regrow has not changed them.

    `before` has the workers before the drill, and `now` has the current members of their group.
    """
    replaced = before ^ set(now)
    changed = []
    for name in before:
        node = nodes.get(name)
        if node is not None and not node.untouched:
            changed.append(name)
    touched = sorted(replaced) + sorted(changed)
    return judge_none("no worker was touched", touched)
