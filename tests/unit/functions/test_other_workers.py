"""Selectors, tolerations and local volumes mean what they mean to the scheduler."""

from dataclasses import replace
from itertools import combinations, permutations

import pytest

from functions.domain.disruption.other_workers import Workers, fits
from functions.domain.disruption.volumes import Volume, holders
from functions.domain.disruption.workloads import Workloads
from functions.domain.objects.node_selectors import NAME_FIELD, NodeSelector, Requirement
from functions.domain.objects.resources import Pod, Taint, Toleration
from tests.model.builders import ONE, TWO, node

POD = Pod("db", "db-0", "uid", False, claims=("db/data",))
ZONE = "topology.kubernetes.io/zone"


@pytest.mark.parametrize(
    ("key", "operator", "values", "matches"),
    [
        ("gpus", "In", ("4", "8"), True),
        ("gpus", "In", ("8",), False),
        ("gpus", "NotIn", ("4",), False),
        ("other", "NotIn", ("4",), True),
        ("gpus", "Exists", (), True),
        ("other", "Exists", (), False),
        ("other", "DoesNotExist", (), True),
        ("gpus", "Gt", ("3",), True),
        ("gpus", "Gt", ("4",), False),
        ("gpus", "Lt", ("10",), True),
        ("gpus", "Lt", ("many",), False),
        ("other", "Lt", ("10",), False),
        ("gpus", "Near", ("4",), False),
        (NAME_FIELD, "In", ("web-1",), True),
    ],
)
def test_each_operator_matches_as_in_kubernetes(key, operator, values, matches):
    assert Requirement(key, operator, values).matches("web-1", {"gpus": "4"}) is matches


def test_one_whole_term_is_enough_and_an_empty_one_admits_nothing():
    yes, no = Requirement("a", "Exists"), Requirement("b", "Exists")
    admits = {((yes, no), (yes,)): True, ((yes, no),): False, ((),): False, (): False}
    assert {terms: NodeSelector(terms).admits("n", {"a": ""}) for terms in admits} == admits


@pytest.mark.parametrize(
    ("toleration", "tolerates"),
    [
        (Toleration("pool", value="db"), True),
        (Toleration("pool"), True),
        (Toleration(""), True),
        (Toleration("pool", value="web"), False),
        (Toleration("pool", "NoExecute"), False),
    ],
)
def test_a_toleration_must_match_the_key_the_value_and_the_effect(toleration, tolerates):
    taints = (Taint("pool", "NoSchedule", "db"), Taint("old", "PreferNoSchedule"))
    assert fits(replace(POD, tolerations=(toleration,)), node(taints=taints)) is tolerates


@pytest.mark.parametrize(
    ("affinity", "other", "is_local"),
    [
        ({"openebs.io/nodeid": "a7"}, {}, True),
        ({"openebs.io/nodeid": "a7", ZONE: "a"}, {}, True),
        ({NAME_FIELD: ONE}, {}, True),
        ({ZONE: "a"}, {}, False),
        ({ZONE: "a", "kubernetes.io/os": "linux"}, {}, False),
        ({"openebs.io/nodeid": "b2"}, {}, False),
        ({"rack": "1"}, {"labels": {"rack": "1"}}, False),
        ({"rack": "1"}, {"labels": {"rack": "1"}, "ready": False}, True),
    ],
)
def test_a_volume_is_local_if_no_other_ready_node_can_use_it(affinity, other, is_local):
    labels = {"openebs.io/nodeid": "a7", ZONE: "a", "kubernetes.io/os": "linux", "rack": "1"}
    own, volume = node(ONE, labels=labels), Volume("db/data", NodeSelector.of_labels(affinity))
    workloads = Workloads(Workers({}, {}, (own, node(TWO, **other))), {ONE: ()}, (volume,))
    assert bool(workloads.local_volumes(ONE, own)) is is_local


def test_the_holders_of_a_volume_are_all_nodes_that_its_affinity_admits():
    nodes = [
        node(f"i-{one:017x}", labels={"pool": "db", "rack": str(one % 3), ZONE: "ab"[one % 2]})
        for one in range(6)
    ]
    requirements = (
        Requirement("pool", "In", ("db",)),
        Requirement("rack", "In", ("0", "1", "gone")),
        Requirement("rack", "NotIn", ("0",)),
        Requirement("disk", "In", ("nvme",)),
        Requirement(NAME_FIELD, "In", (nodes[1].name,)),
        Requirement(ZONE, "In", ("a",)),
    )
    terms = list(permutations(requirements, 2))
    affinities = [*combinations(terms, 1), *combinations(terms, 2)]
    volumes = [Volume(f"db/{name}", NodeSelector(one)) for one in affinities for name in "ab"]
    assert holders(volumes, nodes) == {
        volume: {one.name for one in nodes if volume.admits(one)}
        for volume in volumes
        if volume.is_tied_to_nodes
    }


def test_a_volume_of_a_daemonset_is_local_if_another_pod_uses_it_too():
    own, volume = node(ONE), Volume("db/data", NodeSelector.of_labels({NAME_FIELD: ONE}))
    daemon = replace(POD, is_daemonset=True)
    for pods, local in [((daemon,), []), ((daemon, POD), [volume])]:
        workloads = Workloads(Workers({}, {}, (own,)), {ONE: pods}, (volume,))
        assert workloads.local_volumes(ONE, own) == local


@pytest.mark.parametrize(
    ("at_once", "rivals", "has_place"), [(1, {TWO}, True), (2, set(), True), (2, {TWO}, False)]
)
def test_a_node_that_may_go_at_the_same_time_is_no_place(at_once, rivals, has_place):
    nodes = {one: node(one) for one in (ONE, TWO)}
    workers = Workers(nodes, {}, tuple(nodes.values()))
    assert workers.has_place(POD, (), nodes[ONE], rivals, at_once) is has_place
