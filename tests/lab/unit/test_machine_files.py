from __future__ import annotations

import json
import tomllib
from dataclasses import replace
from ipaddress import IPv4Address

from lab.machines.files import Identity, containerd_settings, files
from lab.versions import PAUSE_IMAGE

MACHINE = Identity(
    "i-0123456789abcdef0", "ip-10-77-1-11.ec2.internal", IPv4Address("10.77.1.11"), "v1.37.3"
)
FILES = files(MACHINE, may_raise_limits=True)


def test_the_node_name_resolves_without_a_name_server() -> None:
    assert "10.77.1.11 ip-10-77-1-11.ec2.internal i-0123456789abcdef0" in FILES["etc/hosts"]
    assert "nameserver" not in FILES["etc/resolv.conf"]


def test_a_full_shared_disk_makes_no_kubelet_evict_pods_or_delete_images() -> None:
    kubelet = json.loads(FILES["etc/regrow/image.json"])["kubelet_config"]
    assert set(kubelet["evictionHard"].values()) == {"0%"}
    assert kubelet["imageGCHighThresholdPercent"] == 100


def test_kubeadm_installs_the_version_of_the_machines_own_programs():
    assert json.loads(FILES["etc/regrow/image.json"])["kubernetes_version"] == "v1.37.3"


def test_pods_get_addresses_that_are_routed_to_this_machine() -> None:
    (bridge,) = json.loads(FILES["etc/cni/net.d/10-pods.conflist"])["plugins"]
    assert bridge["ipam"]["ranges"] == [[{"subnet": "10.201.11.0/24"}]]
    assert bridge["ipMasq"] is False


def test_a_machine_with_services_leaves_the_pod_network_to_its_cluster() -> None:
    with_services = files(replace(MACHINE, services=True), may_raise_limits=True)
    assert FILES.keys() - with_services.keys() == {"etc/cni/net.d/10-pods.conflist"}
    assert json.loads(with_services["etc/regrow/image.json"])["skip_phases"] == []
    assert "addon/kube-proxy" in json.loads(FILES["etc/regrow/image.json"])["skip_phases"]


def test_every_machine_has_its_own_id() -> None:
    other = Identity("i-0123456789abcdef1", MACHINE.hostname, MACHINE.address, MACHINE.kubernetes)
    assert files(other, may_raise_limits=True)["etc/machine-id"] != FILES["etc/machine-id"]
    assert len(FILES["etc/machine-id"].strip()) == 32


def test_containerd_lowers_oom_scores_only_if_the_kernel_allows_it() -> None:
    for may_raise_limits in (True, False):
        settings = tomllib.loads(containerd_settings(may_raise_limits=may_raise_limits))
        runtime = settings["plugins"]["io.containerd.cri.v1.runtime"]
        assert runtime["restrict_oom_score_adj"] is not may_raise_limits


def test_the_sandbox_image_is_protected_from_garbage_collection() -> None:
    settings = tomllib.loads(containerd_settings(may_raise_limits=True))
    assert settings["plugins"]["io.containerd.cri.v1.images"]["pinned_images"] == {
        "sandbox": PAUSE_IMAGE
    }


def test_a_plain_image_has_no_settings_of_regrow_but_what_its_ssm_agent_needs() -> None:
    assert "etc/regrow/image.json" in files(MACHINE, may_raise_limits=True)
    paths = files(replace(MACHINE, plain=True), may_raise_limits=True)
    assert not [path for path in paths if "regrow" in path]
    assert "opt/amazon/ssm/node/base/signing.py" in paths
