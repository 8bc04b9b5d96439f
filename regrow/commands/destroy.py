"""The command `regrow destroy`."""

from __future__ import annotations

from pathlib import Path

import click

from regrow.asking import Confirmation, ask_first
from regrow.commands.options import (
    in_an_account,
    with_file,
)
from regrow.errors import NotReadError, deployment_errors
from regrow.installation import Account


@click.command()
@with_file
@ask_first
@in_an_account
def destroy(account: Account, file: Path, confirmation: Confirmation) -> None:
    """Remove the cluster that FILE describes, with all its machines."""
    from regrow.cluster.create.removing import all_that_stays, has_stack, refuse_removal, remove
    from regrow.cluster.file.cluster_spec import read_name
    from regrow.deploy.key_removal import key_removals

    with deployment_errors():
        name = read_name(file)
        region = account.regional_session().region_name
    what = f"{name} in {region}, with all its machines"
    try:
        with deployment_errors():
            refuse_removal(name, account)
            notes = [f"stays: {line}" for line in all_that_stays(name, account)]
            notes += [one.details[0] for one in key_removals(name, account)]
            if not has_stack(name, account):
                what = f"what may be left of {name} in {region}"
                notes.insert(0, "No such cluster exists here. Check the account and the region.")
    except NotReadError as error:
        notes = [f"stays: its logs, backups and images, which could not be read: {error.message}"]
    confirmation.about(account).ask_for_name(name, what, notes)
    with deployment_errors():
        remove(name, session=account.regional_session())
