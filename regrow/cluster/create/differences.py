"""Show what `create` would change in an account, without changing it."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import asdict, dataclass
from typing import Any

from functions.clients.parts import PartsClient
from functions.domain.facts import read_or_unknown
from regrow.aws import names, template_files
from regrow.aws.backups import PROTECT, is_protected, what_protection_adds
from regrow.aws.stack import deployed_template, lost_parts, outputs, parameters_of, standing
from regrow.aws.stack_changes import (
    changed_parameters,
    changed_tags,
    changed_template,
    stack_changes,
)
from regrow.basics.changes import Action, old_and_new
from regrow.cluster.create.checking import Checked
from regrow.cluster.create.planned_stacks import (
    OF_NEW_NETWORK,
    PlannedStack,
    network_stack,
    stacks_in,
)
from regrow.cluster.file.cluster_spec import ClusterSpec
from regrow.cluster.images.checks import TO_BE_BUILT
from regrow.cluster.workloads import issuer, roles, user_data

_RISK_OF_OPTIONS = (
    "Warning: with a wrong option, no control plane can be replaced or restored. Renew now, "
    "while you watch"
)


@dataclass(frozen=True)
class StackChange:
    """The change of one stack.

    `stack` is its name. `action` is create, update or keep. `changes` has one line for each
    parameter or resource that an update changes, such as `Maximum: 5 -> 10`.
    """

    stack: str
    action: str
    changes: tuple[str, ...] = ()

    def to_data(self) -> dict[str, Any]:
        """Return the fields as a dictionary that can be written as JSON."""
        return asdict(self)


def differences(
    description: ClusterSpec, checked: Checked, cloudformation: Any, session: Any = None
) -> Iterator[StackChange]:
    """Compare each stack of the cluster with what the description asks for.

    `checked` is the result of `check` for this description. Only the parameters and resources of
    stacks are compared. The functions' code and settings, and the stack with the alarms, are not.
    If the file has manifests, one more entry stands for them. With a `session`, this also looks for
    parts that were deleted outside CloudFormation.
    """
    for planned in _stacks(description, checked, cloudformation):
        name = names.stack(description.name, planned.part)
        stack = standing(name, cloudformation)
        protects = planned.parameters.get(PROTECT) == "yes" and not is_protected(stack)
        notes = what_protection_adds(description.name) if protects else ()
        if group := planned.parameters.get("GroupName"):
            notes += (*_of_zones(group, stack, planned, checked), *checked.tag_changes[group])
        if stack is None:
            yield StackChange(name, "create", notes + tuple(_as_read(planned, checked)))
            continue
        changes = _changes(name, stack, planned, cloudformation) + notes
        changes += tuple(changed_tags(stack, checked.rules.tags))
        template = planned.template.read_text() if session else None
        lost = lost_parts(cloudformation, stack, template, session)
        if session and planned.part == issuer.PART:
            changes += _of_issuer_files(planned.parameters["BucketName"], session)
        has_changes = changes or any(one.action is not Action.CHECK for one in lost)
        changes += tuple(f"{one.action} {one.subject}: {'; '.join(one.details)}" for one in lost)
        yield StackChange(name, "update" if has_changes else "keep", changes)
    if checked.issuer:
        yield _of_pod_roles(description, checked, cloudformation)
    if description.manifests:
        action = "update" if checked.manifest_changes else "keep"
        yield StackChange(
            "manifests", "create" if checked.new else action, checked.manifest_changes
        )


def _of_issuer_files(bucket: str, session: Any) -> tuple[str, ...]:
    has_files = read_or_unknown(lambda: PartsClient(session.client).has_issuer_files(bucket))
    return (f"publish the missing public files in {bucket}",) if has_files is False else ()


def _as_read(planned: PlannedStack, checked: Checked) -> Iterator[str]:
    """Yield the values of a new stack that the file may spell differently."""
    if planned.part == "cluster":
        yield from (f"tag {key}: {value}" for key, value in checked.rules.present_tags.items())
    if window := planned.parameters.get("RenewWindow"):
        yield f"RenewWindow: {window}"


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


def _of_pod_roles(description: ClusterSpec, checked: Checked, formation: Any) -> StackChange:
    name, wanted = names.stack(description.name, roles.PART), description.workloads.roles
    stack = standing(name, formation)
    if stack is None:
        return StackChange(
            name, "create", tuple(f"role of {one.service_account}" for one in wanted)
        )
    template = roles.template(description.name, checked.issuer, wanted, checked.rules)
    for change in stack_changes(name, stack, template, {}, formation, checked.rules.tags):
        return StackChange(name, "update", tuple(change.details))
    return StackChange(name, "keep")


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


def _stacks(
    description: ClusterSpec, checked: Checked, cloudformation: Any
) -> Iterator[PlannedStack]:
    """Yield the stacks to compare, in the order in which `create` makes them.

    If the network does not exist yet, a placeholder stands for the ids of its subnets. The
    remediator's stack comes last, with only the parameters that the file gives.

    `stacks_in` gives the stacks in between: the snapshots, the cluster and each group of workers.
    """
    subnets = description.subnets
    if not subnets:
        yield network_stack(description, checked)
        network_stack_name = names.stack(description.name, "network")
        network = standing(network_stack_name, cloudformation)
        network_outputs = outputs(network or {})
        subnets = tuple(network_outputs.get("SubnetIds", OF_NEW_NETWORK).split(","))
    deployed = parameters_of(
        standing(names.stack(description.name, "cluster"), cloudformation) or {}
    )
    vpc = checked.vpc or {"VpcId": deployed.get("VpcId", OF_NEW_NETWORK)}
    yield from stacks_in(subnets, vpc, description, checked)
    listeners = description.listeners.parameters() | description.rules.parameters()
    yield PlannedStack("remediator", template_files.REMEDIATOR, listeners)
