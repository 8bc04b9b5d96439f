"""Drills in which the replacement of a control plane fails while it joins etcd.

Regrow must find the member that this replacement has left in etcd, and remove it.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from lab.drills.context import DrillContext, DrillResult
from lab.drills.control_planes.lost_control_planes import (
    ControlPlanes,
    control_planes,
    kill,
    machine_at,
    voters_without_node,
)
from lab.drills.helpers.actions import configured
from lab.drills.helpers.etcd_witness import gone_at
from lab.drills.helpers.process_faults import signal_part
from lab.drills.helpers.stolen_token import forget_abandoned
from regrow.checks.etcd import EtcdState
from regrow.checks.findings import Finding
from regrow.checks.observer import within
from regrow.checks.writer import LONGEST_GAP_S

ONE_SWEEP_S = 60.0
JOIN_DEADLINE_S = 90
"""The deadline for a join in these drills.

It is shorter than the default, but long enough for the new etcd member to vote.
"""

_CHECK_EVERY_S = 0.1
"""The witness checks etcd this often, because a learner may be promoted after only one second."""

_COMES_WITHIN_S = 180.0


@dataclass
class Assassin:
    """Kills the first machine that adds a learner to etcd.

    The witness calls `on_state` in its own thread, so that the machine dies at once. `learner_id`
    is empty and `killed_at` is None until then.
    """

    drill: DrillContext
    learner_id: str = ""
    killed_at: datetime | None = None

    def on_state(self, state: EtcdState) -> None:
        """Kill the machine of the first learner in this state, unless one was killed before."""
        if self.killed_at or not state.learners:
            return
        learner = state.learners[0]
        machine = machine_at(self.drill.cluster, learner.address)
        if machine is None:
            return
        self.learner_id = learner.id
        self.killed_at = datetime.now(UTC)
        kill(self.drill.cluster, [machine])
        what = f"{machine} is killed right after it added the learner {learner}"
        self.drill.timeline.add(self.killed_at, "drill", what, milestone="join_died")


def kill_the_joining(drill: DrillContext) -> DrillResult:
    """Kill the replacement when it has just added its learner to etcd.

    The next replacement must be able to join.
    """
    assassin = Assassin(drill)
    with control_planes(drill, check_every_s=_CHECK_EVERY_S) as planes:
        planes.etcd.react = assassin.on_state
        one_follower = planes.followers()[:1]
        before = planes.kill(one_follower)
        killed = drill.expect(
            "a replacement died joining",
            lambda: assassin.killed_at is not None,
            within_s=_COMES_WITHIN_S,
        )
        two_replacements_s = 2 * drill.healed_within_s
        healed = drill.until(lambda: planes.judge_healed(before), within_s=two_replacements_s)
        left_behind = judge_left_behind(planes.etcd.states, assassin.learner_id, assassin.killed_at)
        writes, write_figures = planes.end_writing(LONGEST_GAP_S)
    forget_abandoned(drill.cluster)
    removed_at = gone_at(planes.etcd.states, assassin.learner_id)
    removed_after_s = None
    if removed_at and assassin.killed_at:
        removed_after_s = (removed_at - assassin.killed_at).total_seconds()
    figures = {
        "join_died_to_learner_removed_s": removed_after_s,
        "killed_to_closed_s": drill.timeline.milestone_seconds().get("closed"),
        **write_figures,
    }
    findings = (killed, *left_behind, *healed, *writes)
    return DrillResult(before[0].victim, findings, figures)


def judge_left_behind(
    states: Sequence[EtcdState], learner_id: str, died_at: datetime | None
) -> tuple[Finding, ...]:
    """Return findings that the learner never voted and was removed within one sweep.

    `states` has all observed states of etcd. `died_at` is when the learner's machine was killed.
    """
    voters = {member.id for state in states for member in state.voters}
    never_voted = bool(learner_id) and learner_id not in voters
    removed_at = gone_at(states, learner_id)
    return (
        Finding(
            "it was a learner as long as it was there",
            never_voted,
            learner_id or "none",
        ),
        within(
            f"it was removed within one sweep, {ONE_SWEEP_S:.0f} s",
            died_at,
            removed_at,
            ONE_SWEEP_S,
        ),
    )


@dataclass
class Silencer:
    """Stops the kubelet of the first machine with a new voting etcd member.

    The witness calls `on_state` in its own thread, so that the kubelet stops at once. `known` has
    the IDs of the members before the drill.
    """

    drill: DrillContext
    known: set[str]
    machine: str | None = None
    voter_id: str = ""

    def on_state(self, state: EtcdState) -> None:
        """Stop the kubelet of the first new voter that has started. Do this only once."""
        new = [member for member in state.voters if member.id not in self.known and member.name]
        if self.machine or not new:
            return
        voter = new[0]
        signal_part(self.drill.cluster, voter.name, "kubelet", "SIGSTOP")
        self.machine = voter.name
        self.voter_id = voter.id
        what = f"the kubelet of {voter.name} is stopped, whose etcd votes since just now"
        self.drill.timeline.note(what, milestone="silenced")


def keep_a_voter_from_its_node(drill: DrillContext) -> DrillResult:
    """Stop the replacement's kubelet when its etcd member already votes but no Node exists.

    This can happen, because the kubelet registers the Node later. Regrow must find the voting
    member without a Node and remove it.
    """
    cluster = drill.cluster
    deadline = {"REGROW_JOIN_DEADLINE_S": str(JOIN_DEADLINE_S)}
    with (
        configured(cluster, ("remediate", "mint", "sweep"), deadline),
        control_planes(drill, check_every_s=_CHECK_EVERY_S) as planes,
    ):
        member_ids = planes.etcd.states[0].ids
        silencer = Silencer(drill, known=member_ids)
        planes.etcd.react = silencer.on_state
        one_follower = planes.followers()[:1]
        before = planes.kill(one_follower)
        removed = _await_removal(planes, silencer)
        two_replacements_s = 2 * drill.healed_within_s
        healed = drill.until(lambda: planes.judge_healed(before), within_s=two_replacements_s)
        writes, write_figures = planes.end_writing(LONGEST_GAP_S)
    forget_abandoned(cluster)
    between = drill.timeline.between
    figures = {
        "voting_to_voter_removed_s": between("voting", "voter_removed"),
        "voter_removed_to_ready_s": between("voter_removed", "ready"),
        **write_figures,
    }
    findings = (*removed, *healed, *writes)
    return DrillResult(before[0].victim, findings, figures)


def _await_removal(planes: ControlPlanes, silencer: Silencer) -> tuple[Finding, ...]:
    """Wait until the voting member has no Node, and then until the member is removed.

    Return a finding for each wait. If the first wait fails, return only its finding.
    """
    drill = planes.drill
    etcd = planes.etcd

    def is_stuck() -> bool:
        """Return whether the machine with the stopped kubelet votes and has no Node."""
        without_node = voters_without_node(etcd.last, drill.witness.nodes)
        return silencer.machine in without_node

    def is_removed() -> bool:
        """Return whether the member has left etcd, and add this moment to the timeline."""
        removed_at = gone_at(etcd.states, silencer.voter_id)
        if removed_at:
            what = f"{silencer.voter_id}, which had no Node, is gone"
            drill.timeline.add(removed_at, "etcd", what, milestone="voter_removed")
        return removed_at is not None

    stuck = drill.expect(
        "the replacement voted and had no Node", is_stuck, within_s=_COMES_WITHIN_S
    )
    if not stuck.kept:
        return (stuck,)
    removed = drill.expect(
        "it was found and its member removed",
        is_removed,
        within_s=JOIN_DEADLINE_S + 2 * ONE_SWEEP_S,
    )
    return stuck, removed
