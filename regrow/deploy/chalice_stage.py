"""Copies an installation into a checkout's chalice stage, and guards `chalice deploy`.

chalice gives the functions exactly what the stage has. So the stage must agree with the account.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import boto3
import click

from functions.domain.objects.printable import command_line
from regrow.aws.account_rules import AccountRules
from regrow.basics.errors import DeploymentError
from regrow.basics.version import VERSION_VARIABLE, own_version
from regrow.deploy.chalice_run import rebuild_record
from regrow.deploy.checkout import is_chalice_project, read_stage, write_stage
from regrow.deploy.deploying import reject_ended_runtime
from regrow.deploy.function_configuration import Configuration
from regrow.deploy.packaging.chalice_project import (
    CLUSTER_VARIABLE,
    FUNCTIONS,
    RECORD_VARIABLE,
    Project,
    configuration,
)
from regrow.deploy.previous import Origin, PreviousDeployment, read_previous
from regrow.errors import deployment_errors

_NOT_CONFIGURED = (
    "This stage is not configured yet. Run `regrow deploy NAME --stage-only` in this checkout "
    "first, then `chalice deploy --stage NAME`."
)


def prepare_stage(cluster: str, session: Any, checkout: Path) -> None:
    """Write the stage and chalice's record as the account has them. This only reads there."""
    if not is_chalice_project(checkout):
        raise DeploymentError(
            f"{checkout} is no checkout of Regrow, because it has no folder .chalice. Name one "
            "with --project-dir"
        )
    previous = read_previous(cluster, session)
    _refuse_missing(previous)
    previous.refuse_downgrade(own_version(), allowed=True)
    if previous.is_wiped or len(previous.functions) < len(FUNCTIONS):
        raise DeploymentError(
            f"some functions of {cluster} are missing or have lost their configuration. "
            f"{_how_to_update(previous)}"
        )
    variables = Configuration.of(previous.functions["remediate"]).variables
    stage = configuration(cluster, previous.outputs, previous.network, variables)["stages"][cluster]
    if tags := AccountRules().over(previous.stack).present_tags:
        stage["tags"] = dict(tags)
    write_stage(cluster, stage, checkout)
    rebuild_record(Project(checkout, cluster), session)


def check_chalice_command(cluster: str) -> None:
    """End chalice without a cluster, and `chalice deploy` if it would damage the installation."""
    if not cluster:
        sys.exit(_NOT_CONFIGURED)
    running = click.get_current_context()
    if running.command.name != "deploy":
        return
    name, checkout = running.params["stage"], Path(running.obj["project_dir"])
    try:
        with deployment_errors():
            stage = read_stage(name, checkout)
            # chalice would deploy the functions without variables, network and roles.
            if stage.get("environment_variables", {}).get(CLUSTER_VARIABLE) != name:
                raise DeploymentError(_NOT_CONFIGURED)
            session = boto3.Session(profile_name=running.params["profile"])
            reject_ended_runtime(session, sys.version_info[:2])
            previous = read_previous(name, session)
            _refuse_missing(previous)
            previous.refuse_files()
            previous.refuse_downgrade(own_version())
            _refuse_outdated(stage, previous)
    except click.ClickException as refusal:
        sys.exit(refusal.message)


def _refuse_missing(previous: PreviousDeployment) -> None:
    if not previous.functions:
        raise DeploymentError(
            f"Regrow has no functions for {previous.cluster} in {previous.session.region_name}. "
            "Check the name, the account and the region"
        )


def _refuse_outdated(stage: Mapping[str, Any], previous: PreviousDeployment) -> None:
    """Refuse a stage that would undo a later change, such as a colleague's `regrow observe`."""
    if previous.has_unchecked_profiles:
        raise DeploymentError(
            f"chalice cannot upgrade the older version of {previous.cluster}. "
            f"{_how_to_update(previous)}"
        )
    if RECORD_VARIABLE not in stage["environment_variables"]:
        problem = "an older version has configured it"
    elif not previous.is_wiped and (differing := _differences(stage, previous)):
        problem = f"the deployed functions have other values of {', '.join(differing)}"
    else:
        return
    raise DeploymentError(
        f"The stage {previous.cluster} is outdated, because {problem}. Run this in the checkout "
        f"first: {command_line('regrow', 'deploy', previous.cluster, '--stage-only')}"
    )


def _differences(stage: Mapping[str, Any], previous: PreviousDeployment) -> list[str]:
    """Compare `remediate`, from which a stage is prepared. It has all variables and the network."""
    described = previous.functions.get("remediate")
    if described is None:
        return ["remediate"]
    live = Configuration.of(described).as_texts()
    staged = Configuration.in_stage(stage, "remediate").as_texts()
    # `refuse_downgrade` decides about the version.
    names = (live.keys() | staged.keys()) - {VERSION_VARIABLE}
    return sorted(name for name in names if live.get(name) != staged.get(name))


def _how_to_update(previous: PreviousDeployment) -> str:
    if previous.origin is Origin.FILES:
        return "First deploy the files of `regrow install --write` again"
    words = ("install", "--cluster") if previous.origin is Origin.INSTALL else ("deploy",)
    return f"Run this first: {command_line('regrow', *words, previous.cluster)}"
