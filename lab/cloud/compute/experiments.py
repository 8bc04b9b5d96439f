"""AWS Fault Injection Service for the interruption of Spot instances.

moto only records experiments. Here their actions really happen.

The only action is aws:ec2:send-spot-instance-interruptions. Its targets are given by ARN, or by
tags and filters. The template's role needs the rights for it.

Source: AWS FIS user guide, "Actions reference" and "Targets".
"""

from __future__ import annotations

import math
import random
import re
from collections.abc import Mapping
from datetime import timedelta
from typing import Any, cast

from moto.ec2.models import ec2_backends
from moto.fis import models
from moto.fis.exceptions import FISException
from moto.fis.models import Experiment, FISBackend

from lab.cloud.access.access import Access, UnknownAccessError, context_of, tags_under
from lab.cloud.access.authority import Authority
from lab.cloud.access.policies import Decision
from lab.cloud.compute.ec2 import MachinesBackend
from lab.cloud.compute.instances import MachineInstance
from lab.cloud.compute.spot import NoSpotInstanceError
from lab.cloud.extension import replace_backend

INTERRUPT = "aws:ec2:send-spot-instance-interruptions"
MOST_ARNS = 5
"""How many resources one target may name by their ARN."""
_MINUTES = re.compile(r"PT(\d+)M")
"""A duration in whole minutes, such as `PT2M`."""
_SELECTION = re.compile(r"ALL|(COUNT|PERCENT)\((\d+)\)")
"""A selection mode. Its groups are the kind and the number. Both are None for `ALL`."""


class FailedExperimentError(Exception):
    """The experiment fails. The text is its reason."""


class Experiments(FISBackend):
    """AWS FIS of one region."""

    def __init__(self, region_name: str, account_id: str) -> None:
        super().__init__(region_name, account_id)
        self._authority = Authority()

    def create_experiment_template(self, *args: Any, **kwargs: Any) -> dict[str, Any]:
        """Create a template. Raise a ValidationException if it could not run here or in AWS.

        Each action must be `INTERRUPT`, with a valid duration and a target named SpotInstances.
        Each target must be for Spot instances, with a valid selection mode and at most `MOST_ARNS`
        ARNs.
        """
        for action in kwargs["actions"].values():
            _validate_action(action)
        targets = kwargs.get("targets") or {}
        for target in targets.values():
            _validate_target(target)
        described: dict[str, Any] = super().create_experiment_template(*args, **kwargs)
        return described

    def start_experiment(self, *args: Any, **kwargs: Any) -> dict[str, Any]:
        """Record a new experiment, carry it out, and return its description.

        A repeated request with the same client token does not run the experiment again. If the
        experiment fails, the call still succeeds. The description then has the status `failed` and
        the reason.
        """
        earlier_ids = set(self.experiments)
        described: dict[str, Any] = super().start_experiment(*args, **kwargs)
        if described["id"] in earlier_ids:
            return described
        experiment = self.experiments[described["id"]]
        try:
            self._run(experiment)
        except (FailedExperimentError, NoSpotInstanceError, UnknownAccessError) as error:
            experiment.status = "failed"
            experiment.STATUS_REASONS = {**Experiment.STATUS_REASONS, "failed": str(error)}
        outcome: dict[str, Any] = experiment.to_dict(tags=described["tags"])
        return outcome

    def _run(self, experiment: Experiment) -> None:
        """Interrupt the targets, but only after all of them are found and allowed.

        Raise FailedExperimentError if an action finds no instance, or if the role may not interrupt
        one of the instances.
        """
        interruptions: list[tuple[str, timedelta]] = []
        for action in experiment.actions.values():
            target_name = action["targets"]["SpotInstances"]
            target = experiment.targets[target_name]
            instances = self._targets(target)
            if not instances:
                raise FailedExperimentError("Target resolution returned empty set")
            for instance in instances:
                self._require_allowed(experiment, instance)
                notice = _notice(action)
                interruptions.append((instance.id, notice))
        for instance_id, notice in interruptions:
            self._ec2.spot.interrupt(instance_id, notice)

    def _targets(self, target: Mapping[str, Any]) -> list[MachineInstance]:
        """Return the Spot instances that the target selects by ARN, or by tags and filters.

        The selection has three steps:

        1. Take the instances that the ARNs name. Without ARNs, take those with all of the tags.
        2. Keep the instances that match every filter.
        3. Apply the selection mode.

        Raise FailedExperimentError if an ARN names no Spot instance, or an instance that a filter
        excludes.
        """
        arns = target.get("resourceArns") or []
        ids = {arn.rpartition("/")[2] for arn in arns}
        requests = self._ec2.spot.requests()
        instances = [request.instance for request in requests]
        if ids:
            instances = [instance for instance in instances if instance.id in ids]
        else:
            tags = target.get("resourceTags") or {}
            instances = [instance for instance in instances if _has_tags(instance, tags)]
        filter_entries = target.get("filters") or []
        filters = {entry["path"]: entry["values"] for entry in filter_entries}
        for path, values in filters.items():
            instances = [instance for instance in instances if _value(instance, path) in values]
        found_ids = {instance.id for instance in instances}
        if missing := ids - found_ids:
            listed = ", ".join(sorted(missing))
            raise FailedExperimentError(f"These are not Spot instances: {listed}")
        return _selected(instances, target["selectionMode"])

    def _require_allowed(self, experiment: Experiment, instance: MachineInstance) -> None:
        """Raise FailedExperimentError unless the experiment's role may interrupt the instance.

        The role needs `ec2:SendSpotInstanceInterruptions`. The instance's tags are the only
        condition keys, so a policy can limit the role to tagged instances.
        """
        arn = f"arn:aws:ec2:{self.region_name}:{self.account_id}:instance/{instance.id}"
        tags = _tags(instance)
        context = context_of(tags_under(["aws:ResourceTag", "ec2:ResourceTag"], tags))
        access = Access("ec2:SendSpotInstanceInterruptions", arn, context)
        role_arn = experiment.role_arn
        principal = f"{role_arn}/{experiment.id}"
        decision = self._authority.decision(principal, role_arn, access, {})
        if decision is not Decision.ALLOWED:
            raise FailedExperimentError(
                f"{role_arn} is not authorized to perform {access.action} on {arn}"
            )

    @property
    def _ec2(self) -> MachinesBackend:
        """The EC2 of the same account and region, which has the Spot instances."""
        backend = ec2_backends[self.account_id][self.region_name]
        return cast(MachinesBackend, backend)


def _validate_action(action: Mapping[str, Any]) -> None:
    """Raise a ValidationException unless a template's action is a complete Spot interruption."""
    action_id = action["actionId"]
    if action_id != INTERRUPT:
        raise _refused(f"The local AWS does not know the action {action_id}.")
    # This call only validates the action's duration.
    _notice(action)
    if "SpotInstances" not in action.get("targets", {}):
        raise _refused(f"{INTERRUPT} needs a target named SpotInstances.")


def _validate_target(target: Mapping[str, Any]) -> None:
    """Raise a ValidationException unless a template's target can select Spot instances.

    Only the form is checked. The instances are looked up when an experiment starts.
    """
    if target["resourceType"] != "aws:ec2:spot-instance":
        raise _refused(f"{INTERRUPT} has targets of the type aws:ec2:spot-instance.")
    arns = target.get("resourceArns") or []
    if len(arns) > MOST_ARNS:
        raise _refused(f"A target may name at most {MOST_ARNS} resources.")
    mode = target["selectionMode"]
    if not _SELECTION.fullmatch(mode):
        raise _refused(f"{mode} is not a valid selection mode.")


def _selected(instances: list[MachineInstance], mode: str) -> list[MachineInstance]:
    """Apply the selection mode: all targets, or at random a number or a percentage of them.

    `mode` is `ALL`, `COUNT(n)` or `PERCENT(n)`. A percentage is rounded down, so it may select no
    instance.
    """
    selection = _SELECTION.fullmatch(mode)
    if selection is None:
        return instances
    kind, number = selection.groups()
    if kind is None:
        return instances
    count = int(number)
    if kind == "PERCENT":
        exact_count = len(instances) * count / 100
        count = math.floor(exact_count)
    sample_size = min(count, len(instances))
    return random.sample(instances, sample_size)


def _notice(action: Mapping[str, Any]) -> timedelta:
    """Return the time from the start of the action until the interruption.

    Raise a ValidationException unless the action gives whole minutes, from `PT2M` to `PT15M`.
    """
    parameters = action.get("parameters") or {}
    given = parameters.get("durationBeforeInterruption", "")
    minutes = _MINUTES.fullmatch(given)
    if minutes is None or not 2 <= int(minutes[1]) <= 15:
        raise _refused("durationBeforeInterruption must be from PT2M to PT15M.")
    return timedelta(minutes=int(minutes[1]))


def _value(instance: MachineInstance, path: str) -> str:
    """Return the instance's value for the path of a target's filter.

    Raise FailedExperimentError if the local AWS does not know the path.
    """
    match path:
        case "State.Name":
            return str(instance.state)
        case "Placement.AvailabilityZone":
            return str(instance.placement.zone)
        case "SubnetId":
            return str(instance.subnet_id)
        case _:
            raise FailedExperimentError(f"The local AWS does not know the filter {path}.")


def _has_tags(instance: MachineInstance, tags: Mapping[str, str]) -> bool:
    """Return whether the instance has all these tags. Empty `tags` match no instance."""
    if not tags:
        return False
    instance_tags = _tags(instance)
    return tags.items() <= instance_tags.items()


def _tags(instance: MachineInstance) -> dict[str, str]:
    """Return the instance's tags as a mapping from key to value."""
    return {tag["key"]: tag["value"] for tag in instance.get_tags()}


def _refused(message: str) -> FISException:
    """Return a ValidationException with the HTTP status 400, for the caller to raise."""
    error = FISException("ValidationException", message)
    error.code = 400
    return error


def install() -> None:
    """Install this FIS in moto. Call this before the first backend is created."""
    replace_backend(models.fis_backends, Experiments)
