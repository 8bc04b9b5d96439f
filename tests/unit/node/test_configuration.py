"""Tests of the configuration that kubeadm receives, and of how the machine reads its output."""

from __future__ import annotations

import base64
import json
from dataclasses import replace
from typing import Any

import pytest

from infra.node.base.failures import NodeError
from infra.node.base.machine import Image, Machine, Taint
from infra.node.base.metadata import Identity
from infra.node.configuration import (
    Bundle,
    discovery_kubeconfig,
    init_configuration,
    join_configuration,
)

MACHINE = Machine(
    identity=Identity("i-0123456789abcdef0", "us-east-1a", "us-east-1", "10.77.1.5"),
    image=Image(),
    cluster="drill",
    endpoint="10.77.0.10:6443",
)
LOCAL = Image(
    kubernetes_version="v1.36.3",
    kubelet_config={"cgroupDriver": "cgroupfs"},
    image_pull_policy="Never",
    skip_phases=["addon/coredns"],
    ignore_preflight_errors=["SystemVerification"],
)
TOKEN = "abcdef.0123456789abcdef"
AUTHORITY = base64.b64encode(
    b"-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n"
).decode()
CONTENT = {
    "cluster": "drill",
    "node_name": "i-0123456789abcdef0",
    "server": "https://10.77.0.10:6443",
    "ca_data": AUTHORITY,
    "token": TOKEN,
    "expires_at": "2026-01-02T03:19:05Z",
}
BUNDLE = Bundle("https://10.77.0.10:6443", AUTHORITY, TOKEN)
UNWANTED = ["bootstrap-token", "show-join-command"]
FILE = "/run/regrow/discovery.json"


def documents(text: str) -> dict[str, Any]:
    parsed = [json.loads(part) for part in text.split("\n---\n")]
    return {document["kind"]: document for document in parsed}


def arguments(configuration: dict[str, Any]) -> dict[str, str]:
    return {
        entry["name"]: entry["value"]
        for entry in configuration["nodeRegistration"]["kubeletExtraArgs"]
    }


def test_a_node_registers_with_the_labels_and_taints_of_its_group() -> None:
    """If labels and taints were added later, the wrong pods could start on the Node first."""
    plain = documents(join_configuration(MACHINE, BUNDLE, FILE))["JoinConfiguration"]
    assert "taints" not in plain["nodeRegistration"]
    machine = replace(
        MACHINE, labels={"pool": "batch", "tier": ""}, taints=(Taint.parse("pool=a:b:NoSchedule"),)
    )
    joining = documents(join_configuration(machine, BUNDLE, FILE))["JoinConfiguration"]
    assert arguments(joining)["node-labels"].endswith(",pool=batch,tier=")
    assert joining["nodeRegistration"]["taints"] == [
        {"key": "pool", "value": "a:b", "effect": "NoSchedule"}
    ]


@pytest.mark.parametrize(
    ("total_mib", "reserved"), [(420, "105Mi"), (4096, "484Mi"), (786_432, "4096Mi")]
)
def test_the_kubelet_reserves_memory_by_the_size_of_its_machine(total_mib, reserved):
    machine = replace(MACHINE, memory_mib=total_mib)
    init = documents(init_configuration(machine))["InitConfiguration"]
    join = documents(join_configuration(machine, BUNDLE, FILE))["JoinConfiguration"]
    for configuration in (init, join):
        assert arguments(configuration)["kube-reserved"] == f"memory={reserved}"


@pytest.mark.parametrize("setting", ["kubeReserved", "systemReserved"])
def test_no_flag_overrides_the_reservation_of_an_image(setting):
    image = Image(kubelet_config={setting: {"memory": "1Gi"}})
    init = documents(init_configuration(replace(MACHINE, image=image, memory_mib=4096)))
    assert "kube-reserved" not in arguments(init["InitConfiguration"])
    assert init["KubeletConfiguration"][setting] == {"memory": "1Gi"}


def test_kubeadm_waits_long_enough_for_the_load_balancer():
    timeouts = documents(init_configuration(MACHINE))["InitConfiguration"]["timeouts"]
    assert set(timeouts) == {"kubernetesAPICall", "controlPlaneComponentHealthCheck"}
    assert set(timeouts.values()) == {"10m0s"}


def test_a_node_registers_with_the_labels_of_its_region_and_zone():
    identity = replace(MACHINE.identity, instance_type="m5.large")
    machine = replace(MACHINE, identity=identity)
    for text in (init_configuration(machine), join_configuration(machine, BUNDLE, FILE)):
        configuration = next(
            found for found in documents(text).values() if "nodeRegistration" in found
        )
        assert arguments(configuration)["node-labels"].split(",") == [
            "topology.kubernetes.io/region=us-east-1",
            "topology.kubernetes.io/zone=us-east-1a",
            "node.kubernetes.io/instance-type=m5.large",
        ]


def test_a_label_of_the_group_replaces_the_label_of_the_machine():
    machine = replace(MACHINE, labels={"topology.kubernetes.io/zone": "rack-7"})
    joining = documents(join_configuration(machine, BUNDLE, FILE))["JoinConfiguration"]
    labels = arguments(joining)["node-labels"].split(",")
    assert [label for label in labels if "zone" in label] == ["topology.kubernetes.io/zone=rack-7"]


def test_a_node_registers_with_the_id_and_address_of_its_instance() -> None:
    init = documents(init_configuration(MACHINE))["InitConfiguration"]
    join = documents(join_configuration(MACHINE, BUNDLE, FILE))["JoinConfiguration"]
    for configuration in (init, join):
        assert configuration["nodeRegistration"]["name"] == "i-0123456789abcdef0"
        assert arguments(configuration)["provider-id"] == "aws:///us-east-1a/i-0123456789abcdef0"
        assert arguments(configuration)["node-ip"] == "10.77.1.5"


def test_the_api_certificate_has_the_addresses_of_load_balancer_and_machine() -> None:
    cluster = documents(init_configuration(MACHINE))["ClusterConfiguration"]
    assert cluster["controlPlaneEndpoint"] == "10.77.0.10:6443"
    assert {"10.77.0.10", "10.77.1.5"} <= set(cluster["apiServer"]["certSANs"])


def test_the_network_plugin_assigns_pod_addresses() -> None:
    assert "networking" not in documents(init_configuration(MACHINE))["ClusterConfiguration"]


def test_a_stock_image_gets_kubeadms_own_defaults() -> None:
    init = documents(init_configuration(MACHINE))
    assert init["InitConfiguration"]["skipPhases"] == UNWANTED
    assert "kubernetesVersion" not in init["ClusterConfiguration"]
    assert {"imagePullPolicy", "ignorePreflightErrors"}.isdisjoint(
        init["InitConfiguration"]["nodeRegistration"]
    )


def test_the_settings_of_an_image_are_in_the_kubeadm_configuration() -> None:
    machine = replace(MACHINE, image=LOCAL)
    init = documents(init_configuration(machine))
    assert init["ClusterConfiguration"]["kubernetesVersion"] == "v1.36.3"
    assert init["InitConfiguration"]["skipPhases"] == [*UNWANTED, "addon/coredns"]
    assert init["KubeletConfiguration"]["cgroupDriver"] == "cgroupfs"
    join = documents(join_configuration(machine, BUNDLE, FILE))["JoinConfiguration"]
    assert join["nodeRegistration"]["imagePullPolicy"] == "Never"
    assert join["nodeRegistration"]["ignorePreflightErrors"] == ["SystemVerification"]
    # The skipped phases belong to `kubeadm init`, and `kubeadm join` would refuse them.
    assert "skipPhases" not in join


@pytest.mark.parametrize(
    "image", [Image(), LOCAL, Image(kubelet_config={"serverTLSBootstrap": False})]
)
def test_every_kubelet_requests_a_serving_certificate_whatever_the_image_sets(image: Image) -> None:
    kubelet = documents(init_configuration(replace(MACHINE, image=image)))["KubeletConfiguration"]
    assert kubelet["serverTLSBootstrap"] is True


def test_kubeadm_leaves_no_token_and_no_automatic_approval() -> None:
    init = documents(init_configuration(MACHINE))["InitConfiguration"]
    assert "bootstrap-token" in init["skipPhases"]
    assert "bootstrapTokens" not in init


def test_a_worker_trusts_only_the_authority_of_its_bundle() -> None:
    discovery = documents(join_configuration(MACHINE, BUNDLE, FILE))["JoinConfiguration"][
        "discovery"
    ]
    assert discovery == {"file": {"kubeConfigPath": FILE}, "tlsBootstrapToken": TOKEN}
    kubeconfig = json.loads(discovery_kubeconfig(BUNDLE))
    (cluster,) = kubeconfig["clusters"]
    assert cluster["cluster"] == {
        "server": "https://10.77.0.10:6443",
        "certificate-authority-data": AUTHORITY,
    }


def test_discovery_asks_with_the_token_so_that_anonymous_requests_may_be_off() -> None:
    kubeconfig = json.loads(discovery_kubeconfig(BUNDLE))
    (context,) = kubeconfig["contexts"]
    (user,) = kubeconfig["users"]
    assert kubeconfig["current-context"] == context["name"]
    assert context["context"]["user"] == user["name"]
    assert user["user"] == {"token": TOKEN}


def test_a_bundle_is_read_as_it_was_written() -> None:
    assert Bundle.for_machine(MACHINE, json.dumps(CONTENT)) == BUNDLE


@pytest.mark.parametrize(
    ("changed", "said"),
    [
        (
            {"node_name": "i-0000000000000000b"},
            "is for i-0000000000000000b of drill, this is i-0123456789abcdef0",
        ),
        ({"cluster": "other"}, "of other, this is i-0123456789abcdef0 of drill"),
        ({"server": "http://10.77.0.10:6443"}, "lacks an https server"),
        ({"token": "short.token"}, "a token"),
        ({"token": f"{TOKEN}\n"}, "a token"),
        ({"ca_data": base64.b64encode(b"no certificate").decode()}, "a certificate authority"),
        ({"ca_data": "%%%"}, "is not a valid join bundle"),
        ({"server": None}, "is not a valid join bundle"),
        ({"token": 5}, "is not a valid join bundle"),
    ],
)
def test_an_incomplete_bundle_or_one_for_another_machine_is_refused_with_the_reason(
    changed: dict[str, Any], said: str
) -> None:
    with pytest.raises(NodeError, match="/regrow/drill/join/i-0123456789abcdef0") as refusal:
        Bundle.for_machine(MACHINE, json.dumps(CONTENT | changed))
    assert said in str(refusal.value)
    assert TOKEN not in str(refusal.value)


@pytest.mark.parametrize("text", ["", "null", "[]", "{}", "5", json.dumps({"token": TOKEN})])
def test_an_invalid_bundle_is_refused_without_repeating_it(text: str) -> None:
    with pytest.raises(NodeError, match="is not a valid join bundle") as refusal:
        Bundle.for_machine(MACHINE, text)
    assert TOKEN not in str(refusal.value)


def test_a_token_never_shows_in_a_bundles_description() -> None:
    assert TOKEN not in repr(BUNDLE)


def test_kubeadm_gets_a_pod_subnet_and_settings_of_kube_proxy_only_if_there_are_any() -> None:
    plain = documents(init_configuration(MACHINE))
    assert "networking" not in plain["ClusterConfiguration"]
    assert "KubeProxyConfiguration" not in plain
    image = Image(kube_proxy_config={"mode": "nftables"})
    given = documents(init_configuration(replace(MACHINE, image=image, pod_subnet="10.244.0.0/16")))
    assert given["ClusterConfiguration"]["networking"] == {"podSubnet": "10.244.0.0/16"}
    assert given["KubeProxyConfiguration"]["mode"] == "nftables"
