"""The stacks that a described cluster has, each with its template and all its parameters."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from regrow.aws import names, template_files, trial_names
from regrow.aws.backups import HAS_KEY, READERS
from regrow.aws.template_files import defaults
from regrow.cluster.create.checking import Checked
from regrow.cluster.file.cluster_spec import ClusterSpec
from regrow.cluster.workloads import issuer

OF_NEW_NETWORK = "of the new network"
"""A plan shows this in place of an id that the network's stack does not have yet."""


@dataclass(frozen=True)
class PlannedStack:
    """One stack of a cluster.

    - `part`: the end of the stack's name `regrow-CLUSTER-PART`, such as `workers-spot`
    - `group`: the name of the Auto Scaling group that the stack makes; empty if it makes none
    """

    part: str
    template: Path
    parameters: Mapping[str, str]
    group: str = ""


def network_stack(description: ClusterSpec, checked: Checked) -> PlannedStack:
    """Return the network's stack, which is needed unless the user gives subnets."""
    zone_names = ",".join(checked.zones)
    zones = {"Zones": str(len(checked.zones)), "ZoneNames": zone_names}
    given = description.network | zones
    return _planned(description, checked, "network", template_files.NETWORK, given)


def stacks_in(
    subnets: Sequence[str], vpc: Mapping[str, str], description: ClusterSpec, checked: Checked
) -> Iterator[PlannedStack]:
    """Yield the stacks in the network, in the order in which they are created.

    These are the snapshots, the issuer, the control planes, and each group of workers. `vpc`
    has the parameters `VpcId` and `VpcCidr`, as `vpc_of` returns them.
    """
    subnet_ids = {"SubnetIds": ",".join(subnets)}
    backups = {
        HAS_KEY: "yes" if checked.protects_backups else "no",
        READERS: ",".join(description.snapshot_readers),
    }
    yield _planned(description, checked, "snapshots", template_files.SNAPSHOTS, backups)
    if bucket := issuer.bucket_of(checked.issuer):
        yield _planned(
            description, checked, issuer.PART, template_files.ISSUER, {"BucketName": bucket}
        )
    cluster = {**checked.cluster, **subnet_ids, **vpc, **checked.rules.parameters()}
    yield _planned(
        description, checked, "cluster", template_files.CLUSTER, cluster, "control-plane"
    )
    for group, parameters in checked.workers.items():
        workers = {**parameters, **subnet_ids}
        if zones := checked.group_zones.get(group):
            subnet_of = dict(zip(checked.subnet_zones, subnets, strict=False))
            workers["SubnetIds"] = ",".join(subnet_of.get(zone, OF_NEW_NETWORK) for zone in zones)
            if len(zones) == 1:
                # A zonal shift would leave this group no zone to launch in.
                workers["SurviveZones"] = "false"
        if checked.issuer:
            workers["ServiceVpcId"] = vpc["VpcId"]
        yield _planned(
            description, checked, f"workers-{group}", template_files.WORKERS, workers, group
        )


def _planned(
    description: ClusterSpec,
    checked: Checked,
    part: str,
    template: Path,
    given: Mapping[str, str],
    group: str = "",
) -> PlannedStack:
    """Return the stack with a value for every parameter.

    A parameter that the file no longer has would otherwise keep its old value. `group` is the end
    of the group's name, such as `control-plane`.
    """
    parameters = {**defaults(template), "ClusterName": description.name}
    shared = {
        "SurviveZones": "true" if description.survives_zones else "false",
        # Launch templates and endpoints get no tags from their stack. Only a trial needs them, and
        # for another cluster they would make a new version that outdates all machines.
        "Trial": "yes" if description.rules.tags.get(trial_names.TAG) == description.name else "no",
        "PodIdentity": checked.identity or description.workloads.identity,
        "EcrRepositories": ",".join(description.workloads.repositories),
    }
    parameters |= {name: value for name, value in shared.items() if name in parameters}
    name = names.group(description.name, group) if group else ""
    return PlannedStack(part, template, {**parameters, **given}, name)
