"""In a large cluster, the work for one machine does not read all others."""

from dataclasses import replace

import pytest

from functions.admin.commands import handle
from functions.domain.machine.silent_hosts import MOVE_PODS_TAG, Probe
from functions.domain.objects.leases import LateLease, Lease, unreachable_key
from functions.domain.objects.requests import ALL_LEASES, ReconcileRequest
from functions.domain.policy.size_limit import size_warnings
from functions.errors import RetryableError
from functions.reconcile.hosts import LARGE
from functions.reconcile.lease_check import MOST_SINGLE_FLAGS, request_moves
from functions.sweep.sweep import alert_if_slow
from functions.zones.evidence import SAMPLE, weigh
from tests.faults.helpers.driving import Drive, one_pass
from tests.faults.helpers.unhealthy_workers import MINUTE, NO_REPAIR, SECOND, WEB, cut_off, started
from tests.model.builders import ONE, SETTINGS, TARGET_GROUP, WORKERS, machine
from tests.model.fakes import desk_of, outside_of
from tests.model.worlds import a_cluster, add_worker


@pytest.mark.parametrize("may_move", [True, False])
def test_a_silent_host_is_found_with_the_list_of_the_sweep_and_judged_by_the_present_tag(may_move):
    world = a_cluster(2, pods_each=0, volumes=False)
    for number in range(0x1000, 0x1000 + LARGE):
        add_worker(world, machine(number))
    world.pods[WEB] = ONE
    drive = Drive(world, SETTINGS, checks_leases=True, next_sweep=world.now)
    drive.run(5 * SECOND)
    tags = NO_REPAIR | {MOVE_PODS_TAG: "yes" if may_move else "no"}
    world.groups[WORKERS] = replace(world.groups[WORKERS], tags=tags)
    world.calls.clear()
    cut_off(world, ONE)
    drive.run(38 * SECOND)
    assert (("delete pod", WEB.uid) in world.effects) is may_move
    assert {"nodes", "instances", "joins"}.isdisjoint(call.method for call in world.calls)


def test_checks_that_a_busy_queue_delivers_late_still_find_a_silent_host():
    world, _ = started()
    cut_off(world, ONE)
    world.passes.clear()
    for _ in range(4):
        world.now += 10 * SECOND
        late = ReconcileRequest(ALL_LEASES, "late", due_s=int(world.now.timestamp()) - 40)
        one_pass(world, late)
        world.calls.clear()
        one_pass(world, late)
        assert [call.method for call in world.calls] == ["lease_readings"]
    assert ONE in [request.instance for request in world.passes]


@pytest.mark.parametrize(
    ("seconds", "is_reported"), [([28] * 6, True), ([27] * 6, False), ([50, 1, 1, 1, 50], False)]
)
def test_sweeps_that_keep_needing_half_of_their_time_cause_an_alert(seconds, is_reported):
    world = a_cluster()
    for took in seconds:
        world.now += MINUTE
        alert_if_slow(outside_of(world), SETTINGS, began=world.now - took * SECOND, now=world.now)
    assert [name for name, _ in world.alerts] == ["sweep-slow"] * is_reported
    answer = handle({"do": "explain"}, desk_of(world), SETTINGS, now=world.now)
    assert [one["alert"] for one in answer["alerts"]] == ["sweep-slow"] * is_reported


@pytest.mark.parametrize(("silent_share", "zone"), [(1.0, "a"), (0.6, "a"), (0.3, None)])
def test_a_sample_of_hosts_proves_a_large_zone_but_moves_only_its_own_pods(silent_share, zone):
    zone_of = {machine(number): "abc"[number % 3] for number in range(5000)}
    dark = [one for one in zone_of if zone_of[one] == "a"]
    lost = dark[: int(silent_share * SAMPLE)]
    probed = [*dark[:SAMPLE], machine(1), machine(2)]
    probes = dict.fromkeys(probed, Probe.ANSWERED) | dict.fromkeys(lost, Probe.SILENT)
    evidence = weigh(zone_of, set(dark), probes)
    assert (evidence.zone, evidence.unreachable) == (zone, frozenset(lost if zone else ()))


@pytest.mark.parametrize(
    ("count", "writes"), [(MOST_SINGLE_FLAGS,) * 2, (MOST_SINGLE_FLAGS + 1, 1)]
)
def test_each_of_many_silent_hosts_gets_its_flag_and_its_pass(count, writes):
    world, silent = a_cluster(), [machine(number) for number in range(count)]
    late = {one: LateLease(Lease(one, 1, world.now, MINUTE), MINUTE) for one in silent}
    request_moves(dict.fromkeys(silent, "a test"), late, outside_of(world), now=world.now)
    assert [request.instance for request in world.passes] == silent
    assert world.said.keys() == {unreachable_key(one, world.now) for one in silent}
    assert sum(call.service == "table" for call in world.calls) == writes


def test_silent_hosts_get_their_passes_although_dynamodb_cancels_the_transaction():
    world, silent = a_cluster(), [machine(number) for number in range(MOST_SINGLE_FLAGS + 1)]
    late = {one: LateLease(Lease(one, 1, world.now, MINUTE), MINUTE) for one in silent}

    def cancel(call):
        if call.method == "set_flags":
            raise RetryableError("DynamoDB TransactWriteItems: TransactionCanceledException")

    world.before = cancel
    request_moves(dict.fromkeys(silent, "a test"), late, outside_of(world), now=world.now)
    assert [request.instance for request in world.passes] == silent
    assert world.said.keys() == {unreachable_key(one, world.now) for one in silent}


def test_only_a_cluster_above_the_limit_gets_a_warning():
    assert size_warnings(5000) == []
    assert "up to 5,000 machines, not for 5,001" in size_warnings(5001)[0]


@pytest.mark.parametrize(("seconds", "is_named"), [(60, True), (20, False)])
def test_status_names_a_target_group_that_notices_a_dead_worker_late(seconds, is_named):
    world = a_cluster()
    world.health_checks_s = {TARGET_GROUP: seconds, "of-somebody-else": 600}
    answer = handle({"do": "explain"}, desk_of(world), SETTINGS, now=world.now)
    slow = answer["slow_health_checks"]
    assert [one["target_group"] for one in slow] == [TARGET_GROUP] * is_named
    assert all(f"--target-group-arn {TARGET_GROUP}" in one["command"] for one in slow)
