"""If Regrow is installed, the command invokes its functions and prints their answers."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import get_args

import pytest

from functions.admin import commands
from functions.admin.commands import handle
from functions.domain.machine.observation import Observation
from functions.domain.policy.policy import Mode
from functions.errors import FailureKind, RetryableError
from functions.reconcile.plan import Step
from regrow.texts import machine_text, words
from tests.faults.helpers.driving import run_for
from tests.integration.functions.answering import Answer, Server, answer_json, answering
from tests.model.builders import NOW, ONE, SETTINGS, TWO, WORKERS, case, machine, pause
from tests.model.fakes import desk_of
from tests.model.world import Call, World
from tests.model.worlds import a_cluster, kill, launch, leave_group, let_go
from tests.regrow.installed import FUNCTIONS, answered, failure, invoked, run, serve

OBSERVING = replace(SETTINGS, policy=replace(SETTINGS.policy, mode=Mode.OBSERVE))
OWN_RECORDS = (
    "OpenCase CloseCase AwaitReplacement Heartbeat Requeue ExtendJoinDeadline RecordFailedLaunch "
    "ResetFailedLaunches RecordRebalanceNotice RecordUnhealthy NoteKubeletReturn DeleteRepairRecord"
)


def a_troubled_cluster() -> World:
    world = a_cluster(3, volumes=False)
    kill(world, ONE)
    world.pauses[ONE] = pause(ONE)
    world.cases[TWO] = case(TWO)
    return world


def test_status_shows_each_machine_in_trouble_and_exits_with_1(functions: Server) -> None:
    answered(functions, a_troubled_cluster(), do="explain")
    result = run("status")
    assert result.exit_code == 1, result.output
    assert "installed" not in result.output
    assert f"{ONE}  dead" in result.output
    assert f"But not now: {ONE} is paused until 2026-11-21 13:00:00 UTC" in result.output
    assert functions.requests[-1].path == f"{FUNCTIONS}/regrow-prod-read/invocations"
    assert functions.requests[-1].body in ('{"do": "explain"}', {"do": "explain"})


def test_status_promises_no_action_while_regrow_only_observes(functions: Server) -> None:
    world = a_cluster(3, volumes=False)
    kill(world, ONE)
    answered(functions, world, OBSERVING, do="explain")
    result = run("status")
    assert result.exit_code == 1, result.output
    assert "Regrow would " in result.output
    assert f"Regrow only observes {WORKERS}, so it changes nothing." in result.output
    assert "Regrow will" not in result.output
    assert "But not now" not in result.output
    answered(functions, world, OBSERVING, do="explain")
    assert "only observe" in run("machines").output


def test_a_leaving_machine_is_not_trouble_while_regrow_only_observes(functions: Server) -> None:
    world = a_cluster(3, volumes=False)
    let_go(world, ONE)
    answered(functions, world, OBSERVING, do="explain")
    result = run("status")
    assert result.exit_code == 0, result.output
    assert f"Regrow only observes {WORKERS}" in result.output


def test_status_of_a_healthy_cluster_exits_with_0(functions: Server) -> None:
    answered(functions, a_cluster(), do="explain")
    result = run("status")
    assert result.exit_code == 0, result.output
    assert " · healthy" in result.output.splitlines()[0]


def test_a_machine_that_ec2_still_lists_after_its_cleanup_is_not_reported(
    functions: Server,
) -> None:
    seen = handle({"do": "explain"}, desk_of(a_cluster()), SETTINGS, now=NOW)
    gone = {**seen["machines"][0], "machine": ONE, "verdict": "dead", "reason": "EC2: terminated"}
    gone |= {"planned": [], "then": None, "refused": None, "node": None}
    functions.answers[:] = [answer_json(seen | {"machines": [*seen["machines"][1:], gone]})]
    result = run("status")
    assert result.exit_code == 0, result.output
    assert "dead" not in result.output


def test_status_waits_until_the_cluster_is_healthy(
    functions: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("regrow.commands.status._READ_EVERY_S", 0)
    worlds = (a_troubled_cluster(), a_cluster())
    functions.answers[:] = [
        Answer(500, b"{}"),
        Answer(500, b"{}"),
        *(
            answer_json(handle({"do": "explain"}, desk_of(world), SETTINGS, now=NOW))
            for world in worlds
        ),
    ]
    result = run("status", "--wait")
    assert result.exit_code == 0, result.output
    assert "Trying again." in result.stderr
    assert "1 machine needs something" in result.stderr
    assert " · healthy" in result.stdout


@pytest.mark.slow
@pytest.mark.parametrize("subject", [ONE, WORKERS, SETTINGS.cluster])
def test_a_pause_shows_although_it_blocks_nothing_yet(functions, subject):
    world = a_cluster(3, volumes=False)
    world.pauses[subject] = pause(subject)
    answered(functions, world, do="explain")
    title = run("status").stdout.splitlines()[0]
    assert ("Regrow is paused" in title) == (subject == SETTINGS.cluster)
    assert f"paused: {subject} until 2026-11-21 13:00:00 UTC" in run("machines").stdout
    answered(functions, world, do="explain", machine=ONE)
    assert f"{subject} is paused until" in run("explain", ONE).stdout
    answered(functions, world, do="explain", machine=TWO)
    assert ("paused" in run("explain", TWO).stdout) == (subject != ONE)


def test_explain_shows_what_blocks_the_plan_and_when_it_continues(functions: Server) -> None:
    answered(functions, a_troubled_cluster(), do="explain", machine=ONE)
    result = run("explain", ONE)
    assert f"{ONE} is dead: EC2: terminated" in result.output
    assert f"Regrow waits: {ONE} is paused until" in result.output
    assert "It continues when the pause ends." in result.output


def test_a_refusal_of_regrow_is_shown_unchanged(functions: Server) -> None:
    error = {"errorType": "RefusedError", "errorMessage": "Regrow has an open case for i-1"}
    headers = {"X-Amz-Function-Error": "Unhandled"}
    functions.answers[:] = [Answer(200, json.dumps(error).encode(), headers=headers)]
    result = run("drill", "--yes")
    assert result.exit_code == 1
    assert result.output == "Error: Regrow has an open case for i-1\n"


def test_a_drill_names_its_machine_and_asks_first(functions: Server) -> None:
    would = {"would": "drill", "machine": ONE, "group": "workers"}
    functions.answers[:] = [answer_json(would)]
    result = run("drill", input="n\n")
    assert result.exit_code == 1
    assert f"This terminates {ONE} of workers without a shutdown." in result.output
    invoked = [request.body for request in functions.requests if request.method == "POST"]
    assert len(invoked) == 1
    assert "dry_run" in str(invoked[0])


@pytest.mark.parametrize(
    ("given", "minutes"), [("90", 90), ("30m", 30), ("2h", 120), ("1d", 1440), ("7d", 10080)]
)
def test_a_pause_accepts_its_length_in_common_forms(
    functions: Server, given: str, minutes: int
) -> None:
    answered(functions, a_cluster(), do="pause", minutes=minutes, reason="disk check")
    assert run("pause", "--for", given, "--reason", "disk check").exit_code == 0
    assert f'"minutes": {minutes}' in json.dumps(functions.requests[-1].body).replace("\\", "")


@pytest.mark.parametrize("given", ["0m", "8d", "-1h", "1.5h", "soon", "h"])
def test_an_invalid_length_of_a_pause_is_refused_before_any_request(
    functions: Server, given: str
) -> None:
    result = run("pause", "--for", given, "--reason", "disk check")
    assert result.exit_code == 2
    assert "such as 30m, 2h or 1d" in result.output
    assert functions.requests == []


def test_several_clusters_in_one_account_are_listed(monkeypatch: pytest.MonkeyPatch) -> None:
    names = ("regrow-prod-drill", "regrow-stage-drill")
    listed = answer_json({"Functions": [{"FunctionName": name} for name in names]})
    with answering(listed) as server:
        monkeypatch.setenv("AWS_ENDPOINT_URL_LAMBDA", server.url)
        result = run("history", ONE)
    assert result.exit_code == 2
    assert "installed for several clusters: prod, stage. Name one with --cluster" in result.output


def test_etcd_shows_how_many_members_may_fail(functions: Server) -> None:
    serve(functions, a_cluster(control_planes=3))
    result = run("etcd")
    assert result.exit_code == 0, result.output
    rows = result.output.splitlines()
    assert [row.split()[1:3] for row in rows[1:4]] == [
        ["voter", "leader"],
        ["voter", "answers"],
        ["voter", "answers"],
    ]
    assert "1 more may fail" in rows


def test_history_lists_open_cases(functions: Server) -> None:
    answered(functions, a_troubled_cluster(), do="report")
    assert f"{TWO}  " in run("history").output


def test_dead_letters_that_cannot_be_returned_say_why(functions: Server) -> None:
    letter = {"queue": "inbox", "id": "1", "machines": [ONE], "sent_at": "12:00", "stays": None}
    strange = {**letter, "id": "2", "machines": [], "stays": "the message is not JSON"}
    functions.answers[:] = [answer_json({"dead_letters": [letter, strange]})]
    shown = run("dead-letters").output.splitlines()
    assert shown[1].endswith("can be returned")
    assert shown[2].endswith("stays: the message is not JSON")


def test_every_step_that_changes_something_has_a_description() -> None:
    names = {step.NAME for step in get_args(Step)}
    assert names - set(OWN_RECORDS.split()) == set(words.STEP_WORDS)


def test_commands_that_only_read_use_the_read_only_function(functions: Server) -> None:
    answered(functions, a_cluster(), do="explain")
    assert run("status").exit_code == 0
    assert invoked(functions) == ["regrow-prod-read"]


def test_the_drill_function_answers_if_the_read_only_function_has_no_identity(
    functions: Server,
) -> None:
    error = {"errorType": "ConfigurationError", "errorMessage": "kubeconfig/read: none"}
    refused = Answer(200, json.dumps(error).encode(), headers={"X-Amz-Function-Error": "Unhandled"})
    answered(functions, a_cluster(), do="explain")
    functions.answers.insert(0, refused)
    assert run("status").exit_code == 0
    assert invoked(functions) == ["regrow-prod-read", "regrow-prod-drill"]


@pytest.mark.parametrize(
    "arguments",
    [("drill", "", "--yes"), ("pause", "", "--reason", "x"), ("drill", "-c", "", "--yes")],
)
def test_an_empty_value_from_an_unset_shell_variable_is_refused(
    functions: Server, arguments: tuple[str, ...]
) -> None:
    result = run(*arguments)
    assert result.exit_code == 2, result.output
    assert "is empty." in result.output
    assert invoked(functions) == []


def test_history_shows_open_cases_beside_what_it_observed(functions: Server) -> None:
    world = a_cluster()
    world.cases[ONE] = case()
    seen = Observation(TWO, WORKERS, "dead", "EC2: terminated", ("DeleteNode",), NOW, None)
    world.observations[TWO, NOW] = seen
    answered(functions, world, do="report")
    shown = run("history").output
    assert ONE in shown
    assert f"{TWO}  dead" in shown


def test_status_fails_if_a_dead_worker_is_not_replaced(functions):
    world = a_cluster(2, volumes=False)
    kill(world, ONE)
    leave_group(world, ONE)
    world.groups[WORKERS] = replace(
        world.groups[WORKERS], suspended_processes=frozenset({"Launch"})
    )
    run_for(world, timedelta(minutes=20))
    functions.answers[:] = [
        answer_json(handle({"do": "explain"}, desk_of(world), SETTINGS, now=world.now))
    ]
    result = run("status")
    assert result.exit_code == 1, result.output
    assert "It is cleaned up. Regrow waits until its group is complete." in result.output
    assert "1 of 2 machines of drill-worker are in service" in result.output


@pytest.mark.parametrize(
    ("change", "says"),
    [
        ({"responds": False}, "does not answer"),
        ({"alarms": ("NOSPACE",)}, "has the alarm NOSPACE"),
    ],
)
def test_status_fails_if_etcd_is_unhealthy(functions, change, says):
    world = a_cluster(2, volumes=False, control_planes=3)
    member = next(iter(world.etcd.values()))
    world.etcd[member.id] = replace(member, **change)
    answered(functions, world, do="explain")
    result = run("status")
    assert result.exit_code == 1, result.output
    assert says in result.output


def test_an_unreadable_cluster_has_its_own_exit_code(functions):
    seen = handle({"do": "explain"}, desk_of(a_cluster()), SETTINGS, now=NOW)
    functions.answers[:] = [answer_json({**seen, "held": "some facts could not be read"})]
    assert run("status").exit_code == 3
    unread = {"etcd": {"reason": "SSM does not answer"}}
    functions.answers[:] = [answer_json({**seen, "control_plane": unread})]
    result = run("status")
    assert (result.exit_code, "etcd was not read" in result.output) == (3, True)
    functions.answers[:] = [answer_json({**seen, "held": "no answer", "control_plane": None})]
    result = run("etcd")
    assert (result.exit_code, result.output) == (3, "Error: no answer\n")


def test_control_characters_from_a_node_do_not_reach_the_terminal(functions):
    seen = handle({"do": "explain"}, desk_of(a_troubled_cluster()), SETTINGS, now=NOW)
    for seen_machine in seen["machines"]:
        seen_machine["reason"] = "its kubelet says \x1b[2J\x9b2J"
    functions.answers[:] = [answer_json(seen)]
    result = run("status")
    assert "\x1b" not in result.output
    assert "\\x1b[2J\\x9b2J" in result.output


def without_quorum() -> World:
    """Return a cluster whose API server is down, because two of three etcd members are dead."""
    world = a_cluster(2, volumes=False, control_planes=3)
    kill(world, machine(0xC2), machine(0xC3))

    def no_nodes(call: Call) -> None:
        if call.method == "nodes":
            raise RetryableError("Kubernetes does not answer", kind=FailureKind.KUBERNETES_SILENT)

    world.before = no_nodes
    return world


def test_a_lost_quorum_comes_first_and_names_its_command(functions: Server) -> None:
    serve(functions, without_quorum())
    result = run("status")
    assert result.exit_code == 1, result.output
    assert "etcd quorum lost: regrow restore" in result.output.splitlines()[0]
    assert "Regrow takes no action: Kubernetes does not answer, and EC2 says: " in result.output
    assert not any(line.startswith("i-") for line in result.output.splitlines())
    result = run("etcd")
    assert result.exit_code == 1, result.output
    assert "etcd quorum lost: regrow restore" in result.output


def test_joining_and_leaving_machines_do_not_make_a_cluster_unhealthy(functions: Server) -> None:
    world = a_cluster(3, volumes=False)
    let_go(world, ONE)
    launch(world, machine(0x100))
    answered(functions, world, do="explain")
    result = run("status")
    assert result.exit_code == 0, result.output
    assert "no trouble, 2 joining or leaving" in result.output
    assert f"{ONE}  leaving" in result.output


def test_a_machine_that_cannot_leave_makes_a_cluster_unhealthy(functions: Server) -> None:
    world = a_cluster(3, volumes=False)
    let_go(world, ONE)
    world.pauses[ONE] = pause(ONE)
    answered(functions, world, do="explain")
    assert run("status").exit_code == 1


def test_wait_ends_only_when_no_machine_joins_or_leaves(
    functions: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("regrow.commands.status._READ_EVERY_S", 0)
    leaving = a_cluster(3, volumes=False)
    let_go(leaving, ONE)
    functions.answers[:] = [overview(leaving), overview(a_cluster())]
    result = run("status", "--wait")
    assert result.exit_code == 0, result.output
    assert "no trouble, 1 joining or leaving" in result.stderr
    assert " · healthy" in result.stdout


def overview(world: World) -> Answer:
    return answer_json(handle({"do": "explain"}, desk_of(world), SETTINGS, now=world.now))


def test_wait_and_watch_exclude_each_other(functions: Server) -> None:
    result = run("status", "--wait", "--watch")
    assert result.exit_code == 2
    assert "Use --wait or --watch, not both." in result.output
    assert functions.requests == []


@pytest.mark.slow
def test_watch_reads_again_until_it_is_interrupted(functions: Server) -> None:
    functions.answers[:] = [overview(a_troubled_cluster()), overview(a_cluster())]
    command = ["env", "--default-signal=INT", sys.executable, "-c", WATCH_FAST, "status", "--watch"]
    command += ["--region", "us-east-1"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as watching:
        assert watching.stdout
        for line in watching.stdout:
            if " · healthy" in line:
                break
        watching.send_signal(signal.SIGINT)
        watching.stdout.read()
    assert watching.returncode == 130
    assert invoked(functions)[:2] == ["regrow-prod-read"] * 2


WATCH_FAST = """
from regrow.commands import status
from regrow.cli import main
status._READ_EVERY_S = 0.1
main()
"""


@pytest.mark.parametrize(
    ("age", "exit_code", "shown"),
    [
        (timedelta(seconds=38), 0, "last sweep 38 s ago"),
        (timedelta(minutes=12), 1, "sweeps are overdue: aws logs tail /aws/lambda/regrow-drill"),
    ],
)
def test_status_shows_whether_regrow_itself_runs(
    functions: Server, age: timedelta, exit_code: int, shown: str
) -> None:
    world = a_cluster()
    desk_of(world).table.set_flag("last-sweep", now=NOW - age, within=timedelta(days=1))
    answered(functions, world, do="explain")
    result = run("status")
    assert result.exit_code == exit_code, result.output
    assert shown in result.output.splitlines()[0]


def test_explain_names_the_pods_and_the_budget_that_a_drain_waits_for(functions: Server) -> None:
    world = a_cluster(3, volumes=False)
    world.budgeted |= {"web-1-0", "web-1-1"}
    let_go(world, ONE)
    run_for(world, timedelta(minutes=3))
    explained = handle({"do": "explain", "machine": ONE}, desk_of(world), SETTINGS, now=world.now)
    functions.answers[:] = [answer_json(explained)]
    lines = run("explain", ONE).output.splitlines()
    assert "    default/web-1-0" in lines
    (wait,) = [line for line in lines if line.startswith("Regrow waits: ")]
    assert "the budget allows none" in wait


def explained(verdict: str, *plan: dict[str, str]) -> str:
    """Return the text about a machine whose last pass waited for its pods."""
    report = commands.handle(
        {"do": "explain", "machine": ONE}, desk_of(a_cluster()), SETTINGS, now=NOW
    )
    report |= {"verdict": verdict, "plan": plan, "waits_for": "its pods"}
    return machine_text.explanation(report, installed=True)


def test_explain_shows_no_wait_that_is_over() -> None:
    assert "its pods" in explained("leaving", {"step": "Evict", "reason": "it leaves"})
    empty = explained("leaving", {"step": "Requeue", "reason": "it is empty"})
    assert "Regrow waits: it is empty" in empty
    assert "its pods" not in empty


def test_explain_does_not_call_an_unhealthy_machine_done() -> None:
    assert "There is nothing to do." in explained("healthy")
    assert "No step is due yet." in explained("unhealthy")


def refused(kind: str, message: str) -> Answer:
    error = json.dumps({"errorType": kind, "errorMessage": message}).encode()
    return Answer(200, error, headers={"X-Amz-Function-Error": "Unhandled"})


def test_a_team_that_may_only_read_sees_why_reading_fails(functions: Server) -> None:
    denied = {"__type": "AccessDeniedException", "message": "regrow-prod-drill"}
    missing = refused("ConfigurationError", "kubeconfig/read: none")
    functions.answers[:] = [missing, answer_json(denied, 403)]
    result = run("status")
    assert result.exit_code == 3
    assert "kubeconfig/read: none" in result.output
    assert "AccessDenied" not in result.output


def test_a_request_that_changes_something_is_sent_only_once(functions: Server) -> None:
    functions.answers[:] = [Answer(hangs_up=True)]
    result = run("pause", "--reason", "disk check")
    assert result.exit_code == 3
    assert '". It may have been done all the same.' in result.output
    assert invoked(functions) == ["regrow-prod-drill"]


def test_a_function_that_cannot_reach_the_cluster_has_done_nothing(functions: Server) -> None:
    functions.answers[:] = [refused("ConfigurationError", "kubeconfig/drill: none")]
    result = run("pause", "--reason", "disk check")
    assert result.exit_code == 3
    assert "all the same" not in result.output


def test_each_command_that_acts_sends_its_request_and_shows_the_answer(functions: Server) -> None:
    world = a_cluster()
    world.pauses[WORKERS] = pause(WORKERS)
    answered(functions, world, do="resume")
    shown = run("resume").output
    assert f"But {WORKERS} is paused until" in shown

    functions.answers[:] = [answer_json({"did": "admit", "machine": ONE, "until": str(NOW)})]
    assert f"{ONE} may join once, until 2026-11-21 12:00 UTC." in run("admit", ONE).output
    assert functions.requests[-1].body in (
        {"do": "admit", "machine": ONE},
        json.dumps({"do": "admit", "machine": ONE}),
    )

    letter = {"queue": "inbox", "id": "1", "machines": [ONE], "sent_at": "12:00", "stays": None}
    functions.answers[:] = [answer_json({"did": "put-back", "put_back": [letter], "left": []})]
    assert run("dead-letters", "put-back").output.splitlines()[1].endswith("returned")
    assert set(invoked(functions)) == {"regrow-prod-drill"}


@pytest.mark.parametrize("command", ["drill", "replace"])
def test_a_dry_run_only_says_what_would_be_terminated(functions: Server, command: str) -> None:
    answered(functions, a_cluster(), do=command, machine=ONE, dry_run=True)
    result = run(command, ONE, "--dry-run")
    assert result.exit_code == 0, result.output
    assert result.output.startswith("Regrow would ")
    assert f"{ONE} of {WORKERS}" in result.output
    assert invoked(functions) == ["regrow-prod-read"]


def test_since_leaves_out_what_ended_earlier_but_not_what_still_lasts(functions):
    old, new = ((datetime.now(UTC) - timedelta(hours=ago)).isoformat() for ago in (3, 1))
    ended = [{"instance": ONE, "group": "web", "ended_at": at} for at in (old, new)]
    problem = {"instance": ONE, "verdict": "dead", "steps": ["Fence"], "since": old}
    observed = [problem | {"until": until} for until in (old, new, None)]
    report = {"cluster": "prod", "open_cases": [], "joining": []}
    functions.answers[:] = [answer_json(report | {"ended": ended, "observed": observed})]
    shown = json.loads(run("history", "--since", "2h", "-o", "json").stdout)
    assert (shown["ended"], shown["observed"]) == (ended[1:], observed[1:])

    functions.answers[:] = [answer_json(report | {"machine": ONE, "history": [{"at": old}]})]
    assert f"nothing about {ONE} in the last 2h" in run("history", ONE, "--since", "2h").stdout


def test_etcd_says_why_the_time_of_the_last_snapshot_is_unknown(functions):
    seen = handle({"do": "explain"}, desk_of(a_cluster(control_planes=3)), SETTINGS, now=NOW)
    seen["control_plane"]["snapshot_at"] = {"reason": "DynamoDB does not answer"}
    functions.answers[:] = [answer_json(seen), failure("RetryableError", "DynamoDB is away")]
    said = run("etcd").output
    assert "last regular snapshot: unknown (DynamoDB does not answer)" in said
    assert "could be restored is not known: The function regrow-prod-read failed: DynamoDB" in said


def test_the_command_of_an_alert_stands_in_a_line_of_its_own(functions):
    world = a_cluster()
    world.hooks[WORKERS] = ()
    answered(functions, world, do="explain")
    output = run("status").output
    assert "\\n" not in output
    assert any("put-lifecycle-hook" in line for line in output.splitlines())


def with_version(functions, version, **of_others):
    key = {"REGROW_SECRETS_KEY": "alias/aws/ssm"}
    listed = [
        {
            "FunctionName": f"regrow-prod-{name}",
            "Environment": {"Variables": {"REGROW_VERSION": own} | key},
        }
        for name, own in ({"drill": version, "read": version} | of_others).items()
    ]
    functions.at[FUNCTIONS] = answer_json({"Functions": listed})
    serve(functions, a_cluster())


@pytest.mark.parametrize(
    ("version", "exit_code"),
    [("", 3), ("0.3.0", 3), ("0.4.0", 3), ("0.4.0+20270105080000.gabc", 0), ("0.5.0", 0)],
)
def test_functions_whose_answers_have_other_names_are_refused(functions, version, exit_code):
    with_version(functions, version)
    result = run("machines")
    assert result.exit_code == exit_code, result.output
    assert ("regrow runbook upgrade" in result.output) is bool(exit_code)
    assert bool(invoked(functions)) is not bool(exit_code)


def test_a_pause_works_with_the_functions_of_the_last_release(functions):
    with_version(functions, "0.4.0")
    assert run("pause", "--for", "1h", "--reason", "an outage").exit_code == 0
    assert run("resume").exit_code == 0


@pytest.mark.parametrize("command", ["renew", f"drill {ONE}", f"replace {ONE}"])
def test_no_machine_is_taken_away_until_all_functions_are_upgraded(functions, command):
    with_version(functions, "0.5.0", remediate="0.4.0")
    result = run(*command.split(), "--yes")
    assert result.exit_code == 3
    assert "Finish their upgrade" in result.output
    assert not invoked(functions)
    for stopping in (["renew", "--stop"], ["pause", "--for", "1h", "--reason", "an outage"]):
        assert run(*stopping).exit_code == 0

    with_version(functions, "0.5.0", remediate="0.5.0")
    assert run(*command.split(), "--dry-run").exit_code == 0
