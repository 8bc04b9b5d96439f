"""Send a request that needs no preview, such as a pause, and show its answer."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from regrow.asking import Confirmation
from regrow.installation import Target

if TYPE_CHECKING:
    from functions.admin.answers.actions import ActionAnswer


def send(
    target: Target,
    request: dict[str, Any],
    plan: str,
    confirmation: Confirmation,
    text_of: Callable[[ActionAnswer, str], str],
) -> None:
    """Send the request and show the answer. Ask first only if the user is at a terminal.

    `text_of` gets the answer and the name of the cluster.
    """
    from regrow.texts.output import show

    installation = target.installation()
    if confirmation.dry_run:
        installation.read(request | {"dry_run": True})
    confirmation.ask_at_terminal(f"Cluster {installation.cluster}: {plan}")
    answer = installation.act(request)
    show(answer, text_of(answer, installation.cluster), target.output)
