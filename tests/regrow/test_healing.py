"""`regrow observe GROUP` and `regrow uninstall` leave a cluster that works without Regrow."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.machine.pod_marks import MARKS_ANNOTATION
from functions.domain.objects.resources import OUTDATED_TAINT, Taint
from regrow.errors import UserMustActError
from regrow.existing import stopping
from regrow.existing.stopping import (
    await_cleanups,
    recorded_nodes,
    refuse_if_control_plane_is_held,
    refuse_if_renewing,
    restore_all_nodes,
    restore_machines,
)
from regrow.installation import Account, Installation
from tests.faults.helpers.driving import run_for
from tests.integration.functions.answering import Answer, answer_json
from tests.model.builders import ONE, TARGET_GROUP, TWO, WORKERS, fenced
from tests.model.fakes import outside_of
from tests.model.worlds import (
    CONTROL_PLANES,
    a_cluster,
    interrupt,
    kill,
    listed_as,
    name_after_address,
    take_over,
)
from tests.regrow.empty_account import account, install_functions, tag_group

__all__ = ["account"]


def test_a_group_whose_machines_need_regrow_to_join_cannot_be_switched_to_observing(account):
    install_functions("prod", REGROW_CLUSTER="prod")
    tag_group()
    result = account.run("observe", "web")
    assert result.exit_code == 3, result.output
    assert "regrow pause web" in result.output


@pytest.mark.slow
@pytest.mark.parametrize("option", ["--repair", "--repair-flapping", "--hold-launches", "--zones"])
def test_an_option_without_effect_in_a_created_cluster_is_refused(account, option):
    install_functions("prod", REGROW_CLUSTER="prod")
    tag_group()
    result = account.run("heal", "web", option, "--yes")
    assert result.exit_code == 2, result.output
    assert "only after `regrow install`" in result.output


def observe(world, recorded=()):
    ports = outside_of(world)
    group = world.groups[WORKERS]
    members = [world.instances[member.id] for member in group.members]
    restore_machines(group, members, recorded, ports.kubernetes, ports.load_balancing)


def a_drained_worker():
    world = a_cluster(volumes=False)
    interrupt(world, ONE, "stop")
    run_for(world, timedelta(seconds=30))
    assert world.nodes[ONE].unschedulable
    assert (ONE, TARGET_GROUP) not in world.targets
    return world


def test_a_drained_machine_gets_pods_and_requests_again():
    world = a_drained_worker()
    observe(world)
    assert not world.nodes[ONE].unschedulable
    assert not world.nodes[ONE].has_regrow_marks
    assert (ONE, TARGET_GROUP) in world.targets


def test_a_node_whose_pods_were_marked_loses_only_that_annotation():
    world = a_cluster(volumes=False)
    annotations = {MARKS_ANNOTATION: "{}", "example.org/own": "kept"}
    world.nodes[ONE] = replace(world.nodes[ONE], annotations=annotations)
    observe(world)
    assert world.nodes[ONE].annotations == {"example.org/own": "kept"}


def test_a_drained_machine_keeps_its_marks_until_it_gets_requests_again():
    world = a_drained_worker()
    observe(world)
    returned = [what for what, _ in world.effects if what in ("register", "restore")]
    assert returned == ["register", "restore"]


def test_a_drained_machine_with_an_ipv6_address_gets_requests_again():
    world = a_drained_worker()
    name = name_after_address(world, ONE)
    address = "2001:db8::1"
    world.instances[ONE] = replace(world.instances[ONE], ipv6_addresses=(address,))
    world.nodes[name] = replace(world.nodes[name], addresses=(address, name))
    observe(world)
    assert not world.nodes[name].unschedulable
    assert (ONE, TARGET_GROUP) in world.targets


def test_a_machine_that_its_group_ends_gets_no_more_requests():
    world = a_drained_worker()
    listed_as(world, ONE, "Terminating:Wait")
    observe(world)
    assert (ONE, TARGET_GROUP) not in world.targets


def half_cleaned():
    """Set up a dead machine whose Node has Regrow's taint but no provider ID."""
    world = a_cluster(volumes=False)
    name = name_after_address(world, ONE)
    kill(world, ONE)
    marks = fenced()
    world.nodes[name] = replace(
        world.nodes[name],
        unschedulable=True,
        taints=marks.taints,
        annotations=marks.annotations,
    )
    return world, name


def test_the_node_of_a_dead_machine_is_schedulable_for_its_successor():
    world, name = half_cleaned()
    observe(world, recorded={name})
    take_over(world, name, TWO)
    assert not world.nodes[name].unschedulable
    assert not world.nodes[name].out_of_service


def test_a_successor_that_has_taken_over_a_marked_node_gets_pods():
    world, name = half_cleaned()
    take_over(world, name, TWO)
    address = world.nodes[name].addresses[0]
    world.instances[TWO] = replace(world.instances[TWO], address=address)
    observe(world)
    assert not world.nodes[name].out_of_service


def test_the_node_of_a_dead_machine_in_another_group_stays_tainted_so_that_volumes_move():
    world, name = half_cleaned()
    observe(world)
    assert world.nodes[name].out_of_service


def test_no_node_keeps_a_mark_after_the_removal():
    world, name = half_cleaned()
    restore_all_nodes(outside_of(world).kubernetes)
    assert not world.nodes[name].out_of_service


@pytest.fixture
def installation():
    return Installation(Account("us-east-1"), "prod", frozenset({"read"}))


def cases(**phase_by_group):
    found = [
        {"instance": ONE, "group": group, "phase": phase} for group, phase in phase_by_group.items()
    ]
    return answer_json({"open_cases": found})


def test_observing_waits_until_an_open_cleanup_has_ended(functions, installation, capsys):
    functions.answers[:] = [cases(web="cleaning"), cases(web="cleaning"), cases(web="replacing")]
    await_cleanups(installation, {"web"})
    assert len(functions.requests) == 3
    assert capsys.readouterr().err.count(f"Regrow cleans up after {ONE}") == 1


def test_observing_does_not_wait_for_a_cleanup_in_another_group(functions, installation):
    functions.answers[:] = [cases(batch="cleaning")]
    await_cleanups(installation, {"web"})
    assert len(functions.requests) == 1


@pytest.mark.parametrize(
    "answer",
    [
        cases(web="cleaning"),
        Answer(body=b'{"errorMessage": "x"}', headers={"X-Amz-Function-Error": "Unhandled"}),
    ],
)
def test_the_wait_for_a_cleanup_ends_with_a_way_around_it(
    functions, installation, monkeypatch, answer
):
    monkeypatch.setattr(stopping, "_CLEANED_WITHIN_S", 0.0)
    functions.answers[:] = [answer]
    with pytest.raises(UserMustActError, match="--now"):
        await_cleanups(installation, {"web"})


@pytest.mark.parametrize("field", ["open", "cleaning_up"])
def test_observing_is_refused_until_a_renewal_has_undone_its_changes(
    functions, installation, field
):
    renewal = {"group": "web", "open": False, "cleaning_up": False}
    functions.answers[:] = [answer_json({"open_cases": [], "renewals": [renewal | {field: True}]})]
    await_cleanups(installation, {"batch"})
    with pytest.raises(UserMustActError, match="regrow renew web --stop --wait"):
        await_cleanups(installation, {"web"})
    functions.answers[:] = [answer_json({"open_cases": [], "renewals": [renewal]})]
    await_cleanups(installation, {"web"})


def test_the_taint_of_a_renewal_refuses_observing_also_without_the_functions():
    world = a_cluster()
    instances = list(world.instances.values())
    refuse_if_renewing(world.groups[WORKERS], instances, world.nodes.values())
    taint = Taint(OUTDATED_TAINT, "PreferNoSchedule", "age")
    nodes = [replace(world.nodes[ONE], taints=(taint,))]
    refuse_if_renewing(world.groups[CONTROL_PLANES], instances, nodes)
    with pytest.raises(UserMustActError, match="cancel-instance-refresh"):
        refuse_if_renewing(world.groups[WORKERS], instances, nodes)


def test_regrows_records_name_the_nodes_of_dead_machines(functions, installation):
    machines = [
        {"machine": ONE, "group": "web", "node": "ip-10-0-0-1"},
        {"machine": TWO, "group": "batch", "node": "ip-10-0-0-2"},
    ]
    functions.answers[:] = [answer_json({"machines": machines})]
    assert recorded_nodes(installation, "web") == {"ip-10-0-0-1"}


def test_no_hook_is_removed_while_it_holds_a_control_plane_with_its_data():
    world = a_cluster()
    (only,) = world.groups[CONTROL_PLANES].members

    def check():
        for group in world.groups.values():
            refuse_if_control_plane_is_held(group, world.instances.values())

    listed_as(world, ONE, "Terminating:Wait")
    check()
    listed_as(world, only.id, "Terminating:Wait")
    with pytest.raises(UserMustActError, match="etcd may still need it"):
        check()
    kill(world, only.id)
    check()
