"""Say how to correct an invalid setting. That depends on how Regrow was installed."""

from __future__ import annotations

from collections.abc import Sequence

from regrow.basics.advice import follow_up
from regrow.deploy.previous import Origin, read_previous
from regrow.errors import NotReadError, aws_errors
from regrow.installation import Installation

_IN_FILES = "correct it in the Terraform module's `settings` or in your template, and apply that"


def how_to_correct(names: Sequence[str], installation: Installation) -> str:
    commands = "".join(f"\n    {follow_up('regrow', 'settings', 'unset', name)}" for name in names)
    by_command = (
        f"To go back to the default:{commands}\nIf you have a cluster file, correct it too."
    )
    try:
        with aws_errors():
            origin = read_previous(installation.cluster, installation.account.session).origin
    except NotReadError:
        # Whoever may only ask the functions cannot read the stack.
        return f"{by_command} After `regrow install --write`, {_IN_FILES} instead."
    return f"To end that, {_IN_FILES}." if origin is Origin.FILES else by_command
