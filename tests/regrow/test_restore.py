"""`regrow restore` does only what the operator has seen, and `regrow etcd` says it in advance.

The real functions answer, and their passes run in a fake world.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from functions.admin.commands import handle, handle_reading
from functions.domain.etcd.restore import Stage
from functions.domain.objects.resources import InstanceState
from functions.errors import PermanentError, RefusedError, RetryableError
from functions.settings import Settings
from tests.faults.helpers.restores import (
    ASK,
    DEFAULTS,
    FIFTH,
    FIRST,
    FOURTH,
    SECOND,
    SURVIVOR,
    THIRD,
    Cluster,
    settings_with,
)
from tests.integration.functions.answering import Server
from tests.model.builders import SETTINGS
from tests.model.fakes import desk_of
from tests.model.world import Call
from tests.regrow.installed import invoked, run, serve


@pytest.fixture(autouse=True)
def without_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("regrow.commands.restore._READ_EVERY_S", 0)


def served(
    functions: Server,
    settings: Settings = ASK,
    *,
    size: int = 3,
    old_image: bool = False,
    while_asked: Callable[[Cluster], None] = lambda _: None,
) -> Cluster:
    """Return a cluster that makes one step of its own before each read of the progress."""
    cluster = Cluster.of(size, settings, old_image=old_image)
    cluster.world.disks.work_takes = timedelta(seconds=5)

    def before(request: dict[str, Any]) -> None:
        if "accept" in request:
            while_asked(cluster)
        if request["do"] == "restore-progress":
            cluster.drive.step()

    serve(functions, cluster.world, settings, before)
    return cluster


def rows(text: str) -> list[str]:
    return [" ".join(line.split()) for line in text.splitlines()]


@pytest.mark.slow
def test_it_shows_the_evidence_asks_and_follows_the_restore_to_its_report(functions):
    cluster = served(functions)
    cluster.lose(SECOND, THIRD)
    data = cluster.data_of(FIRST)
    result = run("restore", input="y\n")
    assert result.exit_code == 0, result.output
    plan, _, progress = result.stderr.partition("Go on?")
    assert any(row.startswith(FIRST) and "InService yes, as of" in row for row in rows(plan))
    assert "Remedy: restore etcd from a survivor." in plan
    assert "What you lose: at most the writes since" in plan
    assert progress.count(f"stop etcd and the API on {FIRST}") == 1
    assert f"Regrow has restored etcd on {FIRST} from its own database" in result.stdout
    cluster.assert_restored_from(data)
    assert invoked(functions).count("regrow-prod-drill") == 1
    cluster.recover()
    again = run("restore")
    assert again.exit_code == 0
    assert "nothing to restore" in again.stdout
    assert result.stdout in again.stdout


@pytest.mark.slow
@pytest.mark.parametrize(
    ("lost", "state", "kind", "loss"),
    [
        ((SECOND, THIRD), InstanceState.STOPPED, "start-instances", "nothing"),
        ((FIRST, SECOND, THIRD), InstanceState.TERMINATED, "snapshot", "every write since"),
    ],
)
def test_the_other_remedies_name_their_loss_and_end_in_json(functions, lost, state, kind, loss):
    cluster = served(functions)
    cluster.lose(*lost, state=state)
    cluster.run(timedelta(seconds=30))
    result = run("restore", "--yes", "-o", "json")
    assert result.exit_code == 0, result.output
    assert f"What you lose: {loss}" in result.stderr
    closed = json.loads(result.stdout)
    assert (closed["stage"], closed["remedy"]["kind"]) == ("done", kind)
    cluster.recover()


@pytest.mark.parametrize(
    ("options", "typed", "code"), [(("--dry-run", "--yes"), "", 0), ((), "n\n", 1), ((), "", 1)]
)
def test_without_consent_it_only_reads_and_never_asks_kubernetes(functions, options, typed, code):
    cluster = served(functions)
    cluster.lose(SECOND, THIRD)
    calls: list[Call] = []
    cluster.world.before = calls.append
    result = run("restore", *options, input=typed)
    assert result.exit_code == code
    assert "Remedy: " in result.output
    assert invoked(functions) == ["regrow-prod-read"]
    assert {"ec2", "commands"} <= {call.service for call in calls}
    assert "kubernetes" not in {call.service for call in calls}
    assert cluster.world.restore_request is None


@pytest.mark.slow
@pytest.mark.parametrize("dies", [(), (SECOND,), (FIRST, SECOND)])
def test_it_goes_ahead_only_if_no_survivor_dies_during_the_question(functions, dies):
    cluster = served(functions, size=5, while_asked=lambda cluster: cluster.lose(*dies))
    cluster.lose(THIRD, FOURTH, FIFTH)
    cluster.run(timedelta(seconds=30))
    result = run("restore", "--yes")
    assert f"Terminate all of {FIRST}, {SECOND}, except" in result.stderr
    assert result.exit_code == (1 if dies else 0), result.output
    assert ("The remedy has changed" in result.stderr) is bool(dies)
    assert (cluster.world.restore_request is None) is bool(dies)


@pytest.mark.slow
def test_a_damaged_survivor_ends_the_restore_and_the_snapshot_needs_its_own_consent(functions):
    cluster = served(functions)
    cluster.lose(SECOND, THIRD)
    cluster.change_data(FIRST, intact=False)
    failed = run("restore", "--yes")
    assert failed.exit_code == 1
    assert f"the database of {FIRST} is damaged" in failed.stdout
    cluster.run(timedelta(seconds=10))
    second = run("restore", "--yes")
    assert "Remedy: restore etcd from the snapshot." in second.stderr
    assert second.exit_code == 0, second.output


@pytest.mark.slow
def test_run_again_it_follows_the_open_restore_without_a_question(functions):
    cluster = served(functions)
    cluster.lose(SECOND, THIRD)
    cluster.ask()
    cluster.run_until(lambda: cluster.stage)
    assert cluster.world.restore and cluster.world.restore.is_open
    status = run("status")
    assert status.exit_code == 1
    assert "a restore of etcd is open: regrow restore" in status.stdout.splitlines()[0]
    assert "Restore 1 is open" in run("restore", "--dry-run").stdout
    result = run("restore")
    assert result.exit_code == 0, result.output
    assert f"stop etcd and the API on {FIRST}" in result.stderr
    assert "regrow-prod-drill" not in invoked(functions)


@pytest.mark.slow
def test_the_operator_can_begin_an_automatic_restore_that_still_waits(functions):
    cluster = served(functions, SURVIVOR)
    cluster.lose(SECOND, THIRD)
    cluster.run_until(lambda: cluster.stage is Stage.WAITING)
    assert cluster.world.restore
    due = cluster.world.restore.begins_at
    result = run("restore", "--yes")
    assert f"Regrow begins by itself at {due:%F %T} UTC" in result.stderr
    assert result.exit_code == 0, result.output
    assert cluster.world.now < due


def test_a_request_that_no_pass_answers_ends_the_command(functions):
    cluster = Cluster.of(3, ASK)
    cluster.lose(SECOND, THIRD)

    def a_minute_passes(_: dict[str, Any]) -> None:
        cluster.world.now += timedelta(minutes=1)

    serve(functions, cluster.world, ASK, a_minute_passes)
    result = run("restore", "--yes")
    assert result.exit_code == 1
    assert "your request has expired" in result.stderr
    cluster.run(timedelta(minutes=2))
    cluster.assert_untouched()


@pytest.mark.slow
@pytest.mark.parametrize("options", [("--yes",), ("--dry-run",)])
def test_a_refusal_shows_the_evidence_and_what_lifts_it(functions, options):
    cluster = served(functions)
    cluster.world.disks.cut_off.add(SECOND)
    cluster.lose(THIRD)
    result = run("restore", *options)
    assert result.exit_code == 1
    assert "unknown: it does not answer, although EC2 reports it as running" in result.stdout
    assert f"Regrow cannot restore etcd: {SECOND} may have etcd's data" in result.stderr
    assert "This changes when each of them answers, or EC2 reports it as" in result.stderr
    refused = json.loads(run("restore", *options, "-o", "json").stdout)["refused"]
    assert refused["obstacle"] == "silent-machine"
    cluster.lose(SECOND)
    assert run("restore", *options).exit_code == 0


def test_an_error_of_ec2_counts_as_not_read(functions):
    def refuse(call: Call) -> None:
        if call.service == "ec2":
            raise RetryableError("EC2 does not answer")

    served(functions).world.before = refuse
    result = run("restore", "--yes")
    assert result.exit_code == 3
    assert "EC2 does not answer" in result.stderr


def test_a_cluster_that_regrow_did_not_create_is_refused(functions):
    served(functions, replace(ASK, api_server="https://api.example.org")).lose(SECOND, THIRD)
    result = run("restore", "--yes")
    assert (result.exit_code, result.stdout) == (1, "")
    assert "`regrow protect` has not run here" in result.stderr


ACCEPT = {"kind": "survivor", "survivors": [FIRST], "broken_hosts": [], "snapshot_at": None}


@pytest.mark.parametrize(
    "wrong",
    [
        None,
        True,
        {},
        ACCEPT | {"kind": "any"},
        ACCEPT | {"survivors": FIRST},
        ACCEPT | {"snapshot_at": "noon"},
    ],
)
def test_only_the_acting_function_takes_a_request_and_only_a_complete_one(wrong):
    cluster = Cluster.of(3, ASK)
    cluster.lose(SECOND, THIRD)
    desk, now = desk_of(cluster.world), cluster.world.now
    with pytest.raises(PermanentError, match="'accept' is "):
        handle({"do": "restore", "accept": wrong}, desk, ASK, now=now)
    with pytest.raises(RefusedError, match="only reads"):
        handle_reading({"do": "restore", "accept": ACCEPT}, desk, ASK, now=now)
    assert cluster.world.restore_request is None
    assert handle({"do": "restore", "accept": ACCEPT}, desk, ASK, now=now)["did"] == "restore"


def test_status_shows_a_lost_quorum_although_no_control_plane_is_left(functions):
    cluster = served(functions)
    cluster.lose(FIRST, SECOND, THIRD)
    cluster.run(timedelta(seconds=30))
    result = run("status")
    assert result.exit_code == 1
    assert "etcd quorum lost: regrow restore" in result.stdout.splitlines()[0]
    assert "regrow restore --dry-run" in run("etcd").stderr


def place(cluster: Cluster, *zones: str) -> None:
    for machine, zone in zip((FIRST, SECOND, THIRD), zones, strict=True):
        cluster.world.instances[machine] = replace(cluster.world.instances[machine], zone=zone)


def test_etcd_says_that_both_restores_are_possible(functions):
    place(served(functions, SURVIVOR), "a", "b", "c")
    result = run("etcd")
    assert result.exit_code == 0, result.output
    assert rows(result.stdout)[-7:] == [
        "restore from a survivor possible",
        "restore from a snapshot possible",
        "age of the last verified snapshot 2 min",
        "time between snapshots 1 h",
        "CA keys saved yes",
        "rehearsal not rehearsed (`regrow restore --rehearse --region us-east-1`)",
        'restore = "survivor" by itself: start instances, and restore from a survivor',
    ]


def test_etcd_names_keys_that_are_not_saved_and_a_zone_with_a_majority(functions):
    place(served(functions, SETTINGS), "us-east-1a", "us-east-1b", "us-east-1a")
    said = "\n".join(rows(run("etcd").stdout))
    assert "from a survivor possible" in said
    assert "from a snapshot not possible: the certificate authorities" in said
    assert "saved no; see back_up_authorities" in said
    assert "Warning: us-east-1a holds 2 of 3 control planes." in said


def test_etcd_names_machines_with_too_old_an_image(functions):
    served(functions, old_image=True)
    result = run("etcd", "-o", "json")
    assert result.exit_code == 0
    ready = json.loads(result.stdout)["restore"]["readiness"]
    assert [reason.split()[0] for reason in ready["against_survivor"]] == [FIRST, SECOND, THIRD]
    assert ready["against_snapshot"]


def test_it_shows_the_ages_of_a_stale_survivor_and_of_the_snapshot_before_it_asks(functions):
    cluster = served(functions)
    cluster.lose(SECOND, THIRD)
    cluster.change_data(FIRST, behind=5 * 3600)
    plan, _, _ = run("restore", input="n\n").stderr.partition("Go on?")
    assert re.search(rf"{FIRST} .* yes, as of .*, 5 h.* ago", plan)
    assert re.search(r"Last verified snapshot: .* ago", plan)
    assert "Remedy: restore etcd from the snapshot." in plan


@pytest.mark.slow
def test_stop_asks_and_follows_the_restore_to_its_end(functions):
    cluster = served(functions)
    assert run("restore", "--stop").stdout == "No restore is open.\n"
    cluster.lose(SECOND, THIRD)
    cluster.ask()
    cluster.run_until(lambda: cluster.done("begin freezing"))
    assert run("restore", "--stop", "--dry-run").exit_code == 0
    assert run("restore", "--stop", input="n\n").exit_code == 1
    assert cluster.world.disks.restore_to_stop is None
    result = run("restore", "--stop", "--yes")
    assert result.exit_code == 0, result.output
    assert "you have stopped the restore" in result.stdout
    assert cluster.world.disks.of[FIRST].runs_etcd


@pytest.mark.slow
@pytest.mark.parametrize("form", ["%F %T", "%FT%TZ", "%F %T utc", " %F %T+00:00 "])
def test_a_listed_time_chooses_its_snapshot_once_no_machine_has_data(functions, form):
    cluster = served(functions, settings_with("ask", **DEFAULTS))
    cluster.run(timedelta(minutes=10))
    chosen = cluster.world.disks.frequent[-5]
    at = ("--at", chosen.at.strftime(form))
    assert "time between snapshots 60 s" in rows(run("etcd").stdout)
    assert (
        json.loads(run("snapshots", *at, "-o", "json").stdout)["snapshots"][0]["key"] == chosen.key
    )
    assert "is not a time such as" in run("restore", "--at", "noon").stderr
    early = run("restore", *at, "--yes")
    assert early.exit_code == 1
    assert "still have etcd's data" in early.stderr
    cluster.lose(FIRST, SECOND, THIRD)
    cluster.run(timedelta(minutes=2))
    assert run("restore", *at, "--yes").exit_code == 0
    cluster.assert_restored_from(cluster.world.disks.bucket[chosen.key].data)
