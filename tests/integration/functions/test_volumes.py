"""The API server says where pods and their volumes may run. The table has the saved volumes."""

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.disruption.saved_volumes import SavedVolumes
from functions.domain.disruption.volumes import Volume
from functions.domain.objects.node_selectors import NodeSelector, Requirement
from functions.domain.objects.resources import Toleration
from functions.errors import ConfigurationError, RetryableError
from tests.integration.functions.answering import answer_json, answering
from tests.integration.functions.kubernetes_answers import edge, pods
from tests.integration.functions.kubernetes_objects import not_found
from tests.model.builders import NOW, ONE, WORKERS, machine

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


@pytest.mark.parametrize(
    ("source", "is_local"),
    [
        ({"csi": {"driver": "ebs.csi.aws.com"}}, False),
        ({"csi": {"driver": "ebs.csi.eks.amazonaws.com"}}, False),
        ({"csi": {"driver": "efs.csi.aws.com"}}, False),
        ({"csi": {"driver": "fsx.csi.aws.com"}}, False),
        ({"csi": {"driver": "fsx.openzfs.csi.aws.com"}}, False),
        ({"csi": {"driver": "nfs.csi.k8s.io"}}, False),
        ({"awsElasticBlockStore": {"volumeID": "vol-1"}}, False),
        ({"nfs": {"server": "files", "path": "/"}}, False),
        ({"csi": {"driver": "topolvm.io"}}, True),
        ({"csi": {"driver": "driver.longhorn.io"}}, True),
        ({"local": {"path": "/data"}}, True),
        ({"hostPath": {"path": "/data"}}, True),
    ],
    ids=str,
)
def test_volumes_of_ebs_efs_fsx_and_nfs_are_never_local(source, is_local):
    with answering(answer_json({"metadata": {}, "items": [volume("data", **source)]})) as server:
        (found,) = edge(server).volumes()
    assert (found.is_remote, found.is_tied_to_nodes) == (not is_local, is_local)


@pytest.mark.parametrize(("status", "error"), [(403, ConfigurationError), (500, RetryableError)])
def test_volumes_that_cannot_be_read_are_an_error_and_never_none(status, error):
    with answering(answer_json({"kind": "Status"}, status)) as server, pytest.raises(error):
        edge(server).volumes()


def test_a_claim_lasts_unless_it_is_gone_or_belongs_to_a_pod():
    owners = {"plain": None, "of-set": "StatefulSet", "ephemeral": "Pod"}
    at = {
        f"/api/v1/namespaces/db/persistentvolumeclaims/{name}": answer_json(
            {"metadata": {"ownerReferences": [{"kind": kind, "controller": True}] if kind else []}}
        )
        for name, kind in owners.items()
    }
    with answering(not_found("persistentvolumeclaims", "gone"), at=at) as server:
        lasting = edge(server).lasting_claims([f"db/{name}" for name in (*owners, "gone")])
    assert lasting == {"db/plain", "db/of-set"}


def test_a_pdb_selects_only_the_pods_with_its_labels_in_its_namespace():
    raw = [
        {"metadata": {"namespace": space, "name": app, "uid": uid, "labels": {"app": app}}}
        for uid, space, app in (("1", "db", "db"), ("2", "db", "web"), ("3", "shop", "db"))
    ]
    budget = {
        "metadata": {"namespace": "db", "name": "db"},
        "spec": {"selector": {"matchLabels": {"app": "db"}}},
    }
    listed = pods(*(one | {"spec": {}} for one in raw))
    with answering(listed, answer_json({"metadata": {}, "items": [budget]})) as server:
        assert edge(server).with_budget(edge(server).pods_on(ONE)) == {"1"}


def test_the_table_keeps_each_record_of_saved_volumes_until_it_is_deleted(table):
    first = SavedVolumes(ONE, WORKERS, NOW)
    later = replace(first, started_at=NOW + timedelta(hours=1))
    other = replace(first, instance=machine(2))
    finished = SavedVolumes(ONE, WORKERS, NOW, ("db/data",), True, ("snap-1",), "", False, NOW)
    for saved in (first, later, other, finished):
        table.put_saved_volumes(saved)
    assert set(table.saved_volumes(ONE)) == {finished, later}
    table.delete_saved_volumes(first)
    assert set(table.saved_volumes()) == {later, other}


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
