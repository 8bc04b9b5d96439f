"""Creates, updates or removes a whole cluster, from the network to Regrow's functions."""

from __future__ import annotations

import json
import re
import sys
import time
from dataclasses import asdict, dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

from regrow import PROJECT
from regrow.aws import template_files
from regrow.aws.backups import authorities_path, what_stays
from regrow.aws.emptying import release_machines
from regrow.aws.group_sizes import allow_fewer, ensure_size
from regrow.aws.launches import resume_launches
from regrow.aws.names import stack as stack_name
from regrow.aws.stack import (
    Watch,
    ensure_stack,
    parameters_of,
    remove_stack,
    stable_stack,
    standing,
)
from regrow.aws.template_files import defaults
from regrow.basics.errors import refuse_windows
from regrow.basics.progress import Progress, Say
from regrow.basics.version import version_of
from regrow.cluster.add_ons.applying import apply_add_ons, apply_pod_network
from regrow.cluster.create.checking import Checked, check
from regrow.cluster.create.given_subnets import affordable_settings, vpc_of
from regrow.cluster.create.planned_stacks import PlannedStack, network_stack, stacks_in
from regrow.cluster.file.autoscaler_tags import ensure_tags
from regrow.cluster.file.cluster_spec import ClusterSpec
from regrow.cluster.images.for_cluster import images_of, with_images
from regrow.cluster.workloads import leftovers
from regrow.cluster.workloads.identity import apply_pod_roles, remove_pod_roles
from regrow.deploy import deploying as functions
from regrow.deploy.deploying import Deployment
from regrow.deploy.previous import read_previous


@dataclass(frozen=True)
class Created:
    """The result of `create`: a cluster's stacks and its functions.

    - `endpoint`: the address of the cluster's Kubernetes API
    - `groups`: the names of its Auto Scaling groups, the control planes' group first
    - `snapshot_bucket`: the bucket for snapshots, which stays when the cluster is removed
    - `deployment`: the deployed functions
    """

    endpoint: str
    groups: tuple[str, ...]
    snapshot_bucket: str
    deployment: Deployment

    def to_json(self) -> str:
        """Return the text that `--output json` prints."""
        return json.dumps(asdict(self), indent=2, default=str)


def create(
    description: ClusterSpec,
    *,
    session: Any,
    source: Path = PROJECT,
    build: Path | None = None,
    progress: Progress | None = None,
    watch: Watch | None = None,
    allow_downgrade: bool = False,
) -> Created:
    """Create the described cluster, or update it to match the description.

    Machines need the functions to join. So only the first control plane starts before the functions
    run. The steps are:

    1. Check the description against the account, build missing images, and make the stacks.
       Then apply the pod network.
    2. Deploy the functions from the checkout `source`, with `build` as the staging folder.
    3. Give each group its described size. Then make the roles of pods, and apply the add-ons.

    `watch` is called while a stack or a manifest waits for machines.

    Raises DeploymentError if a check or a step fails. After RolesMissingError, only the add-ons are
    left out, but the functions' rights in the cluster may be outdated.
    """
    progress = progress or Progress()
    refuse_windows()
    functions.reject_ended_runtime(session, sys.version_info[:2])
    previous = read_previous(description.name, session)
    previous.refuse_downgrade(version_of(source), allowed=allow_downgrade)
    description = with_as_many_control_planes(description, session)
    if "ImageId" not in description.cluster:
        # A mistake in the file must not wait for the build of an image.
        _check_when_stable(description, session, progress.say, watch)
        description = with_images(description, session, progress.say)
    stack_outputs = make_stacks(description, session, progress.say, watch)

    def pause(seconds: float) -> None:
        if watch:
            watch()
        time.sleep(seconds)

    apply_pod_network(description, session, progress.say, pause)
    try:
        deployment = functions.deploy(
            description.name,
            session=session,
            source=source,
            build=build,
            listeners=description.listeners,
            limits=description.limits,
            settings=affordable_settings(description, session.client("ec2"), progress.say),
            rules=description.rules,
            progress=progress,
            allow_downgrade=allow_downgrade,
        )
    # The operator may add the missing rights by hand and never run this command again. So set the
    # groups' sizes now.
    except functions.RolesMissingError:
        allow_scaling(description, session, progress.say)
        raise
    allow_scaling(description, session, progress.say)
    apply_pod_roles(description, session, progress.say, pause)
    apply_add_ons(description, session, progress.say, pause)
    return Created(
        endpoint=stack_outputs["ApiEndpoint"],
        groups=tuple(stack_outputs["Groups"].split(",")),
        snapshot_bucket=stack_outputs["SnapshotBucket"],
        deployment=deployment,
    )


def with_as_many_control_planes(description: ClusterSpec, session: Any) -> ClusterSpec:
    """Keep the present number of control planes if the file gives none.

    Otherwise, a new default would change the size of an existing cluster.
    """
    formation = session.client("cloudformation")
    stack = standing(stack_name(description.name, "cluster"), formation)
    count = parameters_of(stack or {}).get("ControlPlaneCount")
    if count is None:
        return description
    cluster_parameters = {"ControlPlaneCount": count, **description.cluster}
    return replace(description, cluster=cluster_parameters)


def make_stacks(
    description: ClusterSpec, session: Any, say: Say, watch: Watch | None = None
) -> dict[str, str]:
    """Create or update all stacks except those of Regrow's functions.

    The order is network, snapshots, cluster, workers. The network's stack is left out if the
    description names existing subnets. A stack of workers that the file no longer describes is
    reported, and stays.

    Return the merged outputs of all stacks except the network's. The additional key `Groups` has
    the names of the groups, separated by commas.
    """
    name = description.name
    formation = session.client("cloudformation")
    autoscaling = session.client("autoscaling")

    def ensure(stack: PlannedStack) -> dict[str, str]:
        """Create or update one stack, and return its outputs."""
        return ensure_stack(
            formation,
            stack_name(name, stack.part),
            stack.template.read_text(),
            stack.parameters,
            say,
            tags=checked.rules.tags,
            session=session,
            autoscaling=autoscaling,
            watch=watch if stack.part == "cluster" else None,
        )

    checked = _check_when_stable(description, session, say, watch)
    # Delete an earlier cluster's parameters. Otherwise the new cluster would wait for the old one.
    if checked.new:
        delete_parameters(name, session.client("ssm"), say)
    subnets = description.subnets
    vpc = checked.vpc
    if not subnets:
        network = ensure(network_stack(description, checked))
        subnets = tuple(network["SubnetIds"].split(","))
        vpc = vpc_of(subnets, session.client("ec2"))
    stack_outputs: dict[str, str] = {}
    groups = []
    for stack in stacks_in(subnets, vpc, description, checked):
        if "Maximum" in stack.parameters:
            maximum = int(stack.parameters["Maximum"])
            allow_fewer(autoscaling, stack.group, most=maximum)
        if stack.group:
            resume_launches(autoscaling, stack.group, say)
            groups.append(stack.group)
        stack_outputs |= ensure(stack)
    described = {stack_name(name, f"workers-{group}") for group in description.workers}
    existing = set(worker_stacks(name, formation))
    for undescribed in sorted(existing - described):
        say(
            f"the file no longer describes the stack {undescribed}, which stays. To remove it, "
            "scale its group to 0 and delete the stack"
        )
    return {**stack_outputs, "Groups": ",".join(groups)}


def _check_when_stable(
    description: ClusterSpec, session: Any, say: Say, watch: Watch | None
) -> Checked:
    name = stack_name(description.name, "cluster")
    stable_stack(session.client("cloudformation"), name, say, may_vanish=True, watch=watch)
    return check(description, session, say)


def allow_scaling(description: ClusterSpec, session: Any, say: Say) -> None:
    """Set the described size of every group, because the functions can let machines join now.

    A size that the file does not give comes from the template's default. A group that was scaled
    later keeps its size until the count in the file changes: see `ensure_size`. Only then
    does a group get its tags for the Cluster Autoscaler.
    """
    name = description.name
    autoscaling = session.client("autoscaling")
    cluster = defaults(template_files.CLUSTER) | description.cluster
    count = int(cluster["ControlPlaneCount"])
    control_plane_group = f"regrow-{name}-control-plane"
    ensure_size(autoscaling, control_plane_group, least=1, wanted=count, say=say)
    for group, given in description.workers.items():
        workers = defaults(template_files.WORKERS) | given
        least = int(workers["Minimum"])
        wanted = int(workers["DesiredCount"])
        worker_group = f"regrow-{name}-{group}"
        is_autoscaled = group in description.autoscaled
        ensure_size(
            autoscaling,
            worker_group,
            least=least,
            wanted=wanted,
            say=say,
            is_autoscaled=is_autoscaled,
        )
        ensure_tags(name, worker_group, description.autoscaler_tags(group), autoscaling, say)


def worker_stacks(cluster: str, formation: Any) -> list[str]:
    """Return the names of the stacks of this cluster's workers, sorted.

    The stacks of other clusters may begin with the same text. So the whole name must match, and the
    stack's parameter `ClusterName` too.
    """
    pages = formation.get_paginator("describe_stacks").paginate()
    of_cluster = {"ParameterKey": "ClusterName", "ParameterValue": cluster}
    names = []
    for page in pages:
        for stack in page["Stacks"]:
            parameters = stack.get("Parameters", ())
            if of_cluster in parameters:
                names.append(stack["StackName"])
    name_pattern = re.compile(f"regrow-{cluster}-workers-[a-z0-9]+")
    return sorted(filter(name_pattern.fullmatch, names))


def remove(
    cluster: str, *, session: Any, build: Path | None = None, progress: Progress | None = None
) -> None:
    """Delete everything that `create` made, except what `all_that_stays` names.

    It is not an error if something is already gone. The roles of pods and the functions go first,
    because they would repair what is being deleted.
    The published parameters go after the machines, because a machine
    could publish them again.
    """
    progress = progress or Progress()
    say = progress.say
    formation = session.client("cloudformation")
    autoscaling = session.client("autoscaling")
    leftovers.refuse_load_balancers(cluster, session)
    staying = all_that_stays(cluster, session)
    remove_pod_roles(cluster, session, say)
    functions.remove(cluster, session=session, build=build, progress=progress)
    groups = {
        stack: stack.removeprefix(stack_name(cluster, "workers-"))
        for stack in worker_stacks(cluster, formation)
    }
    for stack, group in {**groups, stack_name(cluster, "cluster"): "control-plane"}.items():
        release = partial(release_machines, f"regrow-{cluster}-{group}", autoscaling)
        remove_stack(formation, stack, say, iam=session.client("iam"), release=release)
    delete_parameters(cluster, session.client("ssm"), say)
    leftovers.delete_security_groups(cluster, session.client("ec2"), say)
    remove_stack(formation, stack_name(cluster, "network"), say)
    for kept in staying:
        say(f"kept: {kept}")


def all_that_stays(cluster: str, session: Any) -> list[str]:
    return [
        f"the functions' logs, /aws/lambda/regrow-{cluster}-…",
        *what_stays(cluster, session.client("cloudformation")),
        *leftovers.staying_volumes(cluster, session),
        *images_of(cluster, session),
    ]


def delete_parameters(cluster: str, ssm: Any, say: Say) -> None:
    """Delete the parameters that machines and functions wrote below /regrow/CLUSTER/.

    A new cluster of that name would otherwise wait for the old one. The saved authorities stay,
    because the snapshots need them.
    """
    prefix = f"/regrow/{cluster}/"
    paginator = ssm.get_paginator("get_parameters_by_path")
    pages = paginator.paginate(Path=prefix, Recursive=True)
    parameters = []
    for page in pages:
        parameters.extend(page["Parameters"])
    names = [parameter["Name"] for parameter in parameters]
    names = [name for name in names if not name.startswith(authorities_path(cluster))]
    # One call deletes at most 10 parameters.
    for begin in range(0, len(names), 10):
        batch = names[begin : begin + 10]
        ssm.delete_parameters(Names=batch)
    if names:
        say(f"deleted {len(names)} parameters below {prefix}")


def table(created: Created, *, is_ready: bool = False) -> str:
    """Return the table of the functions, followed by the API's address, groups and bucket."""
    groups = ", ".join(created.groups)
    when = "" if is_ready else ", as soon as the first control plane has made the cluster"
    return "\n".join(
        [
            functions.table(created.deployment),
            "",
            f"Kubernetes API  {created.endpoint}{when}",
            f"groups          {groups}",
            f"snapshots       {created.snapshot_bucket}",
        ]
    )
