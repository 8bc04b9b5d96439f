"""`regrow restore --rehearse` follows a rehearsal, and its exit code says how that has ended."""

import json
from datetime import timedelta

import pytest

from tests.faults.helpers.restores import ASK, HOUR, running, skip
from tests.regrow.installed import invoked, run, serve


@pytest.fixture(autouse=True)
def cluster(functions, monkeypatch):
    monkeypatch.setattr("regrow.operations.rehearsal._READ_EVERY_S", 0)
    cluster = running(ASK)

    def before(request):
        if request["do"] == "restore-progress":
            cluster.drive.step()

    serve(functions, cluster.world, ASK, before)
    return cluster


def test_it_reports_what_the_scratch_etcd_had(cluster):
    result = run("restore", "--rehearse")
    assert result.exit_code == 0, result.output
    passed = cluster.world.disks.rehearsals.last
    assert f"{passed.machine} has restored {passed.snapshot.key}" in result.stdout
    assert f"Its etcd had {passed.report.counts['keys']} keys" in result.stdout


def test_a_damaged_snapshot_fails_it(cluster):
    for snapshot in cluster.world.disks.bucket.values():
        snapshot.is_damaged = True
    result = run("restore", "--rehearse", "-o", "json")
    assert result.exit_code == 1
    assert json.loads(result.stdout)["rehearsal"]["result"] == "failed"


def test_a_running_rehearsal_that_fails_is_not_hidden_by_the_next_one(cluster):
    skip(cluster, HOUR)
    bucket = cluster.world.disks.bucket
    bucket[max(key for key in bucket if "lasting" not in key)].is_damaged = True
    cluster.command(rehearse=True)
    while not cluster.world.disks.rehearsals.open:
        cluster.drive.step()
    cluster.world.now += timedelta(seconds=1)
    result = run("restore", "--rehearse")
    assert result.exit_code == 1
    assert "could not restore" in result.stdout


def test_an_obstacle_fails_it_with_the_remedy(cluster):
    cluster.world.disks.key_state = "Disabled"
    result = run("restore", "--rehearse")
    assert result.exit_code == 1
    assert "A restore would fail: " in result.stdout
    assert "To correct this, follow 'The saved authorities" in result.stdout


def test_a_dry_run_only_reads(functions):
    assert run("restore", "--rehearse", "--dry-run").exit_code == 0
    assert invoked(functions) == ["regrow-prod-read"]


@pytest.mark.parametrize("other", [("--stop",), ("--at", "2026-01-01T00:00Z")])
def test_it_goes_with_no_other_kind_of_restore(functions, other):
    result = run("restore", "--rehearse", *other)
    assert result.exit_code == 2
    assert "--rehearse goes with neither" in result.stderr
    assert not invoked(functions)
