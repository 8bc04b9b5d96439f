"""A manual invocation does what the operator asks, or says why it refuses.

A drill never adds a second failure to an existing one.
"""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from functions.admin import commands
from functions.admin.commands import handle, handle_reading
from functions.domain.machine.facts import Pause
from functions.domain.objects.resources import MODE_TAG, PAUSE_ANNOTATION, PAUSE_TAG, InstanceState
from functions.domain.policy.policy import Mode
from functions.errors import PermanentError, RefusedError, RetryableError
from tests.faults.helpers.driving import run_for
from tests.model.builders import CLUSTER, NOW, ONE, SETTINGS, TWO, WORKERS, case, machine, pause
from tests.model.fakes import desk_of
from tests.model.world import World
from tests.model.worlds import CONTROL_PLANE, a_cluster, kill, leave_group

EVENTS = Path(__file__).parents[3] / "events"


def ask(world: World, request: object) -> dict[str, Any]:
    said = handle(request, desk_of(world), SETTINGS, now=NOW)
    # Convert the answer to JSON and back, as Lambda does.
    return dict(json.loads(json.dumps(said)))


def opt_out(world: World, kind: str, name: Any) -> None:
    text = (NOW + timedelta(hours=1)).isoformat()
    match kind:
        case "groups":
            world.groups[name] = replace(world.groups[name], tags={PAUSE_TAG: text})
        case "instances":
            there = world.instances[name]
            world.instances[name] = replace(there, tags=there.tags | {PAUSE_TAG: text})
        case _:
            world.nodes[name] = replace(world.nodes[name], annotations={PAUSE_ANNOTATION: text})


def test_a_drill_terminates_one_worker_and_names_it() -> None:
    world = a_cluster()
    said = ask(world, {"do": "drill"})
    assert said == {
        "did": "drill",
        "group": WORKERS,
        "machine": ONE,
        "how": "terminated with no shutdown of its operating system",
    }
    assert world.effects == [("terminate", ONE)]


def test_a_dry_run_gives_the_same_answer_but_changes_nothing() -> None:
    world = a_cluster()
    said = ask(world, {"do": "drill", "dry_run": True})
    assert (said["would"], said["machine"], world.effects) == ("drill", ONE, [])


def test_a_drill_terminates_the_worker_that_the_request_names() -> None:
    assert ask(a_cluster(), {"do": "drill", "machine": TWO})["machine"] == TWO


@pytest.mark.parametrize(
    "request_", [{"do": "drill"}, {"do": "drill", "dry_run": True}, {"do": "drill", "machine": ONE}]
)
@pytest.mark.parametrize(
    ("trouble", "says"),
    [
        (lambda world: world.cases.update({TWO: case(TWO)}), f"Regrow has an open case for {TWO}"),
        (lambda world: kill(world, TWO), "1 of 2 machines of drill-worker are in service"),
        (
            lambda world: world.nodes.update({TWO: replace(world.nodes[TWO], ready=False)}),
            f"{TWO} of drill-worker is in service, but its Node is not Ready",
        ),
        (
            lambda world: world.nodes.update(
                {CONTROL_PLANE: replace(world.nodes[CONTROL_PLANE], unschedulable=True)}
            ),
            "is in service, but its Node is not Ready",
        ),
        (lambda world: world.groups.pop(WORKERS), "no group that is tagged as its workers"),
        (lambda world: world.pauses.update({CLUSTER: pause()}), f"{CLUSTER} is paused until"),
        (
            lambda world: world.pauses.update({WORKERS: pause(WORKERS)}),
            f"{WORKERS} is paused until",
        ),
        (lambda world: world.pauses.update({ONE: pause(ONE)}), f"{ONE} is paused until"),
        (
            lambda world: opt_out(world, "groups", WORKERS),
            f"{WORKERS} is paused by its tag regrow:pause-until until",
        ),
        (
            lambda world: opt_out(world, "instances", ONE),
            f"{ONE} is paused by its tag regrow:pause-until until",
        ),
        (
            lambda world: opt_out(world, "nodes", ONE),
            f"{ONE} is paused by its annotation regrow.dev/pause-until",
        ),
    ],
)
def test_a_drill_is_refused_if_the_cluster_is_incomplete_or_not_healed_by_regrow(
    request_: object, trouble: Any, says: str
) -> None:
    world = a_cluster()
    trouble(world)
    with pytest.raises(RefusedError, match=says):
        ask(world, request_)
    assert world.effects == []


@pytest.mark.parametrize("request_", [{"do": "drill"}, {"do": "drill", "machine": ONE}])
def test_a_drill_is_refused_if_no_second_worker_can_take_the_pods(request_: object) -> None:
    world = a_cluster(workers=1)
    with pytest.raises(RefusedError, match="no second worker"):
        ask(world, request_)
    assert world.effects == []


def mode(name):
    return replace(SETTINGS, policy=replace(SETTINGS.policy, mode=name))


def test_a_drill_chooses_a_group_that_regrow_heals():
    world = a_cluster(workers=3)
    healed = replace(world.groups[WORKERS], name="web", tags={MODE_TAG: "heal"})
    members = healed.members
    world.groups[WORKERS] = replace(world.groups[WORKERS], members=members[:1], desired=1)
    world.groups["web"] = replace(healed, members=members[1:], desired=2)
    answer = handle({"do": "drill"}, desk_of(world), mode(Mode.BY_GROUP), now=NOW)
    assert (answer["machine"], answer["group"]) == (TWO, "web")


@pytest.mark.parametrize("request_", [{"do": "drill"}, {"do": "drill", "machine": ONE}])
@pytest.mark.parametrize("observes", [Mode.OBSERVE, Mode.BY_GROUP])
def test_no_machine_is_terminated_that_regrow_would_not_replace(request_, observes):
    world = a_cluster()
    for asked in (request_, {"do": "replace", "machine": ONE}):
        with pytest.raises(RefusedError, match=f"only observes {WORKERS}.*you run: regrow heal"):
            handle(asked, desk_of(world), mode(observes), now=NOW)
    assert world.effects == []


@pytest.mark.parametrize("victim", [CONTROL_PLANE, machine(77)])
def test_a_drill_of_anything_but_a_worker_in_service_is_refused(victim: str) -> None:
    world = a_cluster()
    with pytest.raises(RefusedError, match="is not a worker in service"):
        ask(world, {"do": "drill", "machine": victim})
    assert world.effects == []


@pytest.mark.parametrize(
    ("request_", "says"),
    [
        (None, "must be an object"),
        ([], "must be an object"),
        ("drill", "must be an object"),
        ({}, "'do' is None; it must be one of drill"),
        ({"do": "reboot"}, "'do' is 'reboot'"),
        ({"do": ["drill"]}, "'do' is"),
        ({"do": "drill", "dry-run": True}, "drill knows dry_run, machine, not 'dry-run'"),
        ({"do": "put-back", "all": True}, "put-back knows only do, not 'all'"),
        ({"do": "drill", "dry_run": "no"}, "'dry_run' is 'no'; it must be true or false"),
        ({"do": "drill", "machine": "worker-1"}, "no machine of drill with .* 'worker-1'"),
        ({"do": "replace"}, "'machine' is missing"),
        ({"do": "admit"}, "'machine' is missing"),
        ({"do": "explain", "machine": None}, "None is not an instance id"),
        ({"do": "report", "machine": None}, "None is not an instance id"),
        ({"do": "pause", "reason": "x"}, "'minutes' is None"),
        ({"do": "pause", "minutes": 0, "reason": "x"}, "'minutes' is 0"),
        ({"do": "pause", "minutes": -5, "reason": "x"}, "'minutes' is -5"),
        ({"do": "pause", "minutes": 10081, "reason": "x"}, "from 1 to 10080"),
        ({"do": "pause", "minutes": True, "reason": "x"}, "'minutes' is True"),
        ({"do": "pause", "minutes": "60", "reason": "x"}, "'minutes' is '60'"),
        ({"do": "pause", "minutes": 60}, "'reason' is missing"),
        ({"do": "pause", "minutes": 60, "reason": ""}, "'reason' is missing"),
        (
            {"do": "pause", "minutes": 60, "reason": "x", "of": "drill-wrkers"},
            "drill has no group 'drill-wrkers'. It has: drill-control-plane, drill-worker.",
        ),
        ({"do": "resume", "of": 7}, "drill has no group 7"),
    ],
)
def test_the_answer_to_an_invalid_request_says_what_is_wrong(request_: object, says: str) -> None:
    world = a_cluster()
    with pytest.raises(PermanentError, match=says):
        ask(world, request_)
    assert (world.effects, world.pauses) == ([], {})


LONG = "x" * 100_000


@pytest.mark.parametrize(
    "request_",
    [
        LONG,
        {"do": LONG},
        {"do": "drill", LONG: 1},
        {"do": "drill"} | dict.fromkeys(map(str, range(10_000))),
        {"do": "drill", "dry_run": LONG},
        {"do": "explain", "machine": LONG},
        {"do": "pause", "minutes": LONG, "reason": "x"},
        {"do": "pause", "minutes": 5, "reason": LONG},
        {"do": "resume", "of": [LONG]},
    ],
    ids=range(9),
)
def test_an_error_repeats_only_the_beginning_of_a_long_value(request_):
    with pytest.raises(PermanentError) as raised:
        ask(a_cluster(), request_)
    assert len(str(raised.value)) < 300


def test_the_reason_of_a_pause_has_a_limit():
    world = a_cluster()
    with pytest.raises(PermanentError, match="has 501 characters; it may have at most 500"):
        ask(world, {"do": "pause", "minutes": 5, "reason": "x" * 501})
    assert world.pauses == {}
    ask(world, {"do": "pause", "minutes": 5, "reason": "x" * 500})
    assert list(world.pauses) == [CLUSTER]


def test_the_reason_of_a_pause_cannot_control_a_terminal():
    world = a_cluster()
    ask(world, {"do": "pause", "minutes": 5, "reason": "disk\x1b[2J\ncheck"})
    assert world.pauses[CLUSTER].reason == r"disk\x1b[2J\ncheck"


def test_a_new_verb_without_a_branch_does_not_end_a_pause(monkeypatch):
    monkeypatch.setitem(commands._FIELDS, "repaint", set())
    world = a_cluster()
    world.pauses[CLUSTER] = pause()
    with pytest.raises(AssertionError, match="repaint"):
        ask(world, {"do": "repaint"})
    assert list(world.pauses) == [CLUSTER]


@pytest.mark.parametrize("of", [CLUSTER, WORKERS, ONE])
def test_a_pause_lasts_as_long_as_asked_and_resume_ends_it(of: str) -> None:
    world = a_cluster()
    said = ask(
        world, {"do": "pause", "of": of, "minutes": 60, "reason": "the network is being rebuilt"}
    )
    assert said["until"] == "2026-11-21T13:00:00+00:00"
    assert world.pauses == {of: Pause(of, NOW + timedelta(hours=1), "the network is being rebuilt")}
    assert ask(world, {"do": "resume", "of": of}) == {"did": "resume", "of": of}
    assert world.pauses == {}


def test_resume_names_the_pauses_that_stay() -> None:
    world = a_cluster()
    for subject in (CLUSTER, WORKERS, TWO):
        world.pauses[subject] = pause(subject)
    world.pauses["over"] = pause("over", minutes=0)
    shown = ask(world, {"do": "resume"})["still_paused"]
    assert shown.split("; ") == [str(pause(WORKERS)), str(pause(TWO))]
    assert ask(world, {"do": "resume", "of": ONE})["still_paused"] == str(pause(WORKERS))
    assert ask(world, {"do": "resume", "of": WORKERS})["still_paused"] == str(pause(TWO))


def test_resume_works_while_the_other_pauses_cannot_be_read() -> None:
    world = a_cluster()
    world.pauses[CLUSTER] = pause()

    def no_answer(call):
        if call.method in ("groups", "pauses"):
            raise RetryableError("no answer")

    world.before = no_answer
    assert ask(world, {"do": "resume"}) == {"did": "resume", "of": CLUSTER}
    assert world.pauses == {}


def test_a_pause_of_a_group_in_a_cluster_without_groups_says_that_it_has_none() -> None:
    world = a_cluster()
    world.groups.clear()
    with pytest.raises(PermanentError, match="It has: none"):
        ask(world, {"do": "resume", "of": WORKERS})


def test_a_pause_for_an_unknown_machine_is_refused_because_it_would_protect_nothing():
    world = a_cluster()
    with pytest.raises(RefusedError, match="EC2 does not know i-"):
        ask(world, {"do": "pause", "of": machine(77), "minutes": 60, "reason": "x"})
    assert world.pauses == {}


def test_a_machine_can_be_paused_while_ec2_does_not_answer():
    world = a_cluster()

    def no_answer(call):
        if call.service == "ec2":
            raise RetryableError("EC2 does not answer")

    world.before = no_answer
    ask(world, {"do": "pause", "of": ONE, "minutes": 60, "reason": "x"})
    assert list(world.pauses) == [ONE]


def test_a_pause_without_a_subject_applies_to_the_whole_cluster() -> None:
    world = a_cluster()
    ask(world, {"do": "pause", "minutes": 1, "reason": "x"})
    assert list(world.pauses) == [CLUSTER]


def test_an_expired_pause_does_not_prevent_a_drill() -> None:
    world = a_cluster()
    world.pauses[CLUSTER] = pause(minutes=0)
    assert ask(world, {"do": "drill"})["machine"] == ONE


def test_explain_shows_what_a_pass_would_do_but_does_not_do_it() -> None:
    world = a_cluster()
    kill(world, ONE)
    said = ask(world, {"do": "explain", "machine": ONE})
    assert (said["verdict"], said["reason"], said["refused"]) == ("dead", "EC2: terminated", None)
    assert [step["step"] for step in said["plan"]][:3] == ["OpenCase", "Fence", "DeletePods"]
    assert said["facts"]["instance"]["state"] == "terminated"
    assert (world.effects, world.cases, world.history, world.later) == ([], {}, [], [])


def test_explain_reports_an_unknown_machine_as_one_of_another_cluster() -> None:
    said = ask(a_cluster(), {"do": "explain", "machine": machine(77)})
    assert (said["verdict"], said["plan"]) == ("unmanaged", [])


def test_a_report_lists_open_cases_and_for_one_machine_also_its_history() -> None:
    world = a_cluster()
    world.cases[ONE] = case()
    world.history = [(ONE, {"then": "its group is not whole"}), (TWO, {"then": "other"})]
    whole = ask(world, {"do": "report"})
    assert whole["cluster"] == CLUSTER
    assert [one["instance"] for one in whole["open_cases"]] == [ONE]
    one = ask(world, {"do": "report", "machine": ONE})
    assert one["history"] == [{"then": "its group is not whole"}]
    assert ask(world, {"do": "report", "machine": TWO})["open_cases"] == []


def test_a_report_lists_recently_terminated_machines() -> None:
    world = a_cluster(workers=3, volumes=False)
    run_for(world, timedelta(minutes=2))
    kill(world, ONE)
    leave_group(world, ONE)
    run_for(world, timedelta(minutes=5))
    (gone,) = ask(world, {"do": "report"})["ended"]
    assert (gone["instance"], gone["group"]) == (ONE, WORKERS)


@pytest.mark.parametrize(
    "name",
    [
        "drill",
        "drill-dry-run",
        "report",
        "report-machine",
        "explain",
        "explain-cluster",
        "dead-letters",
        "put-back",
        "pause",
        "resume",
    ],
)
def test_every_sample_request_is_understood(name: str) -> None:
    assert ask(a_cluster(), json.loads((EVENTS / f"{name}.json").read_text()))


def test_a_stopped_worker_is_not_drilled() -> None:
    world = a_cluster(workers=3)
    kill(world, ONE, state=InstanceState.STOPPED)
    with pytest.raises(RefusedError, match="2 of 3 machines"):
        ask(world, {"do": "drill", "machine": ONE})


@pytest.mark.parametrize(
    "request_",
    [
        {"do": "explain"},
        {"do": "explain", "machine": ONE},
        {"do": "report"},
        {"do": "drill", "dry_run": True},
    ],
)
def test_the_read_only_function_gives_the_same_answers(request_: dict[str, Any]) -> None:
    world = a_cluster()
    answer = handle_reading(request_, desk_of(world), SETTINGS, now=NOW)
    assert answer == handle(request_, desk_of(world), SETTINGS, now=NOW)


@pytest.mark.parametrize(
    "request_",
    [
        {"do": "drill"},
        {"do": "drill", "dry_run": False},
        {"do": "pause", "minutes": 5, "reason": "x"},
        {"do": "resume"},
        {"do": "admit", "machine": ONE},
        {"do": "dead-letters"},
        {"do": "put-back"},
    ],
)
def test_the_read_only_function_names_the_function_that_makes_changes(
    request_: dict[str, Any],
) -> None:
    world = a_cluster()
    with pytest.raises(
        RefusedError, match=f"regrow-{SETTINGS.cluster}-drill does '{request_['do']}'"
    ):
        handle_reading(request_, desk_of(world), SETTINGS, now=NOW)
    assert world.effects == []


def test_a_machine_is_replaced_by_its_group_so_that_it_is_drained_first() -> None:
    world = a_cluster()
    would = ask(world, {"do": "replace", "machine": TWO, "dry_run": True})
    assert would == {
        "would": "replace",
        "group": WORKERS,
        "machine": TWO,
        "how": "drained, then terminated",
    }
    assert world.effects == []
    assert ask(world, {"do": "replace", "machine": TWO})["did"] == "replace"
    member = world.groups[WORKERS].member(TWO)
    assert member is not None
    assert member.lifecycle_state == "Terminating:Wait"


def test_a_machine_is_not_replaced_twice() -> None:
    world = a_cluster()
    ask(world, {"do": "replace", "machine": TWO})
    with pytest.raises(RefusedError, match=f"{TWO} is Terminating:Wait in {WORKERS}"):
        ask(world, {"do": "replace", "machine": TWO})


def test_a_machine_is_not_replaced_if_its_group_cannot_launch_another() -> None:
    world = a_cluster()
    group = world.groups[WORKERS]
    world.groups[WORKERS] = replace(group, suspended_processes=frozenset({"Launch"}))
    with pytest.raises(RefusedError, match=r"Launch of .* is suspended. .*resume-processes"):
        ask(world, {"do": "replace", "machine": TWO})
    world.groups[WORKERS] = replace(group, members=group.members[:1])
    with pytest.raises(RefusedError, match="in no group of this cluster"):
        ask(world, {"do": "replace", "machine": TWO})


def test_a_paused_machine_is_not_replaced() -> None:
    world = a_cluster()
    world.pauses[TWO] = pause(TWO)
    with pytest.raises(RefusedError, match="pause"):
        ask(world, {"do": "replace", "machine": TWO})
