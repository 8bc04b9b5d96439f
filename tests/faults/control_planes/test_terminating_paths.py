"""Every path that terminates a control plane passes the same two decisions.

They are `functions/domain/machine/restrictions.py` and `functions/domain/etcd/ending.py`. A repair
also needs a permit of `functions/domain/disruption/gate.py`.
"""

import ast
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest

import functions
from functions.domain.disruption.gate import Permit
from functions.domain.etcd.restore import Stage
from functions.domain.objects.resources import MODE_TAG, PAUSE_TAG
from functions.domain.policy.repair_policy import RepairRecord
from functions.errors import RefusedError
from functions.reconcile.execute import execute
from functions.reconcile.plan import Plan, RebootInstance, ReplaceInstance
from tests.faults.helpers.control_planes import REPLACES, WAIT, change_member
from tests.faults.helpers.driving import Drive
from tests.faults.helpers.operator_actions import (
    change_group,
    come_back_after,
    command,
    outdate_control_planes,
)
from tests.faults.helpers.restores import (
    ASK,
    FIFTH,
    FOURTH,
    MINUTE,
    SECOND,
    SLOWLY,
    SURVIVOR,
    THIRD,
    Cluster,
)
from tests.model.builders import CLUSTER, ONE, WORKERS, facts, pause
from tests.model.fakes import outside_of
from tests.model.worlds import CONTROL_PLANES, a_cluster, listed_as


def by_command(change):
    cluster = Cluster.of(3, ASK)
    change(cluster)
    with suppress(RefusedError):
        command(cluster, do="replace", machine=SECOND)
    return cluster


def by_renewal(change):
    cluster = Cluster.of(3, ASK)
    # The pass for the lasting snapshot would otherwise heal what `change` does.
    cluster.run(1.5 * MINUTE)
    outdate_control_planes(cluster)
    command(cluster, do="renew", groups=[CONTROL_PLANES])
    change(cluster)
    cluster.run(MINUTE / 2)
    return cluster


def by_repair(change):
    world = a_cluster(control_planes=3)
    cluster = Cluster(world, Drive(world, REPLACES))
    change_member(world, SECOND, responds=False)
    cluster.run(3 * MINUTE)
    change(cluster)
    come_back_after(cluster, WAIT)
    return cluster


def by_restore(change):
    cluster = Cluster.of(5, SURVIVOR)
    cluster.lose(THIRD, FOURTH, FIFTH)
    cluster.world.disks.work_takes = SLOWLY
    cluster.run_until(lambda: cluster.stage is Stage.STARTING_API)
    change(cluster)
    cluster.run(MINUTE)
    return cluster


PATHS = {
    "replace_machine": by_command,
    "_carry_out": by_renewal,
    "replace": by_repair,
    "_terminate": by_restore,
}
"""Each function that calls `terminate_for_replacement`, and a way to let it end SECOND."""


def suspends(process):
    return lambda cluster: change_group(cluster, suspended_processes=frozenset({process}))


def pauses(subject):
    return lambda cluster: cluster.world.pauses.update({subject: pause(subject)})


def observes_another_group(cluster):
    groups = cluster.world.groups
    groups["other"] = replace(groups[CONTROL_PLANES], name="other", desired=0, members=())
    change_group(cluster, "other", tags={MODE_TAG: "observe"})


RESTRICTIONS = {
    "observe": lambda cluster: change_group(cluster, tags={MODE_TAG: "observe"}),
    "observe another group": observes_another_group,
    "invalid pause tag": lambda cluster: change_group(cluster, tags={PAUSE_TAG: "later"}),
    **{f"pause {one}": pauses(one) for one in (CLUSTER, CONTROL_PLANES, SECOND)},
    **{one: suspends(one) for one in ("Launch", "Terminate", "ReplaceUnhealthy")},
}


@pytest.mark.parametrize("path", PATHS.values())
def test_each_path_terminates_if_only_an_unrelated_process_is_suspended(path):
    assert path(suspends("AZRebalance")).done("replace") == [SECOND]


@pytest.mark.slow
@pytest.mark.parametrize("restriction", RESTRICTIONS)
def test_no_path_terminates_against_a_restriction(restriction):
    for path in PATHS.values():
        assert path(RESTRICTIONS[restriction]).done("replace") == [], path


@pytest.mark.parametrize("path", [by_command, by_renewal, by_repair])
def test_no_path_counts_on_a_voter_that_is_terminating(path):
    def another_one_leaves(cluster):
        change_group(cluster, terminates_abandoned=True, desired=2)
        listed_as(cluster.world, THIRD, "Terminating:Wait")

    assert path(another_one_leaves).done("replace") == []


def test_only_the_gate_makes_a_permit():
    sources = Path(functions.__file__).parent.rglob("*.py")
    assert [file.name for file in sources if "Permit(" in file.read_text()] == ["gate.py"]


@pytest.mark.parametrize("step", [RebootInstance, ReplaceInstance])
@pytest.mark.parametrize("permit", [None, Permit(ONE)])
def test_no_repair_step_runs_without_a_permit(step, permit):
    world = a_cluster()
    plan = Plan((step(RepairRecord(ONE, WORKERS, world.now), "it hangs"),))
    done = execute(plan, facts(), outside_of(world), ASK, lambda: world.now, permit=permit)
    assert (done.refused, bool(world.effects)) == (not permit, bool(permit))


@pytest.mark.parametrize(
    ("call", "callers"),
    [
        ("terminate_for_replacement", PATHS),
        ("reboot", ["_run_step", "reboot"]),
        # IAM limits this call to workers.
        ("terminate_without_shutdown", ["start_drill", "_skip_shutdown"]),
        # A stopped instance keeps its volume.
        ("stop_without_shutdown", ["_start_instances", "_terminate"]),
        # `without_loss` checks each plan. The dead launches are terminated already.
        ("complete_hooks", ["complete", "_abandon_dead_launches", "_call"]),
        # The zone pass ends only workers, and instances that EC2 has terminated.
        # test_reported_terminations.py has the other caller.
        ("terminate", ["_call", "report_termination"]),
    ],
)
def test_a_new_way_to_end_an_instance_must_join_these_tests(call, callers):
    sources = (file.read_text() for file in Path(functions.__file__).parent.rglob("*.py"))
    found = [
        function.name
        for source in sources
        if call in source
        for function in ast.walk(ast.parse(source))
        if isinstance(function, ast.FunctionDef)
        for node in ast.walk(function)
        if isinstance(node, ast.Attribute) and node.attr == call
        # Two fields have the name of a call.
        if not ast.unparse(node).endswith(("move.terminate", "record.reboot"))
    ]
    assert sorted(found) == sorted(callers)
