"""The clients of a restore: its items, its commands, the tags of backups, and stop and start."""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import UTC, datetime, timedelta, timezone

import pytest

from functions.clients.backups import BackupsClient
from functions.clients.ec2 import Ec2Client
from functions.clients.table.state_store import StateStore
from functions.control_planes.stored_snapshots import snapshots_until
from functions.domain.etcd.members import RunningSnapshot, Snapshot
from functions.domain.etcd.membership import Member, Membership
from functions.domain.etcd.rehearsal import Rehearsal, RehearsalReport, Rehearsals, Result
from functions.domain.etcd.restore import (
    Action,
    Database,
    MachineProgress,
    MachineState,
    Phase,
    Remedy,
    RemedyKind,
    RestoreRequest,
    Source,
    Stage,
)
from functions.domain.etcd.snapshots import PassedOver
from functions.domain.etcd.upkeep import (
    YEAR,
    Certificate,
    DatabaseSize,
    Outcome,
    Report,
    Task,
    Upkeep,
)
from functions.domain.objects.resources import InstanceId, InstanceState
from functions.errors import ConfigurationError, ConflictError, PermanentError, RetryableError
from tests.integration.functions.answering import answering
from tests.integration.functions.aws_errors import client, json_error
from tests.integration.functions.run_command import (
    ARN,
    COMMAND,
    DATABASE,
    PROGRESS,
    SENT,
    STATE,
    VERSIONS_JSON,
    asked,
    ended,
    machine_answering,
)
from tests.integration.functions.surroundings import a_group
from tests.model.builders import NOW, ONE, TWO, machine
from tests.model.restores import SNAPSHOT, VERSIONS, A, B, a_restore

AUTHORITIES = {"sa": "d" * 64, "ca": "a" * 64, "front-proxy-ca": "c" * 64, "etcd-ca": "b" * 64}
FINGERPRINTS = tuple(letter * 64 for letter in "abcd")


def test_a_restore_is_stored_whole_and_only_on_top_of_the_version_before(table):
    assert table.restore() is None
    first = a_restore(Stage.WAITING)
    second = a_restore(
        Stage.FREEZING,
        Remedy(
            RemedyKind.SNAPSHOT,
            "why",
            "what",
            (A, B),
            (B,),
            (A,),
            SNAPSHOT,
            keeps_instances=True,
            data_not_older_than=NOW,
            floor=SNAPSHOT,
            ending=(A,),
        ),
        version=2,
        requested_at=NOW,
        source=Source(A, 2**62, NOW, SNAPSHOT, is_new_machine=True),
        notes=("a note",),
        is_reported=True,
        damaged=(A,),
        corrupt=(A,),
        passed_over=(PassedOver.failed(SNAPSHOT, "it is damaged"),),
        highest_revision=9,
        retired=(B,),
        automatic_after=NOW,
        stopped="a test",
        warning="a warning",
    )
    with pytest.raises(ConflictError):
        table.save_restore(second)
    for restore in (first, replace(second, waits_for="a machine")):
        table.save_restore(restore)
        with pytest.raises(ConflictError):
            table.save_restore(replace(restore, number=9))
        assert table.restore() == restore


def test_a_role_of_an_older_template_sees_no_restore_but_a_failure_stays_one():
    errors = (json_error("AccessDeniedException"), json_error("InternalServerError", 500))
    with answering(*errors) as server:
        table = StateStore(client("dynamodb", server.url), table="regrow-drill")
        assert table.restore_if_allowed() is None
        with pytest.raises(RetryableError):
            table.restore_if_allowed()


def test_the_last_request_is_stored(table):
    assert table.restore_request() is None
    for request in (
        RestoreRequest(NOW, RemedyKind.START_INSTANCES, broken_hosts=(B,)),
        RestoreRequest(NOW, RemedyKind.SURVIVOR, (A,), snapshot_at=NOW, data_not_older_than=NOW),
    ):
        table.save_restore_request(request)
        assert table.restore_request() == request


def test_the_membership_and_a_request_to_stop_are_stored(table):
    assert (table.membership(), table.restore_to_stop()) == (None, None)
    members = (Member("1", ("10.0.0.1",), True, A, NOW), Member("2", (), False))
    membership = Membership("f1", NOW, members)
    table.save_membership(membership)
    table.save_restore_to_stop(4)
    assert (table.membership(), table.restore_to_stop()) == (membership, 4)
    assert table.restore_request() is None


def test_the_reports_of_the_upkeep_are_stored(real_table):
    assert real_table.upkeep() is None
    certificate, ended = Certificate("ca.crt", NOW, NOW + YEAR), {Task.COMPACT: Outcome(NOW, "no")}
    report = Report(certificate, certificate, None, DatabaseSize(3, 2, 8 << 30), ended)
    upkeep = Upkeep(NOW, NOW + YEAR, NOW, {A: report}, "a pause", "no answer", NOW)
    real_table.save_upkeep(upkeep)
    assert real_table.upkeep() == upkeep


def test_a_snapshot_is_stored_with_what_a_restore_needs(table):
    snapshot = Snapshot(SNAPSHOT.key, 1, "1", 500, VERSIONS, SNAPSHOT.authorities, True)
    table.save_snapshot(snapshot, at=SNAPSHOT.at)
    assert table.stored_snapshot() == SNAPSHOT


def test_an_action_is_sent_with_its_number_and_answers_the_state():
    progress = PROGRESS | {"cluster_id": "c0ffee", "alarms": ["NOSPACE"]}
    answer = STATE | {"restore": progress, "refused": "x" * 1000}
    with machine_answering(SENT, ended(answer)) as (edge, server, _):
        state = edge.run_restore_action(ONE, Action.RESTORE_SNAPSHOT, 3, bucket="b", key="etcd/k")
    assert asked(server)["DocumentName"] == "regrow-drill-restore"
    assert asked(server)["Parameters"] == {
        "action": ["restore-snapshot"],
        "number": ["3"],
        "bucket": ["b"],
        "key": ["etcd/k"],
    }
    restored = MachineProgress(
        3, Phase.RESTORED, "", 0, Database(True, 7, NOW), "c0ffee", ("NOSPACE",)
    )
    assert state == MachineState(
        True,
        True,
        False,
        VERSIONS,
        restored,
        "x" * 80 + " ... " + "x" * 215,
    )


def test_a_machine_with_older_programs_is_never_taken_for_one_without_data():
    blank = STATE | {"has_data": False, "joined": False}
    older = {name: value for name, value in blank.items() if name != "data"}
    oldest = ended({"error": "no such action; there are members"}, "Failed")
    with machine_answering(SENT, ended(blank), SENT, ended(older), SENT, oldest) as (edge, _, _):
        assert not edge.inspect(ONE).has_data
        with pytest.raises(RetryableError, match=r"older than 0\.4\.0"):
            edge.inspect(ONE)
        with pytest.raises(RetryableError, match="no such action"):
            edge.inspect(ONE)


def test_a_failing_command_differs_from_a_missing_document():
    full = ended({"error": "No space left on device"}, "Failed")
    with machine_answering(SENT, full, json_error("InvalidDocument")) as (edge, _, _):
        with pytest.raises(RetryableError, match="No space left"):
            edge.inspect(ONE)
        with pytest.raises(ConfigurationError, match="regrow create FILE"):
            edge.inspect(ONE)


@pytest.mark.parametrize(
    "wrong",
    [
        {"etcd_runs": None},
        {"versions": VERSIONS_JSON | {"etcd": "new"}},
        {"restore": PROGRESS | {"phase": "melted"}},
        {"restore": PROGRESS | {"number": 999_999}},
        {"restore": PROGRESS | {"error": ["a list"]}},
        {"restore": PROGRESS | {"database": DATABASE | {"written_at": "2026-01-01"}}},
    ],
)
def test_a_state_with_one_wrong_field_is_not_believed(wrong):
    good = STATE | {"restore": PROGRESS}
    with machine_answering(SENT, ended(good), SENT, ended(good | wrong)) as (edge, _, _):
        assert isinstance(edge.inspect(ONE), MachineState)
        with pytest.raises(RetryableError, match="not understood"):
            edge.inspect(ONE)


def test_a_snapshot_and_the_saved_keys_name_their_fingerprints_in_the_same_order():
    taken = {"key": "k", "bytes": 1, "hash": "1", "revision": 1, "versions": VERSIONS_JSON}
    saved = {"authorities": AUTHORITIES}
    with machine_answering(ended(taken | saved), SENT, ended(saved)) as (edge, server, _):
        snapshot = edge.snapshot(RunningSnapshot(ONE, "k", NOW, COMMAND), wait=False)
        assert snapshot == Snapshot("k", 1, "1", 1, VERSIONS, FINGERPRINTS)
        assert edge.back_up_authorities(ONE, kms_key="alias/k") == FINGERPRINTS
    assert asked(server)["Parameters"] == {"action": ["back-up-authorities"], "first": ["alias/k"]}


def test_one_unreachable_machine_keeps_no_other_kubelet_from_restarting():
    invalid = json_error("InvalidInstanceId")
    with machine_answering(invalid, SENT, invalid) as (edge, server, _):
        assert edge.restart_kubelets([ONE, TWO]) == (TWO,)
    assert [request.body["InstanceIds"] for request in server.requests] == [
        [ONE, TWO],
        [ONE],
        [TWO],
    ]


def test_kubelets_are_restarted_with_at_most_fifty_machines_in_a_command():
    machines = [machine(number) for number in range(1, 131)]
    with machine_answering(SENT) as (edge, server, _):
        assert edge.restart_kubelets(machines) == ()
    batches = [request.body["InstanceIds"] for request in server.requests]
    assert [one for batch in batches for one in batch] == machines
    assert max(map(len, batches)) == 50


@pytest.mark.parametrize("authorities", [True, False])
def test_a_backup_is_tagged_for_one_machine_until_that_is_revoked(clients, authorities):
    s3, ssm = clients("s3"), clients("ssm")
    name = f"/regrow/drill/authorities/{SNAPSHOT.authorities[0]}"
    keys = (SNAPSHOT.key, f"{SNAPSHOT.key}.json")
    s3.create_bucket(Bucket="snapshots")
    for key in keys:
        s3.put_object(Bucket="snapshots", Key=key, Body=b"data")
    ssm.put_parameter(Name=name, Value="keys", Type="SecureString")

    def tags() -> list[object]:
        of_keys = ssm.list_tags_for_resource(ResourceType="Parameter", ResourceId=name)["TagList"]
        of_objects = [s3.get_object_tagging(Bucket="snapshots", Key=key)["TagSet"] for key in keys]
        return [*of_objects, of_keys]

    backups = BackupsClient(
        ssm, s3, clients("kms"), cluster="drill", bucket="snapshots", beside_arn=ARN
    )
    backups.grant(SNAPSHOT, TWO, authorities=authorities)
    reader = [{"Key": "InstanceArn", "Value": ARN}]
    assert tags() == [reader, reader, reader if authorities else []]
    backups.revoke(SNAPSHOT, authorities=authorities)
    assert tags() == [[], [], []]
    ssm.delete_parameter(Name=name)
    backups.revoke(SNAPSHOT, authorities=True)
    with pytest.raises(PermanentError, match="InvalidResourceId"):
        backups.grant(SNAPSHOT, TWO, authorities=True)


def test_lost_backups_are_noticed_and_the_bucket_is_searched_without_the_table(clients):
    s3, ssm, kms = clients("s3"), clients("ssm"), clients("kms")
    backups = BackupsClient(ssm, s3, kms, cluster="drill", bucket="searched", beside_arn=ARN)
    now = datetime.now(UTC).replace(second=0, microsecond=0)
    regular, frequent = "etcd/2020/01/02/030405-i-1.db", f"etcd/frequent/{now:%H%M}.db.zst"
    assert not backups.has(replace(SNAPSHOT, key=regular))

    s3.create_bucket(Bucket="searched")
    names = ("ca", "front-proxy-ca", "etcd-ca", "sa")
    described = {"hash": "ab", "revision": 7, "authorities": dict.fromkeys(names, "e" * 64)}
    described["versions"] = {"kubernetes": "1.34.3", "etcd": "3.6.8"}
    for key, description in ((regular, json.dumps(described)), (frequent, "{")):
        s3.put_object(Bucket="searched", Key=key, Body=b"data")
        s3.put_object(Bucket="searched", Key=f"{key}.json", Body=description)
    ssm.put_parameter(Name=f"/regrow/drill/authorities/{'e' * 64}", Value="k", Type="SecureString")
    damaged, found = backups.snapshots_until(now, count=3)
    assert (damaged.at, damaged.versions, damaged.authorities_saved) == (now, None, False)
    assert found.at == datetime(2020, 1, 2, 3, 4, 5, tzinfo=UTC)
    assert (found.revision, found.authorities_saved, backups.has(found)) == (7, True, True)
    assert backups.snapshots_until(now - timedelta(days=1), count=3) == [found]
    s3.delete_object(Bucket="searched", Key=f"{regular}.json")
    assert not backups.has(found)

    key = kms.create_key()["KeyMetadata"]["KeyId"]
    kms.create_alias(AliasName="alias/backups", TargetKeyId=key)
    assert backups.key_state("alias/backups") == "Enabled"
    kms.disable_key(KeyId=key)
    assert backups.key_state("alias/backups") == "Disabled"
    assert backups.key_state("alias/other") == "Deleted"


def test_rehearsals_are_stored_only_on_the_version_before(table):
    report = RehearsalReport(Result.PASSED, counts={"keys": 3})
    one = Rehearsal(TWO, SNAPSHOT, True, "subject", SNAPSHOT.at, SNAPSHOT.at, report)
    failed = (PassedOver.failed(SNAPSHOT, "it is damaged"),)
    stored = Rehearsals(1, one, one, one, SNAPSHOT.at, "a pause", failed)
    assert table.rehearsals() == Rehearsals()
    table.save_rehearsals(stored)
    with pytest.raises(ConflictError):
        table.save_rehearsals(replace(stored, waits_for=""))
    assert table.rehearsals() == stored


def test_an_instance_is_stopped_by_force_and_started_again(clients):
    ec2, one = Ec2Client(clients("ec2")), InstanceId(a_group(clients)[0])
    sent = []
    event = "provide-client-params.ec2.StopInstances"
    clients("ec2").meta.events.register(event, lambda params, **_: sent.append(params))
    ec2.stop_without_shutdown(one)
    assert sent == [{"InstanceIds": [one], "Force": True, "SkipOsShutdown": True}]
    assert ec2.listed([one])[0].state is InstanceState.STOPPED
    ec2.start(one)
    assert ec2.listed([one])[0].state is InstanceState.RUNNING


def test_a_time_in_any_zone_finds_the_last_regular_snapshots_up_to_its_second(table):
    for hour in range(4):
        at = datetime(2030, 1, 1, 12, tzinfo=UTC) + timedelta(hours=hour, microseconds=500)
        table.save_snapshot(Snapshot(f"etcd/{hour}.db", 1, "1", 1 + hour), at=at)
    table.begin_snapshot(RunningSnapshot(machine(1), "etcd/4.db", at), now=at, until=at)
    until = datetime(2030, 1, 1, 9, tzinfo=timezone(timedelta(hours=-5)))

    def keys(count, now=at):
        return [one.key for one in snapshots_until(table, until, count=count, now=now)]

    assert keys(1) == ["etcd/2.db"]
    assert keys(9) == ["etcd/2.db", "etcd/1.db", "etcd/0.db"]
    assert keys(9, now=at + timedelta(days=30)) == []
