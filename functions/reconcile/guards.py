"""Refuse a plan that is right in itself, but must wait. Pure.

Each refusal says what blocks the plan, and when it continues.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta

from functions.domain.alerts.alert_texts import action_postponed, sentence
from functions.domain.alerts.messages import AlertMessage, NodeEvent
from functions.domain.disruption.gate import Denial, Disruption, Purpose, Question
from functions.domain.disruption.standalone import rebootable
from functions.domain.machine.assess import Verdict, VerdictKind, claimed_roles
from functions.domain.machine.facts import Facts, ManagedGroups, StoredState, Unknown
from functions.domain.machine.interruptions import early_drain_blocker
from functions.domain.machine.restrictions import Restriction, Restrictions
from functions.domain.objects.printable import command_line, listed
from functions.domain.objects.requests import ALL_CONTROL_PLANES
from functions.domain.objects.resources import Group, InstanceId, Node, Role, Transition
from functions.domain.policy.circuit_breaker import LEASES_SCOPE, ClusterHealth, exceeded_limit
from functions.domain.policy.policy import Mode, Policy
from functions.domain.policy.repair_policy import (
    RepairAction,
    RepairPolicy,
    RepairRecord,
    Symptom,
    began_at,
    repair_policy_of,
)
from functions.reconcile.plan import LATER, Plan
from functions.reconcile.plans.stopping import LAST_MINUTES

NO_FREE_SLOT = "no free slot"
_NAMED = 10
_HOUR = timedelta(hours=1)
# If AWS interrupts a machine within this time, its drain does not wait for the table.
_URGENT_WITHIN = timedelta(minutes=10)


@dataclass(frozen=True)
class Refusal:
    """Why a plan must wait, and when it continues.

    The next pass comes after `requeue_after`. None leaves that to the sweep. `shared_cause` is set
    if other machines wait for the same thing. An `is_transient` refusal causes an alert only if it
    lasts. `observed` means that Regrow only observes the group. Without `needs_alert`, the alert
    about the machine's zone stands for it. `denial` is set if the gate has refused. `problem`
    says why Regrow should act, if the verdict does not.
    """

    reason: str
    requeue_after: timedelta | None
    continues_when: str = ""
    shared_cause: str | None = None
    is_transient: bool = False
    observed: bool = False
    needs_alert: bool = True
    denial: Denial | None = None
    problem: str = ""

    @classmethod
    def of(cls, restriction: Restriction) -> Refusal:
        """It orders no further pass. The sweep finds the machine again."""
        return cls(
            restriction.reason, None, restriction.continues_when, observed=restriction.is_observed
        )

    @classmethod
    def of_gate(cls, denial: Denial, asked: Disruption, facts: Facts) -> Refusal:
        """Return the refusal for a denial of the gate.

        A closed PDB counts as transient, because the pods of a flapping machine may be starting.
        """
        flapping = facts.repair_record.flapping if facts.repair_record else None
        problems = {
            Purpose.FLAPPING: str(flapping),
            Purpose.BROKEN_CONTROL_PLANE: "its etcd member does not answer",
            Purpose.WITHDRAWAL: "its renewal has ended, so its group does not need it",
        }
        continues_when = denial.continues_when
        is_repair = asked.purpose in (
            Purpose.FLAPPING,
            Purpose.NODE_CONDITION,
            Purpose.BROKEN_CONTROL_PLANE,
        )
        if is_repair and denial.question in (Question.PLACEMENT, Question.LAUNCH, Question.BUDGETS):
            command = command_line("regrow", "replace", asked.machine)
            continues_when += f". To replace it anyway, run: {command}"
        is_brief = denial.question is Question.EVICTED or (
            asked.is_down and denial.question is Question.READ
        )
        return cls(
            denial.reason,
            LATER if is_brief else None,
            continues_when,
            is_transient=denial.question in (Question.READ, Question.BUDGETS, Question.EVICTED),
            denial=denial,
            problem=problems.get(asked.purpose, ""),
        )

    def alert(self, machine: InstanceId, verdict: Verdict) -> AlertMessage:
        problem = self.problem or verdict.reason
        denial = self.denial
        needs_person = denial and denial.question in (
            Question.API_ADDRESS,
            Question.DATA,
            Question.PLACEMENT,
        )
        if (
            denial
            and needs_person
            and verdict.kind not in (VerdictKind.JOINING, VerdictKind.LEAVING)
        ):
            return denial.as_manual_repair(machine, problem)
        is_healthy = verdict.kind is VerdictKind.HEALTHY
        return action_postponed(
            machine,
            verdict.group.name if verdict.group else "",
            "unhealthy" if self.problem and is_healthy else verdict.kind.name.lower(),
            problem,
            self.reason,
            self.continues_when,
            self.shared_cause,
        )

    def node_event(self) -> NodeEvent:
        continues = sentence(f"It continues when {self.continues_when or 'you act'}").rstrip()
        return NodeEvent("Refused", f"{self.reason}. {continues}", is_warning=True)


def guard(
    plan: Plan, verdict: Verdict, facts: Facts, *, max_in_flight: int, policy: Policy
) -> Refusal | None:
    """Return why the plan must not be carried out, None if it may be.

    `max_in_flight` is the number of slots. The first refusal counts, in this order:

    1. Regrow only observes the group.
    2. A pause applies.
    3. A drain must not begin yet: for maintenance, or because the last one was stopped.
    4. The table cannot be read.
    5. A limit on repairs applies, or a clean-up needs a slot and finds none.
    """
    if not plan.has_side_effects:
        # In a group that it only observes, Regrow extends no lifecycle hook and has no open case.
        depends_on_mode = plan.sends_heartbeats or facts.case is not None
        return _mode_blocker(verdict, facts, policy) if depends_on_mode else None
    # The token is Regrow's own. So Regrow also deletes it in a group that it only observes now.
    deletes_own_token = plan.only_revokes_token and policy.mode is not Mode.OBSERVE
    only_saves = plan.only_takes_snapshot and policy.is_protected
    mode_refusal = (
        None if deletes_own_token or only_saves else _mode_blocker(verdict, facts, policy)
    )
    refusal = (
        mode_refusal
        or _pause_blocker(plan, verdict, facts, policy)
        or _maintenance_blocker(plan, verdict, facts)
        or _stop_blocker(plan, verdict, facts)
    )
    if refusal:
        return refusal

    if isinstance(facts.stored, Unknown):
        if _is_urgent(verdict, facts) and not plan.ends_drain:
            # Go on without the table, because AWS will end the machine soon in any case.
            return None
        reason = f"the table cannot be read ({facts.stored.reason})"
        return Refusal(reason, LATER, "the table answers again", is_transient=True)

    if plan.repair_action:
        return _repair_blocker(
            plan.repair_action, verdict, facts, facts.stored, max_in_flight, policy
        )
    others = facts.stored.in_flight - {facts.instance_id}
    if plan.needs_cleanup_slot and len(others) >= max_in_flight:
        return _in_flight(others, max_in_flight, requeue_after=LATER)
    return None


def _mode_blocker(verdict: Verdict, facts: Facts, policy: Policy) -> Refusal | None:
    """Return a refusal if Regrow only observes the machine's group.

    If the group was deleted, Regrow finishes the clean-up that it has begun there.
    """
    is_control_plane = Role.CONTROL_PLANE in claimed_roles(facts, verdict.group)
    if policy.is_protected and (is_control_plane or facts.instance_id == ALL_CONTROL_PLANES):
        return _protection_blocker(facts, policy)
    if facts.case and verdict.group is None and policy.mode is Mode.BY_GROUP:
        return None
    if verdict.kind in (VerdictKind.UNHEALTHY, VerdictKind.HEALTHY) and rebootable(facts, policy):
        return None
    groups = (verdict.group,) if verdict.group else _control_plane_groups(facts)
    for group in groups:
        if observed := Restrictions.of_machine(facts, policy).observed(group):
            return Refusal.of(observed)
    if not groups and not policy.mode.acts_on(None):
        advice = "you remove what is left of it"
        return Refusal(f"Regrow only observes {facts.cluster}", None, advice, observed=True)
    return None


def _protection_blocker(facts: Facts, policy: Policy) -> Refusal | None:
    """Without the groups, no plan changes anything, and an open case must stay."""
    if isinstance(facts.fleet, Unknown) or policy.heals_control_planes(facts.fleet.groups):
        return None
    reason = "Regrow only takes snapshots of the control planes"
    return Refusal(reason, None, "you let Regrow heal all of them", observed=True)


def _pause_blocker(plan: Plan, verdict: Verdict, facts: Facts, policy: Policy) -> Refusal | None:
    """A pause stops neither records in the table nor snapshots, because they change no machine."""
    if plan.only_writes_records or plan.only_takes_snapshot:
        return None
    groups = (verdict.group,) if verdict.group else _control_plane_groups(facts)
    names = (group.name for group in groups)
    paused = Restrictions.of_machine(facts, policy).paused(facts.instance_id, *names)
    return Refusal.of(paused) if paused else None


def _maintenance_blocker(plan: Plan, verdict: Verdict, facts: Facts) -> Refusal | None:
    """Return why a drain before scheduled maintenance must not begin yet, None if it may.

    A drain that has begun is never stopped here. Neither is the drain of a machine that waits in
    its terminate hook.
    """
    starts_drain = (
        plan.drains_for_maintenance
        and facts.draining_since is None
        and not verdict.waits_in_hook(Transition.TERMINATING)
    )
    reason = early_drain_blocker(facts) if starts_drain else None
    if reason is None:
        return None
    if isinstance(facts.other_workers, Unknown):
        return Refusal(reason, LATER, "the other machines can be read", is_transient=True)
    continues_when = "another worker accepts pods, or you drain this one"
    return Refusal(reason, None, continues_when, shared_cause="maintenance")


def _stop_blocker(plan: Plan, verdict: Verdict, facts: Facts) -> Refusal | None:
    """A stop has its own alert, and never delays the last drain before AWS stops a machine."""
    record, notice, now = facts.drain_record, verdict.notice, facts.observed_at
    is_repair = plan.repair_action is not None
    is_asked = plan.begins_optional_drain and isinstance(facts.node, Node) and facts.node.ready
    reason = record.why_stopped(now, is_repair=is_repair) if record and is_asked else None
    ends_now = notice and notice.is_interruption and notice.until - now < LAST_MINUTES
    if record is None or reason is None or ends_now:
        return None
    until = record.end_of_stop(is_repair=is_repair)
    return Refusal(reason, None, f"it is {until:%F %T} UTC", needs_alert=False)


def _control_plane_groups(facts: Facts) -> tuple[Group, ...]:
    """Return all groups of control planes, if the plan concerns no single machine.

    Such a plan takes a snapshot or removes an etcd member without a machine.
    """
    if facts.instance_id != ALL_CONTROL_PLANES or not isinstance(facts.fleet, ManagedGroups):
        return ()
    return tuple(group for group in facts.fleet.groups if group.role is Role.CONTROL_PLANE)


def _is_urgent(verdict: Verdict, facts: Facts) -> bool:
    """Return whether the machine ends soon in any case.

    A lifecycle hook is not urgent, because it waits for as long as Regrow extends it.

    It does if EC2 is stopping it, or if AWS interrupts it within _URGENT_WITHIN.
    """
    if verdict.kind is not VerdictKind.LEAVING:
        return False
    if facts.is_stopping:
        return True
    interrupted_at = verdict.notice.interrupted_at if verdict.notice else None
    if interrupted_at is None:
        return False
    time_left = interrupted_at - facts.observed_at
    return time_left < _URGENT_WITHIN


def _repair_blocker(
    action: RepairAction,
    verdict: Verdict,
    facts: Facts,
    stored: StoredState,
    max_in_flight: int,
    policy: Policy,
) -> Refusal | None:
    """Return why the repair of an unhealthy machine must wait, None if it may go on.

    Every repair needs the state of the other machines, and waits for an open circuit breaker. A
    reboot also needs EC2's status checks and a free slot. A replacement must pass
    `_replacement_blocker` too.
    """
    health = facts.cluster_health
    if isinstance(health, Unknown):
        reason = f"the state of the other machines is unknown ({health.reason})"
        return Refusal(reason, None, "all of them can be read", is_transient=True)
    if action is not RepairAction.RESTART and isinstance(facts.failed_status_checks, Unknown):
        reason = f"EC2's status checks could not be read ({facts.failed_status_checks.reason})"
        return Refusal(reason, None, "they can be read", is_transient=True)
    group = verdict.group
    group_name = group.name if group else None
    for breaker in health.open_breakers:
        if breaker.applies_to(group_name, facts.zone, facts.observed_at):
            return Refusal(
                breaker.reason,
                None,
                breaker.closes_when,
                shared_cause=f"brake {breaker.scope}",
                is_transient=breaker.scope == LEASES_SCOPE,
                needs_alert=not breaker.is_about_avoided_zone,
            )
    if refusal := _flapping_blocker(verdict, facts, health, policy):
        return refusal
    if action is RepairAction.RESTART:
        return None
    if refusal := _serving_blocker(verdict, facts, health, policy):
        return refusal
    repair = repair_policy_of(group, policy.repair)
    busy = frozenset(
        record.instance
        for record in health.repair_records
        if _is_being_repaired(record, repair, facts)
    )
    # A control plane does not wait for the clean-up of dead workers.
    if group is None or group.role is Role.WORKER:
        busy |= stored.in_flight
    others = busy - {facts.instance_id}
    if len(others) >= max_in_flight:
        return _in_flight(others, max_in_flight, requeue_after=None)
    if action is RepairAction.REPLACE:
        return _replacement_blocker(verdict, facts, health, policy)
    return None


def _flapping_blocker(
    verdict: Verdict, facts: Facts, health: ClusterHealth, policy: Policy
) -> Refusal | None:
    """Machines that flap in turn open no circuit breaker, but probably share a cause too."""
    group, problem, record = verdict.group, verdict.problem, facts.repair_record
    if not group or not record or not record.flapping:
        return None
    if problem:
        wait = repair_policy_of(group, policy.repair).with_rule(problem.rule).silent_after
        has_lasted = facts.observed_at >= began_at(problem, record) + wait
        if has_lasted or problem.symptom is Symptom.IMPAIRED or problem.works_now:
            return None
    now = facts.observed_at
    flapping = {
        one.instance
        for one in health.repair_records
        if one.flapping and one.is_recent(now)
        # Regrow has given up such a machine's drain.
        if one.instance == facts.instance_id or now >= (one.flapping.postponed_until or now)
    }
    if exceeded_limit(flapping, group, health.machines, policy.limits) is None:
        return None
    reason = f"{len(flapping)} machines are flapping, so they probably share a cause"
    return Refusal(reason, None, "fewer machines flap", needs_alert=False)


def _serving_blocker(
    verdict: Verdict, facts: Facts, health: ClusterHealth, policy: Policy
) -> Refusal | None:
    """Return why Regrow does not begin to take down a machine that still serves."""
    group, node, problem = verdict.group, facts.node, verdict.problem
    serves = isinstance(node, Node) and node.ready and (problem is None or problem.kubelet_answers)
    if group is None or not serves or facts.draining_for_reboot_since:
        return None
    if problem and exceeded_limit(health.alike, group, health.machines, policy.limits) is not None:
        count = len(health.alike)
        reason = f"{count} machines report {problem.condition}, so they probably share a cause"
        return Refusal(reason, None, "fewer machines report it", f"condition {problem.condition}")
    renewed = health.renewed - {facts.instance_id}
    workers = sum(one.role is Role.WORKER for one in health.machines)
    if group.role is Role.WORKER and len(renewed) >= max(1, policy.limits.max_unavailable(workers)):
        reason = f"a renewal is draining {listed(renewed)}"
        return Refusal(reason, None, "that drain has ended", is_transient=True)
    return None


def _replacement_blocker(
    verdict: Verdict, facts: Facts, health: ClusterHealth, policy: Policy
) -> Refusal | None:
    """Return why a group must not replace one of its machines now, None if it may.

    The gate has the rules about the machine itself. These are about its group:

    - No group lists the machine.
    - An instance refresh of the group is running.
    - The group has reached its limit of replacements within an hour.
    - The group would lack more machines than its limit allows.
    """
    group = verdict.group
    member = verdict.member
    if group is None or member is None:
        return Refusal("no group lists it, so nothing would replace it", None, "a group lists it")
    if health.instance_refresh_running:
        return Refusal(f"an instance refresh of {group.name} is running", None, "the refresh ends")
    others = (record for record in health.repair_records if record.instance != facts.instance_id)
    replaced = [
        record.instance
        for record in others
        if record.group == group.name and _was_replaced_lately(record, facts.observed_at)
    ]
    if len(replaced) >= policy.limits.replaced_an_hour:
        names = ", ".join(sorted(replaced))
        reason = f"{len(replaced)} machines of {group.name} were replaced within an hour ({names})"
        return Refusal(
            reason,
            None,
            "an hour has passed since the first of them",
            shared_cause=f"replaced {group.name}",
        )
    max_unavailable = policy.limits.max_unavailable(group.desired_machines)
    # EC2 may have no capacity for new machines. A restart or a reboot is still allowed, because it
    # costs the group no machine.
    if group.missing_count + 1 > max_unavailable:
        reason = (
            f"{group.name} already lacks {group.missing_count} machines, and Regrow replaces at "
            f"most {max_unavailable} at once"
        )
        return Refusal(
            reason,
            None,
            "it has as many machines as it wants",
            shared_cause=f"empty {group.name}",
            is_transient=True,
        )
    return None


def _was_replaced_lately(record: RepairRecord, at: datetime) -> bool:
    """Return whether Regrow tried to replace the machine in the hour before `at`."""
    replacements = (
        attempt for attempt in record.attempts if attempt.action is RepairAction.REPLACE
    )
    return any(at - replacement.at < _HOUR for replacement in replacements)


def _is_being_repaired(record: RepairRecord, repair: RepairPolicy, facts: Facts) -> bool:
    """Return whether the last repair still keeps the machine out of service.

    A restart of the kubelet does not do that.

    A reboot or a replacement counts until the machine is healthy, or until the step's timeout is
    over. If the policy has no such step, the timeout is five minutes.
    """
    if not record.attempts or record.healthy_since:
        return False
    last = record.attempts[-1]
    if last.action is RepairAction.RESTART:
        return False
    all_steps = (*repair.silent, *repair.impaired)
    timeouts = {step.action: step.timeout for step in all_steps}
    timeout = timeouts.get(last.action, timedelta(minutes=5))
    return facts.observed_at - last.at < timeout


def _in_flight(
    others: frozenset[InstanceId], max_in_flight: int, *, requeue_after: timedelta | None
) -> Refusal:
    """Return the refusal that every slot is in use. `others` are the machines that use them."""
    names = ", ".join(sorted(others)[:_NAMED])
    if len(others) > _NAMED:
        names += f" and {len(others) - _NAMED} more"
    reason = f"Regrow already works on {names}, and the limit is {max_in_flight} at once"
    return Refusal(reason, requeue_after, "one of them is finished", shared_cause=NO_FREE_SLOT)
