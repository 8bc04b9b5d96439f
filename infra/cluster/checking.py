"""Check whether this account can have the described cluster. Nothing is changed.

All problems are reported together. AWS would report most of them in the middle of a deployment, or
only in a group's scaling activities.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from ipaddress import IPv4Network
from pathlib import Path
from typing import Any

from botocore.exceptions import ClientError

from functions.domain.printable import excerpt, quoted
from functions.domain.resources import VERSION_TAG
from functions.settings import FREQUENT_SNAPSHOTS
from infra.cluster.addresses import SERVICES, wrong_addresses
from infra.cluster.applying import planned_changes
from infra.cluster.backups import is_protected
from infra.cluster.cluster_spec import ClusterSpec, read_spec
from infra.cluster.image_features import ADD_ONS, OPTIONS, TAG, has_feature, tag_of
from infra.cluster.instance_types import refuse_free_plan, refuse_unfit_types
from infra.cluster.manifests import load, refuse_other_addresses
from infra.cluster.network_pods import refuse_untolerated_taints
from infra.cluster.zones import choose_zones, zones_of
from infra.deployment import template_files
from infra.deployment.account_rules import AccountRules
from infra.deployment.errors import DeploymentError
from infra.deployment.stack import outputs, parameters_of, standing
from infra.deployment.way_out import lack_s3_endpoint, refuse_closed_subnets
from infra.node.machine import Options
from infra.workloads import issuer, kubelet_fields, roles, user_data
from infra.workloads.leftovers import listed
from infra.workloads.spec import ON

Say = Callable[[str], None]
"""Shows one line of progress to the user."""
Parameters = Mapping[str, str]
"""The parameters of one stack, by their names in its template, such as `ImageId`."""
Image = Mapping[str, Any]
"""One image, as EC2's DescribeImages returns it."""
ALIVE = ["pending", "running", "stopping", "stopped"]
"""In these states, an instance still counts as a machine of its cluster."""
OLDEST_CONTROL_PLANE = (1, 34)
"""Kubernetes 1.33 comes with etcdctl 3.5, which cannot report what Regrow has to know."""
TO_BE_BUILT = "an image that Regrow builds"
"""Stands for the id of an image while the file names only a version of Kubernetes."""


@dataclass(frozen=True)
class Checked:
    """The results of the checks, as parameters of the stacks.

    - `new`: whether the cluster does not exist yet
    - `cluster`: the given parameters of the cluster's stack, with the image's `RootDevice`
    - `workers`: the same for each group of workers, by the group's name in the file
    - `vpc`: `VpcId` and `VpcCidr` of the given subnets; empty if no subnets are given
    - `zones`: the zones of the network that Regrow makes; empty if subnets are given
    - `protects_backups`: whether the file asks for the KMS key, or the key exists. It then stays,
      because the saved authorities would be lost with it
    - `rules`: those of the file, and else those of the cluster's stack
    - `manifest_changes`: the plan's lines about the pod network and the add-ons
    - `issuer`: the URL in the tokens for AWS; empty without `pod_identity`
    - `minor`: the control planes' version of Kubernetes, such as (1, 36), if `pod_roles` need it
    """

    new: bool
    cluster: Parameters
    workers: Mapping[str, Parameters]
    vpc: Parameters = field(default_factory=dict)
    zones: tuple[str, ...] = ()
    protects_backups: bool = False
    rules: AccountRules = field(default_factory=AccountRules)
    manifest_changes: tuple[str, ...] = ()
    issuer: str = ""
    minor: tuple[int, ...] = ()


class Problems:
    """Collects the problems of all checks, so that the user can read them together."""

    def __init__(self) -> None:
        self._found: list[str] = []

    @contextmanager
    def collected(self) -> Iterator[None]:
        """Catch a DeploymentError of the block, and keep its message for `refuse`.

        The rest of the block is skipped, and the code after it runs. A repeated message is kept
        once. All other errors pass through.
        """
        try:
            yield
        except DeploymentError as problem:
            message = str(problem)
            if message not in self._found:
                self._found.append(message)

    def refuse(self) -> None:
        """Raise one DeploymentError with all problems, if there are any."""
        if len(self._found) > 1:
            lines = [f"\n  {problem}" for problem in self._found]
            raise DeploymentError("".join(lines))
        if self._found:
            raise DeploymentError(self._found[0])


def read_cluster_file(file: Path, session: Callable[[], Any]) -> ClusterSpec:
    """Read a cluster's file as `read_spec` does, for a cluster that may exist in the account.

    `session` is only called if the file has an address that a new cluster would not get.
    """
    return read_spec(file, lambda name: _deployed(name, session().client("cloudformation")))


def _deployed(cluster: str, formation: Any) -> Parameters:
    return parameters_of(standing(f"regrow-{cluster}-cluster", formation) or {})


def check(description: ClusterSpec, session: Any, say: Say) -> Checked:
    """Run all checks that are possible before anything is created.

    The checks cover changes to an existing cluster, the name of a new cluster, each group's
    image, the network and the manifests. Raises one DeploymentError with the first problem of each
    check. `say` reports checks that are skipped because the caller has no right to make them.
    """
    formation = session.client("cloudformation")
    ec2 = session.client("ec2")
    problems = Problems()
    cluster_stack = _stack_of(description, "cluster", formation)
    new = cluster_stack is None
    with problems.collected():
        refuse_what_no_update_can_do(description, session)
    if new:
        with problems.collected():
            refuse_living_machines(description.name, ec2)
    url, pod_roles = "", description.workloads.roles
    with problems.collected():
        url = _issuer(description, parameters_of(cluster_stack or {}), session, say)
    cluster: Parameters = {}
    with problems.collected():
        cluster = _control_planes(description, ec2, say, new=new)
        cluster = _with_options(description, "", cluster, session, url)
    workers: dict[str, Parameters] = {}
    for group, given in description.workers.items():
        default_image = description.cluster.get("ImageId", TO_BE_BUILT)
        parameters = {"GroupName": group, "ImageId": default_image, **given}
        with problems.collected():
            workers[group] = image_of(template_files.WORKERS, parameters, ec2, say)
            workers[group] = _with_options(description, group, workers[group], session)
    vpc: Parameters = {}
    zones: tuple[str, ...] = ()
    with problems.collected():
        if description.subnets:
            vpc = check_subnets(description, ec2, say, parameters_of(cluster_stack or {}))
        else:
            zones = _zones_of_network(description, formation, ec2)
    rules = description.rules
    with problems.collected():
        rules = rules.over(cluster_stack)
    if pod_roles:
        with problems.collected():
            roles.template(description.name, url, pod_roles, rules)
            roles.refuse_missing_policies(pod_roles, session.client("iam"), say)
    manifests = []
    for source in description.manifests:
        with problems.collected():
            manifests.append(load(source, say))
            if description.pod_network and source == description.pod_network.source:
                refuse_other_addresses(description.pod_network, manifests[-1])
                refuse_untolerated_taints(manifests[-1], description.workers)
    problems.refuse()
    changes = planned_changes(description.name, manifests, session, new=new) if manifests else ()
    snapshots_stack = _stack_of(description, "snapshots", formation)
    protects_backups = description.back_up_authorities or is_protected(snapshots_stack)
    minor = minor_of_image(cluster["ImageId"], ec2, description.kubernetes) if pod_roles else ()
    return Checked(new, cluster, workers, vpc, zones, protects_backups, rules, changes, url, minor)


def _issuer(description: ClusterSpec, deployed: Parameters, session: Any, say: Say) -> str:
    wanted, ec2 = description.workloads, session.client("ec2")
    present = user_data.deployed_options(deployed).issuer
    url = issuer.choose_url(description.name, wanted, present, session, say)
    machines = _living(description.name, ec2, "control-plane") if url and deployed else []
    running = {machine: user_data.options_of(machine, ec2) for machine in machines}
    if refusal := issuer.refusal(wanted, url, present, running):
        raise DeploymentError(refusal)
    return url


def _with_options(
    description: ClusterSpec, workers: str, given: Parameters, session: Any, url: str = ""
) -> Parameters:
    """Add a group's options, if its image knows them. Without `workers`, it has control planes."""
    table = f"workers.{workers}" if workers else "control_planes"
    options = replace(
        description.options.get(table, Options()),
        pulls_from_ecr=bool(description.workloads.repositories),
        issuer=url,
        signs_as_issuer=bool(url) and description.workloads.identity == ON,
    )
    if options == Options():
        return given
    image_id, ec2 = given["ImageId"], session.client("ec2")
    if image_id != TO_BE_BUILT and not has_feature(_image(image_id, ec2), OPTIONS):
        raise DeploymentError(
            f"image {image_id} is too old for options, pod_identity and ecr: its tag {TAG} lacks "
            f"{OPTIONS}. `regrow create --new-image` or `regrow image` makes a current one"
        )
    for name, since in kubelet_fields.SINCE.items():
        if (
            name in options.kubelet
            and minor_of_image(image_id, ec2, description.kubernetes) < since
        ):
            raise DeploymentError(f"{table}.kubelet.{name} needs Kubernetes 1.{since[1]} or newer")
    part = f"workers-{workers}" if workers else "cluster"
    stack = _stack_of(description, part, session.client("cloudformation"))
    return {**given, **user_data.parameter(table, options, parameters_of(stack or {}))}


def minor_of_image(image_id: str, ec2: Any, to_be_built: str = "") -> tuple[int, ...]:
    if image_id == TO_BE_BUILT:
        return _minor(to_be_built)
    return _minor(tag_of(_image(image_id, ec2), VERSION_TAG) or "")


def _control_planes(description: ClusterSpec, ec2: Any, say: Say, *, new: bool) -> Parameters:
    """Return the parameters of the cluster's stack, if its image can do what the file asks for."""
    version = description.kubernetes
    if new and version:
        refuse_old_control_planes(f"kubernetes is {version}", version)
    given = {"ImageId": TO_BE_BUILT, **description.cluster}
    parameters = image_of(template_files.CLUSTER, given, ec2, say, controls=new)
    image_id = given["ImageId"]
    if image_id == TO_BE_BUILT or not (version or description.manifests):
        return parameters
    image = _image(image_id, ec2)
    tagged = tag_of(image, VERSION_TAG) or ""
    if version and not f"{tagged.removeprefix('v')}.".startswith(f"{version}."):
        raise DeploymentError(
            f"kubernetes is {version}, but image {image_id} has {excerpt(tagged)}; remove one of "
            "the two fields"
        )
    if description.manifests and not has_feature(image, ADD_ONS):
        raise DeploymentError(
            f"image {image_id} is too old for pod_network and add_ons: its tag {TAG} lacks "
            f"{ADD_ONS}. Write kubernetes in place of image, or make an image with `regrow image`"
        )
    return parameters


def check_subnets(
    description: ClusterSpec, ec2: Any, say: Say, current: Parameters | None = None
) -> dict[str, str]:
    """Check subnets that the user gives, and return the parameters `VpcId` and `VpcCidr`.

    `current` are the parameters of the existing cluster. Raises DeploymentError in these cases:

    - `vpc_of` refuses the subnets.
    - The addresses of the pods or of the API do not fit the VPC.
    - The functions could not reach AWS from the subnets.
    """
    vpc = vpc_of(description.subnets, ec2)
    answer = ec2.describe_subnets(SubnetIds=[description.subnets[0]])
    (first_subnet,) = answer["Subnets"]
    vpc_cidr = vpc["VpcCidr"]
    subnet_cidr = first_subnet["CidrBlock"]
    wrong = list(wrong_addresses(description.cluster, vpc_cidr, subnet_cidr, current))
    if wrong:
        raise DeploymentError("; ".join(wrong))
    with if_allowed(say):
        refuse_closed_subnets(description.subnets, vpc["VpcId"], ec2)
    return vpc


def affordable_settings(description: ClusterSpec, ec2: Any, warn: Say) -> dict[str, str]:
    """Leave out frequent snapshots if their traffic would cost far more than their storage."""
    settings, subnets = dict(description.settings), description.subnets
    if subnets and FREQUENT_SNAPSHOTS in settings:
        with if_allowed(warn):
            if lack_s3_endpoint(subnets, vpc_of(subnets, ec2)["VpcId"], ec2):
                del settings[FREQUENT_SNAPSHOTS]
                warn(
                    f"Regrow ignores {FREQUENT_SNAPSHOTS} and takes only the regular snapshots, "
                    "because network.subnets lack a gateway endpoint for S3. Add one, which is "
                    "free, and run `regrow create` again."
                )
    return settings


@contextmanager
def if_allowed(say: Say) -> Iterator[None]:
    """Skip a check if the caller has no right to make it, because a deployment works without it."""
    try:
        yield
    except ClientError as refusal:
        code = refusal.response["Error"]["Code"]
        if code != "UnauthorizedOperation":
            raise
        say(f"not checked: {refusal}")


def refuse_living_machines(cluster: str, ec2: Any) -> None:
    """Refuse to create a cluster whose name already has machines.

    An instance with the cluster's tag counts even if it is stopped, but not once its termination
    has begun. The DeploymentError names up to three instances.
    """
    if instances := _living(cluster, ec2):
        first_instances = sorted(instances)[:3]
        examples = ", ".join(first_instances)
        raise DeploymentError(
            f"a cluster {cluster} already exists, with {examples}. "
            "`regrow deploy` updates its functions. A new cluster needs another name"
        )


def _living(cluster: str, ec2: Any, role: str = "") -> list[str]:
    search = {"tag:regrow:cluster": [cluster], "instance-state-name": ALIVE}
    if role:
        search["tag:regrow:role"] = [role]
    return listed(ec2, "describe_instances", "Reservations[].Instances[].InstanceId", search)


def refuse_what_no_update_can_do(description: ClusterSpec, session: Any) -> None:
    """Raise DeploymentError for changes that no stack update can make.

    - The network of running machines cannot shrink or get other addresses.
    - The API keeps its address, and the pods keep their subnet.
    - An update terminates no control plane, so the count must reach the group's desired capacity.

    AWS would try all of this. It would delete the route out of a zone in use, or wait for machines
    that are protected from scale-in.
    """
    formation = session.client("cloudformation")
    network = _stack_of(description, "network", formation)
    if network and not description.subnets:
        _refuse_smaller_network(parameters_of(network), description.network)
    wanted = defaults(template_files.CLUSTER) | description.cluster
    current = _deployed(description.name, formation)
    _refuse_other_api_address(current, wanted)
    if current:
        _refuse_other_pod_subnet(current.get("PodSubnet", ""), wanted["PodSubnet"])
    count = int(wanted["ControlPlaneCount"])
    _refuse_fewer_control_planes(description.name, count, session)


def _refuse_other_api_address(current: Parameters, wanted: Parameters) -> None:
    """Raise DeploymentError if the file changes, adds or removes the address of the API.

    `current` is empty for a new cluster, which may have any address.
    """
    wanted_address = wanted["ApiAddress"]
    current_address = current.get("ApiAddress", wanted_address)
    if current_address != wanted_address:
        shown_address = current_address or "not given"
        raise DeploymentError(
            f"api_address is {quoted(shown_address)} in the existing cluster. It "
            "cannot change, because all machines use it"
        )


def _refuse_other_pod_subnet(current: str, wanted: str) -> None:
    """kubeadm takes the subnet only at `init`, and a Node's `podCIDR` is immutable."""
    if current == wanted:
        return
    if not current:
        raise DeploymentError(
            "the existing cluster was made without pod_network, and cannot get a pod subnet later. "
            "List the manifest of its network under [[add_ons]] instead"
        )
    raise DeploymentError(
        f"pod_network.cidr is {current} in the existing cluster. It cannot change or be left out, "
        "because each Node has a part of it"
    )


def _refuse_fewer_control_planes(cluster: str, count: int, session: Any) -> None:
    """Raise DeploymentError if `count` is below the desired capacity of the control planes.

    Any count passes if their group does not exist yet.
    """
    name = f"regrow-{cluster}-control-plane"
    autoscaling = session.client("autoscaling")
    answer = autoscaling.describe_auto_scaling_groups(AutoScalingGroupNames=[name])
    groups = answer["AutoScalingGroups"]
    desired = sum(int(group["DesiredCapacity"]) for group in groups)
    if desired > count:
        raise DeploymentError(
            f"control_planes.count is {count}, and there are {desired}. An update never removes "
            "control planes: see docs/install.md"
        )


def _refuse_smaller_network(current: Parameters, given: Parameters) -> None:
    """Raise DeploymentError if the file asks for fewer zones or for another CIDR block.

    `current` are the parameters of the existing stack, and `given` are those of the file. If the
    file gives no zones, the current number stays. If it gives no block, the template's default
    applies, which may differ from the current block.
    """
    current_cidr = current["Cidr"]
    current_zones = current["Zones"]
    default_cidr = defaults(template_files.NETWORK)["Cidr"]
    wanted_cidr = given.get("Cidr", default_cidr)
    wanted_zones = given.get("Zones", current_zones)
    has_fewer_zones = int(wanted_zones) < int(current_zones)
    if has_fewer_zones or wanted_cidr != current_cidr:
        raise DeploymentError(
            f"network is {current_cidr} in {current_zones} zones, and machines use it. You "
            "can only add zones"
        )


def _stack_of(description: ClusterSpec, part: str, formation: Any) -> dict[str, Any] | None:
    """Return the cluster's stack `regrow-CLUSTER-PART`, or None if `standing` finds none."""
    return standing(f"regrow-{description.name}-{part}", formation)


def defaults(template: Path) -> dict[str, str]:
    """Return the default of each parameter of the template, as text.

    Parameters without a default are left out. `defaults(template) | given` has the values that a
    stack gets.
    """
    declarations = template_files.parameters(template)
    values = {}
    for name, declared in declarations.items():
        if "Default" in declared:
            values[name] = str(declared["Default"])
    return values


def image_of(
    template: Path,
    given: Parameters,
    ec2: Any,
    say: Say,
    *,
    controls: bool = False,
) -> dict[str, str]:
    """Check a group's image. Return the given parameters, and the root disk as `RootDevice`.

    The template needs that name to give the root disk the wanted size. `controls` means that the
    image is for new control planes.

    Raises DeploymentError if EC2 cannot launch the image, or if `mint` would refuse its machines:

    - The image does not exist, or has no tag with its version of Kubernetes.
    - `controls` is set, and that version is older than OLDEST_CONTROL_PLANE.
    - An instance type cannot run the image, or the account may not launch that type.
    - The image's disk is larger than the wanted disk.
    """
    image_id = given["ImageId"]
    if image_id == TO_BE_BUILT:
        return dict(given)
    image = _image(image_id, ec2)
    _refuse_unfit_version(image_id, image, controls=controls)
    parameters = defaults(template) | dict(given)
    wanted_types = _instance_types(parameters)
    with if_allowed(say):
        refuse_unfit_types(image, wanted_types, ec2)
        refuse_free_plan(image, wanted_types, ec2)
    disk_gib = _root_disk_gib(image)
    wanted_gib = int(parameters["VolumeSizeGiB"])
    if disk_gib > wanted_gib:
        raise DeploymentError(
            f"image {image_id} has a disk of {disk_gib} GiB, and disk_gib is {wanted_gib}"
        )
    if device := image.get("RootDeviceName"):
        return {**given, "RootDevice": device}
    return dict(given)


def _refuse_unfit_version(image_id: str, image: Image, *, controls: bool) -> None:
    """Raise DeploymentError if the image has no tag with its version of Kubernetes.

    If `controls` is set, also refuse a version that is older than OLDEST_CONTROL_PLANE.

    The tag is `regrow:kubernetes-version`, with a value such as v1.36.3.
    """
    version = tag_of(image, VERSION_TAG)
    if version is None:
        raise DeploymentError(
            f"image {image_id} has no tag {VERSION_TAG} that this account sees; see docs/images.md"
        )
    if controls:
        refuse_old_control_planes(f"image {image_id} has Kubernetes {excerpt(version)}", version)


def refuse_old_control_planes(finding: str, version: str) -> None:
    if _minor(version) < OLDEST_CONTROL_PLANE:
        oldest = ".".join(map(str, OLDEST_CONTROL_PLANE))
        raise DeploymentError(f"{finding}; control planes need {oldest} or newer")


def _instance_types(parameters: Parameters) -> list[str]:
    """Return the instance types that a group's parameters name, sorted and without repeats."""
    types = set()
    for name, value in parameters.items():
        # An instance type that the group does not use is an empty text.
        if name.endswith("InstanceType") and value != "":
            types.add(value)
    return sorted(types)


def _root_disk_gib(image: Image) -> int:
    """Return the size of the image's root disk, or 0 if the image does not say it."""
    for mapping in image.get("BlockDeviceMappings", ()):
        root_device = image.get("RootDeviceName")
        if "Ebs" in mapping and mapping["DeviceName"] == root_device:
            return int(mapping["Ebs"].get("VolumeSize", 0))
    return 0


def _image(image_id: str, ec2: Any) -> Image:
    """Return EC2's description of the image. Raise DeploymentError if the account cannot see it."""
    try:
        images = ec2.describe_images(ImageIds=[image_id])["Images"]
    except ClientError as refusal:
        code = refusal.response["Error"]["Code"]
        if not code.startswith("InvalidAMIID"):
            raise
        images = []
    if not images:
        raise DeploymentError(
            f"image {excerpt(image_id)} does not exist in this region, or this account may not "
            "use it"
        )
    image: Image = images[0]
    return image


def _minor(version: str) -> tuple[int, ...]:
    """Return (1, 36) for a version such as v1.36.3.

    An invalid version counts as new enough, because `mint` checks the version again.
    """
    numbers = version.lstrip("v").split(".")
    major_and_minor = numbers[:2]
    if not all(number.isdecimal() for number in major_and_minor):
        return OLDEST_CONTROL_PLANE
    return tuple(map(int, major_and_minor))


def vpc_of(subnets: Sequence[str], ec2: Any) -> dict[str, str]:
    """Return the parameters of infra/cluster that follow from the subnets: `VpcId` and `VpcCidr`.

    Raises DeploymentError unless all of this is true:

    - The subnets are in one VPC and in at least two zones, with one subnet in each zone.
    - They are all in the first CIDR block of the VPC.
    - That block does not overlap kubeadm's network for Services.
    """
    described = ec2.describe_subnets(SubnetIds=list(subnets))["Subnets"]
    vpcs = {subnet["VpcId"] for subnet in described}
    zones = {subnet["AvailabilityZone"] for subnet in described}
    if len(vpcs) > 1:
        vpc_ids = ", ".join(sorted(vpcs))
        raise DeploymentError(
            f"network.subnets are in {len(vpcs)} VPCs ({vpc_ids}); use subnets of one VPC"
        )
    if len(zones) < 2:
        raise DeploymentError(
            f"network.subnets are all in {min(zones)}; use subnets in two zones or more"
        )
    if len(zones) < len(subnets):
        raise DeploymentError(
            "network.subnets has several subnets in one zone; the API's load balancer accepts one "
            "per zone"
        )
    answer = ec2.describe_vpcs(VpcIds=list(vpcs))
    (vpc,) = answer["Vpcs"]
    first_block = IPv4Network(vpc["CidrBlock"])
    _refuse_unfit_block(first_block, described)
    return {"VpcId": vpc["VpcId"], "VpcCidr": vpc["CidrBlock"]}


def _refuse_unfit_block(block: IPv4Network, subnets: Sequence[Mapping[str, Any]]) -> None:
    """Raise DeploymentError if the block overlaps the network for Services, or lacks a subnet.

    `block` is the first CIDR block of the VPC. `subnets` are entries of DescribeSubnets.

    The network for Services is kubeadm's default, 10.96.0.0/12.
    """
    if block.overlaps(SERVICES):
        raise DeploymentError(
            f"network.subnets are in {block}, which overlaps kubeadm's network for Services; use "
            "other subnets"
        )
    outside = []
    for subnet in subnets:
        subnet_block = IPv4Network(subnet["CidrBlock"])
        if not subnet_block.subnet_of(block):
            outside.append(subnet["SubnetId"])
    if outside:
        subnet_ids = ", ".join(outside)
        raise DeploymentError(
            f"network.subnets has {subnet_ids} outside {block}, the first block of their VPC"
        )


def _zones_of_network(description: ClusterSpec, formation: Any, ec2: Any) -> tuple[str, ...]:
    """Return the zones of the network. An existing network keeps its zones and may get another.

    A new zone must offer the instance type of the control planes, and the first instance type of
    each group of workers. Raises DeploymentError if too few zones do.
    """
    stack = _stack_of(description, "network", formation)
    stack_outputs = outputs(stack or {})
    subnets = stack_outputs.get("SubnetIds", "")
    current = zones_of(subnets.split(","), ec2) if subnets else ()
    types = _first_instance_types(description)
    wanted = description.network.get("Zones")
    zone_count = int(wanted) if wanted else None
    return choose_zones(current, types, zone_count, ec2)


def _first_instance_types(description: ClusterSpec) -> list[str]:
    """Return the control planes' instance type and each worker group's first type, sorted.

    A type that the file does not give comes from the template's default.
    """
    control_planes = defaults(template_files.CLUSTER) | description.cluster
    types = {control_planes["ControlPlaneInstanceType"]}
    for group in description.workers.values():
        workers = defaults(template_files.WORKERS) | group
        types.add(workers["InstanceType"])
    return sorted(types)
