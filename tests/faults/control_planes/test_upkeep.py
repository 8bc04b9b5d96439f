"""Regrow renews certificates and frees space in etcd, on one control plane at a time."""

from dataclasses import replace

import pytest

from functions.admin.cluster_health import health_of
from functions.control_planes.upkeep.rules import renewal_due_at
from functions.domain.etcd.upkeep import YEAR, Certificate, Report
from functions.errors import ConfigurationError, RetryableError
from regrow.texts import certificates_text
from tests.faults.helpers.control_planes import DAY, expiring
from tests.faults.helpers.driving import at
from tests.faults.helpers.operator_actions import (
    alerts_in_status,
    change_group,
    come_back_after,
    command,
)
from tests.faults.helpers.protected import HEAL, Protected, installed
from tests.faults.helpers.restores import (
    ASK,
    FIRST,
    MINUTE,
    SECOND,
    SNAPSHOT,
    THIRD,
    Cluster,
    settings_with,
)
from tests.model.builders import NOW
from tests.model.world import Crash

RENEW = "renew-certificates"


def tasks(cluster):
    kinds = (RENEW, "compact", "defragment", "disarm")
    return [effect for effect in cluster.world.effects if effect[0] in kinds]


def status_lines(cluster):
    return "\n".join(certificates_text.in_status(command(cluster, do="explain")))


@pytest.mark.parametrize(
    ("size", "days", "order"), [(3, 123, []), (3, 121, [SECOND, THIRD, FIRST]), (1, 121, [FIRST])]
)
def test_certificates_are_renewed_four_months_early_and_the_leader_comes_last(size, days, order):
    cluster = expiring(Cluster.of(size, SNAPSHOT), days)
    cluster.run(6 * MINUTE)
    assert cluster.done(RENEW) == order
    assert cluster.alerts == []
    assert "to be renewed by Regrow from" in status_lines(cluster)
    cluster.assert_untouched()


@pytest.mark.parametrize(
    ("days", "order"), [(98, [SECOND, THIRD, FIRST]), (96, [FIRST, SECOND, THIRD])]
)
def test_the_leader_does_not_wait_for_certificates_that_end_much_later(days, order):
    cluster = expiring(Cluster.of(3, ASK), 100)
    cluster.world.upkeep.issued_at[FIRST] -= (100 - days) * DAY
    cluster.run(6 * MINUTE)
    assert cluster.done(RENEW) == order


def test_a_failing_machine_with_the_earliest_end_does_not_hold_up_the_others():
    cluster = expiring(Cluster.of(3, ASK), 100)
    cluster.world.upkeep.issued_at[FIRST] -= 30 * DAY
    cluster.world.upkeep.failing[FIRST] = 9
    cluster.run(6 * MINUTE)
    assert cluster.done(RENEW) == [FIRST, SECOND, THIRD]
    assert cluster.alerts == ["upkeep-failed"]


def test_no_second_machine_begins_while_a_slow_one_still_looks_healthy():
    cluster = expiring(Cluster.of(3, ASK), 100)
    cluster.world.upkeep.takes = 5 * MINUTE
    cluster.run(4 * MINUTE)
    assert cluster.done(RENEW) == [SECOND]
    upkeep = command(cluster, do="explain")["upkeep"]
    assert (upkeep["working"], upkeep["problem"], upkeep["waits_for"]) == (
        f"{SECOND} works on {RENEW}",
        None,
        None,
    )
    cluster.run(4 * MINUTE)
    assert cluster.done(RENEW) == [SECOND, THIRD]


def test_a_task_that_takes_an_hour_causes_an_alert():
    cluster = expiring(Cluster.of(3, ASK), 100)
    cluster.world.upkeep.takes = DAY
    cluster.run(4 * MINUTE)
    assert cluster.alerts == []
    come_back_after(cluster, 60 * MINUTE)
    assert f"{SECOND} works on {RENEW} for an hour" in cluster.text_of("upkeep-failed")


def pause_one(cluster):
    command(cluster, do="pause", of=THIRD, minutes=600, reason="a look at its disk")
    return lambda: command(cluster, do="resume", of=THIRD)


def observe(cluster):
    change_group(cluster, tags={"regrow:mode": "observe"})
    return lambda: change_group(cluster, tags={"regrow:mode": "heal"})


def stop_a_member(cluster):
    disk = cluster.world.disks.of[THIRD]
    disk.runs_etcd = False
    return lambda: setattr(disk, "runs_etcd", True)


def break_a_scheduler(cluster):
    cluster.world.never_ready.add((THIRD, "kube-scheduler"))
    return cluster.world.never_ready.clear


def switch_off(cluster):
    cluster.drive.settings = settings_with("ask", REGROW_RENEW_CERTIFICATES="no")
    return lambda: setattr(cluster.drive, "settings", ASK)


@pytest.mark.parametrize(
    ("hinder", "words"),
    [
        (pause_one, "a look at its disk"),
        (observe, "only while it heals"),
        (stop_a_member, "do not answer"),
        (break_a_scheduler, "kube-scheduler not Ready"),
        (switch_off, "may not renew"),
    ],
)
def test_a_renewal_that_must_wait_says_why_and_begins_afterwards(hinder, words):
    cluster = expiring(Cluster.of(3, ASK), 59)
    lift = hinder(cluster)
    cluster.run(2.5 * MINUTE)
    assert tasks(cluster) == []
    assert words in cluster.text_of("certificates-expire")
    assert "certificates-expire" in alerts_in_status(cluster)
    lift()
    cluster.run(MINUTE)
    come_back_after(cluster, 70 * MINUTE)
    cluster.run(4 * MINUTE)
    assert len(tasks(cluster)) == 3, cluster.world.upkeep.stored.waits_for
    assert "certificates-expire" not in alerts_in_status(cluster)


def test_a_machine_that_fails_is_tried_daily_and_does_not_hold_the_others():
    cluster = expiring(Cluster.of(3, ASK), 100)
    cluster.world.upkeep.failing[SECOND] = 1
    cluster.run(15 * MINUTE)
    assert cluster.done(RENEW) == [SECOND, THIRD, FIRST]
    assert "No space left" in cluster.text_of("upkeep-failed")
    assert alerts_in_status(cluster) == ["upkeep-failed"]
    come_back_after(cluster, DAY)
    assert cluster.done(RENEW)[3:] == [SECOND]
    assert alerts_in_status(cluster) == []


@pytest.mark.slow
@pytest.mark.parametrize("fault", [Crash(), RetryableError("no answer")])
@pytest.mark.parametrize("side", ["before", "after"])
def test_a_fault_at_any_call_of_the_upkeep_renews_each_machine_once(side, fault):
    whole = expiring(Cluster.of(3, ASK), 100)
    begin = len(whole.world.calls)
    whole.run_until(lambda: len(tasks(whole)) == 1)
    numbers = [call.number for call in whole.world.calls[begin:] if "upkeep" in call.method]
    assert numbers
    for number in numbers:
        cluster = expiring(Cluster.of(3, ASK), 100)
        setattr(cluster.world, side, at(number, fault))
        cluster.run(16 * MINUTE)
        assert cluster.done(RENEW) == [SECOND, THIRD, FIRST], number
        cluster.assert_untouched()


def test_a_missing_document_causes_an_alert_after_an_hour():
    def refuse(call):
        if (call.service, call.method) == ("commands", "upkeep"):
            raise ConfigurationError("InvalidDocument")

    cluster = expiring(Cluster.of(1, ASK), 300)
    cluster.world.before = refuse
    cluster.run(3 * MINUTE)
    assert cluster.alerts == []
    come_back_after(cluster, 60 * MINUTE)
    assert "regrow deploy" in cluster.text_of("upkeep-failed")


@pytest.mark.parametrize(("days", "warned"), [(61, False), (59, True)])
def test_a_protected_cluster_is_only_warned_while_its_owner_forbids_renewals(days, warned):
    cluster = Protected.at(HEAL)
    cluster.drive.settings = installed("heal", REGROW_RENEW_CERTIFICATES="no")
    expiring(cluster, days)
    cluster.world.upkeep.fill(cluster.world, size=0.9, data=0.1)
    cluster.run(3 * MINUTE)
    assert alerts_in_status(cluster) == ["certificates-expire"] * warned
    assert "to be renewed by you" in status_lines(cluster)
    assert health_of(command(cluster, do="explain")).is_settled
    assert tasks(cluster) == []
    cluster.drive.settings = installed(
        "heal", REGROW_RENEW_CERTIFICATES="yes", REGROW_DEFRAGMENT="yes"
    )
    come_back_after(cluster, 70 * MINUTE)
    cluster.run(4 * MINUTE)
    assert [task for task, _ in tasks(cluster)] == ["defragment"] * 3 + [RENEW] * 3


@pytest.mark.parametrize(("has_ca_keys", "renewals"), [(True, 3), (False, 0)])
def test_a_protected_cluster_is_renewed_by_default_unless_its_ca_is_external(has_ca_keys, renewals):
    cluster = Protected.at(HEAL)
    cluster.world.upkeep.has_ca_keys = has_ca_keys
    expiring(cluster, 59).run(6 * MINUTE)
    assert [task for task, _ in tasks(cluster)] == [RENEW] * renewals
    if not has_ca_keys:
        assert "external CA" in cluster.text_of("certificates-expire")


@pytest.mark.parametrize(("size", "days"), [(1, 30), (2, 30), (3, 121)])
def test_fewer_than_three_protected_control_planes_are_renewed_only_in_the_last_days(size, days):
    certificate = Certificate("apiserver.crt", NOW - YEAR, NOW)
    report = Report(certificate, has_ca_keys=True)
    assert (NOW - renewal_due_at(report, size, HEAL.policy)).days == days
    asked = installed("heal", REGROW_RENEW_CERTIFICATES="yes").policy
    assert (NOW - renewal_due_at(report, size, asked)).days == 121


def test_expired_certificates_are_named_and_cause_no_restore():
    cluster = expiring(Cluster.of(3, settings_with("snapshot", REGROW_RENEW_CERTIFICATES="no")), 1)
    cluster.run(2 * MINUTE)
    come_back_after(cluster, DAY)
    cluster.run(6 * MINUTE)
    assert "regrow certificates --recover" in cluster.text_of("certificates-expire")
    assert "regrow certificates --recover" in cluster.text_of("etcd-quorum-lost")
    assert "regrow certificates --recover" in status_lines(cluster)
    cluster.assert_untouched()


def filled(planes, **shares):
    cluster = Cluster.of(planes, ASK)
    cluster.world.upkeep.fill(cluster.world, **shares)
    cluster.world.upkeep.stored = None
    return cluster


@pytest.mark.parametrize(
    ("planes", "size", "data", "order"),
    [
        (3, 0.71, 0.35, [SECOND, THIRD, FIRST]),
        (3, 0.69, 0.10, []),
        (3, 0.71, 0.36, []),
        (1, 0.95, 0.10, []),
    ],
)
def test_a_large_file_that_is_mostly_free_is_defragmented(planes, size, data, order):
    cluster = filled(planes, size=size, data=data)
    cluster.run(4 * MINUTE)
    assert tasks(cluster) == [("defragment", one) for one in order]
    assert cluster.alerts == cluster.world.violations == []


@pytest.mark.parametrize("planes", [1, 3])
def test_nospace_is_cleared_only_after_the_user_has_deleted_objects(planes):
    cluster = filled(planes, size=1, data=0.95)
    cluster.run(5 * MINUTE)
    assert {task for task, _ in tasks(cluster)} == {"compact"}
    assert "etcd-unhealthy" in cluster.alerts
    assert "you must delete objects" in status_lines(cluster)
    cluster.world.upkeep.fill(cluster.world, size=1, data=0.3, history=0.65)
    cluster.world.effects.clear()
    cluster.run(6 * MINUTE)
    assert [task for task, _ in tasks(cluster)] == ["compact", *["defragment"] * planes, "disarm"]
    assert alerts_in_status(cluster) == cluster.world.violations == []


@pytest.mark.parametrize(("alarms", "acts"), [(("NOSPACE",), True), (("CORRUPT",), False)])
def test_a_corrupt_member_stops_all_work_on_a_full_etcd(alarms, acts):
    cluster = filled(3, size=1, data=0.1)
    etcd = cluster.world.etcd
    etcd[max(etcd)] = replace(etcd[max(etcd)], alarms=alarms)
    cluster.run(3 * MINUTE)
    assert bool(tasks(cluster)) is acts


def test_the_sweep_finds_a_full_etcd_because_no_kubelet_can_report():
    cluster = Cluster.of(3, ASK)
    world = cluster.world
    world.upkeep.fill(world, size=1, data=0.1)
    world.silent = dict.fromkeys(world.instances, world.now)
    cluster.run(6 * MINUTE)
    assert cluster.done("disarm")
    cluster.assert_untouched()
