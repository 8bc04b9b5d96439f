"""Manifests reach a real API server through S3 and Run Command, and its refusals come back."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import yaml

from regrow.basics.errors import DeploymentError
from regrow.cluster.add_ons.applying import Applier
from regrow.cluster.file.add_ons import Source
from tests.e2e.scene import Scene

pytestmark = pytest.mark.before_release

DEFINITION = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "plants.example.org"},
    "spec": {
        "group": "example.org",
        "scope": "Namespaced",
        "names": {"kind": "Plant", "plural": "plants"},
        "versions": [
            {
                "name": "v1",
                "served": True,
                "storage": True,
                "schema": {"openAPIV3Schema": {"type": "object"}},
            }
        ],
    },
}


def named(kind: str, name: str, api_version: str = "v1", **fields: Any) -> dict[str, Any]:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **fields}


def apply(scene: Scene, folder: Path, *objects: dict[str, Any]) -> list[str]:
    """Apply the objects as one add-on, and return what the user reads."""
    file = folder / "add-on.yaml"
    file.write_text(yaml.safe_dump_all(objects))
    said: list[str] = []
    Applier(scene.cluster.name, scene.cluster.session, said.append).apply([Source(1, file)])
    return said


def test_objects_may_come_before_their_definition_and_be_too_large_for_an_annotation(
    scene: Scene, tmp_path: Path
) -> None:
    plant = named("Plant", "fern", "example.org/v1")
    plant["metadata"]["namespace"] = "garden"
    large = [named("ConfigMap", f"large-{one}", data={"a": "x" * 900_000}) for one in "abc"]
    said = apply(scene, tmp_path, plant, *large, DEFINITION, named("Namespace", "garden"))
    assert said[-1] == "applied add_ons[1]: 6 object(s)"
    assert "fern" in scene.cluster.kubectl("get", "plants", "--namespace", "garden")
    assert len(scene.core.read_namespaced_config_map("large-c", "default").data["a"]) == 900_000


def test_a_manifest_is_applied_again_only_if_it_has_changed_or_the_cluster_lacks_it(
    scene: Scene, tmp_path: Path
) -> None:
    def values() -> Any:
        return scene.core.read_namespaced_config_map("colours", "default").data

    first = named("ConfigMap", "colours", data={"leaf": "green", "stem": "brown"})
    apply(scene, tmp_path, first)
    scene.core.patch_namespaced_config_map("colours", "default", {"data": {"leaf": "red"}})
    (line,) = apply(scene, tmp_path, first)
    assert line.endswith("is up to date")
    assert values()["leaf"] == "red"
    second = first | {"data": {"leaf": "yellow"}}
    apply(scene, tmp_path, second)
    assert values() == {"leaf": "yellow"}
    # A restore from an older snapshot has this result.
    scene.core.delete_namespaced_config_map("colours", "default")
    scene.core.delete_namespaced_config_map("regrow-manifests", "kube-system")
    apply(scene, tmp_path, second)
    assert values() == {"leaf": "yellow"}


@pytest.mark.parametrize(
    ("wrong", "words"),
    [
        (named("Service", "web", spec={}), "spec.ports: Required value"),
        (named("ConfigMap", "typo", datta={}), "datta"),
        (named("ConfigMap", "number", data={"a": 1}), "expected string"),
        (named("PodSecurityPolicy", "old", "policy/v1beta1"), "no matches for kind"),
        (named("ConfigMap", "huge", data={"a": "x" * 4_000_000}), "too large"),
    ],
    ids=["invalid", "unknown field", "wrong type", "removed kind", "too large"],
)
def test_a_refusal_comes_back_at_once(
    scene: Scene, tmp_path: Path, wrong: dict[str, Any], words: str
) -> None:
    with pytest.raises(DeploymentError, match=r"Kubernetes refuses .*add-on.yaml\):\n") as refusal:
        apply(scene, tmp_path, named("ConfigMap", "fine"), wrong)
    assert words in str(refusal.value)


def test_a_reboot_of_the_only_control_plane_is_waited_for(scene: Scene, tmp_path: Path) -> None:
    control_planes, _ = scene.cluster.members(scene.cluster.control_plane_group)
    scene.client("ec2").reboot_instances(InstanceIds=list(control_planes))
    said = apply(scene, tmp_path, named("ConfigMap", "after-reboot"))
    assert said[-1] == "applied add_ons[1]: 1 object(s)"
