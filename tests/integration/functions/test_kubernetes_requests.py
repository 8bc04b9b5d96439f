"""Writes to the API server have preconditions, and lists are read page by page.

The tests also cover how the client parses the objects.
"""

from __future__ import annotations

import json
from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from functions.clients.kubernetes import KubernetesClient
from functions.clients.kubernetes_api import Credentials
from functions.domain.alerts.messages import NodeEvent
from functions.domain.objects.notice import Cause, Notice
from functions.domain.objects.resources import (
    CORDONED_ANNOTATION,
    DRAINING_ANNOTATION,
    EXCLUDED_ANNOTATION,
    EXCLUDED_LABEL,
    FENCED_ANNOTATION,
    NOTICE_ANNOTATION,
    REGROW_ANNOTATIONS,
    VOLUMES_FINALIZER,
    Condition,
    Node,
    Pod,
    Taint,
)
from functions.errors import ConfigurationError, RetryableError
from tests.integration.functions.answering import Request, Server, answer_json, answering
from tests.integration.functions.kubernetes_objects import node_json
from tests.model.builders import NOW, ONE, OUT_OF_SERVICE, TWO, fenced, node, pod

NODE_PATH = f"/api/v1/nodes/{ONE}"
OURS = {"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute", "value": "nodeshutdown"}
UNREACHABLE = Taint("node.kubernetes.io/unreachable", "NoExecute", None, "2026-11-21T11:59:00Z")
DEDICATED = Taint("dedicated", "NoSchedule", "gpu")


def edge(server: Server) -> KubernetesClient:
    return KubernetesClient(lambda: Credentials(server.url, b"", b"", b""))


def only_patch(server: Server) -> dict[str, Any]:
    (request,) = server.requests
    assert (request.method, request.path) == ("PATCH", NODE_PATH)
    assert request.content_type == "application/strategic-merge-patch+json"
    assert isinstance(request.body, dict)
    return request.body


def test_a_node_is_read_with_all_fields() -> None:
    taints = [
        OURS,
        {"key": UNREACHABLE.key, "effect": "NoExecute", "timeAdded": UNREACHABLE.time_added},
    ]
    with answering(answer_json(node_json(unschedulable=True, taints=taints))) as server:
        seen = edge(server).node(ONE)
    assert seen == Node(
        name=ONE,
        uid=f"uid-of-{ONE}",
        resource_version="42",
        provider_id=f"aws:///us-east-1a/{ONE}",
        addresses=("10.77.1.7", ONE),
        ready=True,
        unschedulable=True,
        taints=(OUT_OF_SERVICE, UNREACHABLE),
        labels={"kubernetes.io/os": "linux"},
        annotations={},
        created_at=NOW,
        conditions=(
            Condition("MemoryPressure", "False", heartbeat_at=NOW - timedelta(hours=1)),
            Condition("Ready", "True", heartbeat_at=NOW),
        ),
    )


def test_a_new_node_is_read_with_the_fields_that_it_has() -> None:
    metadata = {
        "name": ONE,
        "uid": "u",
        "resourceVersion": "1",
        "creationTimestamp": "2026-11-21T12:00:00Z",
    }
    with answering(answer_json({"metadata": metadata})) as server:
        seen = edge(server).node(ONE)
    assert isinstance(seen, Node)
    assert (seen.ready, seen.provider_id, seen.addresses, seen.taints) == (False, "", (), ())


def test_a_fence_cordons_and_taints_the_node_that_was_read_and_keeps_other_taints() -> None:
    with answering(answer_json(node_json())) as server:
        edge(server).fence(node(taints=(DEDICATED, UNREACHABLE)), at=NOW)
        assert only_patch(server) == {
            "metadata": {
                "uid": f"uid-of-{ONE}",
                "resourceVersion": "1",
                "annotations": dict.fromkeys(
                    (CORDONED_ANNOTATION, FENCED_ANNOTATION), "2026-11-21T12:00:00+00:00"
                ),
            },
            "spec": {
                "unschedulable": True,
                "taints": [
                    {"key": "dedicated", "effect": "NoSchedule", "value": "gpu"},
                    {
                        "key": UNREACHABLE.key,
                        "effect": "NoExecute",
                        "timeAdded": UNREACHABLE.time_added,
                    },
                    OURS,
                ],
            },
        }


def test_a_fence_never_taints_twice() -> None:
    with answering(answer_json(node_json())) as server:
        edge(server).fence(fenced(unschedulable=False), at=NOW)
        assert only_patch(server)["spec"]["taints"] == [OURS]


def test_a_cordon_records_its_owner_and_the_start_of_the_drain_and_keeps_taints() -> None:
    with answering(answer_json(node_json())) as server:
        edge(server).cordon(node(), None, drains=True, at=NOW)
        patch = only_patch(server)
    at = "2026-11-21T12:00:00+00:00"
    assert patch["spec"] == {"unschedulable": True}
    marks = (CORDONED_ANNOTATION, DRAINING_ANNOTATION, EXCLUDED_ANNOTATION)
    assert patch["metadata"]["annotations"] == dict.fromkeys(marks, at)
    assert patch["metadata"]["labels"] == {EXCLUDED_LABEL: "true"}


def test_a_cordon_without_a_drain_records_only_itself_and_the_notice() -> None:
    notice = Notice(Cause.REBALANCE, "rebalance", NOW, NOW + timedelta(hours=1))
    with answering(answer_json(node_json())) as server:
        edge(server).cordon(node(), notice, drains=False, at=NOW)
        metadata = only_patch(server)["metadata"]
    assert set(metadata["annotations"]) == {CORDONED_ANNOTATION, NOTICE_ANNOTATION}
    assert Notice.from_json(metadata["annotations"][NOTICE_ANNOTATION]) == notice
    assert "labels" not in metadata


def test_a_rebalance_notice_is_recorded_without_cordoning_the_node() -> None:
    notice = Notice(Cause.REBALANCE, "rebalance", NOW, NOW + timedelta(hours=1))
    with answering(answer_json(node_json())) as server:
        edge(server).annotate(node(), NOTICE_ANNOTATION, notice.to_json())
        patch = only_patch(server)
    assert patch["metadata"]["annotations"] == {NOTICE_ANNOTATION: notice.to_json()}
    assert patch["metadata"]["resourceVersion"]
    assert set(patch) == {"metadata"}


def test_an_exclusion_from_load_balancers_by_others_is_not_marked_as_regrows() -> None:
    with answering(answer_json(node_json())) as server:
        edge(server).cordon(node(labels={EXCLUDED_LABEL: ""}), None, drains=True, at=NOW)
        metadata = only_patch(server)["metadata"]
    assert EXCLUDED_ANNOTATION not in metadata["annotations"]
    assert "labels" not in metadata


def test_a_drain_does_not_claim_the_cordon_of_the_operator() -> None:
    with answering(answer_json(node_json())) as server:
        edge(server).cordon(node(unschedulable=True), None, drains=True, at=NOW)
        assert set(only_patch(server)["metadata"]["annotations"]) == {
            DRAINING_ANNOTATION,
            EXCLUDED_ANNOTATION,
        }


def test_the_start_of_a_drain_is_recorded_once() -> None:
    with answering(answer_json(node_json())) as server:
        edge(server).cordon(
            node(annotations={DRAINING_ANNOTATION: NOW.isoformat()}), None, drains=True, at=NOW
        )
        assert DRAINING_ANNOTATION not in only_patch(server)["metadata"]["annotations"]


@pytest.mark.parametrize(
    "mark", ["then", "2026-11-21T12:00:00", (NOW + timedelta(hours=1)).isoformat()]
)
def test_an_invalid_start_of_a_drain_is_replaced(mark: str) -> None:
    with answering(answer_json(node_json())) as server:
        edge(server).cordon(
            node(annotations={DRAINING_ANNOTATION: mark}), None, drains=True, at=NOW
        )
        assert only_patch(server)["metadata"]["annotations"][DRAINING_ANNOTATION] == NOW.isoformat()


def test_a_cordon_by_others_is_not_marked_as_regrows() -> None:
    with answering(answer_json(node_json())) as server:
        edge(server).fence(node(unschedulable=True), at=NOW)
        assert set(only_patch(server)["metadata"]["annotations"]) == {FENCED_ANNOTATION}


def test_a_taint_by_others_is_not_marked_as_regrows() -> None:
    with answering(answer_json(node_json())) as server:
        edge(server).fence(node(taints=(OUT_OF_SERVICE,)), at=NOW)
        assert set(only_patch(server)["metadata"]["annotations"]) == {CORDONED_ANNOTATION}


def test_a_restored_node_loses_only_the_taint_and_cordon_of_regrow() -> None:
    ours = fenced(
        taints=(DEDICATED, OUT_OF_SERVICE),
        annotations={
            CORDONED_ANNOTATION: "then",
            EXCLUDED_ANNOTATION: "then",
            FENCED_ANNOTATION: "then",
        },
        labels={EXCLUDED_LABEL: "true"},
    )
    with answering(answer_json(node_json())) as server:
        edge(server).remove_marks(ours)
        patch = only_patch(server)
    assert patch["spec"] == {
        "taints": [{"key": "dedicated", "effect": "NoSchedule", "value": "gpu"}],
        "unschedulable": None,
    }
    assert patch["metadata"]["annotations"] == dict.fromkeys(REGROW_ANNOTATIONS)
    assert patch["metadata"]["labels"] == {EXCLUDED_LABEL: None}


def test_a_restored_node_keeps_the_marks_of_the_operator() -> None:
    theirs = fenced(labels={EXCLUDED_LABEL: "true"}, annotations={DRAINING_ANNOTATION: "then"})
    with answering(answer_json(node_json())) as server:
        edge(server).remove_marks(theirs)
        patch = only_patch(server)
    assert patch["spec"]["taints"] == [OURS]
    assert "unschedulable" not in patch["spec"]
    assert "labels" not in patch["metadata"]


def test_a_node_is_deleted_only_by_its_uid() -> None:
    with answering(answer_json({"kind": "Status", "metadata": {}, "status": "Success"})) as server:
        edge(server).delete_node(ONE, "the-uid")
    assert server.requests == [
        Request("DELETE", NODE_PATH, "application/json", {"preconditions": {"uid": "the-uid"}})
    ]


@pytest.mark.parametrize(
    ("grace_s", "asked"),
    [(0, {"gracePeriodSeconds": 0}), (30, {"gracePeriodSeconds": 30}), (None, {})],
)
def test_pods_are_deleted_by_uid_with_the_given_or_their_own_grace_period(
    grace_s: int | None, asked: dict[str, int]
) -> None:
    with answering(answer_json({"kind": "Pod", "metadata": {}})) as server:
        edge(server).delete_pods([pod("web-0"), pod("web-1")], grace_s=grace_s)
    assert sorted(server.requests, key=lambda request: request.path) == [
        Request(
            "DELETE",
            f"/api/v1/namespaces/default/pods/{name}",
            "application/json",
            {**asked, "preconditions": {"uid": f"uid-of-{name}"}},
        )
        for name in ("web-0", "web-1")
    ]


def test_lists_are_read_to_the_last_page() -> None:
    first = answer_json({"metadata": {"continue": "token/1"}, "items": [node_json(ONE)]})
    with answering(first, answer_json({"metadata": {}, "items": [node_json(TWO)]})) as server:
        assert [one.name for one in edge(server).nodes()] == [ONE, TWO]
    assert [request.path for request in server.requests] == [
        "/api/v1/nodes?limit=100",
        "/api/v1/nodes?continue=token%2F1&limit=100",
    ]


def test_only_the_pods_of_one_node_are_requested() -> None:
    pods = [
        {
            "metadata": {"namespace": "a", "name": "runs", "uid": "1"},
            "status": {"phase": "Running"},
        },
        {
            "metadata": {"namespace": "b", "name": "ended", "uid": "2"},
            "status": {"phase": "Succeeded"},
        },
        {"metadata": {"namespace": "c", "name": "new", "uid": "3"}},
    ]
    with answering(answer_json({"metadata": {}, "items": pods})) as server:
        assert edge(server).pods_on(ONE) == (
            Pod("a", "runs", "1", finished=False),
            Pod("b", "ended", "2", finished=True),
            Pod("c", "new", "3", finished=False),
        )
    assert server.requests[0].path == f"/api/v1/pods?fieldSelector=spec.nodeName%3D{ONE}&limit=500"


SAFE_TO_EVICT = "cluster-autoscaler.kubernetes.io/safe-to-evict"
CONTROLLER = {
    "apiVersion": "apps/v1",
    "kind": "DaemonSet",
    "name": "one",
    "uid": "9",
    "controller": True,
}
ONE_POD = Pod("a", "one", "1", finished=False)
METADATA: dict[str, tuple[dict[str, Any], Pod]] = {
    "one that nothing is said about": ({}, ONE_POD),
    "one whose deletion has begun": (
        {"deletionTimestamp": "2026-11-21T12:00:00Z", "deletionGracePeriodSeconds": 30},
        replace(ONE_POD, is_terminating=True, deletion_deadline=NOW),
    ),
    "one that was made then": (
        {"creationTimestamp": "2026-11-21T12:00:00Z"},
        replace(ONE_POD, created_at=NOW),
    ),
    "one with labels": ({"labels": {"app": "web"}}, replace(ONE_POD, labels={"app": "web"})),
    "one that is not safe to evict": (
        {"annotations": {SAFE_TO_EVICT: "false"}},
        replace(ONE_POD, opt_out_annotation=f"{SAFE_TO_EVICT}=false"),
    ),
    "one that is safe to evict": ({"annotations": {SAFE_TO_EVICT: "true"}}, ONE_POD),
    "one that says nothing sensible about it": (
        {"annotations": {SAFE_TO_EVICT: "False", "regrow.dev/do-not-evict": "false"}},
        ONE_POD,
    ),
    "one that is not to be evicted by us": (
        {"annotations": {SAFE_TO_EVICT: "true", "regrow.dev/do-not-evict": "true"}},
        replace(ONE_POD, opt_out_annotation="regrow.dev/do-not-evict=true"),
    ),
    "a static pod's": (
        {
            "annotations": {
                "kubernetes.io/config.source": "file",
                "kubernetes.io/config.mirror": "8d1d",
            },
            "ownerReferences": [CONTROLLER | {"apiVersion": "v1", "kind": "Node"}],
        },
        replace(ONE_POD, is_static=True, owner="9"),
    ),
    "a DaemonSet's": (
        {"ownerReferences": [CONTROLLER]},
        replace(ONE_POD, is_daemonset=True, owner="9"),
    ),
    "a ReplicaSet's": (
        {"ownerReferences": [CONTROLLER | {"kind": "ReplicaSet"}]},
        replace(ONE_POD, owner="9", is_replica=True),
    ),
    "one that a DaemonSet owns and does not control": (
        {
            "ownerReferences": [
                CONTROLLER | {"controller": False},
                CONTROLLER | {"kind": "Job", "uid": "7"},
            ]
        },
        replace(ONE_POD, owner="7"),
    ),
    "one that somebody owns and nobody controls": (
        {
            "ownerReferences": [
                {key: CONTROLLER[key] for key in ("apiVersion", "kind", "name", "uid")}
            ]
        },
        ONE_POD,
    ),
}


@pytest.mark.parametrize("whose", METADATA)
def test_a_pod_has_the_fields_that_a_drain_needs(whose: str) -> None:
    metadata, expected = METADATA[whose]
    raw = {
        "metadata": {"namespace": "a", "name": "one", "uid": "1"} | metadata,
        "status": {"phase": "Running"},
    }
    with answering(answer_json({"metadata": {}, "items": [raw]})) as server:
        assert edge(server).pods_on(ONE) == (expected,)


SPECS: dict[str, tuple[dict[str, Any], Pod]] = {
    "one with a priority": ({"priority": 2_000_001_000}, replace(ONE_POD, priority=2_000_001_000)),
    "one with data on the machine": (
        {"volumes": [{"name": "token", "projected": {}}, {"name": "scratch", "emptyDir": {}}]},
        replace(ONE_POD, local_data=True),
    ),
    "one with data in the machine's memory": (
        {"volumes": [{"name": "scratch", "emptyDir": {"medium": "Memory"}}]},
        replace(ONE_POD, local_data=True, local_data_in_memory=True),
    ),
    "one with data elsewhere": (
        {
            "volumes": [
                {"name": "data", "persistentVolumeClaim": {"claimName": "data"}},
                {"name": "c", "configMap": {}},
            ]
        },
        replace(ONE_POD, claims=("a/data",)),
    ),
}


@pytest.mark.parametrize("which", SPECS)
def test_a_pod_has_its_local_data_and_its_priority(which: str) -> None:
    spec, expected = SPECS[which]
    raw = {
        "metadata": {"namespace": "a", "name": "one", "uid": "1"},
        "spec": spec,
        "status": {"phase": "Running"},
    }
    with answering(answer_json({"metadata": {}, "items": [raw]})) as server:
        assert edge(server).pods_on(ONE) == (expected,)


def test_all_pods_of_a_full_node_are_read_with_one_request() -> None:
    pods = [
        {"metadata": {"namespace": "a", "name": f"p-{number}", "uid": str(number)}}
        for number in range(110)
    ]
    with answering(answer_json({"metadata": {}, "items": pods})) as server:
        assert len(edge(server).pods_on(ONE)) == 110
        assert len(server.requests) == 1


def test_only_one_page_of_pending_pods_is_read() -> None:
    named = {"namespace": "shop", "name": "p", "uid": "u"}
    ages = [timedelta(minutes=11), timedelta(minutes=10), timedelta(minutes=9)]
    pods = [{"metadata": {**named, "creationTimestamp": f"{NOW - age:%FT%TZ}"}} for age in ages]
    young = [pods[-1]] * (500 - len(pods))
    with answering(
        answer_json({"metadata": {"continue": "more"}, "items": pods + young})
    ) as server:
        pending = edge(server).pending_pods()
    assert (len(pending), pending[0].created_at) == (500, NOW - ages[0])
    (request,) = server.requests
    assert request.path == "/api/v1/pods?fieldSelector=status.phase%3DPending&limit=500"


def test_a_pods_status_shows_whether_and_since_when_it_has_its_own_network() -> None:
    at = f"{NOW:%FT%TZ}"

    def pod(phase: str, has_sandbox: bool, **spec: object) -> dict[str, object]:
        sandbox = {"type": "PodReadyToStartContainers", "status": str(has_sandbox)}
        conditions = [sandbox | {"lastTransitionTime": at}]
        return {
            "metadata": {"namespace": "shop", "name": "p", "uid": "u"},
            "spec": {"nodeName": ONE, **spec},
            "status": {"phase": phase, "startTime": at, "conditions": conditions},
        }

    items = [
        pod("Pending", False),
        pod("Pending", True),
        pod("Running", True, hostNetwork=True),
        pod("Succeeded", False),
    ]
    with answering(answer_json({"metadata": {}, "items": items})) as server:
        found = [(one.lacks_sandbox, one.networked_at) for one in edge(server).pods_on(ONE)]
    assert found == [(True, None), (False, NOW), (False, None), (False, NOW)]


def test_a_warning_keeps_the_cause_at_the_end_of_a_long_message_and_is_escaped() -> None:
    note = f'rpc error: code = Unknown desc = sandbox "{"a" * 64}": {"wrapped: " * 50}no\x1b route'
    times = {"deprecatedFirstTimestamp": f"{NOW:%FT%TZ}", "deprecatedLastTimestamp": None}
    events = [
        {"type": "Warning", "reason": "FailedCreatePodSandBox", "note": note, **times},
        {"type": "Warning", "reason": "Timeless"},
        {"type": "Normal", "reason": "SandboxChanged", **times},
        {"type": "Normal", "reason": "Pulling", **times},
    ]
    with answering(answer_json({"metadata": {}, "items": events})) as server:
        warning, pulling = edge(server).events_of(Pod("shop", "p", "u", finished=False))
    assert (warning.first_at, warning.last_at, pulling.reason) == (NOW, NOW, "Pulling")
    assert warning.message.endswith("wrapped: no\\x1b route")
    assert len(warning.message) < 310
    assert "fieldSelector=regarding.uid%3Du" in server.requests[0].path


def test_the_metrics_of_a_sweep_replace_the_previous_ones() -> None:
    with answering(answer_json({"metadata": {"name": "regrow-figures"}})) as server:
        edge(server).publish_metrics({"NodesNotReady": 2}, at=NOW)
    (request,) = server.requests
    assert (request.method, request.path) == (
        "PATCH",
        "/api/v1/namespaces/kube-system/configmaps/regrow-figures",
    )
    assert json.loads(request.body["data"]["figures"]) == {
        "NodesNotReady": 2,
        "SweptAt": NOW.timestamp(),
    }


def test_volume_attachments_of_other_nodes_do_not_count() -> None:
    items = [
        {
            "metadata": {"name": name},
            "spec": {"nodeName": where, "attacher": "ebs.csi.aws.com", "source": {}},
        }
        for name, where in (("csi-1", ONE), ("csi-2", TWO))
    ]
    with answering(answer_json({"metadata": {}, "items": items})) as server:
        assert edge(server).attachments_of(ONE) == ("csi-1",)
    assert server.requests[0].path == "/apis/storage.k8s.io/v1/volumeattachments?limit=500"


def test_volume_attachments_of_claims_that_stay_do_not_count() -> None:
    items = [
        {"metadata": {"name": name}, "spec": {"nodeName": ONE, "source": source}}
        for name, source in (
            ("csi-1", {"persistentVolumeName": "pv-logs"}),
            ("csi-2", {"persistentVolumeName": "pv-data"}),
            ("csi-3", {"inlineVolumeSpec": {}}),
        )
    ]
    answers = {"metadata": {}, "items": items}, {"metadata": {}, "spec": {"volumeName": "pv-logs"}}
    with answering(*map(answer_json, answers)) as server:
        assert edge(server).attachments_of(ONE, ["system/logs"]) == ("csi-2", "csi-3")
    assert server.requests[1].path == "/api/v1/namespaces/system/persistentvolumeclaims/logs"


def test_one_small_call_shows_whether_volumes_may_be_listed() -> None:
    page = {"metadata": {"continue": "more"}, "items": []}
    with answering(answer_json(page)) as server:
        assert edge(server).may_list_volumes()
    assert [one.path for one in server.requests] == ["/api/v1/persistentvolumes?limit=1"]


def test_only_a_403_means_that_a_permission_is_missing() -> None:
    with answering(answer_json({"kind": "Status"}, 403)) as server:
        assert not edge(server).may_list_volumes()
        assert not edge(server).may_list_events()
        with pytest.raises(ConfigurationError):
            edge(server).volumes()
        with pytest.raises(RetryableError):
            edge(server).exhausted_budgets()
    with answering(answer_json({"kind": "Status"}, 500)) as server:
        for read in (edge(server).may_list_volumes, edge(server).volumes):
            with pytest.raises(RetryableError):
                read()


def test_an_event_names_its_node_and_is_shortened_to_the_limit_of_the_api() -> None:
    with answering(answer_json({"metadata": {}}, 201)) as server:
        edge(server).create_event(node(), NodeEvent("Fenced", "é" * 1000, is_warning=True), at=NOW)
    (request,) = server.requests
    assert (request.method, request.path) == (
        "POST",
        "/apis/events.k8s.io/v1/namespaces/default/events",
    )
    event = request.body
    assert event["regarding"] == {
        "apiVersion": "v1",
        "kind": "Node",
        "name": ONE,
        "uid": f"uid-of-{ONE}",
    }
    assert (event["type"], event["reason"], event["reportingController"]) == (
        "Warning",
        "Fenced",
        "regrow",
    )
    assert event["note"] == "é" * 511


def test_a_nodes_boot_id_volumes_finalizer_and_deletion_are_read():
    raw = node_json()
    raw["metadata"] |= {"finalizers": [VOLUMES_FINALIZER], "deletionTimestamp": f"{NOW:%FT%TZ}"}
    raw["status"] |= {"nodeInfo": {"bootID": "b1"}, "volumesAttached": [{"name": "vol"}]}
    with answering(answer_json(raw)) as server:
        seen = edge(server).node(ONE)
    assert isinstance(seen, Node)
    assert (seen.boot_id, seen.deleted_at) == ("b1", NOW)
    assert seen.has_volumes_attached
    assert seen.has_volumes_finalizer


def test_a_pods_grace_period_restart_policy_and_tolerations_are_read():
    spec = {
        "terminationGracePeriodSeconds": 2**62,
        "restartPolicy": "Never",
        "tolerations": [{"operator": "Exists"}],
    }
    items = [{"metadata": {"namespace": "a", "name": "b", "uid": "c"}, "spec": spec}]
    with answering(answer_json({"items": items, "metadata": {}})) as server:
        (seen,) = edge(server).pods_on(ONE)
    assert (seen.grace_period, seen.may_finish) == (timedelta(days=7), True)
    assert seen.may_run_on(node(taints=(DEDICATED,)))
