"""Commands that make, change and remove what is installed in an AWS account.

These commands show the plan and ask. `infra.create` and `infra.deploy` do the work.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from functions.domain.printable import printable_lines
from regrow import PROJECT
from regrow.advice import follow_up
from regrow.asking import Confirmation, ask_first
from regrow.commands.options import account_rules, allow_downgrade, in_an_account, minutes_of
from regrow.errors import NotReadError, deployment_errors
from regrow.installation import Account

if TYPE_CHECKING:
    from regrow.cluster.create.checking import Checked
    from regrow.cluster.create.differences import StackChange
    from regrow.cluster.file.cluster_spec import ClusterSpec
    from regrow.deploy.previous import PreviousDeployment

_file = click.argument("file", type=click.Path(exists=True, dir_okay=False, path_type=Path))
"""Adds the argument FILE, the description of a cluster, to a command."""
_output = click.option("-o", "--output", type=click.Choice(["table", "json"]), default="table")
"""Adds the option --output to a command that has no `Target`."""
_build_dir = click.option(
    "--build-dir",
    type=click.Path(file_okay=False, path_type=Path),
    help="Where to build the functions.",
)


@click.command()
@_file
@_output
@_build_dir
@click.option(
    "--wait/--no-wait",
    default=None,
    help="Wait until all Nodes are Ready, etcd has its voters and a snapshot is stored. "
    "Default: wait if FILE names a pod network.",
)
@click.option(
    "--timeout",
    default="20m",
    show_default=True,
    metavar="DURATION",
    help="End the wait with an error after this time without progress.",
)
@click.option(
    "--new-image",
    is_flag=True,
    help="Build the image again, from the newest stock image and with this version of Regrow.",
)
@click.option("--remove", is_flag=True, hidden=True)
@allow_downgrade
@ask_first
@in_an_account
def create(
    account: Account,
    file: Path,
    output: str,
    build_dir: Path | None,
    confirmation: Confirmation,
    *,
    wait: bool | None,
    timeout: str,
    new_image: bool,
    remove: bool,
    allow_downgrade: bool,
) -> None:
    """Make the cluster that FILE describes, or change it to what FILE says now."""
    from regrow.basics.progress import Progress
    from regrow.basics.version import own_version
    from regrow.cluster.create import creating as clusters
    from regrow.cluster.create.checking import read_cluster_file
    from regrow.cluster.create.dns import protect_dns
    from regrow.cluster.create.waiting import Waiter
    from regrow.cluster.images.for_cluster import with_new_image
    from regrow.deploy.deploying import session_of_environment
    from regrow.deploy.previous import read_previous
    from regrow.upgrade.launch_templates import other_version_note

    if remove:
        _remove(account, file, build_dir, confirmation)
        return
    patience = timedelta(minutes=minutes_of(timeout))
    with deployment_errors() if confirmation.dry_run else _failing_with_one():
        spec = read_cluster_file(file, session_of_environment)
        spec = with_new_image(spec) if new_image else spec
        session = session_of_environment()
        previous = read_previous(spec.name, session)
        previous.refuse_downgrade(own_version(), allowed=allow_downgrade)
        if warning := other_version_note(spec, session):
            click.echo(warning, err=True)
        notes = "\n".join(_notes_on_creating(spec, previous, session.client("ec2")))
    if confirmation.dry_run:
        planned = _checked(file, new_image=new_image)
        _show_differences(*planned, output)
        plan = [notes, _as_warnings(_warnings(account, *planned)), _cost(*planned)]
        click.echo("\n" + "\n\n".join(filter(None, plan)), err=True)
        return
    if confirmation.asks_at_terminal:
        planned = _checked(file, new_image=new_image)
        warnings = _as_warnings(_warnings(account, *planned))
        plan = [_as_text(_differences(*planned)), notes, warnings, _cost(*planned)]
        confirmation.about(account).ask("\n\n".join(filter(None, plan)))
    elif not previous.functions:
        with _failing_with_one():
            if warnings := _as_warnings(_warnings(account, *_checked(file, new_image=new_image))):
                click.echo(warnings, err=True)
        click.echo(_cost(spec), err=True)
    progress = Progress()
    waits = spec.pod_network is not None if wait is None else wait
    with _failing_with_one():
        waiter = Waiter(account, spec.name, progress.say) if waits else None
        watch = waiter.boots.watch if waiter else None
        created = clusters.create(
            spec,
            session=session,
            build=build_dir,
            progress=progress,
            watch=watch,
            allow_downgrade=allow_downgrade,
        )
        if waiter:
            waiter.wait(patience)
            protect_dns(spec.name, session, progress.say)
            connect = follow_up("regrow", "connect", spec.name)
            progress.say(f"{spec.name} is ready, and heals itself. For kubectl: {connect}")
    click.echo(created.to_json() if output == "json" else clusters.table(created, is_ready=waits))


def _cost(spec: ClusterSpec, checked: Checked | None = None) -> str:
    from regrow.cluster.create.cost import monthly_cost
    from regrow.cluster.create.prices import PriceList
    from regrow.deploy.deploying import session_of_environment

    return printable_lines(monthly_cost(spec, PriceList(session_of_environment()), checked))


def _notes_on_creating(
    spec: ClusterSpec, previous: PreviousDeployment, ec2: object
) -> Iterator[str]:
    """Yield what the file changes beside the stacks."""
    from regrow.basics.changes import old_and_new
    from regrow.basics.version import own_version
    from regrow.cluster.create.given_subnets import affordable_settings
    from regrow.deploy.alert_targets import AlertTargets
    from regrow.deploy.configuring import changed_limits
    from regrow.deploy.deployer import NO_RECEIVER

    yield from old_and_new({"version": previous.version}, {"version": own_version()})
    warnings: list[str] = []
    yield from old_and_new(previous.settings, affordable_settings(spec, ec2, warnings.append))
    yield from warnings
    yield from changed_limits(previous, spec.limits)
    if spec.listeners == AlertTargets():
        yield NO_RECEIVER


@click.command()
@_file
@_output
@in_an_account
def check(account: Account, file: Path, output: str) -> None:
    """Check FILE and the account as `create` does, and change nothing."""
    from regrow.cluster.create.given_subnets import affordable_settings

    spec, checked = _checked(file)
    warnings = _warnings(account, spec, checked)
    with deployment_errors():
        affordable_settings(spec, account.client("ec2"), warnings.append)
    result = {"cluster": spec.name, "new": checked.new, "zones": list(checked.zones)}
    action = "created" if checked.new else "updated"
    lines = [f"{spec.name} can be {action}.", *(f"Warning: {text}" for text in warnings)]
    _show(result | {"warnings": warnings}, "\n".join(lines), output)


@click.command()
@_file
@_output
@in_an_account
def diff(account: Account, file: Path, output: str) -> None:
    """Show what `create` would change, and change nothing.

    Exit code: 0 nothing, 1 something.
    """
    spec, checked = _checked(file)
    has_differences = _show_differences(spec, checked, output)
    if warnings := _warnings(account, spec, checked):
        click.echo(_as_warnings(warnings), err=True)
    sys.exit(1 if has_differences else 0)


def _warnings(account: Account, spec: ClusterSpec, checked: Checked) -> list[str]:
    from regrow.cluster.create.warnings import account_warnings, expiry_warnings, warnings_about

    with deployment_errors():
        found = warnings_about(spec, checked) + account_warnings(spec, checked, account)
    if not checked.new:
        found += expiry_warnings(spec.name, account.client("dynamodb"), datetime.now(UTC))
    return found


def _as_warnings(warnings: list[str]) -> str:
    return printable_lines("\n".join(f"Warning: {text}" for text in warnings))


def _show_differences(spec: ClusterSpec, checked: Checked, output: str) -> bool:
    """Show what `create` would change. Return whether it would change anything."""
    stacks = _differences(spec, checked)
    data = [stack.to_data() for stack in stacks]
    _show(data, _as_text(stacks), output)
    return any(stack.action != "keep" for stack in stacks)


def _differences(spec: ClusterSpec, checked: Checked) -> list[StackChange]:
    """Return what `create` would do with each image and stack."""
    from regrow.cluster.create.differences import StackChange, differences
    from regrow.cluster.images.for_cluster import planned_images
    from regrow.deploy.deploying import session_of_environment

    with deployment_errors():
        session = session_of_environment()
        images = [
            StackChange("image", "keep" if plan.image_id else "create", (str(plan),))
            for plan in planned_images(spec, session)
        ]
        return [*images, *differences(spec, checked, session.client("cloudformation"), session)]


def _as_text(stacks: list[StackChange]) -> str:
    """Return one line for each stack, with its changes indented below it."""
    lines = []
    for stack in stacks:
        lines.append(f"{stack.action:<7} {stack.stack}")
        lines += [f"          {change}" for change in stack.changes]
    return "\n".join(lines)


def _checked(file: Path, *, new_image: bool = False) -> tuple[ClusterSpec, Checked]:
    """Run the checks of `create`, which report all problems at once.

    Return the description in the file, and what the checks found in the account. A problem raises
    ClickException.
    """
    from regrow.cluster.create.checking import check as check_account
    from regrow.cluster.create.checking import read_cluster_file
    from regrow.cluster.create.creating import with_as_many_control_planes
    from regrow.cluster.images.for_cluster import with_existing_images, with_new_image
    from regrow.deploy.deploying import reject_ended_runtime, session_of_environment

    with deployment_errors():
        session = session_of_environment()
        written_spec = read_cluster_file(file, session_of_environment)
        spec = with_as_many_control_planes(written_spec, session)
        spec = with_new_image(spec) if new_image else spec
        python_version = sys.version_info[:2]
        reject_ended_runtime(session, python_version)
        say = partial(click.echo, err=True)
        checked = check_account(spec, session, say)
        with_images = with_existing_images(spec, session)
        if with_images == spec:
            return spec, checked
        return spec, check_account(with_images, session, say)


@contextmanager
def _failing_with_one() -> Iterator[None]:
    """End with the exit code 1 also after an error of AWS, because scripts rely on that."""
    try:
        with deployment_errors():
            yield
    except NotReadError as error:
        raise click.ClickException(error.message) from error


def _show(data: object, text: str, output: str) -> None:
    """Print `data` as JSON if the user asked for that, and otherwise `text`."""
    if output == "json":
        text = json.dumps(data, indent=2)
    click.echo(text)


@click.command()
@_file
@ask_first
@in_an_account
def destroy(account: Account, file: Path, confirmation: Confirmation) -> None:
    """Remove the cluster that FILE describes, with all its machines."""
    _remove(account, file, None, confirmation)


def _remove(
    account: Account, file: Path, build_dir: Path | None, confirmation: Confirmation
) -> None:
    from regrow.cluster.create.creating import all_that_stays, remove
    from regrow.cluster.file.cluster_spec import read_name
    from regrow.cluster.workloads.leftovers import refuse_load_balancers
    from regrow.deploy.deploying import session_of_environment

    with deployment_errors():
        name = read_name(file)
    what = f"{name} in {account.region_name}, with all its machines"
    try:
        with deployment_errors():
            refuse_load_balancers(name, account)
            stays = all_that_stays(name, account)
    except NotReadError as error:
        stays = [f"its logs, backups and images, which could not be read: {error.message}"]
    confirmation.about(account).ask_for_name(name, what, [f"stays: {line}" for line in stays])
    with _failing_with_one():
        remove(name, session=session_of_environment(), build=build_dir)


class _WithAbbreviations(click.Command):
    """Accepts the beginning of a long option, such as `--rem`, as released versions did."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        options = [name for parameter in self.get_params(ctx) for name in parameter.opts]
        # These options are newer, or never had abbreviations.
        exact = ("--allow-downgrade", "--dry-run", "--local", "--profile", "--region", "--yes")

        def completed(word: str) -> str:
            beginning, equals, value = word.partition("=")
            found = [name for name in options if name.startswith(beginning) and name not in exact]
            is_abbreviation = word.startswith("--") and beginning not in options and len(found) == 1
            return found[0] + equals + value if is_abbreviation else word

        return super().parse_args(ctx, [completed(word) for word in args if word != "--"])


@click.command(cls=_WithAbbreviations)
@click.argument("name", required=False)
@click.option("-c", "--cluster", help="The cluster's name, in place of NAME.")
@click.option("--subnet-ids", help="Where the functions run, with a way to the Kubernetes API.")
@click.option("--security-group-ids", help="Belongs to --subnet-ids. Commas separate ids.")
@click.option("--alarm-email", help="The email address that gets alerts.")
@click.option(
    "--slack",
    metavar="URL|WORKSPACE/CHANNEL",
    help="The Slack channel for alerts: the URL of its incoming webhook, or its ids.",
)
@click.option("--webhook", help="The https URL that gets alerts as JSON.")
@click.option(
    "--setting",
    multiple=True,
    metavar="NAME=VALUE",
    help="A setting. All others return to their defaults. `regrow settings` changes only one.",
)
@click.option(
    "--limits",
    type=click.Path(path_type=Path),
    help="A JSON file with all limits that differ from their defaults.",
)
@click.option(
    "--project-dir",
    type=click.Path(path_type=Path),
    help="Where app.py and functions/ are. Default: this version of Regrow.",
)
@_build_dir
@_output
@click.option("--remove", is_flag=True, help="Delete the functions, queues, table and roles.")
@account_rules
@allow_downgrade
@ask_first
@in_an_account
def deploy(
    account: Account,
    confirmation: Confirmation,
    *,
    name: str | None,
    cluster: str | None,
    project_dir: Path | None,
    build_dir: Path | None,
    output: str,
    remove: bool,
    allow_downgrade: bool,
    boundary: str | None,
    role_path: str | None,
    tags: tuple[str, ...],
    **options: Any,
) -> None:
    """Install this version of the functions for the cluster NAME, or remove them.

    Without options, the network, the receivers of alerts, the settings and the limits stay as they
    are. An option replaces all deployed values of its kind. The plan names each of them.
    """
    from regrow.aws.account_rules import AccountRules
    from regrow.deploy import deploying as functions
    from regrow.deploy.packaging.build_folder import project_of

    if bool(name) == bool(cluster):
        raise click.UsageError("Name the cluster once, as NAME or with --cluster.")
    cluster = str(name or cluster)
    confirmation = confirmation.about(account)
    source = (project_dir or PROJECT).resolve()
    with _failing_with_one():
        project_of(cluster, build_dir, source)
        arguments = functions.arguments_of(**options)
        arguments["rules"] = AccountRules.of_options(boundary, role_path, tags)
        session = functions.session_of_environment()
        arguments |= {"session": session, "source": source, "build": build_dir}
        if remove:
            functions.refuse_existing_cluster(cluster, session)
            what = f"Regrow's functions, queues and table for {cluster} in {account.region_name}"
            confirmation.ask_for_name(cluster, what)
            functions.remove(cluster, session=session, source=source, build=build_dir)
            return
        approve = partial(confirmation.approve, scripts_go_on=True)
        deployment = functions.deploy(
            cluster, approve=approve, allow_downgrade=allow_downgrade, **arguments
        )
    click.echo(deployment.to_json() if output == "json" else functions.table(deployment))
