"""A rehearsal beside a serving etcd, through the documents' scripts, with each version of etcd."""

import base64
import json
import os
import shutil
import signal
import time
from pathlib import Path

import pytest

from functions.clients.command_answers import read_rehearsal
from functions.domain.etcd.rehearsal import Result
from functions.domain.etcd.snapshots import blames_snapshot
from infra.node.base import processes
from infra.node.base.failures import NodeError, UnfinishedError
from infra.node.base.machine import available_memory_mib, is_locked, locked, replace_file
from infra.node.base.retrying import retry_until
from infra.node.etcd_data.backups import PAIRS, Authorities
from infra.node.etcd_data.rehearsal import Rehearsal
from infra.node.etcd_data.snapshots import Snapshots
from tests.integration.node.restoring import MACHINE

KEY = "etcd/rehearsed.db"
pytestmark = [
    pytest.mark.usefixtures("s3"),
    pytest.mark.skipif(os.geteuid() != 0, reason="a network namespace needs root"),
]


@pytest.fixture
def saved(machine, metadata):
    machine.variables["AWS_EC2_METADATA_SERVICE_ENDPOINT"] = metadata
    machine.put("/registry/secrets/default/password", "hunter2")
    machine.act("snapshot", "snapshots", KEY)
    return machine


def ended(machine, number, key=KEY):
    def answer():
        said = machine.act("rehearse-snapshot", str(number), "snapshots", key)
        assert "hunter2" not in json.dumps(said)
        if (report := read_rehearsal(said)).result is Result.RUNNING:
            raise NodeError("it runs")
        return report

    return retry_until(answer, 200)


def left_behind(machine):
    folder = f"{machine.root}/var/lib/regrow-etcd/rehearsal"
    files = [one for one in machine.files() if "lib/regrow-etcd/" in one or "tmpfiles.d/" in one]
    return files + [one for one in processes.running() if folder in " ".join(one.command)]


def held_with_its_etcd(machine, number):
    """Begin a rehearsal whose scratch etcd is never asked. Return that process and the worker."""
    real = machine.root / "opt/regrow-etcd/tools/etcdctl"
    if not real.with_suffix(".real").exists():
        real.rename(real.with_suffix(".real"))
        sleep = shutil.which("sleep")
        hold = f'case "$*" in */cwd/client:*) [ -e "$ROOT/hold" ] && exec {sleep} 4;; esac'
        real.write_text(f'#!/bin/sh\n{hold}\nexec {real}.real "$@"\n')
        real.chmod(0o700)
    (machine.root / "hold").touch()
    machine.act("rehearse-snapshot", str(number), "snapshots", KEY)

    def listening():
        for one in processes.running():
            is_own = "--name=rehearsal" in one.command and str(machine.root) in str(one.command)
            if is_own and Path(f"/proc/{one.pid}/cwd/client:0").exists():
                return one
        raise NodeError("no scratch etcd listens")

    scratch = retry_until(listening, 100)
    return scratch.pid, scratch.parent


def test_a_rehearsal_reads_the_snapshot_and_leaves_the_serving_etcd_and_the_disk_alone(saved):
    (serving,) = saved.pods.processes_of("etcd")
    before = saved.etcd.get("written"), saved.etcd.confirmed()
    report = ended(saved, 1)
    assert (report.result, report.error) == (Result.PASSED, "")
    assert (report.counts["namespaces"], report.counts["secrets"]) == (1, 1)
    assert saved.pods.processes_of("etcd") == [serving]
    assert (saved.etcd.get("written"), saved.etcd.confirmed()) == before
    assert left_behind(saved) == []


def test_a_damaged_snapshot_fails_with_words_that_blame_it(saved, s3):
    content = s3.get_object(Bucket="snapshots", Key=KEY)["Body"].read()
    damaged = {
        "etcd/changed.db": content.replace(b"before", b"BEFORE"),
        "etcd/overwritten.db": content[:8192].ljust(len(content), b"\xff"),
        "etcd/cut.db": content[: len(content) // 2],
    }
    for number, (key, body) in enumerate(damaged.items(), start=1):
        s3.put_object(Bucket="snapshots", Key=key, Body=body)
        report = ended(saved, number, key)
        assert report.result is Result.FAILED
        assert blames_snapshot(report.error), report.error
        assert left_behind(saved) == []
    assert ended(saved, 9).result is Result.PASSED


def test_the_scratch_etcd_has_no_network_and_a_killed_worker_leaves_no_copy(saved):
    scratch, worker = held_with_its_etcd(saved, 1)
    network = Path(f"/proc/{scratch}/net")
    assert Path(f"/proc/{scratch}/ns/net").readlink() != Path("/proc/self/ns/net").readlink()
    assert len((network / "tcp").read_text().splitlines()) == 1
    folder = saved.root / "var/lib/regrow-etcd/rehearsal"
    assert folder.stat().st_mode & 0o777 == 0o700
    assert (saved.root / "etc/tmpfiles.d/regrow-rehearsal.conf").read_text() == f"R! {folder}\n"

    os.kill(worker, signal.SIGKILL)
    report = ended(saved, 1)
    assert (report.result, report.error) == (Result.POSTPONED, "it was killed")
    assert left_behind(saved) == []


def test_it_gives_way_to_the_upkeep_to_a_stop_and_to_a_restore(saved):
    locks = saved.root / "run/regrow-etcd"
    held_with_its_etcd(saved, 1)
    with locked(locks / "upkeep.lock"):
        assert "the upkeep needs the machine" in ended(saved, 1).error
    assert left_behind(saved) == []

    held_with_its_etcd(saved, 2)
    saved.act("stop-rehearsal", "2")
    while is_locked(locks / "rehearsal-work.lock"):
        time.sleep(0.1)
    assert left_behind(saved) == []

    held_with_its_etcd(saved, 3)
    saved.step("freeze")
    report = ended(saved, 3)
    assert (report.result, report.error) == (Result.POSTPONED, "a restore needs the machine")
    assert not (saved.root / "var/lib/regrow-etcd/rehearsal").exists()


def test_it_needs_room_on_the_disk_and_in_memory(found):
    (plane,) = found(1)
    (plane.root / "state").mkdir()
    require_room = Rehearsal(plane.restore)._require_room
    require_room(1 << 20)
    with pytest.raises(UnfinishedError, match="MiB and must leave"):
        require_room(shutil.disk_usage(plane.root).free // 3)
    if 8 * (available_memory_mib() << 20) < shutil.disk_usage(plane.root).free:
        with pytest.raises(UnfinishedError, match="MiB of memory"):
            require_room(available_memory_mib() << 20)


def test_it_opens_the_saved_authorities_as_a_new_machine_would(found, api, ssm):
    (plane,) = found(1)
    authorities = Authorities(plane.pods.pki)
    for name in {name for pair in PAIRS.values() for name in pair} - {"ca.crt", "etcd/ca.crt"}:
        (plane.pods.pki / name).write_text(name)
    snapshots = Snapshots(plane.etcd, api, plane.root / "state")
    taken = snapshots.take("snapshots", "etcd/whole.db.zst")
    snapshots.describe(taken, MACHINE, authorities, lambda: ("kubernetesVersion: v1.34.3", ""))
    saved = authorities.back_up(MACHINE, api, "alias/aws/ssm")
    trusted = {"ca_data": base64.b64encode((plane.pods.pki / "ca.crt").read_bytes()).decode()}
    api.publish(MACHINE.kubeconfig_parameter("remediate"), json.dumps(trusted), overwrite=True)

    def rehearsed():
        record = {"state": "running", "requested_s": time.time(), "opens_authorities": True}
        record["snapshot"] = "snapshots/etcd/whole.db.zst"
        replace_file(plane.root / "run/rehearsal.json", json.dumps(record))
        return Rehearsal(plane.restore).work()

    assert rehearsed()["authorities"] == saved
    ssm.delete_parameter(Name=MACHINE.authority_parameter(saved["sa"]))
    error = rehearsed()["error"]
    assert "the authority sa was never saved" in error
    assert not blames_snapshot(error)
