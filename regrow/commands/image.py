"""The command that builds an image for the machines of a cluster."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from typing import TYPE_CHECKING

import click

from regrow.asking import Confirmation, ask_first
from regrow.commands.options import account_rules, in_an_account, with_output
from regrow.errors import deployment_errors
from regrow.installation import Account

if TYPE_CHECKING:
    from regrow.texts.json_output import ImageAnswer

_MIRROR = "A mirror: a line of sources.list without `deb`, or a baseurl of dnf."


@click.command()
@click.option(
    "--kubernetes", required=True, metavar="VERSION", help="1.36.3, or 1.36 for its newest."
)
@click.option(
    "--architecture", type=click.Choice(["x86_64", "arm64"]), default="x86_64", show_default=True
)
@click.option(
    "--system",
    help="ubuntu-24.04 (the default), ubuntu-22.04, amazon-linux-2023, or the id of an image.",
)
@click.option("--instance-type", help="Of the builder. Default: t3.small or t4g.small")
@click.option("--subnet", help="Where the builder runs. Default: in a VPC of its own")
@click.option("--containerd", metavar="VERSION", help="Such as 2.3.5. Default with apt: 2.3")
@click.option("--kubernetes-source", metavar="SOURCE", help=_MIRROR)
@click.option("--containerd-source", metavar="SOURCE", help=_MIRROR)
@click.option("--etcd-source", metavar="URL", help="A mirror of etcd's releases.")
@click.option(
    "--container-image",
    "container_images",
    multiple=True,
    metavar="NAME",
    help="A further container image to include, such as one of the pod network.",
)
@click.option("--new-image", is_flag=True, help="Build even if the image exists, for its updates.")
@with_output
@account_rules
@ask_first
@in_an_account
def image(
    account: Account,
    confirmation: Confirmation,
    *,
    kubernetes: str,
    architecture: str,
    new_image: bool,
    output: str,
    boundary: str | None,
    role_path: str | None,
    tags: tuple[str, ...],
    **builder: object,
) -> None:
    """Build an image for the machines, unless it exists, and print its id.

    `create` does this by itself if the cluster file names a version of Kubernetes.
    """
    from regrow.aws.account_rules import AccountRules
    from regrow.basics.progress import Progress
    from regrow.cluster.file.builder import ImageSpec, read_builder
    from regrow.cluster.images.building import carry_out, plan_image

    with deployment_errors():
        given = {name: value for name, value in builder.items() if value is not None}
        rules = AccountRules.of_options(boundary, role_path, tags)
        spec = ImageSpec(kubernetes.removeprefix("v"), architecture, read_builder(given, ""), rules)
        session = account.regional_session()
        plan = plan_image(spec, session, datetime.now(UTC).isoformat() if new_image else "")
        if confirmation.dry_run or not plan.image_id:
            confirmation.about(account).ask_at_terminal(str(plan))
        image_id = carry_out(plan, session, Progress().say)
    result: ImageAnswer = {
        "image": image_id,
        "architecture": architecture,
        "stock_image": plan.stock["ImageId"],
        "fingerprint": plan.fingerprint,
        "built": plan.image_id is None,
    }
    click.echo(json.dumps(result, indent=2) if output == "json" else image_id)
