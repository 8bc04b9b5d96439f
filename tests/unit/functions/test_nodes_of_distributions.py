"""Regrow ties the Nodes of k3s, RKE2 and kOps to their instances."""

from __future__ import annotations

import pytest

from functions.clients.kubernetes_api import node_of
from functions.domain.machine.assess import VerdictKind, assess
from functions.domain.machine.node_matching import match_nodes
from functions.domain.objects.resources import InstanceState
from tests.model.builders import ONE, TWO, facts, instance, memory, record

HOST = "ip-10-77-1-1"
ADDRESS = "10.77.1.1"


def of_rancher(distribution):
    """Return a Node of k3s or RKE2. Both write the same fields under their own names."""
    labels = {"node.kubernetes.io/instance-type": distribution, "kubernetes.io/hostname": HOST}
    named = f"{distribution}.io"
    annotations = {f"{named}/hostname": HOST, f"{named}/internal-ip": ADDRESS}
    return {
        "metadata": {"name": HOST, "labels": labels, "annotations": annotations},
        "spec": {"podCIDR": "10.42.1.0/24", "providerID": f"{distribution}://{HOST}"},
    }


K3S, RKE2 = of_rancher("k3s"), of_rancher("rke2")
KOPS = {
    "metadata": {
        "name": ONE,
        "labels": {
            "node.kubernetes.io/instance-type": "t3.medium",
            "node-role.kubernetes.io/node": "",
        },
        "annotations": {},
    },
    "spec": {"podCIDR": "100.96.1.0/24", "providerID": f"aws:///us-east-1a/{ONE}"},
}


def read(sample):
    metadata = {"uid": "uid", "resourceVersion": "1", "creationTimestamp": "2026-01-05T12:00:00Z"}
    status = {
        "addresses": [{"type": "InternalIP", "address": ADDRESS}],
        "conditions": [{"type": "Ready", "status": "True"}],
    }
    return node_of({**sample, "metadata": metadata | sample["metadata"], "status": status})


@pytest.mark.parametrize("sample", [K3S, RKE2, KOPS], ids=["k3s", "RKE2", "kOps"])
def test_a_node_belongs_to_the_instance_with_its_address(sample):
    node = read(sample)
    machine = instance(ONE, launched_at=node.created_at)
    assert match_nodes([node], [machine, instance(TWO)], [], {}) == {ONE: node}


@pytest.mark.parametrize("sample", [K3S, RKE2, KOPS], ids=["k3s", "RKE2", "kOps"])
def test_the_node_of_a_terminated_instance_is_cleaned_up(sample):
    node = read(sample)
    known = record(ONE, node_name=node.name, node_uid=node.uid)
    ended = instance(ONE, InstanceState.TERMINATED)
    verdict = assess(facts(node=node, instance=ended, stored=memory(record=known)))
    assert verdict.kind is VerdictKind.DEAD
