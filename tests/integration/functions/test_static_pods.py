"""Control plane pods are the mirror pods in kube-system that have the metadata kubeadm writes."""

from __future__ import annotations

from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest

from functions.domain.etcd.members import StaticPod
from functions.errors import RetryableError
from tests.integration.functions.answering import answering
from tests.integration.functions.kubernetes_answers import edge, pods
from tests.integration.functions.kubernetes_objects import status
from tests.model.builders import ONE, THREE, TWO

MIRROR = {"kubernetes.io/config.mirror": "5f0c"}
URL = {"kubeadm.kubernetes.io/etcd.advertise-client-urls": "https://10.77.1.1:2379"}


def pod_json(
    node_name: str | None,
    annotations: dict[str, str],
    *,
    component: str = "etcd",
    ready: str = "True",
) -> dict[str, Any]:
    labels = {"component": component, "tier": "control-plane"}
    names = {
        "namespace": "kube-system",
        "name": f"{component}-{node_name}",
        "uid": f"uid-{node_name}",
    }
    status = {
        "conditions": [
            {"type": "ContainersReady", "status": "True"},
            {"type": "Ready", "status": ready},
        ]
    }
    spec = {"nodeName": node_name} if node_name else {}
    return {
        "metadata": names | {"labels": labels, "annotations": annotations},
        "spec": spec,
        "status": status,
    }


def test_only_mirror_pods_of_control_planes_are_read_page_by_page() -> None:
    others = (
        pod_json(THREE, URL),
        pod_json(None, MIRROR),
        {"metadata": {"uid": "u"}, "spec": {"nodeName": TWO}},
    )
    first = pods(pod_json(ONE, MIRROR | URL), *others, more="there-is-more")
    with answering(
        first, pods(pod_json(TWO, MIRROR, component="kube-scheduler", ready="False"))
    ) as server:
        seen = edge(server).static_pods()
    assert seen == (
        StaticPod("etcd", ONE, f"uid-{ONE}", client_url="https://10.77.1.1:2379"),
        StaticPod("kube-scheduler", TWO, f"uid-{TWO}", ready=False),
    )
    paths = [urlsplit(request.path) for request in server.requests]
    assert [path.path for path in paths] == ["/api/v1/namespaces/kube-system/pods"] * 2
    assert [parse_qs(path.query)["labelSelector"] for path in paths] == [["tier=control-plane"]] * 2
    assert parse_qs(paths[1].query)["continue"] == ["there-is-more"]


def test_a_refusal_by_the_api_server_is_an_error_and_not_an_empty_list() -> None:
    with (
        answering(status(403, "Forbidden")) as server,
        pytest.raises(RetryableError, match="list static Pods: 403"),
    ):
        edge(server).static_pods()


@pytest.mark.parametrize(
    ("image", "minor"),
    [
        ("mirror.test:5000/kube-apiserver:v1.34.3", "1.34"),
        ("mirror.test/etcd:3.6.5-0@sha256:5f0c", "3.6"),
        ("mirror.test/etcd@sha256:5f0c", ""),
        ("10.0.0.1:5000/etcd:latest", ""),
    ],
)
def test_the_tag_of_its_image_gives_the_minor_version(image, minor):
    pod = pod_json(ONE, MIRROR)
    pod["spec"]["containers"] = [{"image": image}]
    with answering(pods(pod)) as server:
        assert edge(server).static_pods()[0].minor == minor
