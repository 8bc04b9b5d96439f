"""A correct plan is still refused if the operator, other work or the table forbids it."""

from __future__ import annotations

import shlex
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from functions.domain.disruption.gate import Denial, Gate
from functions.domain.disruption.other_workers import Workers
from functions.domain.disruption.workloads import Workloads
from functions.domain.machine import restrictions
from functions.domain.machine.assess import Verdict, VerdictKind, assess
from functions.domain.machine.facts import (
    UNTIL_CORRECTED,
    Absent,
    Facts,
    ManagedGroups,
    StoredState,
    Unknown,
)
from functions.domain.machine.interruptions import workers_that_can_take_pods
from functions.domain.machine.restrictions import Restrictions
from functions.domain.objects.notice import Cause, Notice, ScheduledEvent
from functions.domain.objects.requests import ALL_CONTROL_PLANES
from functions.domain.objects.resources import (
    CORDONED_ANNOTATION,
    DRAINING_ANNOTATION,
    Group,
    InstanceId,
    InstanceState,
    Role,
)
from functions.domain.policy.circuit_breaker import (
    CircuitBreaker,
    ClusterHealth,
    Limits,
    leases_unreadable,
)
from functions.domain.policy.policy import Mode, Policy
from functions.domain.policy.repair_policy import (
    REPAIR_SILENT_TAG,
    RepairAction,
    RepairAttempt,
    RepairRecord,
)
from functions.reconcile.disruptions import disruption_of
from functions.reconcile.guards import Refusal, guard
from functions.reconcile.plan import (
    LATER,
    CompleteHook,
    Plan,
    RemoveEtcdMember,
    TakeSnapshot,
)
from functions.reconcile.planner import make_plan
from tests.model.builders import (
    CLUSTER,
    LIMITED,
    NOW,
    ONE,
    SETTINGS,
    THREE,
    TWO,
    WORKERS,
    case,
    facts,
    fleet,
    group,
    instance,
    machine,
    member,
    memory,
    node,
    pause,
    silent,
)
from tests.model.etcds import etcd_member
from tests.unit.functions.domain.tables import ANY

DEAD = instance(ONE, InstanceState.TERMINATED)
CONTROL_PLANES = "drill-control-plane"


def refusal(
    seen: Facts, *, max_in_flight: int = 2, policy: Policy = SETTINGS.policy
) -> Refusal | None:
    verdict = assess(seen)
    plan = make_plan(verdict, seen, policy)
    refused = guard(plan, verdict, seen, max_in_flight=max_in_flight, policy=policy)
    if refused or not (asked := disruption_of(plan, verdict, seen, policy)):
        return refused
    workers = Workers({}, {})
    gate = Gate(Restrictions.of_machine(seen, policy), workers, Workloads(workers, {ONE: ()}))
    answer = gate.ask(asked)
    return Refusal.of_gate(answer, asked, seen) if isinstance(answer, Denial) else None


def test_work_on_a_dead_machine_is_allowed() -> None:
    assert refusal(facts(instance=DEAD)) is None


@pytest.mark.parametrize("of", [CLUSTER, WORKERS, ONE])
def test_a_pause_of_cluster_group_or_machine_refuses_work_and_gives_its_end_and_reason(
    of: str,
) -> None:
    refused = refusal(facts(instance=DEAD, stored=memory(pauses=(pause(of),))))
    assert refused == Refusal(
        f"{of} is paused until 2026-11-21 13:00:00 UTC: the network is being rebuilt",
        None,
        "the pause ends",
    )


@pytest.mark.parametrize("of", ["other", TWO, "drill-control-plane"])
def test_a_pause_of_another_machine_or_group_does_not_matter(of: str) -> None:
    assert refusal(facts(instance=DEAD, stored=memory(pauses=(pause(of),)))) is None


def test_a_pause_applies_to_a_machine_whose_group_was_deleted() -> None:
    assert (
        refusal(
            facts(instance=DEAD, fleet=ManagedGroups((), True), stored=memory(pauses=(pause(ONE),)))
        )
        is not None
    )


def test_a_pause_expires() -> None:
    over = pause()
    assert (
        refusal(
            facts(
                instance=DEAD, stored=memory(pauses=(over,)), observed_at=NOW + timedelta(hours=1)
            )
        )
        is None
    )


def test_a_pause_also_stops_an_open_case() -> None:
    assert refusal(facts(instance=DEAD, stored=memory(case=case(), pauses=(pause(),)))) is not None


def test_a_pause_is_not_mentioned_if_there_is_nothing_to_do() -> None:
    assert refusal(facts(stored=memory(pauses=(pause(),)))) is None


def test_a_proven_death_waits_for_a_slot_only_if_the_operator_has_set_the_limit() -> None:
    seen = facts(instance=DEAD, stored=memory(in_flight=frozenset({TWO, THREE})))
    assert refusal(seen) is None
    assert refusal(seen, policy=LIMITED.policy) == Refusal(
        f"Regrow already works on {TWO}, {THREE}, and the limit is 2 at once",
        LATER,
        "one of them is finished",
        shared_cause="no free slot",
    )


@pytest.mark.parametrize(
    "held",
    [
        memory(in_flight=frozenset({TWO})),
        memory(in_flight=frozenset({ONE, TWO})),
        memory(case=case(), in_flight=frozenset({ONE, TWO, THREE})),
    ],
)
def test_a_machine_does_not_count_against_itself(held: StoredState) -> None:
    assert refusal(facts(instance=DEAD, stored=held), policy=LIMITED.policy) is None


def test_nothing_is_removed_while_the_table_cannot_be_read() -> None:
    refused = refusal(facts(instance=DEAD, stored=Unknown("DynamoDB does not answer")))
    assert refused == Refusal(
        "the table cannot be read (DynamoDB does not answer)",
        LATER,
        "the table answers again",
        is_transient=True,
    )


def test_a_leaving_machine_is_cordoned_even_without_the_table() -> None:
    leaving = facts(
        instance=instance(ONE, InstanceState.SHUTTING_DOWN),
        stored=Unknown("DynamoDB does not answer"),
    )
    assert refusal(leaving) is None


UNREAD = Unknown("DynamoDB does not answer")
LETS_IT_GO = fleet(group(member(ONE, "Terminating:Wait"), member(TWO)))


@pytest.mark.parametrize(
    ("taken_in", "waits"),
    [(None, True), (timedelta(minutes=10), True), (timedelta(minutes=9, seconds=59), False)],
)
def test_without_the_table_a_drain_continues_only_shortly_before_aws_ends_the_machine(
    taken_in: timedelta | None, *, waits: bool
) -> None:
    """Without the table, Regrow cannot know whether the operator has paused the machine.

    Waiting is safe, because heartbeats keep a lifecycle hook waiting.
    """
    notice = (
        None
        if taken_in is None
        else Notice(Cause.MAINTENANCE, "instance-reboot", NOW, NOW + taken_in)
    )
    leaving = facts(fleet=LETS_IT_GO, stored=UNREAD, notice=notice, other_workers=frozenset({TWO}))
    assert assess(leaving).kind is VerdictKind.LEAVING
    assert (refusal(leaving) is not None) is waits


def test_without_the_table_no_hook_is_completed_even_if_aws_ends_the_machine_soon() -> None:
    """The machine may be paused, and the event that AWS announced may be only a reboot."""
    reboot = Notice(Cause.MAINTENANCE, "instance-reboot", NOW, NOW + timedelta(minutes=1))
    drained = facts(
        fleet=LETS_IT_GO,
        stored=UNREAD,
        notice=reboot,
        node=Absent(),
        other_workers=frozenset({TWO}),
    )
    plan = make_plan(assess(drained), drained, SETTINGS.policy)
    assert any(isinstance(step, CompleteHook) for step in plan.steps)
    assert refusal(drained) is not None


def test_without_the_table_no_other_work_continues_even_if_aws_ends_the_machine_soon() -> None:
    taken = Notice(Cause.SPOT, "terminate", NOW, NOW + timedelta(minutes=1))
    assert refusal(facts(instance=DEAD, stored=UNREAD, notice=taken)) is not None


@pytest.mark.parametrize("of", [CLUSTER, CONTROL_PLANES, WORKERS])
@pytest.mark.parametrize("kind", [VerdictKind.DEAD, VerdictKind.HEALTHY])
def test_a_pause_stops_removing_orphans_but_not_snapshots(of: str, kind: VerdictKind) -> None:
    groups = fleet(group(), group(name=CONTROL_PLANES, role=Role.CONTROL_PLANE))
    seen = replace(
        facts(fleet=groups, stored=memory(pauses=(pause(of),))),
        instance_id=InstanceId(ALL_CONTROL_PLANES),
    )
    removal = [RemoveEtcdMember(etcd_member(1), THREE, True, "why")] * (kind is VerdictKind.DEAD)
    plan = Plan((TakeSnapshot(THREE, "it is due"), *removal))
    refused = guard(plan, Verdict(kind, "why"), seen, max_in_flight=2, policy=SETTINGS.policy)
    assert (refused is not None) is (of != WORKERS and kind is VerdictKind.DEAD)


def ago(seconds: float) -> datetime:
    return NOW - timedelta(seconds=seconds)


def tried(
    of: str, *tries: tuple[RepairAction, float], group_name: str = WORKERS, calm: bool = False
) -> RepairRecord:
    rungs = tuple(RepairAttempt(rung, ago(seconds)) for rung, seconds in tries)
    return RepairRecord(
        machine(int(of[2:], 16)), group_name, ago(3600), rungs, NOW if calm else None
    )


SO_FAR: dict[RepairAction, list[tuple[RepairAction, float]]] = {
    RepairAction.RESTART: [],
    RepairAction.REBOOT: [(RepairAction.RESTART, 900)],
    RepairAction.REPLACE: [(RepairAction.RESTART, 900), (RepairAction.REBOOT, 700)],
}


def due(rung: RepairAction, **changes: Any) -> Facts:
    """Return the facts of a machine for which this repair step is due."""
    return silent(1200, **{"stored": memory(repair_record=tried(ONE, *SO_FAR[rung]))} | changes)


RUNGS = pytest.mark.parametrize("rung", RepairAction)
NOT_A_RESTART = pytest.mark.parametrize("rung", [RepairAction.REBOOT, RepairAction.REPLACE])


@RUNGS
def test_a_due_repair_step_is_taken_if_nothing_prevents_it(rung: RepairAction) -> None:
    seen = due(rung)
    assert make_plan(assess(seen), seen, SETTINGS.policy).repair_action is rung
    assert refusal(seen) is None


@RUNGS
def test_no_repair_step_is_taken_while_the_health_of_other_machines_is_unknown(
    rung: RepairAction,
) -> None:
    why = "the state of the other machines is unknown (the leases cannot be listed)"
    refused = refusal(due(rung, cluster_health=Unknown("the leases cannot be listed")))
    assert refused == Refusal(why, None, "all of them can be read", is_transient=True)


@NOT_A_RESTART
def test_no_machine_is_taken_down_while_its_status_checks_are_unreadable(
    rung: RepairAction,
) -> None:
    unread = Unknown("EC2 does not answer")
    why = "EC2's status checks could not be read (EC2 does not answer)"
    assert refusal(due(rung, failed_status_checks=unread)) == Refusal(
        why, None, "they can be read", is_transient=True
    )
    assert refusal(due(RepairAction.RESTART, failed_status_checks=unread)) is None


@RUNGS
def test_no_repair_step_is_taken_while_the_table_is_unreadable(rung: RepairAction) -> None:
    refused = refusal(due(rung, stored=Unknown("DynamoDB does not answer")))
    assert refused
    assert "the table cannot be read" in refused.reason


@RUNGS
@pytest.mark.parametrize("of", [CLUSTER, WORKERS, ONE])
def test_no_repair_step_is_taken_during_a_pause(rung: RepairAction, of: str) -> None:
    seen = due(rung)
    assert isinstance(seen.stored, StoredState)
    refused = refusal(replace(seen, stored=replace(seen.stored, pauses=(pause(of),))))
    assert refused
    assert f"{of} is paused" in refused.reason


@RUNGS
@pytest.mark.parametrize("scope", ["cluster", "zone us-east-1a", f"group {WORKERS}"])
def test_an_open_circuit_breaker_stops_every_repair_step_and_is_reported_once_for_all(
    rung: RepairAction, scope: str
) -> None:
    breaker = CircuitBreaker(scope, "9 of 9 machines are in trouble", NOW + timedelta(minutes=3))
    refused = refusal(due(rung, cluster_health=ClusterHealth((breaker,))))
    assert refused == Refusal(
        breaker.reason, None, breaker.closes_when, shared_cause=f"brake {scope}"
    )
    assert "12:03:00 UTC" in refused.continues_when


@RUNGS
def test_unreadable_leases_stop_every_repair_step_and_are_reported_only_if_they_last(
    rung: RepairAction,
) -> None:
    breaker = leases_unreadable(NOW)
    refused = refusal(due(rung, cluster_health=ClusterHealth((breaker,))))
    assert refused == Refusal(
        breaker.reason,
        None,
        breaker.closes_when,
        shared_cause=f"brake {breaker.scope}",
        is_transient=True,
    )


@pytest.mark.parametrize(
    ("desired", "listed", "lacks"),
    [(3, 3, None), (3, 2, 1), (10, 9, None), (10, 8, 2), (9, 8, 1), (20, 17, None)],
)
def test_a_group_that_already_lacks_machines_loses_no_more_but_its_others_are_repaired(
    desired: int, listed: int, lacks: int | None
) -> None:
    """A fifth of a group may be missing at once, and the limit is always at least one machine."""
    members = [member(ONE), *(member(machine(number)) for number in range(10, 9 + listed))]
    short = fleet(group(*members, desired=desired))
    most = max(1, desired // 5)
    why = f"{WORKERS} already lacks {lacks} machines, and Regrow replaces at most {most} at once"
    held = Refusal(
        why,
        None,
        "it has as many machines as it wants",
        shared_cause=f"empty {WORKERS}",
        is_transient=True,
    )
    assert refusal(due(RepairAction.REPLACE, fleet=short)) == (held if lacks else None)
    assert refusal(due(RepairAction.REBOOT, fleet=short)) is None


@RUNGS
@pytest.mark.parametrize(
    ("scope", "minutes"),
    [("zone us-east-1b", 3), ("group others", 3), ("cluster", 0), ("zone us-east-1a", -1)],
)
def test_a_circuit_breaker_that_expired_or_has_another_scope_stops_nothing(
    rung: RepairAction, scope: str, minutes: int
) -> None:
    assert (
        refusal(
            due(
                rung,
                cluster_health=ClusterHealth(
                    (CircuitBreaker(scope, "why", NOW + timedelta(minutes=minutes)),)
                ),
            )
        )
        is None
    )


def test_health_problems_are_recorded_during_a_pause() -> None:
    """Recording a problem does not change the machine.

    The operator needs no alert about the pause before a repair step is due.
    """
    paused = memory(pauses=(pause(),))
    for seen in (
        silent(60, stored=paused),
        facts(stored=replace(paused, repair_record=tried(ONE))),
    ):
        assert make_plan(assess(seen), seen, SETTINGS.policy).steps
        assert refusal(seen) is None


def test_no_health_record_is_written_that_could_overwrite_an_unreadable_one() -> None:
    assert refusal(silent(60, stored=Unknown("DynamoDB does not answer"))) is not None


IN_FLIGHT = [
    ({TWO, THREE}, ()),
    ({TWO}, (tried(THREE, (RepairAction.REBOOT, 100)),)),
    (
        set(),
        (
            tried(TWO, (RepairAction.REBOOT, 100)),
            tried(THREE, (RepairAction.RESTART, 500), (RepairAction.REPLACE, 100)),
        ),
    ),
]


@NOT_A_RESTART
@pytest.mark.parametrize(("flying", "repair_records"), IN_FLIGHT)
def test_no_machine_is_taken_down_while_the_maximum_of_others_is_down(
    rung: RepairAction, flying: set[Any], repair_records: tuple[RepairRecord, ...]
) -> None:
    held = memory(repair_record=tried(ONE, *SO_FAR[rung]), in_flight=frozenset(flying))
    refused = refusal(
        due(rung, stored=held, cluster_health=ClusterHealth(repair_records=repair_records))
    )
    assert refused
    assert f"Regrow already works on {TWO}, {THREE}, and the limit is 2 at once" in refused.reason


@pytest.mark.parametrize(("flying", "repair_records"), IN_FLIGHT)
def test_restarting_a_service_needs_no_slot(
    flying: set[Any], repair_records: tuple[RepairRecord, ...]
) -> None:
    held = memory(repair_record=tried(ONE), in_flight=frozenset(flying))
    assert (
        refusal(
            due(
                RepairAction.RESTART,
                stored=held,
                cluster_health=ClusterHealth(repair_records=repair_records),
            )
        )
        is None
    )


@pytest.mark.parametrize(
    "repair_records",
    [
        (tried(TWO, (RepairAction.RESTART, 10)), tried(THREE, (RepairAction.RESTART, 10))),
        (tried(TWO, (RepairAction.REBOOT, 420)), tried(THREE, (RepairAction.REPLACE, 300))),
        (
            tried(TWO, (RepairAction.REBOOT, 10), calm=True),
            tried(THREE, (RepairAction.REBOOT, 10), calm=True),
        ),
        (tried(ONE, (RepairAction.REBOOT, 10)), tried(TWO)),
    ],
    ids=["restarted", "waited for long enough", "recovered", "itself"],
)
def test_a_machine_that_its_last_repair_step_did_not_take_down_uses_no_slot(
    repair_records: tuple[RepairRecord, ...],
) -> None:
    assert (
        refusal(
            due(RepairAction.REBOOT, cluster_health=ClusterHealth(repair_records=repair_records)),
            max_in_flight=1,
        )
        is None
    )


def of_group(**changes: Any) -> Group:
    return group(member(ONE), member(TWO), **changes)


@pytest.mark.parametrize(
    ("sequence", "rebooted_s_ago", "counts"),
    [
        ("restart=90 reboot=600 replace", 599, True),
        ("restart=90 reboot=600 replace", 600, False),
        ("restart=90 replace", 299, True),
        ("restart=90 replace", 300, False),
    ],
)
def test_another_machine_counts_as_down_for_the_wait_of_its_repair_step_or_five_minutes(
    sequence: str, rebooted_s_ago: float, counts: bool
) -> None:
    ours = of_group(tags={REPAIR_SILENT_TAG: sequence})
    others = ClusterHealth(repair_records=(tried(TWO, (RepairAction.REBOOT, rebooted_s_ago)),))
    refused = refusal(
        due(RepairAction.REPLACE, fleet=fleet(ours), cluster_health=others), max_in_flight=1
    )
    assert (refused is not None) == counts


def test_a_machine_that_no_group_lists_is_not_replaced() -> None:
    seen = due(RepairAction.REPLACE)
    verdict = assess(seen)
    plan = make_plan(verdict, seen, SETTINGS.policy)
    why = "no group lists it, so nothing would replace it"
    for stray in (replace(verdict, group=None), replace(verdict, member=None)):
        refused = guard(plan, stray, seen, max_in_flight=2, policy=SETTINGS.policy)
        assert refused == Refusal(why, None, "a group lists it")


REFUSING_GROUPS = [
    (
        of_group(suspended_processes=frozenset({"Launch"})),
        ClusterHealth(),
        "Launch of drill-worker is suspended",
    ),
    (
        of_group(suspended_processes=frozenset({"Terminate"})),
        ClusterHealth(),
        "Terminate of drill-worker is suspended",
    ),
    (
        of_group(suspended_processes=frozenset({"ReplaceUnhealthy"})),
        ClusterHealth(),
        "ReplaceUnhealthy of drill-worker is suspended",
    ),
    (
        of_group(),
        ClusterHealth(instance_refresh_running=True),
        "an instance refresh of drill-worker is running",
    ),
    (
        group(replace(member(ONE), scale_in_protected=True), desired=1),
        ClusterHealth(),
        f"{ONE} is protected from scale-in",
    ),
    (
        of_group(),
        ClusterHealth(
            repair_records=tuple(tried(machine(n), (RepairAction.REPLACE, 3599)) for n in (4, 5, 6))
        ),
        f"3 machines of drill-worker were replaced within an hour ({machine(4)}, {machine(5)}, "
        f"{machine(6)})",
    ),
]


@pytest.mark.parametrize(("ours", "around", "why"), REFUSING_GROUPS)
def test_a_group_that_cannot_replace_machines_prevents_only_replacements(
    ours: Group, around: ClusterHealth, why: str
) -> None:
    refused = refusal(due(RepairAction.REPLACE, fleet=fleet(ours), cluster_health=around))
    assert refused
    assert why in refused.reason
    assert refused.continues_when
    for rung in (RepairAction.RESTART, RepairAction.REBOOT):
        assert refusal(due(rung, fleet=fleet(ours), cluster_health=around)) is None


@pytest.mark.parametrize(
    "repair_records",
    [
        tuple(tried(machine(n), (RepairAction.REPLACE, 3600)) for n in (4, 5, 6)),
        tuple(tried(machine(n), (RepairAction.REPLACE, 600)) for n in (4, 5)),
        tuple(
            tried(machine(n), (RepairAction.REPLACE, 600), group_name="others") for n in (4, 5, 6)
        ),
        tuple(tried(machine(n), (RepairAction.REBOOT, 600)) for n in (4, 5, 6)),
        (
            tried(ONE, (RepairAction.REPLACE, 600)),
            *(tried(machine(n), (RepairAction.REPLACE, 600)) for n in (4, 5)),
        ),
    ],
    ids=["an hour ago", "two", "of another group", "rebooted", "itself"],
)
def test_fewer_than_three_replacements_in_the_group_within_an_hour_prevent_no_other(
    repair_records: tuple[RepairRecord, ...],
) -> None:
    assert (
        refusal(
            due(RepairAction.REPLACE, cluster_health=ClusterHealth(repair_records=repair_records))
        )
        is None
    )


def test_the_operator_can_limit_the_replacements_in_an_hour() -> None:
    refused = refusal(
        due(RepairAction.REPLACE),
        policy=replace(SETTINGS.policy, limits=Limits(replaced_an_hour=0)),
    )
    assert refused
    assert refused.shared_cause == f"replaced {WORKERS}"


def test_the_command_that_resumes_replacements_resumes_no_other_process() -> None:
    """Regrow keeps AZRebalance suspended for control planes, because it could end one of them."""
    suspended = frozenset({"AZRebalance", "Launch", "Terminate"})
    refused = refusal(
        due(RepairAction.REPLACE, fleet=fleet(of_group(suspended_processes=suspended)))
    )
    assert refused
    assert refused.continues_when.endswith(f"{WORKERS} --scaling-processes Launch Terminate")


def test_other_suspended_processes_and_scale_in_protection_prevent_no_replacement() -> None:
    suspended = frozenset({"AZRebalance", "AlarmNotification", "ScheduledActions"})
    assert (
        refusal(due(RepairAction.REPLACE, fleet=fleet(of_group(suspended_processes=suspended))))
        is None
    )


AROUNDS = st.builds(
    ClusterHealth,
    st.lists(
        st.builds(
            CircuitBreaker,
            st.sampled_from(["cluster", "zone us-east-1a", "zone us-east-1b", f"group {WORKERS}"]),
            st.just("too many"),
            st.sampled_from([NOW, NOW + timedelta(minutes=3)]),
        ),
        max_size=2,
    ).map(tuple),
    st.sampled_from([(), tuple(tried(machine(n), (RepairAction.REPLACE, 600)) for n in (4, 5, 6))]),
    st.booleans(),
) | st.just(Unknown("not all could be seen"))


@pytest.mark.slow
@given(ANY, AROUNDS, st.integers(0, 3))
def test_no_repair_step_ignores_a_circuit_breaker_a_pause_or_unknown_facts(
    seen: Facts, around: ClusterHealth | Unknown, max_in_flight: int
) -> None:
    seen = replace(seen, cluster_health=around)
    verdict = assess(seen)
    plan = make_plan(verdict, seen, SETTINGS.policy)
    if plan.repair_action is None or refusal(seen, max_in_flight=max_in_flight) is not None:
        return
    assert verdict.kind is VerdictKind.UNHEALTHY
    assert isinstance(seen.stored, StoredState)
    assert isinstance(seen.cluster_health, ClusterHealth)
    assert not any(pause.applies_to((CLUSTER, WORKERS, ONE), NOW) for pause in seen.stored.pauses)
    assert not any(
        breaker.applies_to(WORKERS, "us-east-1a", NOW)
        for breaker in seen.cluster_health.open_breakers
    )
    if plan.repair_action is RepairAction.REPLACE:
        assert not seen.cluster_health.instance_refresh_running
        assert verdict.group
        assert verdict.group.role is Role.WORKER


def planned(elsewhere: frozenset[InstanceId] | Unknown) -> Facts:
    notice = Notice(Cause.MAINTENANCE, "instance-reboot", NOW, NOW + timedelta(minutes=30))
    return facts(notice=notice, other_workers=elsewhere)


def test_no_machine_is_drained_for_maintenance_if_too_few_others_can_take_its_pods() -> None:
    assert refusal(planned(frozenset({TWO}))) is None
    assert refusal(planned(frozenset())) == Refusal(
        "0 of 2 workers could take its pods, but a drain needs at least half of the workers",
        None,
        "another worker accepts pods, or you drain this one",
        shared_cause="maintenance",
    )
    assert refusal(planned(Unknown("no answer"))) == Refusal(
        "Regrow cannot tell whether other workers accept its pods (no answer)",
        LATER,
        "the other machines can be read",
        is_transient=True,
    )


def test_a_drain_for_maintenance_continues_even_if_no_other_machine_takes_pods() -> None:
    marks = {CORDONED_ANNOTATION: "", DRAINING_ANNOTATION: (NOW - timedelta(minutes=1)).isoformat()}
    # The Node was uncordoned during the drain, so Regrow must cordon it again.
    begun = node(unschedulable=False, annotations=marks)
    assert refusal(replace(planned(frozenset()), node=begun)) is None


def test_if_all_workers_have_maintenance_the_same_one_always_stays_schedulable() -> None:
    of_all = (group(member(ONE), member(TWO), member(THREE)),)
    events = {one: (ScheduledEvent("instance-reboot", NOW),) for one in (ONE, TWO, THREE)}
    all_open = dict.fromkeys((ONE, TWO, THREE), True)
    assert [
        bool(workers_that_can_take_pods(one, of_all, all_open, events)) for one in (ONE, TWO, THREE)
    ] == [
        True,
        True,
        False,
    ]
    over = events | {ONE: (ScheduledEvent("instance-reboot", NOW, "[Completed] reboot"),)}
    assert workers_that_can_take_pods(THREE, of_all, all_open, over) == {ONE}
    assert workers_that_can_take_pods(THREE, of_all, all_open | {ONE: False}, over) == frozenset()
    in_days = events | {ONE: (ScheduledEvent("instance-reboot", NOW + timedelta(days=10)),)}
    assert workers_that_can_take_pods(THREE, of_all, all_open, in_days) == {ONE}


def test_a_pause_by_an_invalid_tag_says_that_only_a_correction_ends_it():
    invalid = replace(pause(), until=UNTIL_CORRECTED, source="tag regrow:pause-until")
    refused = refusal(facts(instance=DEAD, stored=memory(pauses=(invalid,))))
    assert refused is not None
    assert refused.continues_when == "you correct or remove the tag"


def test_commands_in_refusals_survive_any_name_of_a_group():
    name = "web (spot) $(x)"
    odd = group(member(ONE), name=name, suspended_processes=frozenset({"Launch"}))
    seen = facts(instance=instance(ONE, InstanceState.TERMINATED), fleet=fleet(odd))
    verdict, observing = assess(seen), Policy(mode=Mode.OBSERVE)
    observed = guard(
        make_plan(verdict, seen, observing), verdict, seen, max_in_flight=2, policy=observing
    )
    for refusal in (observed, restrictions.suspended(odd)):
        assert refusal
        assert name in shlex.split(refusal.continues_when)
