"""Stateless pods leave a host that two witnesses find silent, and no other host."""

from __future__ import annotations

from dataclasses import replace

import pytest

from functions.domain.machine.silent_hosts import MOVE_PODS_TAG
from functions.domain.objects.leases import unreachable_key
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import MODE_TAG, REGROW_ANNOTATIONS, Toleration
from functions.domain.policy.policy import Mode
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.decision import decide
from tests.faults.helpers.driving import at, one_pass
from tests.faults.helpers.unhealthy_workers import (
    MINUTE,
    SECOND,
    WEB,
    cut_off,
    cut_off_with_tag,
    started,
)
from tests.model.builders import CLUSTER, ONE, SETTINGS, TWO, machine, pause
from tests.model.fakes import outside_of
from tests.model.world import Crash
from tests.model.worlds import CONTROL_PLANE, add_group, add_worker

UNREACHABLE = "node.kubernetes.io/unreachable"


def has_moved(world):
    return ("delete pod", WEB.uid) in world.effects


def place(world, one, zone):
    world.instances[one] = replace(world.instances[one], zone=zone)


def away(service):
    def fail(call):
        if call.service == service:
            raise RetryableError(f"{service} does not answer")

    return fail


@pytest.mark.parametrize("clock_off", [-60 * MINUTE, 0 * MINUTE, 60 * MINUTE])
def test_pods_move_half_a_minute_after_the_last_renewal_whatever_the_clock_says(clock_off):
    world, drive = started()
    world.clocks_off[ONE] = clock_off
    world.budgeted.add(WEB.name)
    cut_off(world, ONE)
    drive.run(20 * SECOND)
    assert world.effects == []
    drive.run(15 * SECOND)
    assert world.effects == [("cordon", f"uid-of-{ONE}"), ("delete pod", WEB.uid)]
    assert [reason for _, reason in world.events] == ["Unreachable", "PodsMoved"]
    assert world.violations == []


def test_the_volume_and_the_cordon_stay_while_the_host_is_silent():
    world, drive = started()
    cut_off(world, ONE)
    drive.run(20 * MINUTE)
    assert world.attachments["csi-1"] == ONE
    decision = decide(ReconcileRequest(ONE, "asked"), outside_of(world), SETTINGS, now=world.now)
    assert "Regrow has cordoned it, because it answered no probe" in decision.verdict.reason
    assert [what for what, _ in world.effects] == ["cordon", "delete pod"]
    assert world.violations == []


@pytest.mark.parametrize("away_for", [32 * SECOND, 10 * MINUTE])
@pytest.mark.parametrize("was_cordoned", [False, True])
def test_a_host_that_returns_is_as_it_was_before(away_for, was_cordoned):
    world, drive = started()
    world.nodes[ONE] = replace(world.nodes[ONE], unschedulable=was_cordoned)
    cut_off(world, ONE)
    drive.run(away_for)
    assert has_moved(world)
    world.silent.clear()
    world.unreachable.clear()
    drive.run(70 * SECOND)
    assert world.nodes[ONE].unschedulable == was_cordoned
    assert REGROW_ANNOTATIONS.isdisjoint(world.nodes[ONE].annotations)


def test_a_renewal_between_the_probe_and_the_pass_keeps_the_pods():
    world, _ = started()
    cut_off(world, ONE)
    world.now += 30 * SECOND
    key = unreachable_key(ONE, world.silent[ONE])
    outside_of(world).store.set_flag(key, now=world.now, within=2 * MINUTE)
    last_renewal, world.silent[ONE] = world.silent[ONE], world.now - 15 * SECOND
    one_pass(world, ReconcileRequest(ONE, "the probe"))
    assert world.effects == []
    world.silent[ONE] = last_renewal
    one_pass(world, ReconcileRequest(ONE, "the probe"))
    assert has_moved(world)


def test_a_failed_read_of_the_lease_does_not_uncordon_the_node():
    world, drive = started()
    cut_off(world, ONE)
    drive.run(MINUTE)

    def fail(call):
        if call.method == "lease_renewed_at":
            raise RetryableError("no answer")

    world.before = fail
    one_pass(world, ReconcileRequest(ONE, "the sweep"))
    assert world.nodes[ONE].unreachable_since


def kubelet_hangs(world):
    world.silent[ONE] = world.now


def clock_is_wrong(world):
    world.clocks_off[ONE] = -60 * MINUTE
    world.unreachable.add(ONE)


def probe_is_blocked(world):
    kubelet_hangs(world)
    world.unreachable.update(world.instances)


def half_is_cut_off(world):
    cut_off(world, ONE)
    # Kubelets renew at different moments.
    world.silent[TWO] = world.now + 9 * SECOND
    world.unreachable.add(TWO)


def no_kubelet_reaches_the_api(world):
    world.silent |= dict.fromkeys(world.instances, world.now)
    world.unreachable.add(ONE)


def paused(world):
    world.pauses[CLUSTER] = pause(CLUSTER)
    cut_off(world, ONE)


@pytest.mark.parametrize(
    "cause",
    [
        kubelet_hangs,
        clock_is_wrong,
        probe_is_blocked,
        half_is_cut_off,
        no_kubelet_reaches_the_api,
        paused,
        cut_off_with_tag(MODE_TAG, "observe"),
        cut_off_with_tag(MOVE_PODS_TAG, "no"),
        cut_off_with_tag(MOVE_PODS_TAG, "off"),
    ],
)
def test_no_pod_moves_after_a_false_alarm_or_without_permission(cause):
    world, drive = started()
    cause(world)
    drive.run(6 * MINUTE)
    assert world.effects == []


@pytest.mark.parametrize("policy", [{"moves_pods": False}, {"mode": Mode.OBSERVE}])
def test_no_lease_is_checked_if_the_settings_forbid_the_move(policy):
    world, drive = started(**policy)
    cut_off(world, ONE)
    drive.run(2 * MINUTE)
    assert world.effects == []
    assert "leases" not in {call.method for call in world.calls}


def test_the_silence_counts_anew_after_an_outage_of_the_api_server():
    world, drive = started()
    cut_off(world, ONE)
    world.before = away("kubernetes")
    drive.run(2 * MINUTE)
    world.before = away("nothing")
    drive.run(MINUTE)
    assert not has_moved(world), "the circuit breaker for unreadable Leases is open"
    drive.run(4 * MINUTE)
    assert has_moved(world)


def test_many_small_groups_that_each_lose_a_machine_move_nothing():
    world, drive = started(2)
    add_group(world, "others", 2)
    for number in (3, 4):
        add_worker(world, machine(number), group_name="others")
    cut_off(world, ONE, machine(3))
    drive.run(2 * MINUTE)
    assert world.effects == []


@pytest.mark.parametrize(("zone_of_other_trouble", "moves"), [("b", True), ("a", False)])
def test_a_group_with_one_machine_in_a_zone_compares_with_its_other_zones(
    zone_of_other_trouble, moves
):
    world, drive = started(10)
    for one in world.instances:
        place(world, one, "b")
    place(world, ONE, "a")
    place(world, CONTROL_PLANE, zone_of_other_trouble)
    world.silent[CONTROL_PLANE] = world.now
    cut_off(world, ONE)
    drive.run(MINUTE)
    assert has_moved(world) == moves


def test_an_answer_from_another_zone_does_not_count_if_the_own_zone_gives_none():
    world, drive = started()
    for one in (ONE, TWO):
        place(world, one, "a")
    world.unreachable.add(TWO)
    cut_off(world, ONE)
    drive.run(2 * MINUTE)
    assert world.effects == []
    assert [name for name, _ in world.alerts] == [f"probe-unanswered {ONE}"]


def test_a_control_plane_keeps_its_pods():
    world, drive = started()
    world.pods[WEB] = CONTROL_PLANE
    cut_off(world, CONTROL_PLANE)
    drive.run(2 * MINUTE)
    assert world.effects == []


@pytest.mark.parametrize(
    ("changes", "moves"),
    [
        ({"is_replica": False}, False),
        ({"has_exclusive_volume": True}, False),
        ({"claims": ("default/nfs", "default/ebs")}, False),
        ({"claims": ("default/nfs",)}, True),
        ({"opt_out_annotation": "regrow.dev/do-not-evict=true"}, False),
        ({"local_data": True}, True),
        ({"tolerations": (Toleration(UNREACHABLE, "NoExecute", 300),)}, True),
        ({"tolerations": (Toleration(UNREACHABLE, "NoExecute", 301),)}, False),
        ({"tolerations": (Toleration(""),)}, False),
        ({"tolerations": (Toleration("", "NoSchedule"), Toleration("gpu"))}, True),
    ],
)
def test_only_stateless_pods_move_that_do_not_ask_to_stay(changes, moves):
    world, drive = started(pod=replace(WEB, **changes))
    world.shared_claims.add("default/nfs")
    cut_off(world, ONE)
    drive.run(MINUTE)
    assert has_moved(world) == moves


def test_without_the_right_to_read_claims_only_pods_without_one_move():
    world, drive = started()
    world.pods[replace(WEB, name="files", uid="uid-of-files", claims=("default/nfs",))] = ONE
    world.shared_claims.add("default/nfs")

    def deny(call):
        if call.method == "shared_claims":
            raise ConfigurationError("denied")

    world.before = deny
    cut_off(world, ONE)
    drive.run(MINUTE)
    assert [uid for what, uid in world.effects if what == "delete pod"] == [WEB.uid]


def test_a_host_that_stays_silent_stops_costing_reads_of_the_cluster():
    world, drive = started()
    cut_off(world, ONE)
    drive.run(7 * MINUTE)
    assert any(what == "leases" for what, _ in world.told)
    world.told.clear()
    drive.run(5 * MINUTE)
    assert not any(what == "leases" for what, _ in world.told)


@pytest.mark.slow
@pytest.mark.parametrize("fault", [Crash(), RetryableError("no answer")])
@pytest.mark.parametrize("when", ["before", "after"])
def test_the_pod_moves_whichever_call_fails(fault, when):
    world, drive = started(2)
    first = len(world.calls) + 1
    cut_off(world, ONE)
    drive.run(31 * SECOND)
    assert has_moved(world)
    for number in range(first, len(world.calls) + 1):
        world, drive = started(2)
        setattr(world, when, at(number, fault))
        cut_off(world, ONE)
        began = world.now
        while not has_moved(world) and world.now - began < 5 * MINUTE:
            drive.step()
        assert world.effects.count(("delete pod", WEB.uid)) == 1, world.calls[number - 1]
        assert world.violations == []
