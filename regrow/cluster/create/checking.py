"""Check whether this account can have the described cluster. Nothing is changed.

All problems are reported together. AWS would report most of them in the middle of a deployment, or
only in a group's scaling activities.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from functions.domain.objects.printable import excerpt, quoted
from functions.domain.objects.resources import VERSION_TAG
from regrow.aws import names, template_files
from regrow.aws.account_rules import AccountRules
from regrow.aws.backups import has_key
from regrow.aws.global_names import GlobalNames
from regrow.aws.groups import group_named
from regrow.aws.image_features import ADD_ONS, TAG, has_feature, tag_of
from regrow.aws.living_machines import refuse_living_machines
from regrow.aws.lookups import if_allowed
from regrow.aws.stack import outputs, parameters_of, standing
from regrow.aws.template_files import defaults
from regrow.aws.zones import choose_zones, zones_of
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say
from regrow.cluster.add_ons.applying import planned_changes
from regrow.cluster.add_ons.manifests import (
    has_ebs_volumes,
    load,
    refuse_other_addresses,
    refuse_unfit_pools,
)
from regrow.cluster.add_ons.network_pods import refuse_untolerated_taints, unreachable_images
from regrow.cluster.create.given_subnets import check_subnets
from regrow.cluster.create.purchases import refuse_denied_spot, refuse_free_plan
from regrow.cluster.create.room import (
    refuse_full_subnets,
    refuse_small_quotas,
    refuse_zones_without_type,
)
from regrow.cluster.file.add_ons import FLANNEL
from regrow.cluster.file.cluster_spec import ClusterSpec, read_spec
from regrow.cluster.file.doubts import doubts_about
from regrow.cluster.file.group_zones import full_names
from regrow.cluster.images.checks import (
    TO_BE_BUILT,
    image_of,
    minor_of_image,
    read_image,
    refuse_old_control_planes,
)
from regrow.cluster.images.versions import other_minor_notes, other_version_note
from regrow.cluster.workloads import roles
from regrow.cluster.workloads.checks import (
    checked_issuer,
    provider_warning,
    with_kept_issuer,
    with_options,
)
from regrow.cluster.workloads.user_data import deployed_options
from regrow.deploy.backups import READERS_FIELD, refuse_to_stop_replication

Parameters = Mapping[str, str]
"""The parameters of one stack, by their names in its template, such as `ImageId`."""
_KEPT_ISSUER = (
    'pod_identity is "off", so Regrow makes no OIDC provider and no roles. The API servers keep '
    "their issuer, because its tokens are in use."
)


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
    - `manifest_changes`: the plan's lines about the pod network and the add-ons, by position
    - `issuer`: the URL in the tokens for AWS; empty without `pod_identity`
    - `minor`: the control planes' version of Kubernetes, such as (1, 36), if `pod_roles` need it
    - `subnet_zones`: the zone of each subnet in order, whether it is given or made
    - `group_zones`: the full names of the zones of each group of workers that names some
    - `has_volumes`: whether the file sets up EBS volumes for pods
    - `identity`: the `pod_identity` that the machines get, which is not always the file's
    - `warnings`: problems that do not stop the run, mostly because the cluster has them already
    """

    new: bool
    cluster: Parameters
    workers: Mapping[str, Parameters]
    vpc: Parameters = field(default_factory=dict)
    zones: tuple[str, ...] = ()
    protects_backups: bool = False
    rules: AccountRules = field(default_factory=AccountRules)
    manifest_changes: Mapping[int, str] = field(default_factory=dict)
    issuer: str = ""
    minor: tuple[int, ...] = ()
    subnet_zones: tuple[str, ...] = ()
    group_zones: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    has_volumes: bool = False
    identity: str = ""
    warnings: tuple[str, ...] = ()


class Problems:
    """Collects the problems of all checks, so that the user can read them together."""

    def __init__(self) -> None:
        self._found: list[str] = []
        self.warnings: list[str] = []

    @contextmanager
    def collected(self, *, as_warning: bool = False) -> Iterator[None]:
        """Catch a DeploymentError of the block, and keep its message for `refuse`.

        The rest of the block is skipped, and the code after it runs. A repeated message is kept
        once. All other errors pass through. A cluster that has the problem already must still get
        its updates, so it is then kept `as_warning`.
        """
        try:
            yield
        except DeploymentError as problem:
            message = str(problem)
            if as_warning:
                self.warnings.append(f"{message}.")
            elif message not in self._found:
                self._found.append(message)

    def refuse(self) -> None:
        """Raise one DeploymentError with all problems, if there are any."""
        if len(self._found) > 1:
            lines = [f"\n  {problem}" for problem in self._found]
            raise DeploymentError(f"There are {len(lines)} problems:{''.join(lines)}")
        if self._found:
            raise DeploymentError(self._found[0])


def read_cluster_file(file: Path, session: Callable[[], Any]) -> ClusterSpec:
    """Read a cluster's file as `read_spec` does, for a cluster that may exist in the account.

    `session` is only called if the file has an address that a new cluster would not get.
    """
    return read_spec(file, lambda name: _deployed(name, session().client("cloudformation")))


def _deployed(cluster: str, formation: Any) -> Parameters:
    return parameters_of(standing(names.stack(cluster, "cluster"), formation) or {})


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
        with problems.collected():
            GlobalNames(description.name, session, say).refuse_taken()
    with problems.collected():
        problems.warnings += filter(None, [other_version_note(description, session)])
    with problems.collected():
        problems.warnings += other_minor_notes(description, session)
    url, pod_roles = "", description.workloads.roles
    kept = with_kept_issuer(description, parameters_of(cluster_stack or {}), formation)
    if kept != description:
        problems.warnings.append(_KEPT_ISSUER)
        description = kept
    with problems.collected():
        url = checked_issuer(description, parameters_of(cluster_stack or {}), session, say)
    with problems.collected(), if_allowed(say):
        warning = provider_warning(description, url, session, say, is_new=new)
        problems.warnings += filter(None, [warning])
    with problems.collected(), if_allowed(say):
        refuse_free_plan(description, session, say, is_new=new)
    with problems.collected(), if_allowed(say):
        refuse_denied_spot(description, session)
    cluster: Parameters = {}
    with problems.collected():
        cluster = _control_planes(description, ec2, say, new=new)
        cluster = with_options(description, "", cluster, session, url)
    workers: dict[str, Parameters] = {}
    for group, given in description.workers.items():
        default_image = description.cluster.get("ImageId", TO_BE_BUILT)
        parameters = {"GroupName": group, "ImageId": default_image, **given}
        with problems.collected():
            workers[group] = image_of(template_files.WORKERS, parameters, ec2, say)
            workers[group] = with_options(description, group, workers[group], session)
    vpc: Parameters = {}
    zones: tuple[str, ...] = ()
    subnet_zones: tuple[str, ...] = ()
    with problems.collected():
        if description.subnets:
            # `account_warnings` repeats these calls, so a denial is listed once, as a warning.
            warn = problems.warnings.append
            vpc = check_subnets(description, ec2, warn, parameters_of(cluster_stack or {}))
            subnet_zones = zones_of(description.subnets, ec2)
        else:
            subnet_zones = zones = _zones_of_network(description, formation, ec2)
    group_zones = {}
    for group, typed in description.group_zones.items() if subnet_zones else ():
        with problems.collected():
            group_zones[group] = full_names(group, typed, subnet_zones, ec2.meta.region_name)
    # The zones of an existing network cannot change any more.
    has_network = _stack_of(description, "network", formation) is not None
    with problems.collected(as_warning=has_network or not new), if_allowed(say):
        refuse_zones_without_type(description, subnet_zones, group_zones, ec2)
    if description.subnets and subnet_zones:
        with problems.collected(as_warning=not new):
            refuse_full_subnets(description, ec2, is_new=new)
    if new:
        new_zones = 0 if has_network else len(zones)
        with problems.collected(), if_allowed(say):
            refuse_small_quotas(description, new_zones, session, say)
    deployed = {}
    for table, options in description.options.items():
        part = table.replace("workers.", "workers-").replace("control_planes", "cluster")
        stack = _stack_of(description, part, formation)
        deployed[table] = deployed_options(parameters_of(stack or {}))
        had = deployed[table].kubelet
        with problems.collected(as_warning=had.get("maxPods") == options.kubelet.get("maxPods")):
            _refuse_more_pods_than_addresses(table, options.kubelet, description)
    for doubt in doubts_about(description, deployed, new=new):
        with problems.collected(as_warning=not doubt.is_refused):
            raise DeploymentError(doubt.text)
    rules = description.rules
    with problems.collected():
        rules = rules.over(cluster_stack)
    if pod_roles:
        with problems.collected():
            roles.template(description.name, url, pod_roles, rules)
            roles.refuse_missing_policies(pod_roles, session.client("iam"), say)
    own_network = defaults(template_files.NETWORK) | description.network
    vpc_cidr = vpc.get("VpcCidr") if description.subnets else own_network["Cidr"]
    manifests = []
    for source in description.manifests:
        with problems.collected():
            manifests.append(load(source, say))
            # A running cluster cannot give up its pool.
            if new and vpc_cidr:
                refuse_unfit_pools(manifests[-1], description.pod_network, vpc_cidr)
            if description.pod_network and source == description.pod_network.source:
                refuse_other_addresses(description.pod_network, manifests[-1])
                refuse_untolerated_taints(manifests[-1], description.workers)
    snapshots_stack = _stack_of(description, "snapshots", formation)
    with problems.collected():
        refuse_to_stop_replication(
            snapshots_stack,
            description.snapshot_readers,
            session,
            lambda roles: f"put {READERS_FIELD} = {json.dumps(roles)} at the top of the file",
        )
    problems.refuse()
    problems.warnings += unreachable_images(description, manifests)
    changes: dict[int, str] = {}
    # A file without manifests has needed no right to read their record.
    with nullcontext() if manifests else if_allowed(say):
        changes = planned_changes(description.name, manifests, session, new=new)
    protects_backups = description.back_up_authorities or has_key(snapshots_stack)
    minor = minor_of_image(cluster["ImageId"], ec2, description.kubernetes) if pod_roles else ()
    return Checked(
        *(new, cluster, workers, vpc, zones, protects_backups, rules, changes, url, minor),
        subnet_zones=subnet_zones,
        group_zones=group_zones,
        has_volumes=has_ebs_volumes(manifests, pod_roles),
        identity=description.workloads.identity,
        warnings=tuple(problems.warnings),
    )


def _refuse_more_pods_than_addresses(
    table: str, kubelet: Mapping[str, Any], description: ClusterSpec
) -> None:
    """kubeadm gives each Node a /24, and flannel gives pods no other addresses.

    Pods in the host's network need none, so a few more than 253 can run.
    """
    is_flannel = description.pod_network and description.pod_network.name == FLANNEL
    if is_flannel and kubelet.get("maxPods", 0) > 256:
        raise DeploymentError(
            f"{table}.kubelet.maxPods is {kubelet['maxPods']}, but flannel has 253 addresses for "
            "the pods of a Node, so further pods would never start"
        )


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
    image = read_image(image_id, ec2)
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
    group = group_named(names.group(cluster), session.client("autoscaling"))
    desired = group["DesiredCapacity"] if group else 0
    if desired > count:
        raise DeploymentError(
            f"control_planes.count is {count}, and there are {desired}. An update never removes "
            "control planes: see `regrow runbook docs/install.md`"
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
    return standing(names.stack(description.name, part), formation)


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
