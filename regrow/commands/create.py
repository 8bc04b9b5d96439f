"""The command `regrow create`."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from pathlib import Path

import click

from regrow import PROJECT
from regrow.asking import Confirmation, ask_first
from regrow.basics.advice import follow_up
from regrow.commands.options import (
    allow_downgrade,
    in_an_account,
    minutes_of,
    time_of,
    with_build_dir,
    with_file,
    with_output,
)
from regrow.errors import deployment_errors
from regrow.installation import Account
from regrow.operations.cluster_preview import preview_of, show_entries


@click.command()
@with_file
@with_output
@with_build_dir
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
    help="Build the image again, with the latest security updates and this version of Regrow.",
)
@click.option(
    "--from-backup",
    is_flag=True,
    help="Bring a cluster that is gone back from its newest snapshot of etcd.",
)
@click.option(
    "--at",
    metavar="TIME",
    callback=lambda _context, _option, typed: None if typed is None else time_of(typed),
    help="With --from-backup: use no snapshot after this time, such as '2027-03-01 14:30'. "
    "Without an offset: UTC.",
)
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
    from_backup: bool,
    at: datetime | None,
    allow_downgrade: bool,
) -> None:
    """Make the cluster that FILE describes, or change it to what FILE says now."""
    from regrow.basics.progress import Progress
    from regrow.cluster.backup.choosing import choose_backup
    from regrow.cluster.create import creating
    from regrow.cluster.create.dns import protect_dns
    from regrow.cluster.create.previewing import as_text, entries_of
    from regrow.cluster.create.waiting import Waiter
    from regrow.deploy.packaging.build_folder import cache
    from regrow.deploy.packaging.package import prebuild_package

    if at and not from_backup:
        raise click.UsageError("--at needs --from-backup.")
    if at and at > datetime.now(UTC):
        raise click.UsageError("--at is in the future. Without an offset, its time is in UTC.")
    patience, progress = timedelta(minutes=minutes_of(timeout)), Progress()
    with deployment_errors():
        preview = preview_of(account, file, new_image=new_image)
        spec = preview.creation.spec
        previous = preview.creation.refuse_previous(allow_downgrade=allow_downgrade)
        if from_backup:
            preview.creation.backup = choose_backup(spec.name, at, account.session, progress.say)
        if confirmation.dry_run:
            show_entries(preview.entries(), output)
            click.echo(f"\n{preview.remarks()}", err=True)
            return
        if confirmation.asks_at_terminal:
            confirmation.about(account).ask(f"{as_text(preview.entries())}\n\n{preview.remarks()}")
        elif from_backup or not previous.functions:
            if restore := preview.creation.restore:
                click.echo(as_text(entries_of([restore])), err=True)
            click.echo(preview.remarks(), err=True)
        prebuild_package(PROJECT, cache(), progress.say)
        waits = spec.pod_network is not None if wait is None else wait
        waiter = Waiter(account, spec.name, progress.say) if waits else None
        created = creating.create(
            spec,
            session=account.session,
            build=build_dir,
            progress=progress,
            watch=waiter.boots.watch if waiter else None,
            allow_downgrade=allow_downgrade,
            backup=preview.creation.to_restore,
        )
        if waiter:
            waiter.wait(patience)
            protect_dns(spec.name, account.session, progress.say)
            connect = follow_up("regrow", "connect", spec.name)
            progress.say(f"{spec.name} is ready, and heals itself. For kubectl: {connect}")
    click.echo(created.to_json() if output == "json" else creating.table(created, is_ready=waits))
