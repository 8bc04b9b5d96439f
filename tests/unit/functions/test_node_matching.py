"""Regrow matches a Node to an instance without guessing.

It uses the Node's own claim first, then Regrow's record, then the Node's address.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any

import pytest

from functions.domain.machine.assess import VerdictKind, assess
from functions.domain.machine.facts import Absent, Unknown
from functions.domain.machine.node_matching import match_nodes, writes
from functions.domain.objects.resources import Instance, InstanceState, Node
from functions.reconcile.observe import read_facts
from tests.model.builders import (
    CLUSTER,
    NOW,
    ONE,
    TWO,
    facts,
    fleet,
    group,
    instance,
    memory,
    node,
    record,
)
from tests.model.fakes import outside_of
from tests.model.world import World
from tests.model.worlds import a_cluster, kill

NAME = "ip-10-77-1-1.ec2.internal"
TERMINATED = instance(ONE, InstanceState.TERMINATED)


def old_style(**changes: Any) -> Node:
    """Return the Node of a machine that joined before Regrow was installed.

    The Node is named after its address and has no providerID.
    """
    whole: dict[str, Any] = {
        "name": NAME,
        "provider_id": "",
        "created_at": NOW - timedelta(hours=23),
    }
    return node(ONE, **whole | changes)


def test_a_node_is_found_by_its_provider_id_by_regrows_record_or_by_its_address() -> None:
    by_word = node(ONE, name=NAME)
    assert match_nodes([by_word], [], [], {}) == {ONE: by_word}
    assert match_nodes([old_style()], [], [record(ONE, node_name=NAME)], {}) == {ONE: old_style()}
    assert match_nodes([old_style()], [instance(ONE), instance(TWO)], [], {}) == {ONE: old_style()}


BORN = instance().launched_at
OLD = BORN - timedelta(seconds=1)


@pytest.mark.parametrize(
    ("its_node", "renewed_at", "is_written"),
    [
        (old_style(created_at=BORN), Absent(), True),
        (old_style(created_at=OLD), Absent(), False),
        (old_style(created_at=OLD), OLD, False),
        (old_style(created_at=OLD), BORN, True),
        (old_style(created_at=OLD), Unknown("no answer"), False),
        (old_style(created_at=None), BORN, True),
        (old_style(created_at=OLD, provider_id=f"aws:///us-east-1a/{TWO}"), BORN, True),
        (old_style(provider_id="kind://docker/x"), BORN, False),
        (old_style(addresses=("10.77.1.9",)), BORN, False),
        (node(TWO, addresses=("10.77.1.1",)), BORN, False),
    ],
)
def test_a_node_belongs_to_the_instance_at_its_address_if_it_changed_since_the_launch(
    its_node: Node, renewed_at: datetime | Absent | Unknown, *, is_written: bool
) -> None:
    assert writes(instance(), its_node, renewed_at) is is_written
    renewals = {NAME: renewed_at} if isinstance(renewed_at, datetime) else {}
    assert (match_nodes([its_node], [instance()], [], renewals).get(ONE) is not None) is is_written


def test_a_reused_node_belongs_to_the_machine_that_was_recorded_last() -> None:
    earlier = record(ONE, node_name=NAME)
    later = replace(earlier, instance=TWO, first_seen=NOW)
    for records in ([earlier, later], [later, earlier]):
        assert match_nodes([old_style()], [], records, {}) == {TWO: old_style()}


def test_the_address_of_a_terminated_instance_belongs_to_the_next_instance() -> None:
    before = replace(instance(TWO, InstanceState.TERMINATED), address="10.77.1.1")
    assert match_nodes([old_style()], [instance(ONE), before], [], {}) == {ONE: old_style()}
    assert match_nodes([old_style()], [before], [], {}) == {TWO: old_style()}


def test_a_machine_with_a_node_of_its_own_name_owns_no_other_node() -> None:
    old, own = old_style(provider_id=f"aws:///us-east-1a/{TWO}"), node(ONE)
    for nodes in ([old, own], [own, old]):
        assert match_nodes(nodes, [instance(ONE)], [], {}) == {ONE: own, TWO: old}


def test_an_address_that_two_instances_share_proves_nothing() -> None:
    assert (
        match_nodes([old_style()], [instance(ONE), instance(TWO, address="10.77.1.1")], [], {})
        == {}
    )


def test_a_node_with_another_provider_id_is_not_found_by_its_address() -> None:
    assert match_nodes([old_style(provider_id="kind://docker/x")], [instance(ONE)], [], {}) == {}


def test_of_two_nodes_of_a_machine_the_one_with_its_name_counts() -> None:
    named, other = node(ONE), node(ONE, name=NAME, uid="another")
    assert (
        match_nodes([other, named], [], [], {})
        == match_nodes([named, other], [], [], {})
        == {ONE: named}
    )


def test_the_recorded_node_belongs_to_its_machine_even_if_ec2_forgot_the_address() -> None:
    seen = facts(
        instance=TERMINATED, node=old_style(), stored=memory(record=record(node_name=NAME))
    )
    assert assess(seen).kind is VerdictKind.DEAD


@pytest.mark.parametrize(
    ("of", "its_node", "why"),
    [
        (TERMINATED, old_style(uid="another"), "neither its name nor Regrow's record"),
        (
            instance(),
            old_style(uid="another", addresses=("10.77.1.9",)),
            "neither its name nor Regrow's record",
        ),
        (
            instance(launched_at=NOW),
            old_style(uid="another"),
            "neither its name nor Regrow's record",
        ),
        (instance(), node(ONE, provider_id=f"aws:///us-east-1a/{TWO}"), "not this instance"),
        (
            instance(),
            node(ONE, provider_id="", addresses=("10.77.1.9",)),
            "addresses are not those of the instance",
        ),
    ],
)
def test_a_node_that_may_belong_to_another_machine_is_not_touched(
    of: Instance, its_node: Node, why: str
) -> None:
    verdict = assess(
        facts(instance=of, node=its_node, stored=memory(record=record(node_name=NAME)))
    )
    assert (verdict.kind, verdict.has_conflicting_data) == (VerdictKind.UNDECIDED, True)
    assert why in verdict.reason


def test_an_older_node_belongs_to_the_instance_that_renews_its_lease() -> None:
    reused = old_style(created_at=OLD)
    assert assess(facts(node=reused, lease_renewed_at=NOW)).kind is VerdictKind.HEALTHY
    assert assess(facts(node=reused, lease_renewed_at=OLD)).has_conflicting_data


@pytest.mark.parametrize(
    ("of", "name", "kind"),
    [
        (TERMINATED, NAME, VerdictKind.DEAD),
        (instance(), NAME, VerdictKind.UNDECIDED),
        (TERMINATED, TWO, VerdictKind.UNDECIDED),
    ],
    ids=["ended", "still running", "the Node is named after the other instance"],
)
def test_the_record_of_an_ended_machine_counts_more_than_the_provider_id_of_a_reused_node(
    of: Instance, name: str, kind: VerdictKind
) -> None:
    reused = old_style(name=name, provider_id=f"aws:///us-east-1a/{TWO}", created_at=OLD)
    seen = facts(instance=of, node=reused, stored=memory(record=record(node_name=name)))
    assert assess(seen).kind is kind


def test_a_node_with_the_right_provider_id_may_have_any_address() -> None:
    assert assess(facts(node=node(addresses=("10.77.1.9",)))).kind is VerdictKind.HEALTHY


def test_a_node_as_old_as_its_instance_does_not_belong_to_an_earlier_one() -> None:
    of = instance()
    assert (
        assess(facts(instance=of, node=old_style(created_at=of.launched_at))).kind
        is VerdictKind.HEALTHY
    )


def test_the_node_of_an_unknown_instance_is_reported_but_not_deleted() -> None:
    verdict = assess(facts(instance=Absent(), fleet=fleet(group())))
    assert (verdict.kind, verdict.has_conflicting_data) == (VerdictKind.UNDECIDED, True)


def world_with(*nodes: Node) -> World:
    world = a_cluster()
    kill(world, ONE)
    world.nodes = {one.name: one for one in nodes}
    return world


def test_a_successor_with_the_dead_machines_name_is_not_touched() -> None:
    successor = node(TWO, name=NAME)
    world = world_with(successor)
    world.records[ONE] = record(ONE, node_name=NAME)
    seen = read_facts(ONE, CLUSTER, outside_of(world), now=NOW)
    assert seen.node == Absent()
    assert assess(seen).terminated


def test_a_recorded_node_is_read_by_name_with_one_request() -> None:
    world = world_with(old_style())
    world.records[ONE] = record(ONE, node_name=NAME)
    assert read_facts(ONE, CLUSTER, outside_of(world), now=NOW).node == old_style()
    assert [call.method for call in world.calls if call.service == "kubernetes"][:1] == ["node"]
    assert "nodes" not in [call.method for call in world.calls]


def test_a_machine_that_rejoined_under_another_name_is_found_only_by_its_provider_id() -> None:
    for anew, found in (
        (node(ONE, name="worker-1"), node(ONE, name="worker-1")),
        (old_style(), Absent()),
    ):
        world = world_with(anew)
        world.records[ONE] = record(ONE, node_name="ip-10-77-1-2.ec2.internal")
        assert read_facts(ONE, CLUSTER, outside_of(world), now=NOW).node == found


def test_a_dead_machine_without_a_record_is_found_in_the_list_of_nodes() -> None:
    by_word = node(ONE, name=NAME)
    assert read_facts(ONE, CLUSTER, outside_of(world_with(by_word)), now=NOW).node == by_word
