"""The API server says where pods and their volumes may run."""

import pytest

from functions.domain.node_selectors import NodeSelector, Requirement
from functions.domain.resources import Toleration
from functions.domain.volumes import Volume
from functions.errors import RetryableError
from tests.integration.functions.answering import answer_json, answering
from tests.integration.functions.kubernetes_answers import edge, pods
from tests.model.builders import ONE

ON_NODE = {"key": "topology.topolvm.io/node", "operator": "In", "values": ["web-1"]}
BY_NAME = {"key": "metadata.name", "operator": "In", "values": ["web-1"]}


def volume(claim, phase="Bound", **spec):
    affinity = {"required": {"nodeSelectorTerms": [{"matchExpressions": [ON_NODE]}]}}
    spec = {"claimRef": {"namespace": "db", "name": claim}, "nodeAffinity": affinity} | spec
    return {"metadata": {"name": f"pv-{claim}"}, "spec": spec, "status": {"phase": phase}}


def test_only_bound_volumes_with_a_node_affinity_are_kept():
    items = [volume("data"), volume("old", "Released"), volume("nfs", nodeAffinity={})]
    with answering(answer_json({"metadata": {}, "items": items})) as server:
        found = edge(server).volumes()
    assert found == (
        Volume("db/data", NodeSelector.of_labels({"topology.topolvm.io/node": "web-1"})),
    )


def test_a_missing_permission_is_no_error_but_a_failure_is():
    with answering(answer_json({"kind": "Status", "reason": "Forbidden"}, 403)) as server:
        assert edge(server).volumes() is None
    with answering(answer_json({}, 500)) as server, pytest.raises(RetryableError):
        edge(server).volumes()


def test_a_pod_has_its_selectors_tolerations_and_ephemeral_claims():
    required = {"nodeSelectorTerms": [{"matchFields": [BY_NAME]}]}
    spec = {
        "nodeSelector": {"pool": "db"},
        "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}},
        "tolerations": [{"key": "pool", "value": "db"}, {"key": "gpu", "operator": "Exists"}],
        "volumes": [{"name": "scratch", "ephemeral": {}}],
    }
    raw = {"metadata": {"namespace": "db", "name": "db-0", "uid": "1"}, "spec": spec}
    with answering(pods(raw)) as server:
        (pod,) = edge(server).pods_on(ONE)
    by_name = NodeSelector(((Requirement("metadata.name", "In", ("web-1",)),),))
    assert (pod.selectors, pod.is_pinned) == (
        (NodeSelector.of_labels({"pool": "db"}), by_name),
        True,
    )
    assert pod.tolerations == (Toleration("pool", value="db"), Toleration("gpu"))
    assert (pod.ephemeral_claims, pod.is_scheduled) == (("db/db-0-scratch",), False)
