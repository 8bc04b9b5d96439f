"""The command that writes a cluster file."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import click
from click.core import ParameterSource

from functions.domain.objects.printable import command_line, quoted
from regrow.basics.advice import follow_up
from regrow.cluster.file.first_file import KUBERNETES, first_file
from regrow.commands.options import of_a_cluster, with_context
from regrow.installation import Target


@click.command()
@click.argument("name", required=False)
@click.option(
    "--from-cluster",
    is_flag=True,
    help="Describe the cluster of your kubeconfig, for `regrow install FILE`.",
)
@click.option(
    "--kubernetes",
    metavar="VERSION",
    default=KUBERNETES,
    show_default=True,
    help="A version such as 1.36.3, or 1.36 for the newest of that series.",
)
@click.option(
    "--control-planes",
    type=click.Choice(["1", "3", "5", "7"]),
    default="3",
    show_default=True,
    help="The number of control planes.",
)
@of_a_cluster
@with_context
def init(
    target: Target, name: str | None, kubernetes: str, control_planes: str, *, from_cluster: bool
) -> None:
    """Write NAME.toml, which describes a new cluster or an existing one.

    It never overwrites a file. For a new cluster, it needs no AWS account.

    --from-cluster reads the installation, or else the groups and the Node Termination Handler. It
    changes nothing there. NAME is then the cluster's name in Regrow, by default as in your
    kubeconfig.
    """
    source = click.get_current_context().get_parameter_source
    of_other_kind = ("kubernetes", "control_planes") if from_cluster else ("context",)
    for option in of_other_kind:
        if source(option) is ParameterSource.COMMANDLINE:
            goes = "does not go with" if from_cluster else "needs"
            raise click.UsageError(f"--{option.replace('_', '-')} {goes} --from-cluster.")
    if from_cluster:
        _from_cluster(replace(target, cluster=name.removesuffix(".toml")) if name else target)
    elif name:
        _new(name, kubernetes, control_planes)
    else:
        raise click.UsageError("Give the NAME of a new cluster, or --from-cluster.")


def _from_cluster(target: Target) -> None:
    from regrow.existing.to_file import read_cluster_file

    described = read_cluster_file(target)
    file = _write(described.cluster.name, described.text)
    for handler in described.handlers:
        click.echo(f"Found the Node Termination Handler: {handler.workload}")
    click.echo(f"Wrote {file}. Read it, check who gets alerts, and then run:")
    writing = ("--write", "DIR") if described.is_of_written_files else ()
    click.echo(f"  {follow_up('regrow', 'install', str(file), *writing)}")


def _new(name: str, kubernetes: str, control_planes: str) -> None:
    from regrow.basics.version import KUBERNETES_VERSION
    from regrow.cluster.images.checks import refuse_old_control_planes
    from regrow.deploy.packaging.build_folder import refuse_invalid_name

    name = name.removesuffix(".toml")
    refuse_invalid_name(name)
    version = kubernetes.removeprefix("v")
    if not KUBERNETES_VERSION.fullmatch(version):
        raise click.BadParameter(
            f"{quoted(kubernetes)} is not a version such as 1.36.3 or 1.36.",
            param_hint="--kubernetes",
        )
    refuse_old_control_planes(f"--kubernetes is {version}", version)
    file = _write(name, first_file(name, version, control_planes))
    click.echo(f"Wrote {file}. Read it, name who gets alerts, and then run:")
    click.echo(f"  {command_line('regrow', 'create', str(file))}")


def _write(name: str, text: str) -> Path:
    file = Path(f"{name}.toml")
    try:
        with file.open("x", encoding="utf-8") as stream:
            stream.write(text)
    except FileExistsError as error:
        raise click.ClickException(
            f"{file} exists, and stays as it is. Move it away, or run this in another folder."
        ) from error
    except OSError as error:
        raise click.ClickException(f"{file} cannot be written: {error.strerror}.") from error
    return file
