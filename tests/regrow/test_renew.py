"""`regrow renew` shows the outdated machines, asks and starts. `regrow status` shows the rest."""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from functions.admin.commands import handle, handle_reading
from functions.domain.disruption.outdated import Launch, Launches
from functions.domain.machine.facts import Unknown
from functions.domain.objects.resources import MODE_TAG
from functions.domain.policy.renewal import Attempt, Renewal, Stage
from functions.domain.policy.renewal_tags import MAX_AGE_TAG, PERCENT_TAG, WINDOW_TAG
from functions.errors import PermanentError, RefusedError
from tests.integration.functions.answering import Server
from tests.model.builders import NOW, ONE, SETTINGS, TWO, WORKERS
from tests.model.fakes import desk_of
from tests.model.world import World
from tests.model.worlds import CONTROL_PLANES, a_cluster
from tests.regrow.installed import invoked, run, serve
from tests.regrow.outdating import V2, outdate

OLD_VERSION = "it has launch template version 1, and its group launches version 2"
BUDGET = "the disruption budget shop/web allows no disruption"
RUNNING = Renewal(WORKERS, Stage.RUNNING, BUDGET, NOW, NOW, total=2, remaining=1, answered=NOW)
BLOCKED = replace(RUNNING, is_blocked=True)
FINISHED = replace(RUNNING, stage=Stage.FINISHED, reason="no machine is outdated", remaining=0)


@pytest.fixture
def world(functions: Server, monkeypatch: pytest.MonkeyPatch) -> World:
    """Both workers are outdated, and the control plane is current."""
    monkeypatch.setattr("regrow.operations.renewal._READ_EVERY_S", 0.0)
    world = a_cluster()
    outdate(world, WORKERS)
    serve(functions, world)
    return world


def tag(world: World, name: str, tags: dict[str, str]) -> None:
    world.groups[name] = replace(world.groups[name], tags={**world.groups[name].tags, **tags})


def proceed(functions: Server, world: World, renewals: Iterable[Renewal]) -> None:
    """Store the next of these records before each report."""
    records = iter(renewals)

    def store_next(request: dict[str, Any]) -> None:
        if request["do"] == "report":
            world.renewals[WORKERS] = next(records)

    serve(functions, world, before=store_next)


def test_it_shows_the_machines_and_starts_only_after_a_yes(world: World) -> None:
    declined = run("renew", input="n\n")
    assert (declined.exit_code, world.renewal_requests) == (1, {})
    assert f"{WORKERS}: Regrow replaces 2 of 2 machines, one at a time." in declined.stderr
    assert f"{TWO}  {OLD_VERSION}" in declined.stderr
    accepted = run("renew", input="y\n")
    assert accepted.exit_code == 0, accepted.output
    assert list(world.renewal_requests) == [WORKERS]
    assert accepted.stdout.startswith(f"The renewal of {WORKERS} waits: ")


def test_a_dry_run_uses_only_the_function_that_reads(functions: Server, world: World) -> None:
    tag(world, WORKERS, {PERCENT_TAG: "25"})
    answer = json.loads(run("renew", "--dry-run", "-o", "json").stdout)
    assert "25 % of the group at a time" in answer["plan"]
    assert [one["machine"] for one in answer["groups"][0]["machines"]] == [ONE, TWO]
    assert (invoked(functions), world.renewal_requests) == (["regrow-prod-read"], {})
    with pytest.raises(RefusedError, match="only reads"):
        handle_reading({"do": "renew"}, desk_of(world), SETTINGS, now=NOW)


def test_control_planes_come_first_and_a_named_group_comes_alone(world: World) -> None:
    outdate(world, CONTROL_PLANES)
    assert "the etcd leader last" not in run("renew", WORKERS, "--yes").stderr
    assert list(world.renewal_requests) == [WORKERS]
    world.renewal_requests.clear()
    assert "the etcd leader last" in run("renew", "--yes").stderr
    assert list(world.renewal_requests) == [CONTROL_PLANES, WORKERS]


def test_a_group_that_becomes_outdated_during_the_question_is_not_renewed(
    functions: Server, world: World
) -> None:
    def outdate_after_the_preview(request: dict[str, Any]) -> None:
        if "dry_run" not in request:
            outdate(world, CONTROL_PLANES)

    serve(functions, world, before=outdate_after_the_preview)
    assert run("renew", "--yes").exit_code == 0
    assert list(world.renewal_requests) == [WORKERS]


def test_nothing_to_renew_or_to_stop_is_no_error(world: World) -> None:
    for words, said in ((CONTROL_PLANES, "No machine is outdated."), ("--stop", "No renewal is")):
        result = run("renew", words, "--wait")
        assert (result.exit_code, world.renewal_requests) == (0, {})
        assert result.stdout.startswith(said)


def test_a_protected_worker_is_shown_as_one_that_stays(world: World) -> None:
    first, second = world.groups[WORKERS].members
    members = (replace(first, scale_in_protected=True), second)
    world.groups[WORKERS] = replace(world.groups[WORKERS], members=members)
    plan = run("renew", "--dry-run").stdout
    assert "replaces 1 of 2 machines" in plan
    assert f"{ONE}  stays, because it is protected from scale-in" in plan
    assert "To replace them" in run("status").stdout
    members = (members[0], replace(second, scale_in_protected=True))
    world.groups[WORKERS] = replace(world.groups[WORKERS], members=members)
    assert "A renewal leaves them, because they are protected" in run("status").stdout


def test_the_protection_that_a_renewal_has_set_is_not_blamed(world: World) -> None:
    members = tuple(replace(one, scale_in_protected=True) for one in world.groups[WORKERS].members)
    world.groups[WORKERS] = replace(world.groups[WORKERS], members=members)
    world.renewals[WORKERS] = replace(RUNNING, attempt=Attempt(NOW, protected=(ONE, TWO)))
    assert "protected from scale-in" not in run("status").stdout
    assert "replaces 2 of 2 machines" in run("renew", "--dry-run").stdout


@pytest.mark.parametrize(
    ("tags", "reason"),
    [
        ({MODE_TAG: "observe"}, f"Run first: regrow heal {WORKERS} --hold-launches"),
        ({MAX_AGE_TAG: "30"}, "invalid tag regrow:max-age: '30' must be a number with the unit"),
    ],
)
def test_a_group_that_cannot_be_renewed_is_refused_or_left_out(
    world: World, tags: dict[str, str], reason: str
) -> None:
    tag(world, WORKERS, tags)
    for named in ([], [WORKERS]):
        refused = run("renew", *named, "--yes")
        assert (refused.exit_code, world.renewal_requests) == (1, {})
        assert reason in refused.stderr
    outdate(world, CONTROL_PLANES)
    result = run("renew", "--yes", "-o", "json")
    assert list(world.renewal_requests) == [CONTROL_PLANES]
    assert "Left out: " in result.stderr
    assert reason in json.loads(result.stdout)["skipped"][0]["reason"]


def test_no_machine_is_replaced_by_an_image_that_cannot_be_read(world: World) -> None:
    world.launches[WORKERS] = Launches((Launch(V2, Unknown("ssm:GetParameters is denied")),))
    result = run("renew", "--yes")
    assert (result.exit_code, world.renewal_requests) == (1, {})
    assert f"what {WORKERS} would launch: ssm:GetParameters is denied" in result.stderr


@pytest.mark.parametrize("options", [[], ["--stop"]])
def test_a_misspelt_group_is_refused_with_the_known_ones(world: World, options: list[str]) -> None:
    result = run("renew", "wrokers", "--yes", *options)
    assert (result.exit_code, world.renewal_requests) == (1, {})
    assert f"has no group 'wrokers'. It has: {CONTROL_PLANES}, {WORKERS}." in result.stderr


@pytest.mark.parametrize("groups", [[], WORKERS, [1], None])
def test_a_program_must_name_groups_in_a_list(world: World, groups: object) -> None:
    with pytest.raises(PermanentError, match="must be a list of names"):
        handle({"do": "renew", "groups": groups}, desk_of(world), SETTINGS, now=NOW)
    handle({"do": "renew", "groups": [WORKERS]}, desk_of(world), SETTINGS, now=NOW)
    assert list(world.renewal_requests) == [WORKERS]


def test_a_failed_renewal_can_be_ended_although_nothing_is_outdated(world: World) -> None:
    del world.launches[WORKERS]
    world.renewals[WORKERS] = replace(RUNNING, stage=Stage.FAILED, answered=None)
    assert run("renew", "--yes").exit_code == 0
    assert list(world.renewal_requests) == [WORKERS]


@pytest.mark.usefixtures("world")
def test_a_script_can_stop_a_renewal_without_yes() -> None:
    run("renew", "--yes")
    assert f"Outdated in {WORKERS}" in run("status").stdout
    assert f"renewing {WORKERS}" in run("status").stdout
    stopped = run("renew", "--stop")
    assert stopped.exit_code == 0
    assert stopped.stdout == f"Regrow does not renew {WORKERS} any more.\n"
    assert "renewing" not in run("status").stdout


def test_waiting_shows_each_change_once_until_the_taints_are_gone(
    functions: Server, world: World
) -> None:
    cleaning_up = replace(FINISHED, attempt=Attempt(NOW))
    proceed(functions, world, [RUNNING, RUNNING, cleaning_up, FINISHED])
    result = run("renew", "--yes", "--wait", "-o", "json")
    assert result.exit_code == 0, result.output
    assert result.stderr.count(f"runs, 1 of 2 replaced: {BUDGET}") == 1
    (end,) = json.loads(result.stdout)["renewals"]
    assert (end["stage"], end["cleaning_up"]) == ("finished", False)


@pytest.mark.parametrize("stage", [Stage.FAILED, Stage.STOPPED])
def test_waiting_fails_with_the_reason_of_an_unfinished_end(
    functions: Server, world: World, stage: Stage
) -> None:
    proceed(functions, world, [RUNNING, replace(RUNNING, stage=stage, attempt=Attempt(NOW))])
    result = run("renew", "--yes", "--wait")
    assert result.exit_code == 1
    assert f"{stage.value}, 1 of 2 replaced: {BUDGET}\nTo go on: regrow renew " in result.stderr


def test_waiting_follows_other_groups_and_then_names_the_remedy_for_local_volumes(
    functions: Server, world: World
) -> None:
    outdate(world, CONTROL_PLANES)
    refused = replace(RUNNING, group=CONTROL_PLANES).refused(
        "i-1 has data", NOW, "Also i-2.\nMove."
    )
    records = iter([RUNNING, RUNNING, FINISHED])

    def store_next(request: dict[str, Any]) -> None:
        if request["do"] == "report":
            world.renewals |= {CONTROL_PLANES: refused, WORKERS: next(records)}

    serve(functions, world, before=store_next)
    result = run("renew", "--yes", "--wait")
    assert (result.exit_code, result.stdout) == (1, "")
    progress, error = result.stderr.split("Error: ")
    assert f"{WORKERS} is finished" in progress
    assert error.splitlines() == [
        f"The renewal of {CONTROL_PLANES} keeps outdated machines, 1 of 2 replaced: i-1 has data.",
        "Also i-2.",
        "Move.",
        f"After that, run: regrow renew {CONTROL_PLANES} --region us-east-1",
    ]


def test_status_shows_the_remedy_of_a_refused_renewal_once_and_does_not_wait(world: World) -> None:
    world.renewals[WORKERS] = RUNNING.refused("i-1 has data", NOW, "Move the data.")
    result = run("status", "--wait")
    assert result.exit_code == 1
    assert [result.stdout.count(text) for text in ("i-1 has data", "Move the data.")] == [1, 1]
    assert "To go on" not in result.stdout


def test_an_earlier_success_does_not_count_for_a_request_that_expired(
    functions: Server, world: World
) -> None:
    world.renewals[WORKERS] = replace(FINISHED, since=NOW - timedelta(days=9), answered=None)

    def let_time_pass(request: dict[str, Any]) -> None:
        if request["do"] == "report":
            world.now += timedelta(minutes=10)

    serve(functions, world, before=let_time_pass)
    result = run("renew", "--yes", "--wait")
    assert result.exit_code == 1
    assert "or has expired, before Regrow began" in result.stderr


@pytest.mark.parametrize("stage", [Stage.RUNNING, Stage.FAILED])
def test_a_stop_can_wait_for_the_last_drain(functions: Server, world: World, stage: Stage) -> None:
    world.renewals[WORKERS] = replace(RUNNING, stage=stage, attempt=Attempt(NOW), answered=None)
    stopped = replace(RUNNING, stage=Stage.STOPPED)
    proceed(functions, world, [replace(stopped, attempt=Attempt(NOW)), stopped])
    result = run("renew", "--stop", "--wait", "-o", "json")
    assert result.exit_code == 0, result.output
    assert world.renewal_requests[WORKERS].stop
    assert not json.loads(result.stdout)["renewals"][0]["cleaning_up"]


@pytest.mark.usefixtures("world")
def test_outdated_machines_are_shown_with_their_reason_and_are_no_trouble() -> None:
    status = run("status")
    assert status.exit_code == 0, status.output
    assert " · healthy · 2 outdated" in status.stdout
    assert [WORKERS, "2", "2", "2"] in [line.split()[:4] for line in status.stdout.splitlines()]
    assert f"{ONE} and 1 more: {OLD_VERSION}" in status.stdout
    assert f"To replace them: regrow renew {WORKERS} --region us-east-1" in status.stdout
    assert run("machines").stdout.count(OLD_VERSION) == 2
    assert f"It is outdated, because {OLD_VERSION}." in run("explain", ONE).stdout
    listed = json.loads(run("machines", "-o", "json").stdout)
    assert [one["outdated_by"] for one in listed] == ["launch-template", "launch-template", None]


def test_a_cluster_with_current_machines_does_not_mention_renewal(world: World) -> None:
    del world.launches[WORKERS]
    world.renewals[WORKERS] = FINISHED
    for command in ("status", "machines"):
        assert "outdated" not in run(command).stdout.lower()


def test_status_names_the_budget_that_a_renewal_waits_for(world: World) -> None:
    world.renewals[WORKERS] = BLOCKED
    status = run("status")
    assert status.exit_code == 0
    assert f"The renewal of {WORKERS} is blocked, 1 of 2 replaced: {BUDGET}" in status.stdout
    assert "regrow renew" not in status.stdout


def test_explain_says_what_the_renewal_of_an_outdated_machine_waits_for(world: World) -> None:
    world.renewals[WORKERS] = RUNNING
    assert f"The renewal of {WORKERS} runs, 1 of 2 replaced: {BUDGET}" in run("explain", ONE).stdout
    world.renewals[WORKERS] = FINISHED
    assert "The renewal" not in run("explain", ONE).stdout


def test_status_warns_of_a_window_that_may_be_meant_as_office_hours(world: World) -> None:
    tag(world, WORKERS, {WINDOW_TAG: "Mon 09:00-05:00 UTC"})
    assert "Mon 09:00-17:00 UTC" in " ".join(run("status").stdout.split())
    tag(world, WORKERS, {WINDOW_TAG: "Mon 22:00-05:00 UTC"})
    assert "Warning: The window" not in run("status").stdout


def test_status_says_when_the_window_opens(world: World) -> None:
    opens_at = NOW.replace(minute=0) + timedelta(hours=2)
    tag(world, WORKERS, {WINDOW_TAG: f"{opens_at:%H:%M}-{opens_at:%H}:30 UTC"})
    assert f"opens on {opens_at:%Y-%m-%d at %H:%M} UTC" in run("status").stdout
    tag(world, WORKERS, {WINDOW_TAG: "always"})
    assert "Regrow begins by itself" in run("status").stdout
    world.renewals[WORKERS] = replace(RUNNING, stage=Stage.STOPPED)
    assert "Regrow begins by itself" not in run("status").stdout
