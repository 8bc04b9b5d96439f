"""While the cause of an alert lasts, `regrow status` shows it. Afterwards it does not."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import timedelta

import pytest

from functions.admin.cluster_health import health_of
from functions.admin.commands import handle
from functions.domain.alerts.urgency import incident_of
from functions.domain.disruption.outdated import Launch, Launches
from functions.domain.objects.requests import ALL_CONTROL_PLANES, ReconcileRequest
from functions.domain.objects.resources import PAUSE_ANNOTATION, Condition, Pod, TemplateVersion
from functions.domain.policy.drain_policy import Obstacle
from functions.domain.policy.repair_policy import (
    REPAIR_SILENT_TAG,
    RepairAction,
    RepairAttempt,
    RepairRecord,
)
from functions.errors import ConfigurationError
from functions.renewal.requests import request_renewal
from regrow.texts import machine_text, status_text
from regrow.texts.output import show
from tests.faults.helpers.driving import Drive
from tests.faults.helpers.services import replica
from tests.faults.helpers.unhealthy_workers import flap, not_ready
from tests.model.builders import (
    NOW,
    ONE,
    SETTINGS,
    TWO,
    WORKERS,
    machine,
    pause,
    profile,
)
from tests.model.etcds import etcd_member
from tests.model.fakes import desk_of, outside_of
from tests.model.fakes.alerts import ALERT_NAMES
from tests.model.world import NO_NODE
from tests.model.worlds import a_cluster, kill, launch, let_go, listed_as, schedule
from tests.regrow.local_volumes import local_volume
from tests.regrow.outdating import outdate

MINUTE = timedelta(minutes=1)
FIRST, SECOND, THIRD = (machine(number) for number in (0xC1, 0xC2, 0xC3))
NEW = machine(0x50)

PAST_EVENTS = {
    "certificate-in-use",
    "cleanup-finished",
    "cleanup-started",
    "drain-cancelled",
    "drain-started",
    "drain-stopped",
    "drain-timed-out",
    "launch-failed",
    "launches-shifted",
    "local-volume-lost",
    "not-replaced",
    "pod-pinned",
    "volume-snapshots-expire",
    "worker-kept",
    # These last, but must not change the exit code of the status. test_rehearsals.py reads it.
    "image-old",
    "part-missing",
    "rehearsal-failed",
    "rehearsal-overdue",
    "restore-obstacle",
    "rebooting",
    "replacing",
    # Regrow tries a restart once, and goes on with the next repair step.
    "restart-denied",
    # These two last, but need a setting. test_broken_control_plane.py in tests/faults shows them.
    "control-plane-broken",
    "control-plane-broken-again",
    # test_pod_marks.py and test_large_clusters.py cause these four, and read the status.
    "probe-blocked",
    "marks-refused",
    "marks-stopped",
    "sweep-slow",
    "restore-cancelled",
    "restore-failed",
    "restore-finished",
    # These last, but need a setting too. tests/faults/restores/test_restore_alerts.py shows them.
    "authorities-not-saved",
    "restore-planned",
    "restore-refused",
    "restore-stuck",
    # These last too. The tests in tests/faults that cause them also read the status.
    "authorities-expire",
    "certificates-expire",
    "upkeep-failed",
    "control-plane-ends",
    "refresh-suspended",
    "renewal-stuck",
    "frequent-snapshots-stopped",
    "snapshot-overdue",
    "upgrade-unfinished",
    "zone-call-failed",
    "zone-group-larger",
    "zone-impaired",
    "zone-majority",
    "zone-return-stalled",
    "zone-shifted",
    "zone-standby-unknown",
}


@dataclass(frozen=True)
class Scenario:
    """`cause` changes the world, and returns what ends the cause.

    `words` must stand in the status. By default, they are the alert's subject.
    """

    cause: Callable[..., Callable[[], object]]
    machine: str
    words: str | None = None
    exit_code: int = 1
    control_planes: int = 1


def run(world, minutes):
    Drive(world, SETTINGS, next_sweep=world.now, checks_leases=bool(world.unreachable)).run(
        minutes * MINUTE
    )


def denied(method, prepare=lambda _: None):
    def cause(world):
        def deny(call):
            if call.method == method:
                raise ConfigurationError(f"{method} is denied")

        prepare(world)
        usual, world.before = world.before, deny
        return lambda: setattr(world, "before", usual)

    return cause


def entry(field, key, value):
    """Return a cause that sets one entry of the world. `value` gets the present entry."""

    def cause(world):
        entries = getattr(world, field)
        before = entries.get(key)
        entries[key] = value(before)
        return lambda: entries.pop(key) if before is None else entries.update({key: before})

    return cause


def after(prepare, cause):
    def both(world):
        prepare(world)
        return cause(world)

    return both


def conditions(*reported):
    return entry("nodes", ONE, lambda node: replace(node, conditions=reported))


def silent_members(*names):
    def cause(world):
        before = dict(world.etcd)
        for id_, member in before.items():
            world.etcd[id_] = replace(member, responds=member.name not in names)
        return lambda: world.etcd.update(before)

    return cause


def without_etcd_member(world):
    (member,) = (member for member in world.etcd.values() if member.name == SECOND)
    del world.etcd[member.id]
    return lambda: world.etcd.update({member.id: member})


def shut_off(world):
    world.shut_off.add(SECOND)
    return world.shut_off.clear


def silent_kubelets(*machines):
    def cause(world):
        world.silent |= dict.fromkeys(machines, world.now)
        return world.silent.clear

    return cause


def flaps(world):
    usual, world.before = world.before, lambda _: flap(world, ONE, not_ready)
    node = world.nodes[ONE]

    def end():
        world.before, world.nodes[ONE] = usual, node

    return end


def probes_blocked(world):
    world.unreachable |= set(world.instances)
    without_repair(world)


def volume_stays(world):
    kill(world, ONE)
    usual, world.after = world.after, lambda _: world.attachments.update({"csi-stuck": ONE})
    return lambda: setattr(world, "after", usual)


def launches_fail(world):
    world.mute |= {machine(number) for number in range(0x100, 0x120)}
    kill(world, ONE)

    def mend():
        world.mute.clear()
        world.groups[WORKERS] = replace(world.groups[WORKERS], suspended_processes=frozenset())

    return mend


def retained(world):
    listed_as(world, ONE, "Terminating:Retained")
    return lambda: listed_as(world, ONE, "InService")


def long_drain(world):
    world.budgeted.add("web-1-0")
    let_go(world, ONE)


def cancelled_drain(world):
    schedule(world, ONE, NOW + 30 * MINUTE)
    run(world, 2)
    schedule(world, ONE, NOW + 30 * MINUTE, "[Canceled] ")


def reboot_without_a_place(world):
    pod = Pod("db", "db-0", "db-0", False, owner="db", ready=True, requests={"cpu": 3000})
    world.pods[pod] = ONE
    schedule(world, ONE, NOW + 30 * MINUTE)
    return lambda: world.pods.pop(pod)


def replacement_without_a_successor(world):
    pod = Pod("db", "db-0", "db-0", False, owner="db", ready=True, requests={"cpu": 3000})
    world.pods[pod], world.sold_out = ONE, True
    attempt = RepairAttempt(RepairAction.REPLACE, NOW)
    world.repair_records[ONE] = RepairRecord(ONE, WORKERS, NOW, attempts=(attempt,))
    listed_as(world, ONE, "Terminating:Wait")
    return lambda: world.pods.pop(pod)


def no_capacity(world):
    usual = world.groups[WORKERS]
    world.groups[WORKERS] = replace(usual, suspended_processes=frozenset({"Launch"}))
    for number in range(1, 4):
        kill(world, machine(number))

    def mend():
        world.groups[WORKERS] = replace(world.groups[WORKERS], suspended_processes=frozenset())

    return mend


def only_replica_finds_no_room(world):
    world.pods[replace(replica("billing", 0, world), ready=True)] = ONE
    dies(world)
    run(world, 0.1)
    world.pods = {pod: on for pod, on in world.pods.items() if pod.namespace != "shop"}
    successor = replica("billing", 1, world)
    world.pods[successor] = "a Node that starts no pod"

    def starts():
        del world.pods[successor]
        world.pods[replace(successor, ready=True, ready_since=world.now)] = TWO

    return starts


def without_repair(world):
    world.groups[WORKERS] = replace(world.groups[WORKERS], tags={REPAIR_SILENT_TAG: "none"})


def dies(world):
    kill(world, ONE)


def launched(world):
    launch(world, NEW)


def renewal_of_a_wrong_image(world):
    old, new = (TemplateVersion("lt-1", "workers", number) for number in "12")
    members = tuple(replace(one, template=old) for one in world.groups[WORKERS].members)
    world.groups[WORKERS] = replace(world.groups[WORKERS], members=members)
    world.launches[WORKERS] = Launches((Launch(new, "ami-2"),))
    world.image_tags["ami-2"] = {}
    request_renewal([WORKERS], outside_of(world), now=world.now)
    rolled_back = Launches((Launch(old, world.instances[ONE].image),))
    return lambda: world.launches.update({WORKERS: rolled_back})


def renewal_of_local_volumes(world):
    outdate(world, WORKERS)
    members = world.groups[WORKERS].members
    world.volumes += [local_volume(world.nodes[one.id].name, f"db/{one.id}") for one in members]
    request_renewal([WORKERS], outside_of(world), now=world.now)
    return lambda: world.launches.pop(WORKERS)


def volume_of_a_lost_node(world):
    pod = Pod("db", "db-0", "", False, claims=("db/data-0",), created_at=world.now)
    world.pods[pod] = NO_NODE
    world.volumes.append(local_volume("gone"))
    return lambda: world.pods.pop(pod)


OTHER_MACHINE = f"aws:///us-east-1a/{machine(0x700)}"
SCENARIOS = {
    "action-postponed": Scenario(
        after(dies, entry("pauses", ONE, lambda _: pause(ONE))), ONE, "is paused until"
    ),
    "agents-silent": Scenario(
        conditions(
            Condition("Ready", "True", heartbeat_at=NOW),
            Condition("DiskAlmostFull", "False", heartbeat_at=NOW - 20 * MINUTE),
        ),
        ONE,
    ),
    "api-server-unreachable": Scenario(shut_off, SECOND, control_planes=3),
    "approve-failed": Scenario(denied("approve", launched), NEW),
    "conflicting-data": Scenario(
        entry("nodes", ONE, lambda node: replace(node, provider_id=OTHER_MACHINE)), ONE, "undecided"
    ),
    "deregister-failed": Scenario(denied("deregister", long_drain), ONE),
    "drain-blocked": Scenario(
        after(long_drain, entry("unevictable", "web-1-0", lambda _: ("no", Obstacle.ADMISSION))),
        ONE,
    ),
    "etcd-change-blocked": Scenario(
        after(lambda world: listed_as(world, FIRST, "Terminating:Wait"), silent_members(THIRD)),
        FIRST,
        control_planes=3,
    ),
    "etcd-member-missing": Scenario(without_etcd_member, SECOND, control_planes=3),
    "etcd-quorum-lost": Scenario(silent_members(SECOND, THIRD), FIRST, control_planes=3),
    "etcd-status-unknown": Scenario(denied("etcd"), FIRST, "etcd is denied", exit_code=3),
    "etcd-unhealthy": Scenario(silent_members(THIRD), THIRD, control_planes=3),
    "group-setup": Scenario(entry("hooks", WORKERS, lambda _: ()), ONE),
    "heartbeat-failed": Scenario(denied("heartbeat", long_drain), ONE),
    "invalid-pause": Scenario(
        entry("nodes", ONE, lambda node: replace(node, annotations={PAUSE_ANNOTATION: "soon"})), ONE
    ),
    "join-refused": Scenario(after(launched, entry("refused", NEW, lambda _: "old image")), NEW),
    "keeps-failing": Scenario(denied("fence", dies), ONE),
    "profile-not-allowed": Scenario(
        after(launched, entry("instances", NEW, lambda one: replace(one, profile=profile("ci")))),
        NEW,
    ),
    "launches-suspended": Scenario(launches_fail, TWO),
    "maintenance-events-unreadable": Scenario(denied("all_scheduled_events"), ONE),
    "node-condition": Scenario(conditions(Condition("KernelDeadlock", "True", since=NOW)), ONE),
    "node-flapping": Scenario(flaps, ONE),
    "node-leases-unreadable": Scenario(denied("lease_renewals"), ONE),
    "register-failed": Scenario(denied("register", cancelled_drain), ONE),
    "renewal-failed": Scenario(renewal_of_a_wrong_image, ONE),
    "renewal-refused": Scenario(renewal_of_local_volumes, ONE),
    "repair-exhausted": Scenario(
        after(without_repair, silent_kubelets(ONE)), ONE, "Regrow does not repair it"
    ),
    "leases-unchecked": Scenario(denied("enqueue_when_due", probes_blocked), ONE),
    "probe-unanswered": Scenario(
        after(probes_blocked, silent_kubelets(ONE)), ONE, "TCP port 10250"
    ),
    "no-place": Scenario(reboot_without_a_place, ONE, "needs 3 CPUs"),
    "no-ready-worker": Scenario(no_capacity, FIRST),
    "no-successor": Scenario(replacement_without_a_successor, ONE),
    "repair-paused": Scenario(silent_kubelets(*map(machine, range(1, 4))), ONE),
    "snapshot-failed": Scenario(
        denied("start_snapshot", lambda world: world.snapshots.clear()), FIRST
    ),
    "stuck": Scenario(retained, ONE),
    "sweep-stopped": Scenario(denied("cases"), ONE, "cases is denied", exit_code=3),
    "tags-lost": Scenario(entry("groups", WORKERS, lambda group: replace(group, cluster="")), ONE),
    "volume-stranded": Scenario(volume_of_a_lost_node, ONE),
    "volume-unreachable": Scenario(entry("without_volumes", ONE, lambda _: NOW), ONE),
    "volumes-attached": Scenario(volume_stays, ONE),
    "workload-down": Scenario(only_replica_finds_no_room, ONE),
}


def explained(world, **request):
    return handle({"do": "explain", **request}, desk_of(world), SETTINGS, now=world.now)


def names(answer):
    return {alert["alert"] for alert in answer["alerts"]}


def subjects_sent(world, name):
    sent = zip(world.alerts, world.alerts_in_words, strict=True)
    return [subject for (alert, _), (subject, _) in sent if alert.split()[0] == name]


def printed(capsys, text):
    show(None, text, "text")
    return capsys.readouterr().out


# The fake of SNS refuses an alert without an entry in alerts.toml.
@pytest.mark.parametrize("name", sorted(ALERT_NAMES - PAST_EVENTS))
def test_status_and_explain_show_an_alert_while_its_cause_lasts(name, capsys):
    assert name in SCENARIOS, "add a scenario, or list the alert as a past event"
    scenario = SCENARIOS[name]
    world = a_cluster(3, volumes=False, control_planes=scenario.control_planes)
    assert health_of(explained(world)).is_settled
    end_cause = scenario.cause(world)
    while not subjects_sent(world, name):
        assert world.now < NOW + 45 * MINUTE, f"only these were sent: {world.alerts}"
        run(world, 1)

    for minutes in (0, 1, 1):
        run(world, minutes)
        overview = explained(world)
        assert name in names(overview)
        assert health_of(overview).state == scenario.exit_code
        # Only the operator can end these, so `status --wait` does not wait for that.
        assert health_of(overview).is_settled == (name in ("renewal-refused", "workload-down"))
    words = scenario.words or subjects_sent(world, name)[0]
    assert words in printed(capsys, status_text.status(overview, region="here", installed=True))
    report = explained(world, machine=scenario.machine)
    assert name in names(report)
    assert words in machine_text.explanation(report, installed=True)

    end_cause()
    # Regrow tries a snapshot every half hour. Only a longer calm ends the flapping.
    deadline = world.now + {"snapshot-failed": 35, "node-flapping": 12}.get(name, 6) * MINUTE
    while name in names(explained(world)):
        assert world.now < deadline, "the cause has ended"
        run(world, 1)


def test_a_failing_call_leaves_the_status_as_soon_as_its_machine_is_cleaned_up():
    world = a_cluster(3, volumes=False)
    end_cause = denied("fence", dies)(world)
    run(world, 7)
    assert "keeps-failing" in names(explained(world))
    end_cause()
    run(world, 2)
    assert any(until > world.now for _, until in world.active_alerts.values())
    assert health_of(explained(world)).is_settled


def test_a_failing_step_for_no_single_machine_is_shown():
    world = a_cluster(2, volumes=False, control_planes=3)
    orphan = etcd_member(0x99, name="of-nobody")
    world.etcd[orphan.id] = orphan
    denied("remove_member")(world)
    for _ in range(7):
        world.passes.append(ReconcileRequest(ALL_CONTROL_PLANES, "an event"))
        run(world, 1)
    assert subjects_sent(world, "keeps-failing")
    assert "keeps-failing" in names(explained(world))


def test_an_alert_about_one_machine_is_not_shown_for_another():
    world = a_cluster(3, volumes=False)
    conditions(Condition("KernelDeadlock", "True", since=NOW - 6 * MINUTE))(world)
    assert names(explained(world, machine=ONE)) == {"node-condition"}
    assert names(explained(world, machine=TWO)) == set()


@pytest.mark.slow
@pytest.mark.parametrize("name", sorted(filter(incident_of, SCENARIOS)))
def test_an_urgent_alert_keeps_one_incident_open_until_its_cause_has_ended(name):
    scenario, incident = SCENARIOS[name], incident_of(name)
    assert incident
    assert incident.over_after
    world = a_cluster(3, volumes=False, control_planes=scenario.control_planes)
    end_cause = scenario.cause(world)
    while not (subjects_sent(world, name) and world.incidents):
        assert world.now < NOW + 45 * MINUTE
        run(world, 1)
    end = world.now + incident.over_after + 3 * MINUTE
    while world.now < end and name in names(explained(world)):
        assert incident.name in world.open_incidents
        run(world, 2)
    assert world.incidents == [incident.name]
    end_cause()
    run(world, incident.over_after // MINUTE + 8)
    assert (world.incidents, world.open_incidents) == ([incident.name], set())
