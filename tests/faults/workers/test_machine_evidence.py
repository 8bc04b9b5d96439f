"""Regrow saves why a machine has failed, and no repair depends on that."""

import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import timedelta
from threading import Event

import pytest

from functions.domain.machine.machine_evidence import Occasion
from functions.domain.objects.requests import ReconcileRequest
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.decision import decide
from functions.reconcile.steps.evidence import EvidenceSaver
from functions.reconcile.steps.joining import _boot_log
from functions.settings import AlertLevel
from tests.faults.helpers.driving import Drive, one_pass
from tests.faults.helpers.unhealthy_workers import MINUTE, Faulty, cut_off, not_ready, started
from tests.model.builders import ONE, SETTINGS
from tests.model.fakes import outside_of
from tests.model.worlds import a_cluster, kill, let_go, listed_as

WITH_JOURNALS = replace(SETTINGS, saves_journals=True)
PANIC = "[  812.3] Kernel panic - not syncing: Fatal exception <!channel>"
READS = ("console_output", "node_events", "save_journals", "save_evidence")


def called(world):
    return [call.method for call in world.calls]


def text_of(world, alert):
    return next(text for name, text in world.alerts if name.startswith(alert))


@pytest.mark.parametrize("settings", [SETTINGS, WITH_JOURNALS])
def test_evidence_comes_before_the_reboot_and_the_replacement(settings):
    faulty = Faulty(reboot_helps=False)
    faulty.settings, world = settings, faulty.world
    world.journal_causes[ONE] = "gpu-xid"
    faulty.run(15)
    assert [one.occasion for _, one in world.evidence] == [Occasion.REBOOT, Occasion.REPLACEMENT]
    assert called(world).index("save_evidence") < called(world).index("reboot")
    assert "NvidiaXID79Error" in world.evidence[0][1].parts["conditions"][0]
    assert ("save_journals" in called(world)) == settings.saves_journals
    for alert in ("rebooting", "replacing"):
        assert ("a GPU's Xid error" in text_of(world, alert)) == settings.saves_journals
        assert f"regrow history {ONE} --evidence" in text_of(world, alert)


def test_a_dead_host_is_not_asked_and_the_alert_has_none_of_its_text():
    world, drive = started(tags={})
    drive.settings = WITH_JOURNALS
    world.consoles[ONE] = f"booting\n{PANIC}\n"
    cut_off(world, ONE)
    world.impaired[ONE] = world.now
    drive.run(5 * MINUTE)
    assert "save_journals" not in called(world)
    assert world.evidence[0][1].parts["console"] == ("booting", PANIC)
    assert "a kernel panic" in text_of(world, "replacing")
    assert "channel" not in text_of(world, "replacing")


@pytest.mark.parametrize("method", READS)
@pytest.mark.parametrize("error", [RetryableError("slow"), ConfigurationError("no"), KeyError("x")])
def test_a_failure_of_the_evidence_stops_no_repair(method, error):
    def fail(call):
        if call.method == method:
            raise error

    undisturbed, faulty = Faulty(), Faulty()
    faulty.settings, faulty.world.before = WITH_JOURNALS, fail
    assert faulty.run(10) == undisturbed.run(10)
    assert (faulty.seconds, faulty.alerts) == (undisturbed.seconds, ["rebooting"])
    assert method in called(faulty.world)


@pytest.mark.parametrize("method", READS)
def test_a_call_that_hangs_is_left_behind(method):
    world, released = Faulty().world, Event()
    ports = replace(outside_of(world), thread_pool=ThreadPoolExecutor)
    facts = decide(ReconcileRequest(ONE, "a sweep"), ports, SETTINGS, now=world.now).facts
    settings = replace(WITH_JOURNALS, evidence_wait=timedelta(seconds=0.3))

    def hang(call):
        if call.method == method:
            released.wait(60)

    world.before = hang
    began_s = time.monotonic()
    EvidenceSaver(Occasion.REBOOT, facts, ports, settings, at=world.now).finish()
    released.set()
    assert time.monotonic() - began_s < 30
    assert method in called(world)


def test_after_a_death_the_pods_go_first_and_their_names_are_kept():
    world = a_cluster()
    settings = replace(WITH_JOURNALS, alert_level=AlertLevel.OUTCOME)
    pods = sorted(f"{pod.namespace}/{pod.name}" for pod, on in world.pods.items() if on == ONE)
    world.consoles[ONE] = PANIC
    kill(world, ONE)
    world.instances[ONE] = replace(world.instances[ONE], state_reason="Server.InternalError")
    Drive(world, settings, next_sweep=world.now).run(10 * MINUTE)
    ((_, saved),) = world.evidence
    assert (saved.parts["pods"], saved.parts["state_reason"]) == (
        tuple(pods),
        ("Server.InternalError",),
    )
    assert called(world).index("delete_pod") < called(world).index("console_output")
    assert "a kernel panic" in text_of(world, "cleanup-finished")


def test_no_console_is_read_while_the_deletion_of_a_pod_fails():
    def refuse_once(call):
        if call.method == "delete_pod" and called(world).count("delete_pod") == 1:
            raise RetryableError("too many requests")

    world = a_cluster()
    world.before = refuse_once
    kill(world, ONE)
    Drive(world, SETTINGS, next_sweep=world.now).run(MINUTE)
    assert "delete_pod" not in called(world)[called(world).index("console_output") :]


def test_a_failed_launch_keeps_its_console_without_secrets():
    world = a_cluster()
    world.consoles[ONE] = "joining with abcdef.0123456789abcdef"
    assert _boot_log(ONE, outside_of(world)) == "joining with [removed]"


def test_a_death_has_evidence_although_another_program_has_deleted_the_node():
    world = a_cluster()
    drive = Drive(world, SETTINGS, next_sweep=world.now)
    drive.run(MINUTE)
    kill(world, ONE)
    del world.nodes[ONE]
    drive.run(5 * MINUTE)
    assert [(one, saved.occasion) for one, saved in world.evidence] == [(ONE, Occasion.DEATH)]


@pytest.mark.parametrize("is_ready", [True, False])
def test_a_machine_that_its_group_ends_has_evidence_only_if_it_was_not_ready(is_ready):
    world = a_cluster()
    not_ready(world, ONE, not is_ready, world.now - MINUTE)
    let_go(world, ONE)
    Drive(world, SETTINGS, next_sweep=world.now).run(10 * MINUTE)
    assert (ONE in world.nodes, bool(world.evidence)) == (False, not is_ready)


def test_in_a_burst_of_deaths_only_the_first_consoles_are_read():
    world = a_cluster(40)
    dead = [member.id for member in world.group_of(ONE).members][:30]
    kill(world, *dead)
    for one in dead:
        listed_as(world, one, "InService")
        one_pass(world, ReconcileRequest(one, "an event"))
    assert (len(world.evidence), called(world).count("console_output")) == (30, 11)
