"""The command itself, with its default waits and the RBAC of the manual."""

import json
import time

from lab.light.machines import KUBELET_STOPPED
from tests.light.looking import nodes_of, until
from tests.light.workloads import database, listing, workload
from tests.vsphere.scenes import POWER_ON, REBOOT


def deploy(cluster):
    """Start a database with a volume, and a web server beside it. Return their Node."""
    cluster.kubectl("apply", "-f", "-", manifest=listing(database(1, "ebs")))
    (node,) = until(lambda: nodes_of(cluster, "db")).values()
    here = {"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}
    wish = [{"weight": 100, "preference": {"matchExpressions": [here]}}]
    affinity = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": wish}}
    web = workload("Deployment", "web", pod={"affinity": affinity})
    cluster.kubectl("apply", "-f", "-", manifest=listing(web))
    assert list(until(lambda: nodes_of(cluster, "web")).values()) == [node]
    return node


def have_left(cluster, node):
    return all(set(nodes_of(cluster, app).values()) - {node} for app in ("db", "web"))


def test_the_pods_of_a_vm_that_is_off_run_elsewhere_within_90_s(living):
    victim = deploy(living)
    with living.running("--heal"):
        began = time.monotonic()
        living.simulator.crash(victim)
        until(lambda: have_left(living, victim), within_s=90, every_s=1)
        print(f"\nBoth pods run elsewhere after {time.monotonic() - began:.0f} s.")
        status = living.regrow("status")
        print(status.stdout)
        assert (status.returncode, living.tainted(), living.boots()) == (1, {victim}, {})
        assert "With --repair, Regrow will power the VM on" in status.stdout

        living.vm(victim).PowerOnVM_Task()
        until(lambda: "TaintRemoved" in living.events(victim), within_s=40, every_s=1)
    assert living.tainted() == set()
    assert not living.nodes()[victim]["spec"].get("unschedulable")
    assert living.regrow("status").returncode == 0


def test_two_copies_repair_what_failed_and_leave_what_a_person_did(living):
    crashed, vms = deploy(living), living.vms
    others = [name for name in vms if name not in (crashed, "vm-0")]
    hosts = {
        vms[name]["host"]: name for name in others if vms[name]["host"] != vms[crashed]["host"]
    }
    turned_off, hung, cut_off, *_ = hosts.values()
    with living.running("--repair") as log, living.running("--repair", name="second"):
        living.expire_sessions()
        living.kubectl("annotate", "node", hung, f"{KUBELET_STOPPED}=yes")
        living.simulator.crash(crashed)
        living.turn_off(turned_off)
        living.disconnect_host_of(cut_off)
        living.simulator.crash(cut_off)
        until(lambda: hung in living.boots(), within_s=240, every_s=2)
        nodes = json.loads(living.regrow("status", "-o", "json").stdout)["nodes"]
        assert "alice has turned it off" in log()
        assert "is disconnected" in log()
    assert living.boots() == {crashed: [POWER_ON], hung: [REBOOT]}
    assert living.tainted() == {turned_off}
    assert len(nodes_of(living, "db")) == 1
    states = {one["name"]: one["state"] for one in nodes}
    expected = {crashed: "Healthy", turned_off: "VmLeftOff", cut_off: "VmUnreachable"}
    assert expected.items() <= states.items()
