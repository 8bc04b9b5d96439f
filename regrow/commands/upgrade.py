"""The command that takes a cluster to another version of Kubernetes."""

from __future__ import annotations

import json
from pathlib import Path

import click

from regrow.asking import Confirmation, ask_first
from regrow.commands.options import in_an_account, with_output
from regrow.errors import deployment_errors
from regrow.installation import Account, require_installation


@click.command()
@click.argument("file", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@with_output
@ask_first
@in_an_account
def upgrade(account: Account, file: Path, output: str, confirmation: Confirmation) -> None:
    """Take the cluster to the version of Kubernetes that FILE names.

    This gets the image, takes a snapshot, upgrades the control planes in place, and then replaces
    all machines. It never skips a minor version, and never goes back. After an interruption or a
    failure, run it again, from any computer.
    """
    from regrow.basics.progress import Progress
    from regrow.cluster.create.checking import read_cluster_file
    from regrow.upgrade.control_planes import ControlPlanes
    from regrow.upgrade.launch_templates import LaunchTemplates
    from regrow.upgrade.upgrading import Upgrade

    say = Progress().say
    with deployment_errors():
        spec = read_cluster_file(file, account.regional_session)
        session = account.regional_session()
        steps = Upgrade(
            require_installation(account, spec.name),
            ControlPlanes(spec, session, say),
            LaunchTemplates(spec, session, say),
            say,
        )
        plan = steps.plan()
    confirmation.about(account).ask(plan)
    with deployment_errors(
        "Remove the cause, and run the command again. It continues where it stopped. For help: "
        "regrow runbook upgrade"
    ):
        result = steps.carry_out()
    nodes = ", ".join(f"{count} with {version}" for version, count in result["nodes"].items())
    text = f"{spec.name} runs Kubernetes {result['kubernetes']}. Its Nodes: {nodes}."
    click.echo(json.dumps(result) if output == "json" else text)
