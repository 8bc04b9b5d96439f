"""Get the facts for `status`, `machines` and `explain`.

Without an installation, `regrow.existing.inspection` reads them with the user's own permissions.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from functions.domain.objects.printable import printable
from regrow.errors import (
    NotReadError,
    aws_errors,
)
from regrow.installation import (
    Installation,
    Target,
    find_installation,
    installed_clusters,
)

if TYPE_CHECKING:
    from functions.admin.answers.machine import ExplainedMachine
    from functions.admin.answers.overview import OverviewReport


def begin_explaining(
    target: Target, machine: str | None = None
) -> tuple[Callable[[], Any], str, Installation | None]:
    """Return what waits for the answer to `explain`, the region, and the installation if any.

    Without a machine, the answer is the overview. It has the same form with and without an
    installation.
    """
    with aws_errors():
        region = target.account.region_name
    installation = _installation_or_none(target)
    if installation is None:
        return partial(_inspect, target, machine), region, None
    request = {"do": "explain"} if machine is None else {"do": "explain", "machine": machine}
    return installation.begin_reading(request), region, installation


def _installation_or_none(target: Target) -> Installation | None:
    """Return Regrow's functions, or None if the cluster must be read without them.

    That is the case if the user names a context of the kubeconfig, or if the account has no
    installation. --cluster must not name the installation of another cluster than --context.
    """
    if not target.context:
        return find_installation(target.account, target.cluster)
    if target.cluster and target.cluster in installed_clusters(target.account):
        from regrow.existing.connecting import connect_cluster

        connect_cluster(target)
    return None


def _inspect(target: Target, machine: str | None = None) -> OverviewReport | ExplainedMachine:
    """Explain the cluster or one machine with the user's own rights, without an installation.

    The functions' code wraps errors of AWS in its own errors. They are unwrapped here, so that
    `aws_errors` can say what the user must do.
    """
    from botocore.exceptions import BotoCoreError, ClientError

    from functions.errors import ConfigurationError, PermanentError, RefusedError, RetryableError
    from regrow.existing.inspection import inspect, inspect_machine
    from regrow.kubeconfig.kubeconfig import connect, find_context

    context = find_context(target.context)
    kubernetes = connect(context)
    now = datetime.now(UTC)
    try:
        if machine is None:
            return inspect(context.cluster, kubernetes, target.account, now=now)
        return inspect_machine(machine, context.cluster, kubernetes, target.account, now=now)
    except (RetryableError, ConfigurationError) as error:
        with aws_errors():
            if isinstance(error.__cause__, (BotoCoreError, ClientError)):
                raise error.__cause__ from error
        raise NotReadError(printable(str(error))) from error
    except (PermanentError, RefusedError) as error:
        raise click.UsageError(str(error)) from error
