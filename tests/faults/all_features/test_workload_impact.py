"""Regrow measures what each incident does to workloads, and healing does not depend on that."""

import json
import re
from dataclasses import replace
from datetime import timedelta

import pytest

from functions.admin.cluster_health import State, health_of
from functions.domain.machine.sandboxes import PodEvent
from functions.domain.objects.resources import MODE_TAG
from functions.errors import ConfigurationError, RetryableError
from regrow.texts import history_text, machine_text, status_text
from tests.faults.helpers.driving import at
from tests.faults.helpers.services import NO_ROOM, Services, replica
from tests.model.builders import NOW, ONE, TWO, WORKERS, machine
from tests.model.world import NO_NODE, Crash
from tests.model.worlds import interrupt, kill, let_go

THREE = machine(3)
MINUTES = 60
OF_RECORDS = {
    "open_incidents", "begin_incident_records", "save_incident_news", "delete_incident_news",
    "save_open_incident", "save_finished_incident", "delete_open_incident", "finished_incident",
    "pods_with", "events_about",
}  # fmt: skip


@pytest.fixture
def shop():
    return a_shop()


def a_shop():
    services = Services()
    services.deploy("billing", ONE)
    services.deploy("web", ONE, TWO, THREE)
    services.run(10)
    return services


def dies(services, *machines):
    kill(services.world, *machines)
    services.tell(*machines)


def scaled_in(services, one=ONE):
    let_go(services.world, one)
    services.tell(one)


def interrupted(services, one=ONE):
    services.tell(one, notice=interrupt(services.world, one))


def replaced(services):
    services.ask("replace", machine=ONE)
    services.tell(ONE)


def drilled(services):
    services.ask("drill", machine=ONE)
    services.tell(ONE)


def impacts(services, one=ONE):
    history = services.ask("report", machine=one)["history"]
    (impact,) = (entry["impact"] for entry in history if "impact" in entry)
    return {one["workload"].removeprefix("shop/"): one for one in impact["workloads"]}


def short(services, **request):
    return {one["workload"]: one for one in services.ask("explain", **request)["short_workloads"]}


def pages(services):
    return [text for name, text in services.world.alerts if name.startswith("workload-down")]


@pytest.mark.parametrize(
    ("begin", "cause"),
    [
        (lambda shop: dies(shop, ONE), "terminated"),
        (scaled_in, "scale-in"),
        (interrupted, "spot-interruption"),
        (replaced, "replace-command"),
        (drilled, "drill"),
    ],
)
def test_an_incident_has_its_cause_and_the_seconds_that_a_witness_counts(shop, begin, cause):
    begin(shop)
    shop.run(6 * MINUTES)

    billing, web = impacts(shop)["billing"], impacts(shop)["web"]
    assert billing["down_s"] == billing["recovered_after_s"] == shop.down_s["billing"] >= 20
    assert (billing["ready_before"], billing["fewest_ready"], billing["is_exact"]) == (1, 0, True)
    assert (web["ready_before"], web["fewest_ready"], web["down_s"]) == (3, 2, 0)
    (total,) = shop.totals()["by_cause"]
    assert (total["cause"], total["incidents"], total["down_s"]) == (cause, 1, billing["down_s"])
    assert (shop.totals()["incomplete"], shop.world.open_records, pages(shop)) == (0, {}, [])


def test_status_explain_and_history_name_a_workload_that_has_no_ready_pod(shop):
    shop.full = {"billing", "web"}
    scaled_in(shop)
    shop.run(30)

    overview = shop.ask("explain")
    assert health_of(overview).state is State.IN_TROUBLE
    assert status_text.summary(overview) == "shop/billing has no Ready pod"
    assert [(one["ready"], one["ready_before"]) for one in short(shop).values()] == [(0, 1), (2, 3)]
    assert NO_ROOM in machine_text.explanation(shop.ask("explain", machine=ONE), installed=True)
    assert short(shop, machine=TWO) == {}
    text = history_text.history(shop.ask("report", machine=ONE)["history"], None)
    assert "in service and Ready; but shop/billing has no Ready pod" in text.splitlines()[-1]

    shop.full = {"web"}
    shop.run(30)
    overview = shop.ask("explain")
    assert health_of(overview).state is State.HEALTHY
    assert status_text.summary(overview) == "1 workload short of Ready pods"


def test_the_pager_opens_after_five_minutes_and_closes_by_itself(shop):
    shop.full = {"billing"}
    dies(shop, ONE)
    shop.run(5 * MINUTES - 5)
    assert pages(shop) == []

    shop.run(10 * MINUTES)
    (text,) = pages(shop)
    assert NO_ROOM in text
    assert shop.world.open_incidents == {"workload-down"}

    shop.full = set()
    shop.run(7 * MINUTES)
    assert shop.world.open_incidents == set()
    assert impacts(shop)["billing"]["down_s"] == shop.down_s["billing"]


def test_a_workload_that_was_broken_before_does_not_count(shop):
    shop.deploy("broken", ONE, ready=False, containers_ready=False, ready_since=None)
    shop.full = {"broken"}
    dies(shop, ONE)
    shop.run(7 * MINUTES)

    assert (short(shop), pages(shop)) == ({}, [])
    assert impacts(shop).keys() == {"billing", "web"}


def test_a_workload_that_is_scaled_to_zero_stops_being_short(shop):
    shop.full = {"billing"}
    dies(shop, ONE)
    shop.run(2 * MINUTES)
    shop.replicas["billing"] = 0
    assert short(shop)
    shop.run(1)
    assert not short(shop)
    shop.run(6 * MINUTES)

    billing = impacts(shop)["billing"]
    assert (billing["ending"], pages(shop), shop.world.open_records) == ("scaled-down", [], {})
    assert 0 <= shop.down_s["billing"] - billing["down_s"] <= 60


def test_a_workload_whose_controller_may_create_no_pod_stays_short(shop):
    del shop.replicas["billing"]
    dies(shop, ONE)
    now = shop.world.now
    shop.world.warnings["owner-of-billing"] = (PodEvent("FailedCreate", "quota", now, now),)
    shop.run(6 * MINUTES)

    assert short(shop)["shop/billing"]["reason"].endswith("cannot create a pod: quota")
    assert len(pages(shop)) == 1


def test_a_measure_and_its_page_end_after_a_day(shop):
    shop.full = {"billing"}
    dies(shop, ONE)
    shop.run(6 * MINUTES)
    shop.world.now += timedelta(days=1)
    shop.run(7 * MINUTES)

    assert (short(shop), shop.world.open_incidents, shop.world.open_records) == ({}, set(), {})
    assert impacts(shop)["billing"]["ending"] == "not-recovered"


def test_two_machines_that_hit_one_workload_count_each_second_once(shop):
    shop.deploy("pair", ONE, TWO)
    dies(shop, ONE)
    shop.run(5)
    scaled_in(shop, TWO)
    shop.run(5 * MINUTES)

    assert impacts(shop, ONE)["pair"]["down_s"] == impacts(shop, TWO)["pair"]["down_s"] == 15
    totals = shop.totals()
    pair = next(one for one in totals["by_workload"] if one["workload"] == "shop/pair")
    assert (pair["incidents"], pair["down_s"], shop.down_s["pair"]) == (2, 15, 15)
    by_cause = {one["cause"]: one["down_s"] for one in totals["by_cause"]}
    assert by_cause == {"terminated": 20, "scale-in": 15}
    assert totals["down_s"] == sum(day["down_s"] for day in totals["by_day"]) == 35


def test_a_pod_that_a_pdb_holds_is_not_lost(shop):
    shop.world.budgeted = {pod.name for pod in shop.pods_of("billing")}
    scaled_in(shop)
    shop.run(2 * MINUTES)
    assert impacts(shop).keys() == {"web"}

    shop.world.budgeted = set()
    shop.run(3 * MINUTES)
    assert impacts(shop)["billing"]["down_s"] == shop.down_s["billing"] == 20


def test_the_pods_of_a_silent_node_are_lost_since_kubernetes_says_so(shop):
    world, (pod,) = shop.world, shop.pods_of("billing")
    world.silent[ONE] = world.now
    shop.run(40)
    del world.pods[pod]
    world.pods[replace(pod, ready=False, ready_since=None, unready_since=world.now)] = ONE
    shop.run(100)
    assert short(shop)["shop/billing"]["reason"] == f"{pod.name} is not Ready on {ONE}"

    del world.silent[ONE], world.pods[pod]
    world.pods[replace(pod, ready_since=world.now)] = ONE
    shop.run(2 * MINUTES)
    assert impacts(shop)["billing"]["down_s"] == shop.down_s["billing"] == 100
    assert [one["cause"] for one in shop.totals()["by_cause"]] == ["silent-kubelet"]


@pytest.mark.parametrize("dies_later", [False, True])
def test_workloads_are_measured_while_a_circuit_breaker_stops_all_passes(shop, dies_later):
    world, (pod,) = shop.world, shop.pods_of("billing")
    world.silent = dict.fromkeys((ONE, TWO, THREE), world.now)
    shop.run(40)
    del world.pods[pod]
    world.pods[replace(pod, ready=False, ready_since=None, unready_since=world.now)] = ONE
    shop.run(200)
    assert (short(shop).keys(), shop.ask("report", machine=ONE)["history"]) == (
        {"shop/billing"},
        [],
    )

    world.silent.clear()
    if dies_later:
        dies(shop, ONE)
    else:
        del world.pods[pod]
        world.pods[replace(pod, ready_since=world.now)] = ONE
    shop.run(5 * MINUTES)
    totals = shop.totals()
    assert (totals["incidents"], totals["down_s"]) == (1, shop.down_s["billing"])
    assert (short(shop), world.open_records) == ({}, {})


def test_new_trouble_is_measured_after_an_incident_that_never_got_its_end(shop):
    entry = {"verdict": "unhealthy", "reason": "silent", "then": "refused: it is paused"}
    shop.world.history.append((ONE, {"at": shop.world.now.isoformat(), **entry}))
    shop.world.now += timedelta(days=10)
    dies(shop, ONE)
    shop.run(3 * MINUTES)

    assert impacts(shop)["billing"]["down_s"] == 20


@pytest.mark.parametrize(
    ("reason", "may_read", "ending"),
    [
        ("BackoffLimitExceeded", True, "job-failed"),
        ("BackoffLimitExceeded", False, "pod-lost"),
        ("Other", True, "pod-lost"),
    ],
)
def test_a_job_has_failed_if_its_event_says_so(shop, reason, may_read, ending):
    shop.deploy("backup", ONE, kind="Job")
    shop.world.may_read_events = may_read
    dies(shop, ONE)
    now = shop.world.now
    shop.world.warnings["owner-of-backup"] = (PodEvent(reason, "", now, now),)
    shop.run(12 * MINUTES)

    assert (impacts(shop)["backup"]["ending"], pages(shop)) == (ending, [])
    assert shop.totals()["failed_jobs"] == (ending == "job-failed")


def test_an_observed_group_is_measured_but_pages_nobody(shop):
    world, (pod,) = shop.world, shop.pods_of("billing")
    group = world.groups[WORKERS]
    world.groups[WORKERS] = replace(group, tags={**group.tags, MODE_TAG: "observe"})
    shop.full = {"billing"}
    dies(shop, ONE)
    shop.run(5)
    # The cloud controller deletes the Node, and its pods go with it.
    world.pods = {one: where for one, where in world.pods.items() if where != ONE}
    del world.nodes[ONE]
    shop.run(7 * MINUTES)

    assert (short(shop).keys(), pages(shop)) == ({"shop/billing"}, [])
    (total,) = shop.totals()["by_cause"]
    assert (total["only_observed"], total["with_outage"]) == (True, 1)
    assert pod not in world.pods


def test_the_history_says_when_a_drain_without_a_hook_was_done(shop):
    interrupted(shop)
    shop.run(5 * MINUTES)

    text = history_text.history(shop.ask("report", machine=ONE)["history"], None)
    assert text.count("drained within ") == 1
    assert re.search("drained within [0-2] s", text)


def test_a_history_of_the_release_is_listed_and_the_totals_say_what_they_lack(shop):
    dies(shop, ONE)
    shop.run(3 * MINUTES)
    world = shop.world
    for _, entry in world.history:
        entry.pop("cause_code", None), entry.pop("lost_pods", None)
    world.finished_records.clear()
    world.now += timedelta(days=20)
    world.records_since = world.now - timedelta(days=1)

    totals = shop.totals()
    assert [(one["cause"], one["incidents"]) for one in totals["by_cause"]] == [("unknown", 1)]
    assert (totals["incomplete"], totals["complete_since"]) == (1, world.records_since.isoformat())


def test_a_record_outlives_the_history_of_its_machine(shop):
    dies(shop, ONE)
    shop.run(3 * MINUTES)
    shop.world.history.clear()
    shop.world.now += timedelta(days=80)

    assert (shop.totals(90)["down_s"], shop.totals(30)["incidents"]) == (20, 0)


def test_a_quiet_sweep_makes_one_call_for_the_records(shop):
    shop.world.calls.clear()
    shop.drive.sweep()

    assert [one.method for one in shop.world.calls if one.method in OF_RECORDS] == [
        "open_incidents"
    ]


@pytest.mark.parametrize("error", [RetryableError("timed out"), ConfigurationError("denied")])
def test_healing_is_the_same_if_every_call_for_the_records_fails(shop, error):
    def refuse(call):
        if call.method in OF_RECORDS:
            raise error

    hindered = a_shop()
    hindered.world.before = refuse
    for services in (shop, hindered):
        dies(services, ONE)
        scaled_in(services, TWO)
        services.run(3 * MINUTES)

    assert hindered.world.effects == shop.world.effects
    assert hindered.world.history == shop.world.history
    assert hindered.ask("explain")["short_workloads"] is None


def test_a_bug_in_the_measurement_is_logged_and_does_not_fail_the_sweep(shop):
    def break_it(call):
        if call.method == "open_incidents":
            raise KeyError("a bug")

    shop.world.before = break_it
    shop.drive.sweep()

    what, fields = shop.world.told[-1]
    assert (what, "a bug" in fields["reason"]) == ("incident_check_crashed", True)


def test_a_slow_api_server_does_not_keep_the_sweep_running(shop):
    def dawdle(call):
        if call.method == "pods_with":
            shop.world.now += timedelta(seconds=4)

    for number in range(20):
        shop.deploy(f"app{number}", ONE)
    dies(shop, ONE)
    shop.run(30)
    shop.world.before, began = dawdle, shop.world.now
    shop.drive.sweep()
    assert shop.world.now - began == timedelta(seconds=8)

    shop.world.before = lambda _: None
    shop.run(2 * MINUTES)
    assert {one["ending"] for one in impacts(shop).values()} == {"recovered"}


@pytest.mark.slow
@pytest.mark.parametrize("moment", ["before", "after"])
@pytest.mark.parametrize("error", [Crash(), RetryableError("timed out")])
def test_a_fault_at_any_call_of_a_sweep_loses_no_second_and_counts_none_twice(moment, error):
    def play(interfere=None):
        services = a_shop()
        if interfere:
            setattr(services.world, moment, interfere)
        dies(services, ONE)
        services.run(3 * MINUTES)
        return services

    calls = play().world.calls
    numbers = [one.number for one in calls if one.method in OF_RECORDS]
    assert len(numbers) > 8
    for number in numbers[2:]:
        services = play(at(number, error))
        setattr(services.world, moment, lambda _: None)
        # After a crash, the model's controllers also wait until the message comes again.
        down_s = (services.pods_of("billing")[0].ready_since - NOW).total_seconds() - 10
        assert (services.totals()["incidents"], services.totals()["down_s"]) == (1, down_s), number
        assert not services.world.open_records


def test_a_dead_machine_pages_during_a_pause_even_if_its_node_is_deleted_at_once(shop):
    shop.ask("pause", minutes=60, reason="a test")
    shop.full = {"billing"}
    dies(shop, ONE)
    shop.run(5)
    shop.world.pods = {one: where for one, where in shop.world.pods.items() if where != ONE}
    del shop.world.nodes[ONE]
    shop.run(6 * MINUTES)

    assert (len(pages(shop)), shop.totals()["down_s"]) == (1, 5 + 6 * MINUTES)


@pytest.mark.parametrize("is_dead", [False, True])
def test_a_lasting_refusal_does_not_grow_the_history_that_each_sweep_reads(shop, is_dead):
    shop.ask("pause", minutes=60, reason="a test")
    if is_dead:
        dies(shop, ONE)
    else:
        shop.world.silent[ONE] = shop.world.now
    shop.run(4 * MINUTES)
    before = list(shop.world.history)
    shop.run(4 * MINUTES)

    assert "is paused" in before[-1][1]["then"]
    assert shop.world.history == before


def test_a_pod_that_a_finalizer_keeps_is_not_recorded_by_each_pass(shop):
    world, (pod,) = shop.world, shop.pods_of("billing")
    kept = replace(pod, is_terminating=True, deleted_at=world.now)

    def keep(_):
        if not any(one.uid == pod.uid for one in world.pods):
            world.pods[kept] = ONE

    def recorded():
        lost = (one for _, entry in world.history for one in entry.get("lost_pods", ()))
        return sum(one["uid"] == pod.uid for one in lost)

    world.before = keep
    world.attachments["volume"] = ONE
    dies(shop, ONE)
    shop.run(20)
    before = recorded()
    shop.run(20)

    print(
        [[s["step"] for s in e["steps"]] + [e["then"]] for _, e in world.history][:12],
        len(world.history),
    )
    assert recorded() == before > 0


def test_a_placeholder_pod_that_gives_way_is_no_outage(shop):
    shop.deploy("spare", ONE, priority=-1)
    shop.full = {"spare", "billing"}
    scaled_in(shop)
    shop.run(MINUTES)

    assert short(shop).keys() == {"shop/billing"}


def test_a_night_without_workers_is_no_outage_and_its_end_pages_nobody(shop):
    world = shop.world
    for one in (ONE, TWO, THREE):
        scaled_in(shop, one)
    shop.run(7 * MINUTES)
    assert health_of(shop.ask("explain")).is_settled

    world.now += timedelta(hours=8)
    shop.start_s = 90
    world.groups[WORKERS] = replace(world.groups[WORKERS], desired=3)
    shop.run(4 * MINUTES)
    assert (pages(shop), impacts(shop)["billing"]["ending"]) == ([], "scaled-down")
    assert shop.totals()["down_s"] <= 2 * MINUTES


def test_a_wait_for_the_cluster_ends_when_a_workload_needs_a_person(shop):
    shop.full = {"billing"}
    dies(shop, ONE)
    shop.run(4 * MINUTES)
    assert not health_of(shop.ask("explain")).is_settled

    shop.run(2 * MINUTES)
    health = health_of(shop.ask("explain"))
    assert (health.is_settled, health.state) == (True, State.IN_TROUBLE)


@pytest.mark.parametrize("is_slow", [False, True])
def test_the_pager_stays_open_while_the_sweep_cannot_measure(shop, is_slow):
    def hinder(call):
        if is_slow and call.method == "pending_alerts":
            shop.world.now += timedelta(seconds=21)
        elif call.method == "open_incidents":
            raise RetryableError("timed out")

    shop.full = {"billing"}
    dies(shop, ONE)
    shop.run(7 * MINUTES)
    shop.world.before = hinder
    shop.run(8 * MINUTES)

    assert shop.world.open_incidents == {"workload-down"}


def test_a_workload_pages_if_its_operator_needs_minutes_to_create_a_pod_that_fits_nowhere(shop):
    shop.deploy("pg", ONE, kind="Cluster")
    dies(shop, ONE)
    shop.run(5 * MINUTES)
    assert shop.ask("explain")["workloads_unread"] is None
    shop.world.pods[replica("pg", 99, shop.world, "Cluster")] = NO_NODE
    shop.run(2 * MINUTES)

    assert len(pages(shop)) == 1
    assert impacts(shop)["pg"]["down_s"] == 7 * MINUTES


def test_the_totals_have_an_outage_whose_machine_was_replaced_before_their_period(shop):
    shop.full = {"billing"}
    dies(shop, ONE)
    shop.run(3 * MINUTES)
    shop.world.now += timedelta(hours=3)
    totals = shop.totals(days=1 / 24)
    assert (totals["incidents"], totals["down_s"]) == (1, 3600)

    shop.full = set()
    shop.run(2 * MINUTES)
    shop.world.now += timedelta(hours=2)
    assert shop.totals(days=1 / 24)["incidents"] == 0


def test_an_owner_that_kubernetes_cannot_search_for_is_not_measured(shop):
    (pod,) = shop.pods_of("billing")
    shop.world.pods[replace(pod, owner="a,b")] = shop.world.pods.pop(pod)
    dies(shop, ONE)
    shop.run(2 * MINUTES)

    assert impacts(shop).keys() == {"web"}


@pytest.mark.parametrize("letter", ["x", '"'])
def test_the_pods_of_the_fullest_node_fit_into_an_item_of_the_table(shop, letter):
    (pod,) = shop.pods_of("billing")
    keys = ("name", "instance", "component")
    labels = ("app", "k8s-app", "job-name", *(f"app.kubernetes.io/{key}" for key in keys))
    large = replace(pod, namespace="n" * 63, labels=dict.fromkeys(labels, "v" * 63), ready=False)
    for number in range(500):
        shop.world.pods[replace(large, uid=f"{number:36}", controller_name=letter * 470)] = ONE
    dies(shop, ONE)
    shop.drive.step()

    ((_, entry),) = shop.world.history
    assert entry["lost_pods"]
    assert len(json.dumps(entry)) < 400_000
