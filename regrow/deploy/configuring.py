"""Change the configuration of deployed functions and alarms. Their code stays as it is."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from functions import setting_defaults as rows
from functions.settings import Settings
from regrow import PROJECT
from regrow.aws import names
from regrow.aws.permission_checks import permission_checks
from regrow.aws.stack import ensure_stack, outputs, standing
from regrow.aws.stack_changes import stack_changes
from regrow.aws.waiting import patiently, wait_for
from regrow.basics.changes import Action, Change, Kind, old_and_new
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say
from regrow.deploy.checkout import change_shared_variables
from regrow.deploy.deployed_limits import alarms_template
from regrow.deploy.function_configuration import Configuration
from regrow.deploy.hook_timeouts import reject_long_deadlines
from regrow.deploy.monitoring.limits import Limit, changed_of_machines
from regrow.deploy.monitoring.template import with_alarms
from regrow.deploy.packaging.chalice_project import LIMITS_VARIABLE
from regrow.deploy.previous import PreviousDeployment
from regrow.deploy.settings import (
    API_SERVER,
    CONTROL_PLANES,
    MODE,
    MONITORING,
    OF_AUTHORITIES,
    OF_PROFILES,
    REHEARSE,
    monitors_minimally,
    read_settings,
    rights_parameters,
)
from regrow.deploy.token_readers import TokenReaders

WAIT_S = 900.0
"""Lambda needs minutes for a function whose network changes."""
Wanted = Callable[[str, Configuration], Configuration]
"""Gets a function's short name and its present configuration, and returns the wanted one."""


def settings_changes(
    previous: PreviousDeployment, settings: Mapping[str, str | None]
) -> Iterator[Change]:
    """Yield what gives the functions these values. None unsets a value, and all others stay.

    Raises DeploymentError if the settings would then be invalid, or if the user deploys files.
    """
    previous.refuse_files()
    changed = _with(previous.settings, settings)
    # These cannot make a deadline wrong, and nothing may keep the user from observing or restoring.
    if not settings.keys() <= {MODE, CONTROL_PLANES, REHEARSE, *OF_AUTHORITIES, *OF_PROFILES}:
        # Another setting that is invalid already must not keep this one from being corrected.
        invalid = Settings.of_choices(previous.settings)[0].invalid.keys() - settings.keys()
        checked = {name: value for name, value in changed.items() if name not in invalid}
        reject_long_deadlines(previous.cluster, checked, previous.session)
    else:
        read_settings(f"{name}={value}" for name, value in settings.items() if value is not None)
    if rows.WORKER_PROFILES.name in settings:
        readers = TokenReaders(previous, changed, previous.key_of_functions)
        yield from permission_checks(readers.needs(), previous.session)
        yield from readers.changes()
    if MODE in settings:
        yield from rights_changes(previous, "Mode", changed)
    if MONITORING in settings:
        yield from _monitoring_changes(previous, previous.limits, settings)
    else:
        yield from _variable_changes(previous, settings)


def rights_changes(
    previous: PreviousDeployment, parameter: str, settings: Mapping[str, str]
) -> Iterator[Change]:
    """Yield what sets one parameter of the remediator's stack as these settings need it.

    A plan may have only one such change, because each keeps the others as they were planned.
    """
    if stack := previous.stack:
        formation = previous.session.client("cloudformation")
        value = {parameter: rights_parameters(settings)[parameter]}
        yield from stack_changes(stack["StackName"], stack, None, value, formation)


def limits_changes(previous: PreviousDeployment, limits: Sequence[Limit]) -> Iterator[Change]:
    """Yield what gives the alarms these limits, and tells the functions about it."""
    previous.refuse_files()
    yield from _monitoring_changes(previous, limits, {})


def _monitoring_changes(
    previous: PreviousDeployment, limits: Sequence[Limit], changes: Mapping[str, str | None]
) -> Iterator[Change]:
    """Yield the changes of settings, and the alarms for the resulting settings."""
    settings = _with(previous.settings, changes)
    variables = {**changes, LIMITS_VARIABLE: limits_variable(limits, settings)}
    yield from _variable_changes(previous, variables)
    yield from alarm_changes(previous, limits, settings, {})


def limits_variable(limits: Sequence[Limit], settings: Mapping[str, str]) -> str | None:
    return ",".join(changed_of_machines(limits, minimal=monitors_minimally(settings))) or None


def changed_limits(previous: PreviousDeployment, limits: Sequence[Limit]) -> list[str]:
    old, new = ({one.name: one.text for one in each} for each in (previous.limits, limits))
    return old_and_new(old, new, missing="no alarm")


def alarm_changes(
    previous: PreviousDeployment,
    limits: Sequence[Limit],
    settings: Mapping[str, str],
    tags: Mapping[str, str],
) -> Iterator[Change]:
    """Yield what gives the cluster the alarms for these limits and settings."""
    cluster = previous.cluster
    name = names.stack(cluster, "monitoring")
    formation = previous.session.client("cloudformation")
    minimal = monitors_minimally(settings)
    if minimal and not with_alarms(limits, minimal=True):
        raise DeploymentError(
            f"{MONITORING}=minimal would leave no alarm, because you have removed those about "
            "Regrow itself. Keep at least the limit Sweeps"
        )
    template_for = partial(
        alarms_template,
        limits,
        cluster,
        minimal=minimal,
        has_machine_roles=minimal
        and API_SERVER not in settings
        and standing(names.stack(cluster, "cluster"), formation) is not None,
    )
    changed = changed_limits(previous, limits)
    if topic_arn := previous.outputs.get("TopicArn"):
        template = template_for(topic_arn)
        for change in stack_changes(name, previous.alarms, template, {}, formation, tags):
            yield replace(change, details=[*changed, *change.details])
        return

    def make(say: Say) -> None:
        topic_arn = outputs(standing(names.stack(cluster), formation) or {})["TopicArn"]
        ensure_stack(formation, name, template_for(topic_arn), {}, say, tags=tags)

    yield Change(
        Action.UPDATE if previous.alarms else Action.CREATE, name, make, changed, kind=Kind.STACK
    )


def _variable_changes(
    previous: PreviousDeployment, variables: Mapping[str, str | None]
) -> Iterator[Change]:
    def wanted(_: str, present: Configuration) -> Configuration:
        return replace(present, variables=_with(present.variables, variables))

    def make(_: Say) -> None:
        configure_functions(previous, wanted)
        topic_arn = previous.outputs.get("TopicArn", "")
        change_shared_variables(PROJECT, topic_arn, partial(_with, changes=variables))

    if differing := differences(previous, wanted):
        yield Change(
            Action.UPDATE, ", ".join(differing), make, merged(differing), kind=Kind.FUNCTIONS
        )


def _with(values: Mapping[str, str], changes: Mapping[str, str | None]) -> dict[str, str]:
    return {name: value for name, value in {**values, **changes}.items() if value is not None}


def differences(previous: PreviousDeployment, wanted: Wanted) -> dict[str, list[str]]:
    """Return old and new values of each existing function that differs, by its short name."""
    differing = {}
    for name, described in previous.functions.items():
        present = Configuration.of(described)
        if lines := old_and_new(present.as_texts(), wanted(name, present).as_texts()):
            differing[name] = lines
    return differing


def merged(lines_by_function: Mapping[str, Sequence[str]]) -> list[str]:
    """Return each line once. It names its functions, unless it is true for all of them."""
    functions = defaultdict(list)
    for name, lines in lines_by_function.items():
        for line in lines:
            functions[line].append(name)
    return [
        line if len(some) == len(lines_by_function) else f"{line} ({', '.join(some)})"
        for line, some in functions.items()
    ]


def configure_functions(previous: PreviousDeployment, wanted: Wanted) -> None:
    """Update each function that differs, and wait until all updates have ended.

    Each function is read again first, so that a change by somebody else since the plan stays.
    """
    client = previous.session.client("lambda")
    updated = []
    for short_name in previous.functions:
        name = names.function(previous.cluster, short_name)
        present = Configuration.of(client.get_function_configuration(FunctionName=name))
        if arguments := present.update_to(wanted(short_name, present)):
            update = partial(client.update_function_configuration, FunctionName=name, **arguments)
            patiently(update, "ResourceConflictException")
            updated.append(name)
    for name in updated:
        await_active(client, name)


def await_active(functions: Any, function: str) -> Mapping[str, Any]:
    """Return the function's configuration as soon as the function is active and updated.

    Raises DeploymentError if the function or its update has failed, or after WAIT_S.
    """

    def active() -> Mapping[str, Any] | None:
        found: Mapping[str, Any] = functions.get_function_configuration(FunctionName=function)
        state = found.get("State", "Active")
        update = found.get("LastUpdateStatus", "Successful")
        if "Failed" in (state, update):
            reason = found.get("LastUpdateStatusReason") or found.get("StateReason")
            raise DeploymentError(
                f"{function} is {state}, its update {update}: {reason or 'no reason given'}"
            )
        # Lambda deactivates functions that were not called for weeks.
        return found if state in ("Active", "Inactive") and update == "Successful" else None

    return wait_for(f"the function {function}", active, within_s=WAIT_S, longest_pause_s=2.0)
