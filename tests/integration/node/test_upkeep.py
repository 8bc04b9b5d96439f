"""The program of the document `upkeep`, with real members of etcd. Drills use the real kubeadm."""

import fcntl
import os
import shutil
import time
from concurrent.futures import ThreadPoolExecutor, wait
from itertools import count

import pytest

from functions.clients.command_answers import read_report
from functions.domain.etcd.upkeep import Task
from infra.node.base.failures import NodeError, ProgramError
from infra.node.base.machine import locked
from infra.node.base.plain_pods import PlainPods
from infra.node.base.retrying import retry_until
from infra.node.base.static_pods import CLIENTS
from infra.node.upkeep.certificate_renewal import CertificateRenewal
from regrow.deploy.packaging.machine_programs import travelling

RENEWS = """for name in apiserver.crt etcd/peer.key etcd/healthcheck-client.crt \\
  etcd/healthcheck-client.key ../admin.conf; do echo >> "$ROOT/etc/kubernetes/pki/$name"; done"""


def send(plane, action, within_s=30):
    arguments = f"{action} {time.time() + within_s:.0f}"
    return plane.shell(travelling("upkeep.tasks", arguments, "own", str(plane.root)))


def ended(plane):
    """Be the kubelet until the task has ended, and return the machine's report."""
    for _ in range(300):
        plane.run_pods()
        if not (report := read_report(send(plane, "status"))).works_on:
            return report
        time.sleep(0.5)
    raise AssertionError((plane.root / "worker.log").read_text())


def error_of(plane, task):
    assert send(plane, task.value) == {"works_on": task.value}
    return ended(plane).ended[task].error


def with_kubeadm(plane, script=RENEWS):
    plane.deliver()
    pki = plane.pods.pki
    shutil.copy(pki / "etcd/healthcheck-client.crt", pki / "apiserver.crt")
    for authority in ("ca", "front-proxy-ca", "etcd/ca"):
        (pki / f"{authority}.key").touch()
    plane.add_program("kubeadm", script)
    return files(plane)


def files(plane):
    found = (path for path in (plane.root / "etc").rglob("*") if path.is_file())
    return {path: (path.read_bytes(), path.stat().st_mode) for path in found}


def pids(plane):
    return {one.pid for pod in ("etcd", *CLIENTS) for one in plane.pods.processes_of(pod)}


def test_a_renewal_restarts_all_four_pods_but_only_while_every_member_answers(three):
    first, second, _ = three
    before, running = with_kubeadm(first), pids(first)
    second.power_off()
    assert error_of(first, Task.RENEW_CERTIFICATES)
    assert "is not a healthy voter" in error_of(first, Task.DEFRAGMENT)
    assert (files(first), pids(first)) == (before, running)
    second.run_pods()
    retry_until(second.etcd.confirmed, 60)
    assert error_of(first, Task.RENEW_CERTIFICATES) == ""
    assert len(pids(first) - running) == 4
    assert files(first).keys() == before.keys()
    assert files(first) != before
    assert first.read() == "before"
    assert error_of(first, Task.DEFRAGMENT) == ""


@pytest.mark.parametrize(
    ("kubeadm", "words"), [(f"{RENEWS}; echo full; exit 1", "full"), (":", "has not renewed")]
)
def test_a_failed_renewal_puts_the_old_files_back(machine, kubeadm, words):
    before, running = with_kubeadm(machine, kubeadm), pids(machine)
    assert words in error_of(machine, Task.RENEW_CERTIFICATES)
    assert (files(machine), pids(machine)) == (before, running)


def test_a_renewal_that_a_reboot_interrupts_is_undone_without_regrow(machine):
    kill = ': > "$ROOT/etc/kubernetes/pki/etcd/peer.key"; kill -9 $PPID; : > "$ROOT/killed"'
    before = with_kubeadm(machine, f"{RENEWS}; {kill}")
    send(machine, "renew-certificates")
    deadline = time.monotonic() + 60
    while not (machine.root / "killed").exists() and time.monotonic() < deadline:
        time.sleep(0.1)
    machine.power_off()
    assert "renews its certificates" in machine.uninstall()["error"]
    (unit,) = (machine.root / "etc/systemd/system/multi-user.target.wants").iterdir()
    machine.shell(unit.read_text().partition("ExecStart=")[2] + "echo {}")
    assert files(machine) == before
    assert "interrupted" in ended(machine).ended[Task.RENEW_CERTIFICATES].error
    assert machine.read() == "before"
    assert machine.uninstall() == {"removed": True}


def renewal_of(plane, monkeypatch, lock):
    monkeypatch.setenv("PATH", f"{plane.root}/bin:{os.environ['PATH']}")
    monkeypatch.setenv("ROOT", str(plane.root))
    pods = PlainPods(plane.pods.folder, plane.pods.data)
    return CertificateRenewal(pods, lambda: plane.etcd, plane.root / "old.json", lock, 1)


def test_a_kubelet_that_starts_no_pod_costs_only_the_scheduler(machine, monkeypatch):
    before = with_kubeadm(machine)
    with pytest.raises(NodeError, match="has not started kube-scheduler"):
        renewal_of(machine, monkeypatch, machine.restore.records.working).renew()
    assert files(machine) == before
    assert machine.programs() == {"etcd", "kube-apiserver", "kube-controller-manager"}


def test_a_restore_that_freezes_during_a_renewal_thaws_with_matching_keys(machine, monkeypatch):
    before, calls = with_kubeadm(machine), count(1)

    def lock():
        if next(calls) == 2:
            machine.pods.stop()
        return machine.restore.records.working()

    with pytest.raises(NodeError, match="a restore of etcd holds"):
        renewal_of(machine, monkeypatch, lock).renew()
    assert not (machine.pods.pki / "etcd/peer.key").exists()
    machine.pods.start()
    assert files(machine) == before


def test_a_late_command_and_a_foreign_authority_change_nothing(machine):
    before = with_kubeadm(machine)
    assert "too late" in send(machine, "renew-certificates", within_s=-2)["error"]
    (machine.pods.pki / "ca.key").unlink()
    assert "only your own authority" in error_of(machine, Task.RENEW_CERTIFICATES)
    (machine.pods.pki / "ca.key").touch()
    assert files(machine) == before
    assert error_of(machine, Task.RENEW_CERTIFICATES) == ""


def test_a_defragmentation_waits_for_a_snapshot_while_its_member_still_serves(three):
    plane = three[0]
    plane.deliver()
    with locked(plane.pods.pki / "etcd", fcntl.LOCK_SH):
        send(plane, Task.DEFRAGMENT.value)
        time.sleep(5)
        assert send(plane, "status") == {"works_on": "defragment"}
        assert plane.read() == "before"
    assert ended(plane).ended[Task.DEFRAGMENT].error == ""

    with ThreadPoolExecutor(1) as pool, plane.etcd.database_lock():
        saving = pool.submit(plane.etcd.save, plane.root / "snapshot.db", timeout_s=60)
        assert not wait([saving], timeout=3).done
    assert saving.exception() is None


def test_a_full_member_shows_its_free_space_after_a_compaction_and_gets_it_back(machine):
    quota = 3 << 20
    assert ended(machine).database.quota == 2 << 30
    with (machine.pods.folder / "manifests/etcd.yaml").open("a") as manifest:
        manifest.write(f"    - --quota-backend-bytes={quota}\n")
    machine.reboot()
    machine.read()
    assert "still accepts writes" in error_of(machine, Task.DEFRAGMENT)
    with pytest.raises(ProgramError, match="space exceeded"):
        [machine.put(f"large/{number}", "x" * 120_000) for number in range(99)]
    machine.ctl("del", "--prefix", "large/")
    assert ended(machine).database.in_use > 0.5 * quota
    assert error_of(machine, Task.COMPACT) == ""
    database = ended(machine).database
    assert database.in_use < 0.1 * quota < 0.9 * quota < database.size
    assert database.quota == quota
    assert error_of(machine, Task.DEFRAGMENT) == error_of(machine, Task.DISARM) == ""
    machine.put("after", "x" * 120_000)
    assert machine.read() == "before"
