"""The images that a cluster's file names, and the stacks that give them to the groups."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any

from functions.domain.objects.resources import VERSION_TAG
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say
from regrow.cluster.create.checking import check
from regrow.cluster.create.creating import allow_scaling, make_stacks
from regrow.cluster.create.differences import of_groups, of_stacks
from regrow.cluster.create.planner import with_as_many_control_planes
from regrow.cluster.file.builder import ImageChoice
from regrow.cluster.file.cluster_spec import ClusterSpec
from regrow.cluster.file.options import unusable_options
from regrow.cluster.images.for_cluster import planned_images, with_existing_images, with_images
from regrow.cluster.images.versions import Version, deployed_image, wanted_version


@dataclass
class LaunchTemplates:
    """`spec` gets the ids of images as soon as they are known."""

    spec: ClusterSpec
    session: Any
    say: Say

    def __post_init__(self) -> None:
        self.spec = replace(self.spec, image_choice=ImageChoice.UPGRADE)

    def plan(self) -> tuple[Version, list[str], list[str]]:
        """Check the file as `create` does. Return its version, images and changes to stacks."""
        if deployed_image(self.spec, self.session) is None:
            raise DeploymentError(
                f"`regrow create` has made no cluster {self.spec.name} in this region. For other "
                "clusters, see `regrow runbook upgrade`"
            )
        # `create` only warns of those that a group has already, but this replaces all machines.
        options = self.spec.options.items()
        if unusable := [text for table, one in options for text in unusable_options(table, one)]:
            raise DeploymentError("\n  ".join(unusable))
        self.spec = with_as_many_control_planes(self.spec, self.session)
        images = list(map(str, planned_images(self.spec, self.session)))
        spec = with_existing_images(self.spec, self.session)
        checked = check(spec, self.session, self.say)
        for warning in checked.warnings:
            self.say(f"Warning: {warning}")
        changes = [
            f"{change.short_subject}: {line}"
            for change in (*of_stacks(spec, checked, self.session), *of_groups(spec, self.session))
            if change.changes_something
            for line in change.details or [change.action]
        ]
        return wanted_version(spec, self.session), images, changes

    def get_images(self) -> Version:
        """Build the missing images, and return the exact version of the control planes' image."""
        self.spec = with_images(self.spec, self.session, self.say)
        check(self.spec, self.session, self.say)
        version = wanted_version(self.spec, self.session)
        if not version.is_exact:
            raise DeploymentError(f"the image's tag {VERSION_TAG} must have the form v{version}.0")
        return version

    def update(self) -> None:
        make_stacks(self.spec, self.session, self.say)
        allow_scaling(self.spec, self.session, self.say)
