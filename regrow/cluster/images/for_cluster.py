"""The images of a cluster whose file names a version of Kubernetes instead of an image."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

from botocore.exceptions import ClientError

from functions.domain.objects.printable import command_line, printable
from regrow.aws import names, template_files
from regrow.aws.instance_types import try_launches
from regrow.aws.lookups import if_allowed
from regrow.aws.stack import standing
from regrow.aws.template_files import defaults
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say
from regrow.cluster.add_ons.manifests import load
from regrow.cluster.add_ons.network_pods import container_images
from regrow.cluster.file.builder import ARCHITECTURES, ImageChoice, ImageSpec
from regrow.cluster.file.cluster_spec import ClusterSpec
from regrow.cluster.images.building import PlannedImage, carry_out, plan_image
from regrow.cluster.images.deployed import DeployedImage, deployed_images

_CONTROL_PLANES = ""
"""Stands for the control planes among the names of groups."""


def planned_images(description: ClusterSpec, session: Any) -> list[PlannedImage | DeployedImage]:
    """Return one plan for each architecture, and change nothing. `str` gives a plan's line."""
    return list(_plans(description, _architectures(description, session), session).values())


def with_existing_images(description: ClusterSpec, session: Any) -> ClusterSpec:
    """Fill in the images that exist already, and change nothing in the account."""
    architectures = _architectures(description, session)
    plans = _plans(description, architectures, session)
    images = {name: plan.image_id for name, plan in plans.items() if plan.image_id}
    # Workers without an image would seem to get that of the control planes.
    return _filled(description, architectures, images) if len(images) == len(plans) else description


def with_images(description: ClusterSpec, session: Any, say: Say) -> ClusterSpec:
    """Give each group an image for its instance types. Build the images that are missing."""
    architectures = _architectures(description, session)
    plans = _plans(description, architectures, session)
    # The checks of a cluster need its image, and a missing permission must not wait for the build.
    for group, types in _instance_types(description).items():
        plan = plans[architectures[group]]
        if isinstance(plan, PlannedImage) and not plan.image_id:
            with if_allowed(say):
                try_launches(plan.stock["ImageId"], types, session.client("ec2"))
    images = {}
    for architecture, plan in plans.items():
        if isinstance(plan, DeployedImage):
            say(str(plan))
            images[architecture] = plan.image_id
        else:
            images[architecture] = carry_out(plan, session, say)
        used = {"Key": _used_by_tag(description.name), "Value": "yes"}
        session.client("ec2").create_tags(Resources=[images[architecture]], Tags=[used])
    return _filled(description, architectures, images)


def image_for_dry_run(description: ClusterSpec, workers: str, session: Any) -> str:
    """Return the id of the group's image, or of the stock image if that is not built yet."""
    if given := description.workers[workers].get("ImageId", description.cluster.get("ImageId")):
        return given
    architectures = _architectures(description, session)
    plan = _plans(description, architectures, session)[architectures[workers]]
    return plan.image_id if isinstance(plan, DeployedImage) else str(plan.stock["ImageId"])


def with_new_image(description: ClusterSpec) -> ClusterSpec:
    """Apply the option --new-image."""
    if "ImageId" in description.cluster:
        raise DeploymentError("--new-image needs a file that has kubernetes in place of image")
    return replace(description, image_choice=ImageChoice.REBUILD)


def images_of(cluster: str, session: Any) -> list[str]:
    """Say which images Regrow has built or chosen for the cluster, and how to remove each."""
    ec2 = session.client("ec2")
    used = [{"Name": f"tag:{_used_by_tag(cluster)}", "Values": ["yes"]}]
    lines = []
    for image in ec2.describe_images(Owners=["self"], Filters=used)["Images"]:
        removal = command_line(
            *("aws", "ec2", "deregister-image", "--image-id", image["ImageId"]),
            *("--delete-associated-snapshots", "--region", ec2.meta.region_name),
        )
        lines.append(
            f"the image {image['ImageId']} ({printable(image['Name'])}) with its snapshot. If no "
            f"other cluster uses it, remove it with: {removal}"
        )
    return sorted(lines)


def _used_by_tag(cluster: str) -> str:
    return f"regrow:used-by:{cluster}"


def _plans(
    description: ClusterSpec, architectures: Mapping[str, str], session: Any
) -> dict[str, PlannedImage | DeployedImage]:
    if not architectures:
        return {}
    stack = standing(names.stack(description.name, "cluster"), session.client("cloudformation"))
    rules = description.rules.over(stack)
    builder = description.builder
    if description.subnets and not builder.subnet:
        builder = replace(builder, subnet=description.subnets[0])
    if description.pod_network and builder.container_images is None:
        manifest = load(description.pod_network.source, lambda _: None)
        builder = replace(builder, container_images=container_images(manifest))
    choice, version = description.image_choice, description.kubernetes
    deployed = [] if choice is ImageChoice.UPGRADE else deployed_images(description, session)
    # New machines run the container images of the cluster's patch, whatever their own image has.
    if deployed and deployed[0].kubernetes.startswith(f"{version}."):
        version = deployed[0].kubernetes
    of_given_type = None
    if builder.instance_type:
        of_given_type = _architecture("builder", [builder.instance_type], session)
    occasion = ""
    if choice is ImageChoice.REBUILD:
        # A killed run goes on with its builder. After a complete one, the cluster has other images.
        today = datetime.now(UTC).date().isoformat()
        occasion = " ".join([description.name, today, *(one.image_id for one in deployed)])
    plans = {}
    for architecture in sorted(set(architectures.values())):
        fitting = builder if architecture == of_given_type else replace(builder, instance_type="")
        spec = ImageSpec(version, architecture, fitting, rules)
        kept = (one for one in deployed if choice is ImageChoice.KEEP and one.fits(spec))
        plans[architecture] = next(kept, None) or plan_image(spec, session, occasion)
    return plans


def _architectures(description: ClusterSpec, session: Any) -> dict[str, str]:
    """Return the architecture of each group that has no image, by the group's name."""
    return {
        name: _architecture(f"workers.{name}" if name else "control_planes", types, session)
        for name, types in _instance_types(description).items()
    }


def _instance_types(description: ClusterSpec) -> dict[str, list[str]]:
    """Return the types of each group that has no image, by the group's name."""
    if "ImageId" in description.cluster:
        return {}
    groups = {_CONTROL_PLANES: defaults(template_files.CLUSTER) | description.cluster}
    for name, given in description.workers.items():
        if "ImageId" not in given:
            groups[name] = defaults(template_files.WORKERS) | given
    return {
        name: sorted({value for key, value in given.items() if key.endswith("InstanceType")} - {""})
        for name, given in groups.items()
    }


def _architecture(path: str, instance_types: list[str], session: Any) -> str:
    ec2 = session.client("ec2")
    try:
        described = ec2.describe_instance_types(InstanceTypes=instance_types)["InstanceTypes"]
    except ClientError as refusal:
        if not refusal.response["Error"]["Code"].startswith("InvalidInstanceType"):
            raise
        raise DeploymentError(f"{path}: {refusal.response['Error']['Message']}") from refusal
    supported = [one["ProcessorInfo"]["SupportedArchitectures"] for one in described]
    for architecture in ARCHITECTURES:
        if all(architecture in of_type for of_type in supported):
            return architecture
    raise DeploymentError(
        f"{path} has {' and '.join(instance_types)}, but one image must run on all of them: use "
        "either x86_64 or arm64 in a group"
    )


def _filled(
    description: ClusterSpec, architectures: Mapping[str, str], images: Mapping[str, str]
) -> ClusterSpec:
    def of(group: str) -> dict[str, str]:
        return {"ImageId": images[architectures[group]]} if group in architectures else {}

    workers = {name: given | of(name) for name, given in description.workers.items()}
    return replace(description, cluster=description.cluster | of(_CONTROL_PLANES), workers=workers)
