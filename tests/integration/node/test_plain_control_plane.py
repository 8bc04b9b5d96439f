"""Regrow's programs on control planes of plain kubeadm, with each version of etcd."""

from __future__ import annotations

import json
import shutil
import subprocess
from pathlib import Path
from typing import Any

import boto3
import pytest

from functions.clients.command_answers import read_etcd, read_snapshot, read_state
from infra.node.base.failures import NodeError, ProgramError
from infra.node.base.retrying import retry_until
from infra.node.base.static_pods import CLIENTS
from infra.node.etcd_data.backups import PAIRS
from infra.node.etcd_data.member_data import BUMP
from infra.node.etcd_data.snapshots import verified
from tests.integration.node.plain_machine import PlainMachine

SLOW = pytest.mark.before_release


def until(machine: PlainMachine, key: str, *words: str) -> Any:
    """Repeat an action until `key` is true in its answer, because etcd may be electing."""

    def answer() -> Any:
        found = machine.act(*words)
        if not found.get(key):
            raise NodeError(str(found))
        return found

    return retry_until(answer, 120)


def ids_by_name(machine: PlainMachine) -> dict[str, str]:
    def named() -> dict[str, str]:
        members = until(machine, "linearizable", "members")["members"]
        if not all(member["name"] for member in members):
            raise NodeError("a member has not started")
        return {member["name"]: member["id"] for member in members}

    ids: dict[str, str] = retry_until(named, 120)
    return ids


@SLOW
def test_the_leader_is_moved_and_a_dead_member_is_removed(
    three: list[PlainMachine], minor: str
) -> None:
    asked, other, victim = three
    asked.deliver()
    ids = ids_by_name(asked)
    etcd = read_etcd(asked.act("members"))
    assert etcd.queried_instance == asked.root.name
    assert {member.version[:3] for member in etcd.members if member.responds} == {minor}

    for leader in (victim, other):
        id_ = ids[leader.root.name]

        def moved(id_: str = id_) -> None:
            if asked.act("move-leader", id_).get("leader") != id_:
                raise NodeError("another member leads")

        retry_until(moved, 120)
    victim.power_off()
    removal = ("remove", ids.pop(victim.root.name))
    assert "refused" in asked.act(*removal, other.peer_url)
    until(asked, "removed", *removal, victim.peer_url)
    assert ids_by_name(asked) == ids


def test_without_a_quorum_nothing_is_removed_and_the_survivor_restores_the_cluster(
    three: list[PlainMachine],
) -> None:
    survivor, *others = three
    before = survivor.files()
    survivor.deliver()
    ids = ids_by_name(survivor)
    _, revision = survivor.etcd.get("written")
    for other in others:
        other.power_off()

    etcd = read_etcd(survivor.act("members"))
    assert not etcd.linearizable
    assert {member.id for member in etcd.members} == set(ids.values())
    assert [member.name for member in etcd.members if member.responds] == [survivor.root.name]
    refusal = survivor.act("remove", ids[others[0].root.name], others[0].peer_url)
    assert refusal == {"refused": "no quorum confirms who the members are"}
    state = read_state(survivor.act("inspect"))
    assert (state.has_data, state.joined, state.etcd_runs) == (True, True, True)

    database = survivor.step("freeze")["database"]
    assert (database["intact"], database["revision"]) == (True, revision)
    assert not survivor.programs() & {"etcd", *CLIENTS}
    assert "a restore holds this machine" in survivor.uninstall()["error"]
    restored = survivor.step("restore")
    assert (restored["error"], restored["revision"]) == (None, revision + BUMP)
    assert restored["cluster_id"] != etcd.cluster_id
    assert survivor.step("start")["phase"] == "started"
    assert survivor.read() == "before"
    survivor.put("written", "after")
    assert list(ids_by_name(survivor)) == [survivor.root.name]

    assert survivor.uninstall() == {"removed": True}
    assert survivor.files() == before


def test_a_snapshot_is_verified_and_stored_with_the_authorities(
    machine: PlainMachine, metadata: str, aws: str, ssm: Any, minor: str, image: Path
) -> None:
    machine.variables["AWS_EC2_METADATA_SERVICE_ENDPOINT"] = metadata
    for name in (name for pair in PAIRS.values() for name in pair):
        (machine.pods.pki / name).touch()
    keys = {"aws_access_key_id": "A", "aws_secret_access_key": "b"}
    s3: Any = boto3.client("s3", endpoint_url=aws, region_name="us-east-1", **keys)
    s3.create_bucket(Bucket="snapshots")

    answer = machine.act("snapshot", "snapshots", "etcd/1.db")
    assert read_snapshot(answer).revision == machine.etcd.get("written")[1]
    assert answer["versions"]["etcd"].startswith(minor)
    assert (
        json.load(s3.get_object(Bucket="snapshots", Key="etcd/1.db.json")["Body"])["cluster"]
        == "own"
    )
    assert list((machine.root / "var/lib/regrow-etcd").iterdir()) == []

    file = machine.root / "stored.db"
    s3.download_file("snapshots", "etcd/1.db", str(file))
    tool = image / ("etcdctl" if minor == "3.5" else "etcdutl")
    subprocess.run([tool, "snapshot", "restore", file, f"--data-dir={file}.data"], check=True)

    saved = machine.act("back-up-authorities", "alias/backups")["authorities"]
    assert saved == answer["authorities"]
    stored = ssm.get_parameter(Name=f"/regrow/own/authorities/{saved['ca']}", WithDecryption=True)
    assert "BEGIN CERTIFICATE" in stored["Parameter"]["Value"]


def test_a_machine_reports_its_data_and_its_versions_and_restores_a_snapshot(
    machine: PlainMachine, metadata: str, aws: str
) -> None:
    machine.variables["AWS_EC2_METADATA_SERVICE_ENDPOINT"] = metadata
    keys = {"aws_access_key_id": "A", "aws_secret_access_key": "b"}
    s3: Any = boto3.client("s3", endpoint_url=aws, region_name="us-east-1", **keys)
    s3.create_bucket(Bucket="snapshots")
    for pod, tag in (("etcd", "3.5.21-0"), ("kube-apiserver", "v1.33.2@sha256:12ab")):
        manifest = machine.pods.folder / f"manifests/{pod}.yaml"
        manifest.write_text(manifest.read_text().replace(f"{pod}:1\n", f"{pod}:{tag}\n"))
    revision = machine.act("snapshot", "snapshots", "etcd/2.db")["revision"]
    state = read_state(machine.act("inspect"))
    assert str(state.versions) == "Kubernetes 1.33.2 and etcd 3.5.21"
    assert state.data is not None
    assert (state.data.member_id, state.data.revision) == (machine.etcd.confirmed().own, revision)
    assert [member.id for member in state.data.members] == [state.data.member_id]

    machine.put("written", "after the snapshot")
    machine.step("freeze")
    restored = machine.step("restore-snapshot", "snapshots", "etcd/2.db")
    assert (restored["phase"], restored["error"]) == ("restored", None)
    assert machine.read() == "before"


@SLOW
def test_a_snapshot_without_keys_or_with_damage_is_not_accepted(
    machine: PlainMachine, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", f"{machine.root}/opt/regrow-etcd/tools", prepend=":")
    file = machine.root / "snapshot.db"
    machine.etcd.save(file, timeout_s=60)
    assert verified(file)["revision"] == 4
    file.write_bytes(file.read_bytes()[:8192].ljust(file.stat().st_size, b"\xff"))
    with pytest.raises(ProgramError):
        verified(file)

    machine.power_off()
    shutil.rmtree(machine.pods.data)
    machine.run_pods()
    retry_until(machine.etcd.confirmed, 120)
    machine.etcd.save(file, timeout_s=60)
    with pytest.raises(NodeError, match="the snapshot is empty"):
        verified(file)


@pytest.mark.parametrize("minor", ["3.5"], indirect=True)
@SLOW
def test_the_members_are_listed_without_etcds_gateway(machine: PlainMachine) -> None:
    with (machine.pods.folder / "manifests/etcd.yaml").open("a") as manifest:
        manifest.write("    - --enable-grpc-gateway=false\n")
    machine.reboot()
    assert list(ids_by_name(machine)) == [machine.root.name]


@pytest.mark.parametrize("minor", ["3.5"], indirect=True)
@SLOW
def test_an_alarm_of_etcd_35_is_reported(machine: PlainMachine) -> None:
    assert machine.act("members")["alarms"] == []
    with (machine.pods.folder / "manifests/etcd.yaml").open("a") as manifest:
        manifest.write("    - --quota-backend-bytes=1\n")
    machine.reboot()
    (id_,) = ids_by_name(machine).values()
    with pytest.raises(NodeError, match="space exceeded"):
        machine.put("more", "data")
    assert until(machine, "alarms", "members")["alarms"] == [{"member": id_, "type": "NOSPACE"}]
