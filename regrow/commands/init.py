"""The command that writes the file of a new cluster."""

from __future__ import annotations

from pathlib import Path

import click

from functions.domain.objects.printable import command_line, quoted
from regrow.cluster.file.first_file import KUBERNETES, first_file


@click.command()
@click.argument("name")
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
def init(name: str, kubernetes: str, control_planes: str) -> None:
    """Write NAME.toml, which describes a new cluster.

    It needs no AWS account, and never overwrites a file.
    """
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
    text = first_file(name, version, control_planes)
    file = Path(f"{name}.toml")
    try:
        with file.open("x", encoding="utf-8") as stream:
            stream.write(text)
    except FileExistsError as error:
        raise click.ClickException(
            f"{file} exists, and stays as it is. Choose another name, or remove the file."
        ) from error
    except OSError as error:
        raise click.ClickException(f"{file} cannot be written: {error.strerror}.") from error
    click.echo(f"Wrote {file}. Read it, name who gets alerts, and then run:")
    click.echo(f"  {command_line('regrow', 'create', str(file))}")
