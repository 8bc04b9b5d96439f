"""The changes that make a cluster's stacks, groups, roles and manifests match its file.

Each function reads the account only when it gets to a part. So a caller that makes each change at
once gets the later ones with the ids of what is new, and a plan gets placeholders.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from functions.clients.parts import PartsClient
from functions.domain.machine.facts import read_or_unknown
from regrow.aws import kms_keys, names, template_files
from regrow.aws.backups import HAS_KEY, has_key, key_alias
from regrow.aws.group_sizes import allow_fewer, size_changes
from regrow.aws.launches import launch_changes
from regrow.aws.stack import (
    STABLE,
    Watch,
    deployed_template,
    ensure_stack,
    lost_parts,
    outputs,
    parameters_of,
    standing,
)
from regrow.aws.stack_changes import (
    changed_parameters,
    changed_tags,
    changed_template,
    stack_changes,
)
from regrow.aws.template_files import defaults
from regrow.basics.changes import Action, Change, Kind, old_and_new
from regrow.basics.progress import Say
from regrow.cluster.add_ons.applying import Applier, record_new_cluster
from regrow.cluster.backup.choosing import Backup, record_backup
from regrow.cluster.create import launch_versions
from regrow.cluster.create.checking import Checked
from regrow.cluster.create.first_launch import watching_first_launch
from regrow.cluster.create.planned_stacks import (
    OF_NEW_NETWORK,
    PlannedStack,
    network_stack,
    stacks_in,
)
from regrow.cluster.create.removing import delete_parameters
from regrow.cluster.file.autoscaler_tags import tag_changes
from regrow.cluster.file.cluster_spec import ClusterSpec
from regrow.cluster.file.condition_tags import rule_changes
from regrow.cluster.file.workloads import OFF
from regrow.cluster.images.checks import TO_BE_BUILT
from regrow.cluster.workloads import issuer, roles, user_data
from regrow.cluster.workloads.identity import apply_pod_roles, publish_key
from regrow.cluster.workloads.providers import has_provider
from regrow.deploy.backups import authorities_note

Sleep = Callable[[float], None]
_RISK_OF_OPTIONS = (
    "Warning: with a wrong option, no control plane can be replaced or restored. Renew now, "
    "while you watch"
)


def of_stacks(
    spec: ClusterSpec,
    checked: Checked,
    session: Any,
    watch: Watch | None = None,
    backup: Backup | None = None,
) -> Iterator[Change]:
    """The order is network, snapshots, issuer, control planes, workers."""
    formation, autoscaling = session.client("cloudformation"), session.client("autoscaling")

    def make(planned: PlannedStack, say: Say) -> None:
        is_cluster = planned.part == "cluster"
        # A new cluster would otherwise wait for an earlier one of that name.
        if is_cluster and not standing(names.stack(spec.name, planned.part), formation):
            record = names.parameter(spec.name, kms_keys.RECORD)
            delete_parameters(spec.name, session.client("ssm"), say, keeping=record)
            if backup:
                record_backup(spec.name, backup, session.client("ssm"))
            else:
                record_new_cluster(spec.name, spec.add_ons, session.client("ssm"))
        if "Maximum" in planned.parameters:
            allow_fewer(autoscaling, planned.group, most=int(planned.parameters["Maximum"]))
        ensure_stack(
            formation,
            names.stack(spec.name, planned.part),
            planned.template.read_text(),
            planned.parameters,
            say,
            tags=checked.rules.tags,
            session=session,
            autoscaling=autoscaling,
            watch=watching_first_launch(spec.name, session, say, watch) if is_cluster else None,
        )

    for planned in _stacks(spec, checked, session):
        name = names.stack(spec.name, planned.part)
        stack = standing(name, formation)
        notes = tuple(_of_backups(spec, stack, planned)) if planned.part == "snapshots" else ()
        if group := planned.parameters.get("GroupName"):
            notes += tuple(_of_zones(group, stack, planned, checked))
        if stack is None:
            details = (*notes, *_as_read(planned, checked))
            yield Change(Action.CREATE, name, partial(make, planned), details, kind=Kind.STACK)
            continue
        yield from lost_parts(formation, stack, planned.template.read_text(), session)
        if planned.group:
            yield from launch_changes(autoscaling, planned.group)
            planned = launch_versions.as_deployed(planned, stack)
        details = (*_changes(name, stack, planned, formation), *notes)
        details += tuple(changed_tags(stack, checked.rules.tags))
        if stack["StackStatus"] not in STABLE:
            details += (f"the stack is {stack['StackStatus']}",)
        if details and planned.group:
            planned, lines = launch_versions.with_stack_content(planned, session)
            details += lines
        update = Change(Action.UPDATE, name, partial(make, planned), details, kind=Kind.STACK)
        yield update if details else Change.keeping(Kind.STACK, name)


def of_groups(spec: ClusterSpec, session: Any) -> Iterator[Change]:
    """These need the functions, which let machines join. The autoscaler's tags follow the size."""
    autoscaling = session.client("autoscaling")
    count = int((defaults(template_files.CLUSTER) | spec.cluster)["ControlPlaneCount"])
    yield from size_changes(autoscaling, names.group(spec.name), least=1, wanted=count)
    rules = spec.conditions
    yield from rule_changes(names.group(spec.name), rules.get("control_planes", {}), autoscaling)
    for group, given in spec.workers.items():
        name, workers = names.group(spec.name, group), defaults(template_files.WORKERS) | given
        yield from size_changes(
            autoscaling,
            name,
            least=int(workers["Minimum"]),
            wanted=int(workers["DesiredCount"]),
            is_autoscaled=group in spec.autoscaled,
        )
        yield from tag_changes(spec.name, name, spec.autoscaler_tags(group), autoscaling)
        yield from rule_changes(name, rules.get(f"workers.{group}", {}), autoscaling)


def of_manifests(
    spec: ClusterSpec, checked: Checked, session: Any, sleep: Sleep, *, of_pod_network: bool
) -> Iterator[Change]:
    """Only a control plane knows whether a restore has taken a manifest back, so it is asked."""
    network = [spec.pod_network.source] if spec.pod_network else []
    sources = network if of_pod_network else spec.add_ons
    planned = checked.manifest_changes.items()
    lines = [line for position, line in planned if (position == 0) is of_pod_network]

    def make(say: Say) -> None:
        applier = Applier(spec.name, session, say, sleep=sleep)
        if not of_pod_network:
            applier.forget_after(len(sources))
        applier.apply(sources)

    if sources or lines:
        action = Action.CREATE if checked.new else Action.UPDATE if lines else Action.CHECK
        yield Change(action, "manifests", make, lines, doing="applying")


def of_pod_roles(
    spec: ClusterSpec, checked: Checked, session: Any, sleep: Sleep
) -> Iterator[Change]:
    """This step also publishes the issuer's files, and applies the admission policy."""
    if not checked.issuer:
        return
    if spec.workloads.identity == OFF:
        # The machines have kept their issuer, and the sweep alerts if its files are missing.
        if missing := _missing_files(checked.issuer, session):
            publish = partial(publish_key, spec.name, checked.issuer, session)
            yield Change(Action.UPDATE, "issuer", publish, missing)
        return
    formation, wanted = session.client("cloudformation"), spec.workloads.roles
    name = names.stack(spec.name, roles.PART)
    make = partial(apply_pod_roles, spec, session, sleep=sleep)
    stack = standing(name, formation)
    if stack is None:
        details = [f"role of {one.service_account}" for one in wanted]
        yield Change(Action.CREATE, name, make, details, kind=Kind.STACK)
        return
    keeps = has_provider(spec.name, formation)
    template = roles.template(
        spec.name, checked.issuer, wanted, checked.rules, keeps_provider=keeps
    )
    changes = stack_changes(name, stack, template, {}, formation, checked.rules.tags)
    details = [line for change in changes for line in change.details]
    details += _missing_files(checked.issuer, session)
    yield Change(Action.UPDATE if details else Action.CHECK, name, make, details, kind=Kind.STACK)


def _missing_files(url: str, session: Any) -> list[str]:
    """Return a plan's line if the issuer's own bucket lacks its files."""
    bucket, parts = issuer.bucket_of(url), PartsClient(session.client)
    is_missing = bucket and read_or_unknown(lambda: parts.has_issuer_files(bucket)) is False
    return [f"publish the missing public files in {bucket}"] if is_missing else []


def _as_read(planned: PlannedStack, checked: Checked) -> Iterator[str]:
    """Yield the values of a new stack that the file may spell differently."""
    if planned.part == "cluster":
        yield from (f"tag {key}: {value}" for key, value in checked.rules.present_tags.items())
    if window := planned.parameters.get("RenewWindow"):
        yield f"RenewWindow: {window}"


def _of_backups(
    spec: ClusterSpec, stack: dict[str, Any] | None, planned: PlannedStack
) -> Iterator[str]:
    if planned.parameters[HAS_KEY] == "yes" and not has_key(stack):
        yield authorities_note(key_alias(spec.name), "set back_up_authorities = false")
        yield "The key, the saved CAs and the snapshots stay when the cluster is destroyed."


def _of_zones(
    group: str, stack: dict[str, Any] | None, planned: PlannedStack, checked: Checked
) -> Iterator[str]:
    """Say in words what the ids of a group's subnets mean."""
    old = set(parameters_of(stack)["SubnetIds"].split(",")) if stack else set()
    new = set(planned.parameters["SubnetIds"].split(","))
    if old != new and group in checked.group_zones:
        yield f"zones: {', '.join(checked.group_zones[group])}"
        if old - new:
            yield (
                "Warning: Auto Scaling replaces the group's workers in other zones, and their EBS "
                "volumes cannot follow"
            )


def _changes(
    name: str, stack: dict[str, Any], planned: PlannedStack, cloudformation: Any
) -> tuple[str, ...]:
    """Return the lines for the changed parameters, and then those for the changed resources.

    `stack` is CloudFormation's description of the deployed stack with this name.
    """
    wanted = template_files.with_long_names(planned.template.read_text())
    parameters = dict(planned.parameters)
    if parameters.get("ImageId") == TO_BE_BUILT:
        # Only the finished image names its root device.
        del parameters["RootDevice"]
    options = old_and_new(user_data.shown(parameters_of(stack)), user_data.shown(parameters))
    parameters.pop(user_data.PARAMETER, None)
    if options:
        options.append("new machines get these options; `regrow renew` replaces the others")
        if planned.part == "cluster":
            options.append(_RISK_OF_OPTIONS)
    return (
        *options,
        *changed_parameters(parameters_of(stack), parameters),
        *changed_template(deployed_template(cloudformation, name), wanted),
    )


def _stacks(spec: ClusterSpec, checked: Checked, session: Any) -> Iterator[PlannedStack]:
    subnets, vpc = spec.subnets, checked.vpc
    if not subnets:
        yield (planned := network_stack(spec, checked))
        network = standing(names.stack(spec.name, "network"), session.client("cloudformation"))
        subnets, vpc_id = (OF_NEW_NETWORK,), OF_NEW_NETWORK
        if made := outputs(network or {}).get("SubnetIds"):
            subnets = tuple(made.split(","))
            (first,) = session.client("ec2").describe_subnets(SubnetIds=[subnets[0]])["Subnets"]
            vpc_id = first["VpcId"]
            subnets += (OF_NEW_NETWORK,) * (len(checked.zones) - len(subnets))
        vpc = {"VpcId": vpc_id, "VpcCidr": planned.parameters["Cidr"]}
    yield from stacks_in(subnets, vpc, spec, checked)
