"""Renew control planes one at a time, the leader of etcd last. Pure.

A renewal only asks the group to terminate a machine, as `regrow replace` does. The pass over all
control planes then removes its member, and lets its successor join.
"""

from __future__ import annotations

from dataclasses import replace

from functions.domain.disruption.gate import Denial, Permit
from functions.domain.etcd import quorum
from functions.domain.etcd.control_plane import ControlPlaneState
from functions.domain.etcd.ending import Hold, Voters
from functions.domain.etcd.members import Etcd
from functions.domain.machine.facts import Unknown
from functions.domain.objects.printable import listed
from functions.domain.policy.renewal import Attempt, Renewal, Stage
from functions.reconcile.plan import LATER
from functions.renewal import refusals, rules
from functions.renewal.facts import Move, RenewalFacts
from functions.renewal.renewal_texts import pods_pinned
from functions.renewal.successors import wait_for_pods


def settling(renewal: Renewal, facts: RenewalFacts) -> str | None:
    """Return until when the last new control plane of any group must serve first."""
    times = [one.replaced_at for one in (renewal, *facts.others) if one.replaced_at]
    until = max(times) + facts.policy.renew_settle if times else facts.now
    return f"the new control plane must serve until {until:%T} UTC" if facts.now < until else None


def start(renewal: Renewal, facts: RenewalFacts, state: ControlPlaneState) -> Move | str:
    """Return the replacement of the next machine, or what it waits for."""
    if problem := _problem(facts, state):
        return problem
    members = state.member_by_instance
    outdated = facts.outdated(renewal)
    answers = refusals.answers(renewal, facts).values()
    denials = [one for one in answers if isinstance(one, Denial)]
    permits = [one for one in answers if isinstance(one, Permit)]
    if not permits or refusals.passing(denials):
        return refusals.after_refusal(denials, renewal, facts)
    permit = min(
        permits, key=lambda one: (members[one.machine].is_leader, refusals.rank(one), one.machine)
    )
    machine = permit.machine
    groups = {group.name for group in rules.groups_of_control_planes(facts.cluster)}
    waiting = [other.group for other in facts.others if other.is_open and other.group in groups]
    if members[machine].is_leader and waiting:
        return f"{machine} leads etcd, so the renewal of {listed(waiting)} comes first"
    voters = Voters(state.etcd, facts.cluster.groups, facts.cluster.instances.values())
    if needed := voters.ending_blocker(machine, Hold.of(facts.group, facts.hooks, facts.policy)):
        # All control planes are healthy, so no wait would change this.
        return Move(renewal.failed(needed.reason, facts.now, needed.advice))
    attempt = Attempt(facts.now, len(outdated), control_plane=machine)
    running = renewal.at_stage(Stage.RUNNING, f"Regrow replaces {machine}", facts.now)
    taint = rules.missing_taints((machine,), renewal, facts)
    alert = pods_pinned(permit, renewal.group)
    return Move(
        replace(running, attempt=attempt), LATER, taint=taint, alert=alert, terminate=permit
    )


def _problem(facts: RenewalFacts, state: ControlPlaneState) -> str | None:
    """Return why not every control plane votes and serves, None if all do."""
    if state.unknown_reason or not isinstance(state.etcd, Etcd):
        return f"the state of etcd is unknown: {state.unknown_reason}"
    if isinstance(state.healthy_targets, Unknown):
        return f"the API's targets are unknown: {state.healthy_targets.reason}"
    groups = rules.groups_of_control_planes(facts.cluster)
    wanted = sum(group.desired_machines for group in groups) + len(state.outside_groups)
    if len(state.etcd.voters) != wanted:
        return f"etcd has {len(state.etcd.voters)} voters, and should have {wanted}"
    # The successor must be able to join afterwards.
    if blocker := quorum.health_blocker(state.etcd):
        return blocker
    for group in groups:
        for machine in (member.id for member in group.members if member.in_service):
            if machine not in state.member_by_instance:
                return f"Regrow finds no etcd member of {machine}"
            if unready := state.unready_components(facts.cluster.nodes[machine].name):
                return f"{machine} has {unready}"
            if group.api_target_group and machine not in state.healthy_targets:
                return f"{machine} is not healthy for the API's load balancer"
    return None


def go_on(renewal: Renewal, attempt: Attempt, facts: RenewalFacts) -> Move:
    attempt = replace(attempt, launching=facts.pending)
    renewal = replace(renewal, attempt=attempt)
    member = facts.group.member(attempt.control_plane) if attempt.control_plane else None
    if member and member.in_service:
        # The call has failed, or Auto Scaling shows it late. The start checks everything again.
        if facts.now - attempt.started_at < LATER:
            return Move(renewal, LATER)
        return Move(replace(renewal, stage=Stage.WAITING, attempt=None))
    if wait := wait_for_pods(renewal, attempt, facts):
        return wait
    if unfinished := _unfinished(facts):
        return Move(renewal.waiting_for(unfinished, facts.now), LATER)
    return Move(renewal.at_stage(Stage.WAITING, f"{attempt.control_plane} is replaced", facts.now))


def _unfinished(facts: RenewalFacts) -> str | None:
    groups = rules.groups_of_control_planes(facts.cluster)
    return rules.in_transition(groups) or rules.incomplete(facts.cluster, groups)


def wind_down(renewal: Renewal, facts: RenewalFacts) -> Move:
    """A replacement cannot be cancelled. A launch hook ends only when its machine serves."""
    if facts.draining or (renewal.is_open and _unfinished(facts)):
        return Move(renewal, rules.pace(renewal, facts.now))
    return Move(replace(renewal, attempt=None, replaced_at=facts.now))
