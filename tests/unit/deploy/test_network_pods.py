"""The pod network's manifest decides which images a machine needs, and which taints it may have."""

from __future__ import annotations

from pathlib import Path

import pytest

from regrow.basics.errors import DeploymentError
from regrow.cluster.add_ons.manifests import Manifest
from regrow.cluster.add_ons.network_pods import container_images, refuse_untolerated_taints
from regrow.cluster.file.add_ons import Source
from tests.unit.deploy.manifests import OF_FLANNEL, workload


def manifest(*documents: str) -> Manifest:
    return Manifest(Source(0, Path("network.yaml")), "\n---\n".join(documents).encode())


def check(taints: str, *tolerations: str) -> str:
    """Each of `tolerations` is of one DaemonSet. Return the refusal."""
    network = manifest(*(workload(f"tolerations: [{one}]") for one in tolerations))
    try:
        refuse_untolerated_taints(network, {"plain": {}, "gpu": {"NodeTaints": taints}})
    except DeploymentError as error:
        return str(error)
    return ""


def test_the_images_are_those_that_the_builder_can_pull():
    network = manifest(
        workload("initContainers: [{image: b:1}], containers: [{image: a:1}, {image: b:1}]"),
        f"items: [{workload('containers: [{<<: {image: c:1}}]', 'Deployment')}]",
        workload("imagePullSecrets: [{name: own}], containers: [{image: private:1}]"),
        workload("nodeSelector: {kubernetes.io/os: windows}, containers: [{image: windows:1}]"),
        workload("initContainers: 5, containers: [x, {image: [y]}, {image: not a name}]"),
        "{kind: ConfigMap, data: {image: text, sign: =}}",
        "",
    )
    assert container_images(network) == ("a:1", "b:1", "c:1")
    with pytest.raises(DeploymentError, match=r"pod_network .* undefined alias"):
        container_images(manifest("kind: *missing"))


@pytest.mark.parametrize(
    ("taints", "tolerations", "passes"),
    [
        ("a=b:NoSchedule", [OF_FLANNEL], True),
        ("a=b:NoSchedule,a=b:NoExecute", [OF_FLANNEL], False),
        ("a=b:NoExecute", [OF_FLANNEL, "{operator: Exists}"], True),
        ("a=b:NoExecute", ["{key: a, value: b}"], True),
        ("a=:NoExecute", ["{key: a}"], True),
        ("a=b:NoExecute", ["{key: a, value: c}, {key: c, operator: Exists}"], False),
        ("a=b:NoSchedule", [""], False),
        ("a=b:PreferNoSchedule", [""], True),
        ("a=b:NoExecute", [], True),
    ],
)
def test_a_taint_is_refused_if_it_keeps_the_network_off_the_node(taints, tolerations, passes):
    assert (check(taints, *tolerations) == "") == passes


def test_the_refusal_names_a_toleration_that_lifts_it():
    toleration = "{key: example.org/a, operator: Exists, effect: NoExecute}"
    assert toleration in check("example.org/a=b:NoExecute", OF_FLANNEL)
    assert check("example.org/a=b:NoExecute", f"{OF_FLANNEL}, {toleration}") == ""
