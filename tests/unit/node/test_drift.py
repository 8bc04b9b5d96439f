"""The agent reports what has changed since the join, and nothing else."""

from __future__ import annotations

import pytest

from functions.domain.objects.resources import DRIFT
from infra.node.agent import conditions, drift
from infra.node.image.prepare_image import BRIDGED, MODULES
from infra.node.image.requirements import IP_FORWARD

FORWARD = "proc/sys/net/ipv4/ip_forward"
SWAPS = "Filename Type\n"


class Machine:
    def __init__(self, root, monkeypatch):
        self.root = root
        monkeypatch.setenv("PATH", str(root / "bin"))
        self.write(FORWARD, "1\n")
        self.write("proc/swaps", SWAPS)
        self.write("sys/module/overlay/refcnt", "1")
        self.write("var/lib/kubelet/config.yaml", "maxPods: 110")
        for program in ("kubelet", "kubeadm", "kubectl", "containerd"):
            self.install(program, "v1.36.3")

    def write(self, path, text):
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)

    def install(self, program, version):
        self.write(f"bin/{program}", f"#!/bin/sh\necho Kubernetes {version}\n")
        (self.root / "bin" / program).chmod(0o755)

    def agent(self, *, is_control_plane=False):
        compared = tuple(drift.settings(is_control_plane=is_control_plane, root=self.root))
        return drift.Drift(compared, self.root / "baseline.json")

    def join(self, **role):
        agent = self.agent(**role)
        drift.save_baseline(agent.compared, agent.baseline)
        return agent


@pytest.fixture
def machine(tmp_path, monkeypatch):
    return Machine(tmp_path, monkeypatch)


def reported(agent, *seconds):
    for now_s in seconds or (0, 60):
        agent.check(now_s)
    return conditions.of_drift(agent.differences)


@pytest.mark.parametrize(
    ("path", "text", "reason", "named"),
    [
        (FORWARD, "0", "Sysctl", "net.ipv4.ip_forward is 0, but was 1 after the join"),
        ("proc/swaps", SWAPS + "/swapfile file\n", "Swap", "swap is on (/swapfile)"),
        ("var/lib/kubelet/config.yaml", "maxPods: 9", "KubeletConfiguration", "config.yaml is sha"),
        ("etc/containerd/conf.d/a.toml", "x", "ContainerdConfiguration", "but was missing"),
        ("bin/kubelet", "#!/bin/sh\necho Kubernetes v1.37.10\n", "Version", "kubelet is v1.37.10"),
    ],
)
def test_a_lasting_difference_is_named(machine, path, text, reason, named):
    agent = machine.join()
    assert not reported(agent)[0].trouble
    machine.write(path, text)
    assert not reported(agent, 120)[0].trouble
    (condition,) = reported(agent, 180)
    assert (condition.type, condition.trouble, condition.reason) == (DRIFT, True, reason)
    assert named in condition.message
    assert condition.reason in conditions.OURS


def test_an_unloaded_module_is_drift_but_one_that_is_loaded_later_is_not(machine):
    agent = machine.join()
    machine.write("sys/module/br_netfilter/refcnt", "0")
    machine.write("proc/sys/net/bridge/bridge-nf-call-iptables", "1")
    assert not reported(agent)[0].trouble
    (machine.root / "sys/module/overlay").rename(machine.root / "gone")
    assert reported(agent)[0].reason == "KernelModule"


def test_what_a_boot_script_did_before_the_join_is_no_drift_even_if_a_reboot_undoes_it(machine):
    machine.write("proc/swaps", SWAPS + "/dev/nvme1n1 partition\n")
    machine.write("etc/containerd/config.toml", "version = 3")
    agent = machine.join()
    assert not reported(agent)[0].trouble
    machine.write("proc/swaps", SWAPS)
    assert not reported(agent)[0].trouble


@pytest.mark.parametrize("is_control_plane", [True, False])
def test_the_kubeadm_of_an_upgrade_is_no_drift_on_a_control_plane(machine, is_control_plane):
    agent = machine.join(is_control_plane=is_control_plane)
    machine.install("kubeadm", "v1.37.10")
    assert reported(agent)[0].trouble is not is_control_plane


@pytest.mark.parametrize(("name", "is_drift"), [("a.toml.bak", False), ("a.toml", True)])
def test_only_files_that_containerd_reads_count(machine, name, is_drift):
    agent = machine.join()
    machine.write(f"etc/containerd/conf.d/{name}", "x")
    assert reported(agent)[0].trouble is is_drift


def test_a_program_that_fails_proves_nothing(machine):
    agent = machine.join()
    machine.write("bin/containerd", "#!/bin/sh\nexit 1\n")
    assert not reported(agent)[0].trouble


def test_after_a_reboot_the_agent_does_not_clear_a_difference_that_is_still_there(machine):
    machine.join()
    machine.write(FORWARD, "0")
    agent = machine.agent()
    assert reported(agent, 0) == ()
    assert reported(agent, 60)[0].trouble


def test_a_machine_without_a_baseline_reports_nothing(machine):
    assert reported(machine.agent()) == ()


def test_the_agent_compares_what_an_image_gets():
    assert tuple(one.name for one in (IP_FORWARD, *BRIDGED)) == drift.SYSCTLS
    assert drift.MODULES == MODULES
