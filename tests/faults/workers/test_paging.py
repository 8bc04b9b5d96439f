"""One problem opens one incident, which closes only when Regrow has seen that it is over."""

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.machine.facts import Pause
from functions.domain.machine.pause_settings import UPGRADE_PAUSE_REASON
from functions.errors import ConfigurationError
from tests.faults.helpers.driving import Drive, run_for
from tests.model.builders import CLUSTER, NOW, ONE, SETTINGS, THREE, TWO, machine
from tests.model.worlds import a_cluster, interrupt, kill

MINUTE = timedelta(minutes=1)


def blocked():
    world = a_cluster(3, volumes=False)
    world.silent |= dict.fromkeys((ONE, TWO, THREE), world.now)
    return world


def mend(world):
    world.mends_at |= dict.fromkeys((ONE, TWO, THREE), world.now)


def failing(*methods):
    def fail(call):
        if call.method in methods:
            raise ConfigurationError("denied")

    return fail


@pytest.mark.parametrize("fault", [kill, interrupt])
def test_a_worker_that_heals_pages_nobody(fault):
    world = a_cluster(3, volumes=False)
    fault(world, ONE)
    run_for(world, 10 * MINUTE)
    assert (ONE in world.nodes, world.incidents) == (False, [])


def test_a_problem_that_returns_pages_again_although_its_mail_is_not_repeated():
    world = blocked()
    run_for(world, 4 * MINUTE)
    mend(world)
    run_for(world, 8 * MINUTE)
    assert (world.incidents, world.open_incidents) == (["repair-paused"], set())
    world.mends_at.clear()
    world.silent |= dict.fromkeys((ONE, TWO, THREE), world.now)
    run_for(world, 4 * MINUTE)
    assert world.incidents == ["repair-paused"] * 2
    assert [name for name, _ in world.alerts] == ["repair-paused"]


def test_the_time_in_which_regrow_does_not_run_closes_no_incident():
    world = blocked()
    run_for(world, 4 * MINUTE)
    mend(world)
    world.now += 30 * MINUTE
    run_for(world, 3 * MINUTE)
    assert world.open_incidents == {"repair-paused"}
    run_for(world, 6 * MINUTE)
    assert world.open_incidents == set()


def test_a_failed_page_stops_no_alert_and_both_messages_are_sent_again():
    world = blocked()
    usual, world.before = world.before, failing("page")
    run_for(world, 4 * MINUTE)
    assert ([name for name, _ in world.alerts], world.incidents) == (["repair-paused"], [])
    world.before = failing("resolve")
    run_for(world, 2 * MINUTE)
    mend(world)
    run_for(world, 8 * MINUTE)
    assert world.open_incidents == {"repair-paused"}
    world.before = usual
    run_for(world, 2 * MINUTE)
    assert world.open_incidents == set()


def test_the_circuit_breaker_of_one_group_pages_only_if_it_lasts():
    world = a_cluster(6, volumes=False)
    world.silent |= dict.fromkeys((ONE, TWO), world.now)
    run_for(world, 8 * MINUTE)
    assert ([name for name, _ in world.alerts], world.incidents) == (["repair-paused"], [])
    run_for(world, 6 * MINUTE)
    assert world.incidents == ["repair-paused"]


@pytest.mark.parametrize("hindrance", ["a pause", "a failing read"])
def test_a_volume_that_no_pass_can_see_keeps_its_incident_open(hindrance):
    world = a_cluster(3)
    kill(world, ONE)
    usual = world.before, world.after
    world.after = lambda _: world.attachments.update({"csi-stuck": ONE})
    run_for(world, 8 * MINUTE)
    if hindrance == "a pause":
        world.pauses[CLUSTER] = Pause(CLUSTER, world.now + 8 * MINUTE, "an incident")
    else:
        world.before = failing("attachments_of")
    run_for(world, 8 * MINUTE)
    assert world.open_incidents == {"volumes-attached"}
    world.before, world.after = usual
    world.attachments.clear()
    run_for(world, 8 * MINUTE)
    assert (world.incidents, world.open_incidents) == (["volumes-attached"], set())


@pytest.mark.slow
def test_joins_that_keep_failing_are_one_incident():
    world = a_cluster(3, volumes=False)
    world.stuck |= set(map(machine, range(0x100, 0x200)))
    kill(world, ONE)
    run_for(world, 115 * MINUTE)
    assert world.incidents == ["joins-fail"]


def test_a_circuit_breaker_that_shrinks_to_one_group_is_the_same_incident():
    world, workers = a_cluster(6, volumes=False), list(map(machine, range(1, 7)))
    world.silent |= dict.fromkeys(workers, world.now)
    run_for(world, 4 * MINUTE)
    world.mends_at |= dict.fromkeys(workers[2:], world.now)
    run_for(world, 14 * MINUTE)
    assert (world.incidents, world.open_incidents) == (["repair-paused"], {"repair-paused"})


def test_no_incident_closes_while_the_leases_cannot_be_read():
    world = blocked()
    run_for(world, 4 * MINUTE)
    world.before = failing("lease_renewals")
    run_for(world, 10 * MINUTE)
    assert "repair-paused" in world.open_incidents


def test_a_gap_in_the_sweeps_that_hides_a_rare_check_closes_no_incident():
    world = a_cluster(2)
    world.pauses[CLUSTER] = Pause(CLUSTER, world.now - MINUTE, UPGRADE_PAUSE_REASON)
    run_for(world, 2 * MINUTE)
    world.now = NOW + 62 * MINUTE
    run_for(world, 6 * MINUTE)
    assert world.open_incidents == {"upgrade-unfinished"}


def test_an_alert_that_cannot_be_sent_keeps_no_incident_open():
    world = a_cluster(3, volumes=False)
    world.before = failing("send", "lease_renewals")
    run_for(world, 3 * MINUTE)
    world.before = failing("send")
    run_for(world, 8 * MINUTE)
    assert (world.incidents, world.open_incidents) == (["cluster-unreadable"], set())


def test_a_problem_pages_again_after_a_close_that_failed_halfway():
    def fail_after_resolve(_):
        if world.calls[-2].method == "resolve" and not world.open_incidents:
            raise ConfigurationError("denied")

    world = blocked()
    run_for(world, 4 * MINUTE)
    mend(world)
    world.before, drive = fail_after_resolve, Drive(world, SETTINGS, next_sweep=world.now)
    while world.open_incidents:
        drive.step()
    world.mends_at.clear()
    world.silent |= dict.fromkeys((ONE, TWO, THREE), world.now - 2 * MINUTE)
    drive.run(3 * MINUTE)
    assert world.open_incidents == {"repair-paused"}


def test_the_sweep_repeats_a_failed_page_about_an_event_that_is_seen_only_once():
    world = a_cluster(3, volumes=False)
    run_for(world, 2 * MINUTE)
    node = world.nodes[ONE]
    kill(world, ONE)
    run_for(world, 20 * MINUTE)
    usual, world.before = world.before, failing("page")
    world.nodes[ONE] = replace(node, uid="forged", created_at=world.now)
    run_for(world, 2 * MINUTE)
    assert world.incidents == []
    world.before = usual
    run_for(world, 10 * MINUTE)
    assert world.open_incidents == {"certificate-in-use"}


@pytest.mark.parametrize("has_ended", [True, False])
def test_an_incident_closes_with_its_cause_although_the_table_was_lost(has_ended):
    world = blocked()
    run_for(world, 4 * MINUTE)
    if has_ended:
        mend(world)
        run_for(world, 2 * MINUTE)
    world.said.clear()
    run_for(world, 20 * MINUTE)
    assert ("repair-paused" in world.open_incidents) is not has_ended


@pytest.mark.parametrize(("minutes", "pages"), [(4, []), (7, ["no-ready-worker"])])
def test_a_cluster_without_a_ready_worker_pages_after_five_minutes(minutes, pages):
    world = a_cluster(1, volumes=False)
    world.sold_out = True
    kill(world, ONE)
    run_for(world, minutes * MINUTE)
    assert world.incidents == pages
