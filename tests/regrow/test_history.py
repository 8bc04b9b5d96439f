"""`regrow history` and its page tell the cause, the steps and the result of each incident.

The histories come from the real passes in the fake world.
"""

from __future__ import annotations

import json
import re
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest

from functions.admin.commands import handle
from functions.admin.history import MOST_HISTORIES
from functions.domain.machine.assess import VerdictKind
from functions.domain.machine.facts import InstanceRecord
from functions.domain.objects.resources import Role
from functions.domain.policy.policy import Mode
from functions.domain.policy.repair_policy import RepairAction
from functions.errors import RetryableError
from regrow.texts.case_page import case_page
from regrow.texts.history_text import history
from regrow.texts.page import render
from tests.faults.helpers.driving import run_for
from tests.integration.functions.answering import answer_json
from tests.model.builders import NOW, ONE, SETTINGS, THREE, TWO, WORKERS, machine
from tests.model.fakes import desk_of
from tests.model.worlds import (
    a_cluster,
    interrupt,
    kill,
    launch,
    leave_group,
    let_go,
    listed_as,
    schedule,
)
from tests.regrow.installed import invoked, run, serve

NEW, CONTROL_PLANE = machine(0x50), machine(0xC2)
REMOVAL = ["Removing the machine from the cluster", "Waiting until its group is complete"]
JOIN = ["Booting with its join token", "Getting its certificates and a Ready Node"]


def pass_minutes(world, minutes):
    run_for(world, timedelta(minutes=minutes))


def settled_cluster():
    world = a_cluster(3, control_planes=3)
    pass_minutes(world, 1)
    return world


def death(world, one=ONE):
    kill(world, one)
    pass_minutes(world, 1)
    leave_group(world, one)
    pass_minutes(world, 2)
    return one


def blocked_drain(world):
    world.budgeted.add("web-1-0")
    let_go(world, ONE)
    run_for(world, timedelta(seconds=96))
    return ONE


def drain(world):
    blocked_drain(world)
    world.budgeted.clear()
    pass_minutes(world, 2)
    return ONE


def spot(world):
    interrupt(world, ONE)
    pass_minutes(world, 4)
    return ONE


def maintenance(world):
    schedule(world, THREE, world.now + timedelta(minutes=3))
    pass_minutes(world, 2)
    schedule(world, THREE, world.now, "[Completed] ")
    pass_minutes(world, 5)
    return THREE


def repair(world):
    world.silent[TWO] = world.now
    world.mended_by[TWO] = RepairAction.REBOOT
    pass_minutes(world, 20)
    return TWO


def join(world):
    launch(world, NEW)
    pass_minutes(world, 2)
    return NEW


def failed_join(world):
    world.stuck.add(NEW)
    world.consoles[NEW] = "cloud-init starts\r\nkubeadm: \x1b[31mno such file\r\n"
    launch(world, NEW)
    pass_minutes(world, 12)
    return NEW


def leaving_control_plane(world):
    listed_as(world, CONTROL_PLANE, "Terminating:Wait")
    pass_minutes(world, 3)
    return CONTROL_PLANE


def ask(world, **request):
    return handle(request, desk_of(world), SETTINGS, now=world.now)


def shown(functions, world, *arguments):
    request = {"machine": arguments[0]} if arguments else {"incidents": True}
    functions.answers[:] = [answer_json(ask(world, do="report", **request))]
    result = run("history", *arguments)
    assert result.exit_code == 0, result.output
    return result.stdout.splitlines()


@pytest.mark.parametrize(
    ("story", "phases", "result"),
    [
        (death, REMOVAL, "removed; drill-worker is complete"),
        (drain, ["Draining the Node", "Shutting down", *REMOVAL], "removed; drill-worker is"),
        (spot, ["Draining the Node, then waiting", *REMOVAL], "removed; drill-worker is complete"),
        (maintenance, ["Draining the Node, then waiting"], "back in service"),
        (
            repair,
            ["Unhealthy, before any repair", "Waiting for the result of the restart", "Rebooting"],
            "healthy again after a restart and a reboot",
        ),
        (join, JOIN, "joined"),
        (failed_join, [*JOIN[:1], "Given up"], "its launch was given up"),
        (
            leaving_control_plane,
            ["Draining the Node", "Leaving etcd", "Shutting down", *REMOVAL],
            "removed; drill-control-plane is complete",
        ),
    ],
)
def test_the_bars_cover_each_kind_of_incident_and_the_page_ends_with_its_result(
    story, phases, result
):
    world = settled_cluster()
    page = case_page(ask(world, do="report", machine=story(world)))
    assert [phase.name for phase in page.phases] == phases
    ends = [phase.end_s for phase in page.phases]
    assert [phase.start_s for phase in page.phases] == [0, *ends[:-1]]
    assert ends[-1] is not None
    assert ends[-1] >= max(event.at_s for event in page.events)
    assert result in render(page).partition("<h2>Result</h2>")[2]


def test_the_bar_of_a_drain_is_as_long_as_the_drain():
    world = settled_cluster()
    draining = case_page(ask(world, do="report", machine=drain(world))).phases[0]
    assert draining.name == "Draining the Node"
    assert draining.end_s == pytest.approx(96, abs=15)


def test_the_page_of_a_blocked_drain_ends_with_its_budget():
    world = settled_cluster()
    page = case_page(ask(world, do="report", machine=blocked_drain(world)))
    assert [(phase.name, phase.end_s) for phase in page.phases] == [("Draining the Node", None)]
    assert page.result.startswith("Not ended")
    assert "the budget allows none" in page.result


def entry(minute, verdict, *steps):
    at = (NOW + timedelta(minutes=minute)).isoformat()
    done = [{"step": step, "at": at, "reason": "KernelDeadlock"} for step in steps]
    return {"at": at, "verdict": verdict, "reason": "KernelDeadlock", "steps": done, "then": ""}


def page_of(*entries):
    return case_page({"machine": ONE, "cluster": "prod", "history": entries})


def test_a_reboot_after_a_drain_has_its_bars_with_and_without_the_last_verdict():
    steps = ("RecordUnhealthy", "Cordon", "Evict", "RebootInstance", "RemoveMarks")
    entries = [entry(minute, "unhealthy", step) for minute, step in enumerate(steps)]
    page = page_of(*entries)
    assert [(phase.name, phase.end_s) for phase in page.phases[1:]] == [
        ("Draining the Node", 180),
        ("Rebooting", 240),
    ]
    assert page.result == "Done after 4 min: uncordoned after a reboot."
    recovered = page_of(*entries, entry(5, "healthy", "RecordUnhealthy"))
    assert recovered.result == "Done after 5 min: healthy again after a reboot."


@pytest.mark.parametrize("verdict", [kind.value for kind in VerdictKind])
@pytest.mark.parametrize("step", ["MarkPods", "Cordon", "OpenCase"])
def test_each_verdict_has_a_page_also_for_a_silent_host_whose_pods_were_marked(verdict, step):
    page = page_of(entry(0, verdict, "MarkPods"), entry(1, verdict, step))
    assert page.summary.startswith(f"{verdict.capitalize()}: KernelDeadlock")
    assert page.phases[0].start_s == 0


def test_a_join_without_a_recorded_end_is_not_the_beginning_of_a_later_drain():
    page = page_of(entry(0, "joining", "ApproveCertificates"), entry(5000, "leaving", "Cordon"))
    assert [(phase.name, phase.start_s) for phase in page.phases] == [("Draining the Node", 0)]


def test_the_history_of_a_machine_has_one_short_line_for_each_step(functions):
    world = settled_cluster()
    lines = shown(functions, world, death(world))
    assert lines[0] == f"{ONE}, 2026-11-21 (UTC)"
    assert lines[1:3] == [
        "12:01:00  dead: EC2: terminated",
        "12:01:00  taint the Node out of service",
    ]
    assert re.fullmatch(r"\S+  done after \d+ s: removed; drill-worker is complete: .*", lines[-1])
    assert max(map(len, lines)) <= 100


def test_a_join_shows_no_wait_that_the_step_before_it_has_ended(functions):
    world = settled_cluster()
    text = "\n".join(shown(functions, world, join(world)))
    assert "issue a join token" in text
    assert "it has no token" not in text
    assert not re.search("approve its certificates\n.*has not asked", text)


def test_a_failed_launch_shows_the_end_of_its_boot_log(functions):
    world = settled_cluster()
    lines = [line.strip() for line in shown(functions, world, failed_join(world))]
    assert r"kubeadm: \x1b[31mno such file" in lines
    assert lines[-1].endswith("its launch was given up")
    (row, *_) = (row for row in shown(functions, world) if row.startswith("2026") and NEW in row)
    assert re.search("has not asked for its certificate.*its launch was given up", row)


def test_an_observation_says_what_regrow_would_have_done(functions):
    world = settled_cluster()
    kill(world, ONE)
    observing = replace(SETTINGS, policy=replace(SETTINGS.policy, mode=Mode.OBSERVE))
    run_for(world, timedelta(minutes=2), settings=observing)
    assert "Regrow only observes. It would taint" in shown(functions, world, ONE)[-1]
    page = case_page(ask(world, do="report", machine=ONE))
    assert (page.phases, page.result[:21]) == ((), "Regrow only observes.")


def test_entries_of_the_first_release_and_of_unknown_shapes_are_shown():
    items = json.loads((Path(__file__).parents[1] / "released/8a6e7b9/stored.json").read_text())
    entries = [
        {"at": item["sk"]["S"], **json.loads(item["entry"]["S"])}
        for item in items["items"]
        if "entry" in item
    ]
    at = entries[0]["at"]
    entries += [{"at": at, "brakes": {"web": "3 are silent"}}, {"at": at}, entry(0, "new", "New")]
    text = history(entries, None)
    for said in ("delete the Node", "give up its launch", "web: 3 are silent", "new: Kernel"):
        assert said in text
    for count in range(1, len(entries) + 1):
        assert render(page_of(*entries[:count]))


def test_the_list_has_cause_duration_and_result_newest_first(functions):
    world = settled_cluster()
    for story in (repair, maintenance, death):
        story(world)
    rows = [re.split(r"\s{2,}", row) for row in shown(functions, world) if row.startswith("2026")]
    assert [(row[1], row[4][:22], row[5]) for row in rows] == [
        (
            ONE,
            "EC2: terminated",
            "removed; drill-worker is complete: 3 machines in service and Ready",
        ),
        (THREE, "EC2 has scheduled syst", "back in service"),
        (TWO, "its kubelet last renew", "healthy again after a restart and a reboot"),
    ]
    assert rows[2][3] == "4 min"


def test_a_drain_is_listed_as_not_ended_until_its_machine_is_archived(functions):
    world = settled_cluster()
    blocked_drain(world)
    (row,) = (row for row in shown(functions, world) if ONE in row)
    assert row.endswith("Auto Scaling: Terminating:Wait  not ended")
    desk_of(world).table.archive_instance(ONE, at=world.now)
    (row,) = (row for row in shown(functions, world) if ONE in row)
    assert row.endswith("1 min 36 s  Auto Scaling: Terminating:Wait  ended")


def test_hundreds_of_ended_machines_take_a_bounded_number_of_calls(functions):
    world = settled_cluster()
    repair(world)
    for one in map(machine, range(1000, 1500)):
        world.ended[one] = InstanceRecord(one, WORKERS, Role.WORKER, one, "uid", NOW)
    world.calls.clear()
    ask(world, do="report")
    assert len(world.calls) < 10
    lines = shown(functions, world)
    assert len(world.calls) < MOST_HISTORIES + 20
    assert any(TWO in row and "healthy again" in row for row in lines)
    assert sum(row.endswith("ended") for row in lines) == 500
    assert "This list may lack incidents" in lines[-1]


def test_the_list_says_if_histories_could_not_be_read(functions):
    world = settled_cluster()
    death(world)

    def throttled(call):
        if call.method == "history":
            raise RetryableError("DynamoDB: throttled")

    world.before = throttled
    lines = shown(functions, world)
    assert any(ONE in row for row in lines)
    assert "This list may lack incidents" in lines[-1]


@pytest.mark.parametrize("options", [(), ("--wait",)])
def test_an_id_that_nothing_knows_is_an_error(functions, options):
    world = a_cluster()
    answers = (ask(world, do=verb, machine=NEW) for verb in ("report", "explain"))
    functions.answers[:] = map(answer_json, answers)
    result = run("history", NEW, *options)
    assert result.exit_code == 1
    assert f"Neither EC2 nor Regrow knows a machine {NEW}" in result.output


def test_the_table_alone_shows_that_a_recorded_machine_has_no_history(functions):
    serve(functions, settled_cluster())
    result = run("history", ONE)
    assert (result.exit_code, result.output) == (0, f"Regrow has done nothing about {ONE}.\n")
    assert invoked(functions) == ["regrow-prod-read"]


@pytest.mark.parametrize("ec2_answers", [True, False])
def test_a_machine_without_a_history_is_no_error(functions, ec2_answers):
    world = a_cluster()

    def no_answer(call):
        if call.service == "ec2" and not ec2_answers:
            raise RetryableError("EC2 does not answer")

    world.before = no_answer
    answers = (ask(world, do=verb, machine=ONE) for verb in ("report", "explain"))
    functions.answers[:] = map(answer_json, answers)
    result = run("history", ONE)
    assert (result.exit_code, result.output) == (0, f"Regrow has done nothing about {ONE}.\n")
