"""Makes `chalice deploy --stage NAME` and `chalice invoke` work in the checkout.

chalice reads the stages of a project from `.chalice/config.json`. It records in `.chalice/deployed`
what it has made. Regrow deploys from a copy of the project. So the copy and the checkout share
both.
"""

from __future__ import annotations

import json
import shutil
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import boto3
import click

from functions.domain.objects.printable import command_line
from regrow.basics.errors import DeploymentError
from regrow.basics.version import own_version
from regrow.deploy.packaging.chalice_project import (
    CLUSTER_VARIABLE,
    KEY_VARIABLE,
    RECORD_VARIABLE,
    Project,
)
from regrow.deploy.previous import PreviousDeployment, read_previous
from regrow.deploy.settings import OF_EXISTING_CLUSTERS, OF_PROFILES

_NOT_CONFIGURED = (
    "This stage is not configured yet. Run `regrow deploy --cluster NAME` or `regrow create FILE` "
    "in this checkout first, then `chalice deploy --stage NAME`."
)


def share_stage(project: Project, checkout: Path) -> None:
    """Write the stage's configuration into the checkout, and share the checkout's records.

    The project must be configured already. The stages of other clusters stay as they are. A folder
    that has the app but is no chalice project stays as it is too.
    """
    if not _file(checkout).exists():
        return
    configuration = _read(checkout)
    stage = project.configured()
    stages = configuration.setdefault("stages", {})
    stages[project.stage] = stage
    _write(checkout, configuration)
    shared_records = checkout / ".chalice" / "deployed"
    _share_records(project.state_file.parent, shared_records)


def change_shared_variables(
    checkout: Path, topic_arn: str, change: Callable[[Mapping[str, str]], Mapping[str, str]]
) -> None:
    """Repeat a change of the functions' variables, so that `chalice deploy` does not undo it.

    The topic identifies the stage, because another account may have a cluster of the same name.
    """
    if not _file(checkout).exists():
        return
    configuration = _read(checkout)
    for stage in configuration.get("stages", {}).values():
        variables = stage.get("environment_variables", {})
        if variables.get("REGROW_TOPIC_ARN") == topic_arn:
            stage["environment_variables"] = change(variables)
            _write(checkout, configuration)


def forget_stage(stage: str, checkout: Path) -> None:
    """Remove the stage from the checkout's configuration, once its functions are deleted."""
    if not _file(checkout).exists():
        return
    configuration = _read(checkout)
    removed = configuration.get("stages", {}).pop(stage, None)
    if removed:
        _write(checkout, configuration)


def check_chalice_command(cluster: str) -> None:
    """End chalice without a cluster, and `chalice deploy` if it would damage the installation."""
    if not cluster:
        sys.exit(_NOT_CONFIGURED)
    running = click.get_current_context()
    if running.command.name != "deploy":
        return
    stage, checkout = running.params["stage"], Path(running.obj["project_dir"])
    try:
        configured = _read(checkout).get("stages", {}).get(stage, {})
        variables = configured.get("environment_variables", {})
        # chalice would deploy the functions without variables, network and roles.
        if variables.get(CLUSTER_VARIABLE) != stage:
            raise DeploymentError(_NOT_CONFIGURED)
        previous = read_previous(stage, boto3.Session(profile_name=running.params["profile"]))
        previous.refuse_downgrade(own_version())
        _refuse_outdated_stage(variables, previous)
    except DeploymentError as refusal:
        sys.exit(str(refusal))


def _refuse_outdated_stage(variables: Mapping[str, str], previous: PreviousDeployment) -> None:
    """Only Regrow's own commands may change who joins, where Regrow acts, and the secrets' key."""
    live = {**previous.settings, KEY_VARIABLE: previous.key_of_functions}
    guarded = (*OF_PROFILES, *OF_EXISTING_CLUSTERS, KEY_VARIABLE)
    differing = [name for name in guarded if variables.get(name, "") != live.get(name, "")]
    if RECORD_VARIABLE not in variables or previous.has_unchecked_profiles:
        problem = "an older version has configured it"
    elif differing and previous.functions and not previous.is_wiped:
        problem = f"the deployed functions have other values of {', '.join(differing)}"
    else:
        return
    deploy = command_line("regrow", "deploy", previous.cluster)
    raise DeploymentError(
        f"The stage {previous.cluster} is outdated, because {problem}. Run this in the checkout "
        f"first: {deploy}"
    )


def _share_records(own: Path, shared: Path) -> None:
    """Replace the copy's folder of records, `own`, by a link to the checkout's folder, `shared`.

    Records that an earlier version left in `own` move to `shared`. If both folders have a file of
    the same name, the file in `shared` stays.
    """
    if own.is_symlink():
        return
    shared.mkdir(parents=True, exist_ok=True)
    if own.exists():
        for file in own.iterdir():
            if not (shared / file.name).exists():
                shutil.move(file, shared)
        shutil.rmtree(own)
    own.symlink_to(shared, target_is_directory=True)


def _read(checkout: Path) -> dict[str, Any]:
    """Return the checkout's chalice configuration. Raise DeploymentError if it is not JSON."""
    file = _file(checkout)
    try:
        found: dict[str, Any] = json.loads(file.read_text())
    except ValueError as error:
        raise DeploymentError(f"{file} is not valid JSON: {error}") from error
    return found


def _write(checkout: Path, configuration: dict[str, Any]) -> None:
    text = json.dumps(configuration, indent=2) + "\n"
    _file(checkout).write_text(text)


def _file(checkout: Path) -> Path:
    return checkout / ".chalice" / "config.json"
