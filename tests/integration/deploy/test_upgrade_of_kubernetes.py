"""What `regrow upgrade` and `regrow create` make of a file with another version of Kubernetes."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from functions.domain.objects.resources import VERSION_TAG
from regrow.basics.errors import DeploymentError
from regrow.cluster.create.creating import allow_scaling, make_stacks
from regrow.cluster.file.builder import ImageChoice
from regrow.cluster.file.cluster_spec import ClusterSpec, parse_spec
from regrow.cluster.images.versions import other_version_note
from regrow.upgrade.launch_templates import LaunchTemplates
from tests.integration.deploy.comparing import compared
from tests.integration.deploy.conftest import World


def test_a_file_with_the_next_version_is_for_regrow_upgrade(world: World) -> None:
    session, ec2 = world.site.session, world.site.client("ec2")

    def image(version: str) -> str:
        made: str = ec2.register_image(Name=version)["ImageId"]
        ec2.create_tags(Resources=[made], Tags=[{"Key": VERSION_TAG, "Value": version}])
        return made

    def file(**fields: Any) -> ClusterSpec:
        return parse_spec({"name": "next", "workers": {"worker": {"count": 0}}, **fields})

    def templates(**fields: Any) -> LaunchTemplates:
        return LaunchTemplates(file(**fields), session, lambda _: None)

    old, patched, new = map(image, ("v1.36.3", "v1.36.8", "v1.37.3"))
    assert other_version_note(file(kubernetes="1.37"), session) is None
    with pytest.raises(DeploymentError, match="has made no cluster next"):
        templates(image=new).plan()
    for step in (make_stacks, allow_scaling):
        step(file(image=old, control_planes={"count": 1}), session, print)

    assert "need a registry" in (other_version_note(file(image=patched), session) or "")
    assert other_version_note(file(kubernetes="1.36.3"), session) is None
    assert other_version_note(file(kubernetes="1.36"), session) is None
    assert "`regrow upgrade FILE`" in (other_version_note(file(image=new), session) or "")
    for newer in ("1.36.8", "1.37"):
        with pytest.raises(DeploymentError, match="Run `regrow upgrade FILE`"):
            other_version_note(file(kubernetes=newer), session)
    with pytest.raises(DeploymentError, match=r"workers\.worker has an image of Kubernetes 1\.36"):
        templates(image=new, workers={"worker": {"image": patched}}).plan()

    unbuilt = file(kubernetes="1.37", control_planes={"count": 1})
    stacks = compared(replace(unbuilt, image_choice=ImageChoice.UPGRADE), session)
    assert {line.partition(":")[0] for stack in stacks for line in stack.changes} == {"ImageId"}

    upgrading = templates(image=new)
    version, _, changes = upgrading.plan()
    assert str(version) == str(upgrading.get_images()) == "1.37.3"
    assert changes == [
        f"regrow-next-{stack}: ImageId: {old} -> {new}" for stack in ("cluster", "workers-worker")
    ]
    upgrading.update()
    assert templates(image=new).plan()[2] == []
    with pytest.raises(DeploymentError, match=r"Name 1\.37\.3 in the file"):
        other_version_note(file(kubernetes="1.36"), session)
