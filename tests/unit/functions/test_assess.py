"""Tests of which facts lead to which verdict: a table for every rule, and general properties."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest
from hypothesis import given

from functions.domain.machine.assess import (
    MIN_RECORD_AGE,
    NEW_INSTANCE_PERIOD,
    VerdictKind,
    assess,
    missing_capacity,
    missing_readiness,
)
from functions.domain.machine.facts import Absent, Facts, ManagedGroups, StoredState, Unknown
from functions.domain.machine.health import find_problem
from functions.domain.objects.notice import SPOT_NOTICE, Cause, Notice
from functions.domain.objects.resources import (
    CLUSTER_TAG,
    ROLE_TAG,
    Instance,
    InstanceState,
    Node,
    Role,
)
from tests.model.builders import (
    NOW,
    ONE,
    THREE,
    TWO,
    case,
    control_plane_node,
    facts,
    fleet,
    group,
    instance,
    join,
    launched,
    member,
    memory,
    node,
    record,
    silent,
)
from tests.model.strategies import FACTS

TERMINATED = instance(ONE, InstanceState.TERMINATED)
BARE = replace(TERMINATED, tags={})
STOPPED = instance(ONE, InstanceState.STOPPED)
WITHOUT_IT = fleet(group(member(TWO)))
FORGOTTEN: dict[str, Any] = {
    "instance": Absent(),
    "fleet": WITHOUT_IT,
    "stored": memory(record=record()),
}
SILENT = Unknown("no answer")
SPOT = Notice(Cause.SPOT, "terminate", NOW, NOW + SPOT_NOTICE)
MAINTENANCE = Notice(Cause.MAINTENANCE, "instance-reboot", NOW, NOW + timedelta(minutes=5))

VERDICTS: dict[str, tuple[Facts, VerdictKind, str]] = {
    # EC2 reports that the instance is terminated or stopped.
    "terminated": (facts(instance=TERMINATED), VerdictKind.DEAD, "EC2: terminated"),
    "terminated, its Node gone": (
        facts(instance=TERMINATED, node=Absent()),
        VerdictKind.DEAD,
        "EC2: terminated",
    ),
    "terminated, no longer listed": (
        facts(instance=TERMINATED, fleet=WITHOUT_IT),
        VerdictKind.DEAD,
        "EC2: terminated",
    ),
    "terminated, its group gone": (
        facts(instance=TERMINATED, fleet=ManagedGroups((), True)),
        VerdictKind.DEAD,
        "EC2: terminated",
    ),
    "terminated, EC2 has taken its tags off": (
        facts(**FORGOTTEN | {"instance": BARE}),
        VerdictKind.DEAD,
        "EC2: terminated",
    ),
    "terminated, no tags, nothing known of it": (
        facts(instance=BARE, fleet=WITHOUT_IT, stored=memory(record=None)),
        VerdictKind.UNMANAGED,
        "no managed group",
    ),
    "terminated, no tags, never healthy": (
        facts(instance=BARE, fleet=WITHOUT_IT, stored=memory(joins=(join(),))),
        VerdictKind.DEAD,
        "EC2: terminated",
    ),
    "terminated, no tags, its group gone, a case open": (
        facts(instance=BARE, fleet=ManagedGroups((), True), stored=memory(case=case())),
        VerdictKind.DEAD,
        "EC2: terminated",
    ),
    "terminated, table silent": (
        facts(instance=TERMINATED, stored=SILENT),
        VerdictKind.DEAD,
        "EC2: terminated",
    ),
    "stopped": (facts(instance=STOPPED), VerdictKind.DEAD, "EC2: stopped"),
    "terminated, pods unread": (
        facts(instance=TERMINATED, pods=SILENT),
        VerdictKind.UNDECIDED,
        "unknown: no answer",
    ),
    "terminated, volumes unread": (
        facts(instance=TERMINATED, attachments=SILENT),
        VerdictKind.UNDECIDED,
        "unknown: no answer",
    ),
    # EC2 reports a state in which the operating system may still run.
    "shutting down": (
        facts(instance=instance(ONE, InstanceState.SHUTTING_DOWN)),
        VerdictKind.LEAVING,
        "shutting-down",
    ),
    "stopping": (
        facts(instance=instance(ONE, InstanceState.STOPPING)),
        VerdictKind.LEAVING,
        "stopping",
    ),
    "its group terminates it": (
        facts(fleet=fleet(group(member(ONE, "Terminating:Wait")))),
        VerdictKind.LEAVING,
        "Auto Scaling: Terminating:Wait",
    ),
    # EC2 does not know the instance ID.
    "forgotten, with all three proofs": (
        facts(**FORGOTTEN),
        VerdictKind.DEAD,
        "EC2 no longer knows the instance",
    ),
    "forgotten, but its group lists it": (
        facts(**FORGOTTEN | {"fleet": fleet()}),
        VerdictKind.UNDECIDED,
        "lists it as InService",
    ),
    "forgotten, like every other machine": (
        facts(**FORGOTTEN | {"fleet": fleet(group(member(TWO)), others_known=False)}),
        VerdictKind.UNDECIDED,
        "wrong region or account",
    ),
    "forgotten, without a record": (
        facts(**FORGOTTEN | {"stored": memory(case=case())}),
        VerdictKind.UNDECIDED,
        "younger than",
    ),
    "forgotten, without a record, but EC2 knew it when its case was opened": (
        facts(**FORGOTTEN | {"stored": memory(case=case(opened_at=NOW - MIN_RECORD_AGE))}),
        VerdictKind.DEAD,
        "EC2 no longer knows the instance",
    ),
    "forgotten, its record too young": (
        facts(
            **FORGOTTEN
            | {"stored": memory(record=record(age=MIN_RECORD_AGE - timedelta(seconds=1)))}
        ),
        VerdictKind.UNDECIDED,
        "younger than",
    ),
    "forgotten, table silent": (
        facts(**FORGOTTEN | {"stored": SILENT}),
        VerdictKind.UNDECIDED,
        "unknown: no answer",
    ),
    "forgotten, table silent, listed": (
        facts(instance=Absent(), stored=SILENT),
        VerdictKind.UNDECIDED,
        "unknown: no answer",
    ),
    "forgotten, its record just old enough": (
        facts(**FORGOTTEN | {"stored": memory(record=record(age=MIN_RECORD_AGE))}),
        VerdictKind.DEAD,
        "EC2 no longer knows the instance",
    ),
    "forgotten, its Node gone, on record": (
        facts(**FORGOTTEN, node=Absent()),
        VerdictKind.DEAD,
        "no longer knows",
    ),
    "forgotten, its Node gone, a case open": (
        facts(**FORGOTTEN | {"stored": memory(case=case())}, node=Absent()),
        VerdictKind.UNDECIDED,
        "younger than",
    ),
    # A read has failed.
    "EC2 silent": (facts(instance=SILENT), VerdictKind.UNDECIDED, "unknown: no answer"),
    "Auto Scaling silent": (facts(fleet=SILENT), VerdictKind.UNDECIDED, "unknown: no answer"),
    "Kubernetes silent": (
        facts(instance=TERMINATED, node=SILENT),
        VerdictKind.UNDECIDED,
        "unknown: no answer",
    ),
    "its Node another's, table silent": (
        facts(node=node(provider_id=f"aws:///us-east-1a/{TWO}"), stored=SILENT),
        VerdictKind.UNDECIDED,
        "unknown: no answer",
    ),
    # The machine was taken out of service on purpose.
    "on standby": (
        facts(fleet=fleet(group(member(ONE, "Standby")))),
        VerdictKind.STANDBY,
        "Auto Scaling: Standby",
    ),
    "stopped, in its warm pool": (
        facts(instance=STOPPED, fleet=fleet(group(member(ONE, "Warmed:Stopped")))),
        VerdictKind.STANDBY,
        "Auto Scaling: Warmed:Stopped",
    ),
    "stopped, in its warm pool, pods unread": (
        facts(instance=STOPPED, fleet=fleet(group(member(ONE, "Warmed:Stopped"))), pods=SILENT),
        VerdictKind.UNDECIDED,
        "unknown: no answer",
    ),
    # AWS has sent a notice.
    "Spot interruption": (facts(notice=SPOT), VerdictKind.LEAVING, "AWS will terminate it"),
    "maintenance, its Node lost": (
        facts(notice=MAINTENANCE, node=Absent(), stored=memory(record=record())),
        VerdictKind.LEAVING,
        "EC2 has scheduled instance-reboot",
    ),
    "maintenance, while it joins": (
        facts(notice=MAINTENANCE, fleet=fleet(group(member(ONE, "Pending:Wait")))),
        VerdictKind.JOINING,
        "Auto Scaling: Pending:Wait",
    ),
    # The machine is joining.
    "in service, new, no Node": (
        facts(instance=launched(), node=Absent()),
        VerdictKind.JOINING,
        "but has no Node",
    ),
    "in service, no longer new, no Node": (
        facts(instance=launched(age=NEW_INSTANCE_PERIOD), node=Absent()),
        VerdictKind.HEALTHY,
        "EC2: running",
    ),
    "in service, new, no Node, table silent": (
        facts(instance=launched(), node=Absent(), stored=SILENT),
        VerdictKind.HEALTHY,
        "EC2: running",
    ),
    # The machine is unhealthy.
    "its kubelet silent": (
        silent(60),
        VerdictKind.UNHEALTHY,
        "last renewed its lease at 11:59:00 UTC",
    ),
    "its kubelet silent, starting": (
        silent(60, instance=instance(ONE, InstanceState.PENDING)),
        VerdictKind.HEALTHY,
        "EC2: pending",
    ),
    # The machine is healthy.
    "listed, but not tagged": (
        facts(instance=instance(tags={})),
        VerdictKind.HEALTHY,
        "EC2: running",
    ),
    "running": (facts(), VerdictKind.HEALTHY, "EC2: running"),
    "running, not ready": (facts(node=node(ready=False)), VerdictKind.HEALTHY, "EC2: running"),
    "pending, no Node yet": (
        facts(instance=instance(ONE, InstanceState.PENDING), node=Absent()),
        VerdictKind.HEALTHY,
        "EC2: pending",
    ),
    # Regrow does not manage the machine.
    "an instance of no group": (
        facts(instance=instance(tags={}), fleet=WITHOUT_IT, node=Absent()),
        VerdictKind.UNMANAGED,
        "no managed group",
    ),
    "an instance that was taken out of the cluster": (
        facts(instance=instance(tags={}), fleet=WITHOUT_IT, stored=memory(joins=(join(),))),
        VerdictKind.UNMANAGED,
        "no managed group",
    ),
    "our tag, but no group": (
        facts(instance=instance(tags={CLUSTER_TAG: "drill"}), fleet=WITHOUT_IT, node=Absent()),
        VerdictKind.UNMANAGED,
        "no managed group",
    ),
    "another cluster's": (
        facts(
            instance=instance(tags=TERMINATED.tags | {CLUSTER_TAG: "other"}),
            fleet=WITHOUT_IT,
            node=Absent(),
        ),
        VerdictKind.UNMANAGED,
        "no managed group",
    ),
    "an instance that EC2 hides, because EKS Auto Mode runs it": (
        facts(
            instance=Absent(),
            fleet=WITHOUT_IT,
            node=node(labels={"eks.amazonaws.com/compute-type": "auto"}),
        ),
        VerdictKind.UNMANAGED,
        "no managed group",
    ),
    "an unknown machine": (
        facts(instance=Absent(), fleet=WITHOUT_IT, node=Absent()),
        VerdictKind.UNMANAGED,
        "no managed group",
    ),
    # One source is enough to identify a control plane.
    "control plane by its group": (
        facts(instance=TERMINATED, fleet=fleet(group(member(ONE), role=Role.CONTROL_PLANE))),
        VerdictKind.UNDECIDED,
        "it is a control plane",
    ),
    "control plane by its tag": (
        facts(
            instance=instance(
                ONE, InstanceState.TERMINATED, tags=TERMINATED.tags | {ROLE_TAG: "control-plane"}
            )
        ),
        VerdictKind.UNDECIDED,
        "it is a control plane",
    ),
    "control plane by its Node": (
        facts(instance=TERMINATED, node=control_plane_node()),
        VerdictKind.UNDECIDED,
        "it is a control plane",
    ),
    "control plane by our record": (
        facts(instance=TERMINATED, stored=memory(record=record(role=Role.CONTROL_PLANE))),
        VerdictKind.UNDECIDED,
        "it is a control plane",
    ),
    "control plane by its case": (
        facts(instance=BARE, stored=memory(case=case(role=Role.CONTROL_PLANE))),
        VerdictKind.UNDECIDED,
        "it is a control plane",
    ),
    "control plane by its join": (
        facts(instance=BARE, stored=memory(joins=(join(role=Role.CONTROL_PLANE),))),
        VerdictKind.UNDECIDED,
        "it is a control plane",
    ),
    "an unknown role": (
        facts(
            instance=instance(
                ONE, InstanceState.TERMINATED, tags=TERMINATED.tags | {ROLE_TAG: "gardener"}
            ),
            fleet=fleet(group(member(ONE), role=None)),
        ),
        VerdictKind.UNDECIDED,
        "valid tag regrow:role",
    ),
    # The Node belongs to another machine.
    "its Node is another instance's": (
        facts(instance=TERMINATED, node=node(provider_id=f"aws:///us-east-1a/{TWO}")),
        VerdictKind.UNDECIDED,
        "not this instance",
    ),
    "its Node is another provider's": (
        facts(instance=TERMINATED, node=node(provider_id="kind://drill/one")),
        VerdictKind.UNDECIDED,
        "cannot read the providerID kind://drill/one",
    ),
    "no providerID, other addresses": (
        facts(instance=STOPPED, node=node(provider_id="", addresses=("10.77.1.9",))),
        VerdictKind.UNDECIDED,
        "its addresses are not those of the instance",
    ),
    "no providerID, no address, other name": (
        facts(instance=TERMINATED, node=node(provider_id="", name="ip-10-77-1-1")),
        VerdictKind.UNDECIDED,
        "neither its name",
    ),
    "no providerID, own name": (
        facts(instance=TERMINATED, node=node(provider_id="")),
        VerdictKind.DEAD,
        "EC2: terminated",
    ),
    # These cases vary the machine's lifecycle state in its group.
    "forgotten, while its terminate hook holds it": (
        facts(**FORGOTTEN | {"fleet": fleet(group(member(ONE, "Terminating:Wait")))}),
        VerdictKind.DEAD,
        "EC2 no longer knows the instance",
    ),
    "its root volume is being replaced": (
        facts(fleet=fleet(group(member(ONE, "ReplacingRootVolume")))),
        VerdictKind.UNDECIDED,
        "ReplacingRootVolume. Regrow does not drain a machine whose root volume is replaced",
    ),
    "in an unknown lifecycle state": (
        facts(fleet=fleet(group(member(ONE, "Migrating")))),
        VerdictKind.UNDECIDED,
        "Migrating. This version of Regrow does not know that state",
    ),
    "in service with a Node, maintenance comes before its join has ended": (
        facts(instance=launched(), stored=memory(joins=(join(),)), notice=MAINTENANCE),
        VerdictKind.LEAVING,
        str(MAINTENANCE),
    ),
}


@pytest.mark.parametrize("name", VERDICTS)
def test_the_verdict_follows_from_the_proof(name: str) -> None:
    seen, kind, reason = VERDICTS[name]
    verdict = assess(seen)
    assert (verdict.kind, reason in verdict.reason) == (kind, True), verdict


@pytest.mark.parametrize("name", VERDICTS)
def test_a_verdict_names_the_group_and_the_membership_of_a_machine(name: str) -> None:
    seen = VERDICTS[name][0]
    verdict = assess(seen)
    place = seen.fleet.find_member(ONE) if isinstance(seen.fleet, ManagedGroups) else None
    assert place is None or (verdict.group, verdict.member) == place


def test_the_group_of_a_machine_that_left_it_is_known_from_tag_or_record() -> None:
    (ours,) = WITHOUT_IT.groups
    assert assess(facts(instance=TERMINATED, fleet=WITHOUT_IT)).group == ours
    assert assess(facts(**FORGOTTEN)).group == ours
    never_healthy = memory(joins=(join(),))
    assert assess(facts(instance=BARE, fleet=WITHOUT_IT, stored=never_healthy)).group == ours


@pytest.mark.parametrize(
    ("seen", "quarantined"),
    [
        (VERDICTS["forgotten, without a record"][0], True),
        (VERDICTS["forgotten, its Node gone, a case open"][0], False),
        (VERDICTS["forgotten, its record too young"][0], False),
        (VERDICTS["forgotten, but its group lists it"][0], False),
        (facts(instance=Absent()), False),
    ],
)
def test_a_forgotten_machine_may_be_found_again_and_only_its_unexplained_node_conflicts(
    seen: Facts, quarantined: bool
) -> None:
    verdict = assess(seen)
    assert (verdict.kind, verdict.retry_may_help, verdict.has_conflicting_data) == (
        VerdictKind.UNDECIDED,
        True,
        quarantined,
    )


@pytest.mark.parametrize(
    ("listed", "there", "may_change"),
    [
        ("Standby", Absent(), False),
        ("Standby", node(), True),
        ("Warmed:Terminating:Wait", Absent(), True),
        ("InService", Absent(), True),
    ],
)
def test_a_forgotten_standby_machine_is_checked_again_only_if_something_of_it_is_left(
    listed: str, there: Node | Absent, *, may_change: bool
) -> None:
    seen = facts(
        instance=Absent(),
        node=there,
        fleet=ManagedGroups((group(member(ONE, listed)),), ec2_knows_others=False),
        stored=memory(),
    )
    verdict = assess(seen)
    assert (verdict.kind, verdict.retry_may_help) == (VerdictKind.UNDECIDED, may_change)


def test_an_unreadable_table_and_an_unknown_role_are_no_conflicting_data() -> None:
    untold = assess(VERDICTS["its Node another's, table silent"][0])
    assert (untold.retry_may_help, untold.has_conflicting_data) == (True, False)
    assert not assess(VERDICTS["an unknown role"][0]).has_conflicting_data


def test_a_verdict_contains_the_health_problem_and_the_notice() -> None:
    assert assess(silent(60)).problem == find_problem(silent(60)) is not None
    assert assess(facts(notice=SPOT)).notice == SPOT


OF_THE_LINE = {
    "by its group": facts(
        instance=TERMINATED, fleet=fleet(group(member(ONE), role=Role.CONTROL_PLANE))
    ),
    "by its tag": VERDICTS["control plane by its tag"][0],
    "by its Node": VERDICTS["control plane by its Node"][0],
    "by our record": VERDICTS["control plane by our record"][0],
}
ROLE_SOURCES = {
    "by its group": "its group's tag regrow:role",
    "by its tag": "its tag regrow:role",
    "by its Node": "its Node's label node-role.kubernetes.io/control-plane",
    "by our record": "Regrow's record",
}


@pytest.mark.parametrize("name", OF_THE_LINE)
def test_a_machine_that_may_be_a_control_plane_is_left_to_the_control_plane_pass(name: str) -> None:
    verdict = assess(OF_THE_LINE[name])
    assert (verdict.kind, verdict.is_control_plane, verdict.retry_may_help) == (
        VerdictKind.UNDECIDED,
        True,
        False,
    )


@pytest.mark.parametrize("name", OF_THE_LINE)
def test_a_machine_with_contradicting_roles_is_not_touched_in_the_control_plane_pass(
    name: str,
) -> None:
    verdict = assess(OF_THE_LINE[name], Role.CONTROL_PLANE)
    assert (verdict.kind, verdict.has_conflicting_data, verdict.is_control_plane) == (
        VerdictKind.UNDECIDED,
        True,
        False,
    )
    as_worker, as_control_plane = verdict.reason.split(", but others say control plane (")
    assert as_control_plane.startswith(ROLE_SOURCES[name])
    assert as_worker.startswith("some sources say worker (its")
    assert ROLE_SOURCES[name] not in as_worker
    assert isinstance(fleet_seen := OF_THE_LINE[name].fleet, ManagedGroups)
    assert (verdict.group, verdict.member) == fleet_seen.find_member(ONE)


@pytest.mark.parametrize("state", InstanceState)
def test_a_control_plane_is_assessed_by_the_same_rules_as_a_worker(state: InstanceState) -> None:
    tags = instance().tags | {ROLE_TAG: "control-plane"}
    there = group(member(ONE), member(TWO), role=Role.CONTROL_PLANE)
    ours = facts(
        instance=instance(ONE, state, tags=tags), fleet=fleet(there), node=control_plane_node()
    )
    of_a_worker = assess(facts(instance=instance(ONE, state)))
    verdict = assess(ours, Role.CONTROL_PLANE)
    assert (verdict.kind, verdict.reason) == (of_a_worker.kind, of_a_worker.reason)
    assert (verdict.terminated, verdict.retry_may_help) == (
        of_a_worker.terminated,
        of_a_worker.retry_may_help,
    )


def test_a_worker_is_never_assessed_as_a_control_plane() -> None:
    verdict = assess(facts(instance=TERMINATED), Role.CONTROL_PLANE)
    assert (verdict.kind, verdict.has_conflicting_data) == (VerdictKind.UNDECIDED, True)


@pytest.mark.parametrize("gone", [facts(instance=TERMINATED), facts(**FORGOTTEN)])
def test_a_machine_that_cannot_start_again_is_gone_for_good(gone: Facts) -> None:
    assert assess(gone).terminated


def test_a_stopped_machine_is_not_gone_for_good() -> None:
    assert not assess(facts(instance=STOPPED)).terminated


@given(FACTS)
def test_unknown_facts_about_instance_group_or_node_never_lead_to_a_change(seen: Facts) -> None:
    verdict = assess(seen)
    if isinstance(seen.instance, Unknown) or isinstance(seen.fleet, Unknown):
        assert verdict.kind is VerdictKind.UNDECIDED
    if isinstance(seen.node, Unknown):
        assert verdict.kind in (VerdictKind.UNDECIDED, VerdictKind.UNMANAGED)


@given(FACTS)
def test_a_machine_that_any_source_calls_a_control_plane_is_never_changed_as_a_worker(
    seen: Facts,
) -> None:
    place = (
        seen.fleet.find_member(seen.instance_id) if isinstance(seen.fleet, ManagedGroups) else None
    )
    voices = [
        place is not None and place[0].role is Role.CONTROL_PLANE,
        isinstance(seen.instance, Instance) and seen.instance.role is Role.CONTROL_PLANE,
        isinstance(seen.node, Node) and seen.node.control_plane,
        isinstance(seen.stored, StoredState)
        and seen.stored.record
        and seen.stored.record.role is Role.CONTROL_PLANE,
    ]
    if any(voices):
        assert assess(seen).kind in (VerdictKind.UNDECIDED, VerdictKind.UNMANAGED)


@given(FACTS)
def test_a_machine_is_dead_only_if_ec2_says_so_or_all_three_proofs_exist(seen: Facts) -> None:
    verdict = assess(seen)
    if verdict.kind is not VerdictKind.DEAD:
        return
    if isinstance(seen.instance, Instance):
        assert seen.instance.state in (InstanceState.TERMINATED, InstanceState.STOPPED)
        assert verdict.terminated == (seen.instance.state is InstanceState.TERMINATED)
        return
    assert isinstance(seen.instance, Absent)
    assert isinstance(seen.stored, StoredState)
    assert seen.stored.record
    assert NOW - seen.stored.record.first_seen >= MIN_RECORD_AGE
    assert isinstance(seen.fleet, ManagedGroups)
    assert seen.fleet.ec2_knows_others
    assert seen.fleet.find_member(seen.instance_id) is None


@given(FACTS)
def test_a_node_that_names_another_machine_is_never_changed(seen: Facts) -> None:
    if isinstance(seen.node, Node) and seen.node.provider_id not in (
        "",
        f"aws:///us-east-1a/{ONE}",
    ):
        assert assess(seen).kind in (VerdictKind.UNDECIDED, VerdictKind.UNMANAGED)


@pytest.mark.parametrize(
    ("members", "ready", "lacks"),
    [
        ((member(ONE), member(TWO)), {ONE: True, TWO: True}, None),
        ((member(ONE), member(TWO), member(THREE, "Pending")), {ONE: True, TWO: True}, None),
        ((member(ONE),), {ONE: True}, "1 of 2 machines of drill-worker are in service"),
        ((member(ONE), member(TWO, "Terminating:Wait")), {ONE: True, TWO: True}, "1 of 2 machines"),
        (
            (member(ONE), member(TWO)),
            {ONE: True},
            f"{TWO} of drill-worker is in service, but its Node is not Ready",
        ),
        (
            (member(ONE), member(TWO)),
            {ONE: True, TWO: False},
            f"{TWO} of drill-worker is in service, but",
        ),
    ],
)
def test_a_group_is_complete_when_its_desired_machines_are_in_service_and_ready(
    members: tuple[Any, ...], ready: dict[Any, bool], lacks: str | None
) -> None:
    missing = missing_readiness(group(*members), ready)
    assert missing == lacks if lacks is None else missing is not None and missing.startswith(lacks)


def test_capacity_counts_the_weights_of_machines() -> None:
    heavy = [replace(member(one), weight=4) for one in (ONE, TWO)]
    assert missing_capacity(group(*heavy, desired=8)) is None
    assert (
        missing_capacity(group(*heavy, desired=12))
        == "2 of 3 machines of drill-worker are in service"
    )


@pytest.mark.parametrize(
    ("state", "kind"),
    [
        ("Pending:Wait", VerdictKind.DEAD),
        ("Terminating:Wait", VerdictKind.DEAD),
        ("Terminating:Proceed", VerdictKind.DEAD),
        ("InService", VerdictKind.UNDECIDED),
        ("Standby", VerdictKind.UNDECIDED),
    ],
)
@pytest.mark.parametrize(("older_by_s", "proved"), [(0, True), (-1, False)])
def test_a_forgotten_machine_in_a_lifecycle_hook_is_dead_once_its_join_is_old_enough(
    state: str, kind: VerdictKind, older_by_s: int, *, proved: bool
) -> None:
    issued = join(issued_at=NOW - MIN_RECORD_AGE - timedelta(seconds=older_by_s))
    listed = fleet(group(member(ONE, state), member(TWO)))
    verdict = assess(
        facts(instance=Absent(), fleet=listed, node=Absent(), stored=memory(joins=(issued,)))
    )
    assert verdict.kind is (kind if proved else VerdictKind.UNDECIDED)


def test_a_silent_machine_is_unhealthy_only_while_it_runs_and_is_in_service() -> None:
    starting = silent(600, instance=instance(ONE, InstanceState.PENDING))
    unlisted = silent(600, fleet=WITHOUT_IT)
    assert assess(silent(600)).kind is VerdictKind.UNHEALTHY
    assert assess(starting).kind is VerdictKind.HEALTHY
    assert assess(unlisted).kind is VerdictKind.HEALTHY


def test_a_new_machine_in_service_joins_only_if_it_has_neither_a_node_nor_a_record():
    new = facts(instance=instance(launched_at=NOW - timedelta(minutes=1)))
    unseen = replace(new, node=Absent(), stored=memory())
    assert assess(unseen).kind is VerdictKind.JOINING
    assert assess(replace(new, stored=memory())).kind is VerdictKind.HEALTHY
