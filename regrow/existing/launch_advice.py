"""The commands with which a user changes how a group launches machines, and what they cost.

Regrow never changes a launch template itself. Its commands must work as they are printed.
"""

from __future__ import annotations

import json
import re
import shlex
from base64 import b64encode
from collections.abc import Collection, Iterable, Iterator, Mapping
from copy import deepcopy
from dataclasses import dataclass
from typing import Any

import click

from functions.domain.objects.printable import quoted
from functions.domain.objects.resources import VERSION_TAG
from functions.settings import LABEL_PAIR
from regrow.basics.advice import follow_up
from regrow.cluster.file.cluster_spec import KUBELET_SETTABLE_LABELS
from regrow.errors import UserMustActError
from regrow.existing.launch_templates import (
    BOOT,
    Image,
    Launches,
    LaunchTemplate,
    all_launches,
    all_versions,
    launches_of,
    profile_of,
    read_image,
)

_VERSION = re.compile(r"(v\d+\.\d+\.)\d+")
"""The group ends with a dot, which keeps v1.3 from matching v1.31."""
_EFFECTS = ("NoSchedule", "PreferNoSchedule", "NoExecute")
_METADATA = {"HttpTokens": "required", "HttpPutResponseHopLimit": 1}
"""The metadata options that keep pods away from the machine's credentials."""
_ORIGIN = "For Regrow, from version "
"""Begins the description of a new version, so that the way back is known."""
_PRINT_NUMBER = ("--query", "LaunchTemplateVersion.VersionNumber", "--output", "text")
_AND_THEN = " &&\n"


@dataclass(frozen=True)
class Wanted:
    """How new machines shall boot.

    - `kubernetes` is the API server's version, such as v1.31.2. `endpoint` is its HOST:PORT.
    - `images` has at most one image for each architecture. Without one, the present image stays.
    - `labels` and `taints` are lists with commas, as `boot.py` takes them.
    """

    cluster: str
    kubernetes: str
    endpoint: str
    images: tuple[str, ...] = ()
    labels: str = ""
    taints: str = ""

    def __post_init__(self) -> None:
        for label in filter(None, self.labels.split(",")):
            _check_label(label)
        for taint in filter(None, self.taints.split(",")):
            pair, _, effect = taint.rpartition(":")
            if effect not in _EFFECTS or not LABEL_PAIR.fullmatch(pair):
                form = f"KEY=VALUE:EFFECT with one of the effects {', '.join(_EFFECTS)}"
                raise click.BadParameter(f"{quoted(taint)} is not {form}.", param_hint="--taints")

    @property
    def node_options(self) -> list[str]:
        """The options for labels and taints, which `boot.py` and `secure-joins` both have."""
        given = {"--labels": self.labels, "--taints": self.taints}
        return [word for name, value in given.items() if value for word in (name, value)]

    def user_data(self, group: str) -> str:
        options = ["--cluster", self.cluster, "--role", "worker", "--endpoint", self.endpoint]
        boot = shlex.join([BOOT, *options, "--group", group, *self.node_options])
        return (
            f"#!/bin/sh\nexec systemd-run --no-block --collect --unit=regrow-boot python3 {boot}\n"
        )


def _check_label(label: str) -> None:
    pair = LABEL_PAIR.fullmatch(label)
    if not pair:
        raise click.BadParameter(f"{quoted(label)} is not KEY=VALUE.", param_hint="--labels")
    domain = pair["key"].rpartition("/")[0]
    is_reserved = f".{domain}".endswith((".kubernetes.io", ".k8s.io"))
    if is_reserved and not KUBELET_SETTABLE_LABELS.fullmatch(pair["key"]):
        problem = f"The kubelet refuses {pair['key']}. Use a domain of your own."
        raise click.BadParameter(problem, param_hint="--labels")


@dataclass(frozen=True)
class _Field:
    """A field of `LaunchTemplateData` that a template lacks, and what changing it takes away."""

    name: str
    value: Any
    lacks: str
    warning: str = ""


def advice_for_joins(group: str, wanted: Wanted, autoscaling: Any, ec2: Any) -> str:
    """Return what the user must do before the group's machines can join by Regrow's rules.

    The text is empty if nothing is missing. This only reads.
    """
    launches = launches_of(group, autoscaling)
    templates = launches.templates(ec2)
    if not templates:
        raise UserMustActError(f"{group} has no launch template. Give it one first.")
    present = [*(template.data for template in templates), *launches.overrides]
    old_images = dict.fromkeys(data["ImageId"] for data in present if "ImageId" in data)
    images = _successors(old_images, wanted.images, ec2)
    # With Regrow's user data on an image without its programs, no machine would join any more.
    if problems := list(_problems_of_images(group, images.values(), wanted)):
        return "\n\n".join(problems)

    lacking = {
        template: fields
        for template in templates
        if (fields := list(_missing_fields(template, group, wanted, images)))
    }
    others = list(_keep_other_groups(group, lacking, autoscaling, ec2))
    commands = [*map(_switch, others), *_change(launches, lacking, images)]
    if not commands:
        return ""
    paragraphs = [
        f"The launch template {template.id} of {group} lacks:"
        + "".join(f"\n  {field.lacks}" for field in fields)
        for template, fields in lacking.items()
    ]
    warnings = [field.warning for fields in lacking.values() for field in fields if field.warning]
    warnings += [
        f"{other.group} uses $Latest of the same template. So it first gets a fixed version."
        for other in others
    ]
    return "\n\n".join(
        [
            *paragraphs,
            *dict.fromkeys(warnings),
            f"This changes how {group} launches new machines. Its running machines stay:",
            _AND_THEN.join(commands),
            "If code such as Terraform makes the group, change it there, too. New machines then "
            "wait for Regrow's token, so go on at once: "
            + follow_up("regrow", "secure-joins", group),
        ]
    )


def _successors(old_ids: Iterable[str], new_ids: Iterable[str], ec2: Any) -> dict[str, Image]:
    """Return for each present image the one to launch: a new one of its architecture, or itself."""
    new: dict[str, Image] = {}
    for image_id in dict.fromkeys(new_ids):
        image = read_image(image_id, ec2)
        if image.architecture is None:
            problem = f"EC2 has no image {quoted(image_id)} in this account and region."
            raise click.BadParameter(problem, param_hint="--image")
        if image.architecture in new:
            problem = f"{new[image.architecture].id} and {image_id} are both {image.architecture}."
            raise click.BadParameter(f"{problem} Name only one.", param_hint="--image")
        new[image.architecture] = image
    successors = {}
    for old in (read_image(image_id, ec2) for image_id in old_ids):
        architecture = old.architecture
        if architecture is None and len(new) == 1:
            # The present image was deregistered, so only the user knows what fits.
            (architecture,) = new
        successors[old.id] = new.get(architecture or "", old)
    for architecture, image in new.items():
        if image not in successors.values():
            problem = f"{image.id} is {architecture}, but no image of the group is."
            raise click.BadParameter(problem, param_hint="--image")
    return successors


def _problems_of_images(group: str, images: Iterable[Image], wanted: Wanted) -> Iterator[str]:
    """Yield why Regrow would refuse machines with these images, and then what to do.

    kubeadm and the kubelet must have the minor version of the API server.
    """
    options = []
    is_refused = False
    for image in dict.fromkeys(images):
        version = _VERSION.fullmatch(image.kubernetes)
        if version and wanted.kubernetes.startswith(version[1]):
            options += ["--image", image.id] if image.id in wanted.images else []
            continue
        is_refused = True
        options += ["--image", "AMI"]
        if image.architecture is None:
            yield f"EC2 no longer has the image {image.id}."
        elif version:
            yield (
                f"The image {image.id} has Kubernetes {image.kubernetes}, and the API server has "
                f"{wanted.kubernetes}."
            )
        else:
            tag = ("--tags", f"Key={VERSION_TAG},Value=vX.Y.Z")
            yield (
                f"The image {image.id} lacks a valid tag {VERSION_TAG}. Only if it has Regrow's "
                "programs, tag it with its version of Kubernetes: "
                + follow_up("aws", "ec2", "create-tags", "--resources", image.id, *tag)
            )
    if is_refused:
        yield (
            "Name an image with Regrow's scripts (`regrow image` makes one): "
            + follow_up("regrow", "secure-joins", group, *options, *wanted.node_options)
        )


def _missing_fields(
    template: LaunchTemplate, group: str, wanted: Wanted, images: Mapping[str, Image]
) -> Iterator[_Field]:
    image = template.data.get("ImageId")
    if image and images[image].id != image:
        yield _Field("ImageId", images[image].id, f"the image {images[image].id}")

    script = wanted.user_data(group)
    if not template.boots_with_regrow or (wanted.node_options and template.user_data != script):
        warning = (
            "Your user data is replaced, and with it the kubelet options that it sets. To keep "
            "labels and taints, first run this command again with --labels and --taints. Put other "
            "options into the image: KUBELET_EXTRA_ARGS in /etc/default/kubelet, or in "
            "/etc/sysconfig/kubelet on Amazon Linux. All else that the user data does belongs into "
            "the image, too."
        )
        lacks = f"user data that runs {shlex.join([BOOT, *wanted.node_options])}"
        encoded = b64encode(script.encode()).decode()
        yield _Field("UserData", encoded, lacks, warning if template.user_data else "")

    metadata = template.data.get("MetadataOptions", {})
    if not _METADATA.items() <= metadata.items():
        # EC2 reports a State, but accepts none.
        kept = {name: value for name, value in metadata.items() if name != "State"}
        yield _Field(
            "MetadataOptions",
            {**kept, **_METADATA},
            "metadata options that keep pods out (HttpTokens, HttpPutResponseHopLimit)",
            "With a hop limit of 1, only pods on the host network can use the machine's role. The "
            "EBS CSI driver's controller often depends on this role, as do load balancer "
            "controllers and autoscalers. First give such pods credentials of their own, or run "
            "them on the host network. Otherwise they fail as soon as they move to a new machine.",
        )

    profile = profile_of(wanted.cluster)
    # Another instance profile may lack a right. Its machines would then never get their token.
    if template.profile != profile:
        warning = (
            f"The instance profile {template.profile} is replaced. First attach the policies of "
            f"its role to the role {profile}. Otherwise new machines lose these permissions."
        )
        yield _Field(
            "IamInstanceProfile",
            {"Name": profile},
            f"the instance profile {profile}",
            warning if template.profile else "",
        )


def _keep_other_groups(
    group: str, changing: Collection[LaunchTemplate], autoscaling: Any, ec2: Any
) -> Iterator[Launches]:
    """Yield the other groups that follow `$Latest` of these templates, with its present number.

    Their machines would otherwise get the new user data too, and wait for a token in vain.
    """
    if not changing:
        return
    ids = {template.id for template in changing}
    for other in all_launches(autoscaling):
        is_sharing = any(reference.get("LaunchTemplateId") in ids for reference in other.references)
        if other.group == group or not is_sharing:
            continue
        following = [
            template
            for template in other.templates(ec2)
            if template.id in ids and template.named_as == "$Latest"
        ]
        for template in following:
            other.use(template, str(template.version))
        if following:
            yield other


def _change(
    launches: Launches,
    lacking: Mapping[LaunchTemplate, Iterable[_Field]],
    images: Mapping[str, Image],
) -> Iterator[str]:
    """Yield the commands that make the new versions and let the group use them.

    EC2 chooses the number of a new version. So a variable of the shell hands it on.
    """
    changed = deepcopy(launches)
    for override in changed.overrides:
        if "ImageId" in override:
            override["ImageId"] = images[override["ImageId"]].id
    follows_by_itself = changed == launches and all(
        template.named_as == "$Latest" for template in lacking
    )
    variables = []
    for number, (template, fields) in enumerate(lacking.items(), 1):
        create = (
            *("aws", "ec2", "create-launch-template-version", "--launch-template-id", template.id),
            *("--source-version", str(template.version)),
            *("--version-description", f"{_ORIGIN}{template.version}"),
            *("--launch-template-data", json.dumps({field.name: field.value for field in fields})),
        )
        if follows_by_itself:
            yield follow_up(*create)
            continue
        variables.append(f"version_{number}")
        changed.use(template, f"${variables[-1]}")
        yield f"{variables[-1]}=$({follow_up(*create, *_PRINT_NUMBER)})"
    if not follows_by_itself:
        command = _switch(changed)
        for variable in variables:
            # The JSON stands in single quotes, so they end before the variable.
            command = command.replace(f'"${variable}"', f'''"'"${variable}"'"''')
        yield command


def _switch(launches: Launches) -> str:
    """Return the command after which the group launches like this.

    It repeats a whole mixed instances policy, so that its instance types and shares stay.
    """
    launches = deepcopy(launches)
    for reference in launches.references:
        # Auto Scaling reports the id and the name of a template, but accepts only one of them.
        if "LaunchTemplateId" in reference:
            reference.pop("LaunchTemplateName", None)
    option = ("--launch-template", json.dumps(launches.template))
    if launches.mixed_policy:
        option = ("--mixed-instances-policy", json.dumps(launches.mixed_policy))
    name = ("--auto-scaling-group-name", launches.group)
    return follow_up("aws", "autoscaling", "update-auto-scaling-group", *name, *option)


def advice_to_undo(group: str, cluster: str, autoscaling: Any, ec2: Any) -> str:
    """Return how the group's machines can join by themselves again, or "" if they still do."""
    launches = launches_of(group, autoscaling)
    sentences = []
    for template in launches.templates(ec2):
        if not template.needs_regrow(cluster):
            continue
        earlier = _version_before_regrow(template, cluster, ec2)
        if earlier is None:
            return (
                f"Give {group} a launch template with your own user data, and without the instance "
                f"profile {profile_of(cluster)}."
            )
        launches.use(template, str(earlier))
        sentences.append(
            f"Switch {group} back to version {earlier} of its launch template {template.id}."
        )
    return "\n".join([*sentences, f"To do so, run: {_switch(launches)}"]) if sentences else ""


def _version_before_regrow(template: LaunchTemplate, cluster: str, ec2: Any) -> int | None:
    """Return the version from which Regrow's was made, or else the newest earlier one."""
    earlier = {
        other.version: other
        for other in all_versions(template.id, ec2)
        if other.version < template.version
    }
    sources = {f"{_ORIGIN}{number}": other for number, other in earlier.items()}
    while source := sources.pop(template.description, None):
        template = source
        if not template.needs_regrow(cluster):
            return template.version
    own = [number for number, other in earlier.items() if not other.needs_regrow(cluster)]
    return max(own, default=None)
