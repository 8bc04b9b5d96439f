"""The command `regrow status`.

It imports slow libraries while the function works on its answer.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Sequence
from dataclasses import asdict
from functools import partial
from typing import TYPE_CHECKING

import click

from functions.domain.objects.printable import printable
from regrow.basics.version import other_version
from regrow.commands.options import of_a_cluster, with_context
from regrow.errors import (
    NotReadError,
    UserMustActError,
    aws_errors,
)
from regrow.installation import Installation, Target
from regrow.operations.explaining import begin_explaining

if TYPE_CHECKING:
    from functions.admin.answers.overview import OfInstallation, OverviewReport

_READ_EVERY_S = 10
"""The pause between two reads of `status --wait` and `status --watch`."""


@click.command()
@partial(of_a_cluster, repeats=True)
@with_context
@click.option(
    "--all",
    "every_cluster",
    is_flag=True,
    help="Show one line for each cluster. Repeat --region and --profile to search several.",
)
@click.option(
    "--wait", is_flag=True, help="Wait until the cluster is healthy and no machine joins or leaves."
)
@click.option("--watch", is_flag=True, help=f"Read again every {_READ_EVERY_S} seconds.")
def status(
    target: Target,
    regions: Sequence[str],
    profiles: Sequence[str],
    *,
    every_cluster: bool,
    wait: bool,
    watch: bool,
) -> None:
    """Show whether the cluster is healthy, each machine that is not, and each active alert.

    If Regrow is not installed, this reads the cluster with your kubeconfig and AWS credentials.
    Nothing is changed.

    Exit status: 0 healthy, 1 in trouble, 3 not read. An alert counts as trouble while its cause
    lasts. So does a workload that a drain or a lost machine has left without a Ready pod. Machines
    that join or leave as they should do not, for example when a group scales.
    """
    if wait and watch:
        raise click.UsageError("Use --wait or --watch, not both.")
    if every_cluster:
        source = click.get_current_context().get_parameter_source("cluster")
        if wait or watch or target.context or source is click.core.ParameterSource.COMMANDLINE:
            raise click.UsageError(
                "--all does not go with --cluster, --context, --wait or --watch."
            )
        sys.exit(_status_of_all(_listed(profiles), _listed(regions), target.output))
    found, receivers = None, None
    while True:
        try:
            answer, region, installation = begin_explaining(target)
            from functions.admin.cluster_health import health_of
            from regrow.deploy.alert_receivers import receiver_warning
            from regrow.deploy.secret_readers import exposures_of
            from regrow.texts import status_text
            from regrow.texts.output import show

            # A wait may last long, so it checks these at its end.
            if installation and not wait:
                receivers = receiver_warning(installation)
                found = exposures_of(installation, answer) if found is None else found
            overview: OverviewReport = answer()
            overview = {**overview, **_incomplete(target, overview, installation)}
        except UserMustActError:
            raise
        except NotReadError as error:
            repeats = wait or watch
            if not repeats:
                raise
            click.echo(printable(error.then("Trying again.")), err=True)
            time.sleep(_READ_EVERY_S)
            continue
        if watch:
            is_last_read = False
            click.clear()
        else:
            is_last_read = not wait or health_of(overview).is_settled
        if watch or is_last_read:
            if installation and wait:
                receivers = receiver_warning(installation)
                found = exposures_of(installation, answer)
            overview["readable_secrets"] = [one.text for one in found or () if one.is_leak]
            text = status_text.status(overview, region=region, installed=bool(installation))
            show(overview, text, target.output)
            if installation and (invalid := overview["invalid_settings"]):
                from regrow.settings.remedy import how_to_correct

                click.echo(f"\n{how_to_correct(invalid, installation)}", err=True)
            version = installation.version if installation else None
            if version is not None and (versions := other_version(version)):
                click.echo(f"\n{versions}", err=True)
            if installation and receivers:
                click.echo(f"\n{receivers}", err=True)
            for warning in (one.text for one in found or () if not one.is_leak):
                click.echo(f"\nWarning: {warning}", err=True)
        else:
            summary = status_text.summary(overview)
            click.echo(printable(summary), err=True)
        if is_last_read:
            sys.exit(int(health_of(overview).state))
        time.sleep(_READ_EVERY_S)


def _status_of_all(profiles: Sequence[str], regions: Sequence[str], output: str) -> int:
    from regrow.operations.all_clusters import read_all
    from regrow.texts import clusters_text
    from regrow.texts.output import show

    lines = read_all(profiles, regions)
    if not lines:
        where = ", ".join(regions) or "your default region"
        raise UserMustActError(printable(f"Regrow is not installed in {where}. Name a --region."))
    show(list(map(asdict, lines)), clusters_text.clusters(lines), output)
    return clusters_text.exit_code(lines)


def _listed(values: Sequence[str]) -> list[str]:
    """People also write several with commas."""
    found = [part.strip() for value in values for part in value.split(",")]
    if "" in found:
        raise click.UsageError("A value of --region or --profile is empty.")
    return found


def _incomplete(
    target: Target, overview: OverviewReport, installation: Installation | None
) -> OfInstallation:
    """Return the field `incomplete` if an installation or a removal has not come to its end.

    A removal deletes the tags of the groups last.
    """
    if installation:
        return installation.incompleteness
    if target.context:
        return {}
    from functions.domain.objects.resources import CLUSTER_TAG
    from regrow.aws.groups import groups_with

    with aws_errors():
        groups = groups_with({"tag-key": [CLUSTER_TAG]}, target.account.client("autoscaling"))
    names = {group["AutoScalingGroupName"] for group in groups}
    names &= {machine["group"] for machine in overview["machines"]}
    tagged = printable(", ".join(sorted(names)))
    return {"incomplete": f"Regrow has no functions, but tags on {tagged}"} if tagged else {}
