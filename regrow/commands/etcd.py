"""The command `regrow etcd`."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

import click

from functions.domain.objects.printable import printable
from regrow.basics.advice import follow_up
from regrow.commands.options import of_a_cluster
from regrow.errors import (
    IN_TROUBLE,
    NotReadError,
)
from regrow.installation import Installation, Target

if TYPE_CHECKING:
    from functions.admin.answers.etcd import EtcdReport, RestorePreview
    from functions.admin.answers.overview import OverviewReport
    from regrow.texts.json_output import EtcdAnswer


@click.command()
@of_a_cluster
def etcd(target: Target) -> None:
    """Show the members of etcd, how many may fail, and whether a restore would be possible.

    Exit status: 0 if at least one may fail, 1 if none may or etcd raises an alarm, 3 not read.
    """
    from regrow.texts import etcd_text
    from regrow.texts.output import show

    installation = target.installation()
    overview: OverviewReport = installation.read({"do": "explain"})
    control_plane = overview["control_plane"]
    if control_plane is None:
        reason = overview["held"] or "Regrow manages no control plane of this cluster."
        if not overview["held"] and overview["control_planes"]:
            reason += f" To let it read and save etcd: {follow_up('regrow', 'protect')}"
        raise NotReadError(printable(reason))
    etcd_state = control_plane["etcd"]
    if "members" not in etcd_state:
        raise NotReadError(
            f"etcd was not read: {printable(etcd_state['reason'])}\n"
            f"To see what is left of it: {follow_up('regrow', 'restore', '--dry-run')}"
        )
    preview, readiness = _readiness(installation)
    text = etcd_text.members(control_plane, readiness)
    answer: EtcdAnswer = {**control_plane, "restore": preview}
    show(answer, text, target.output)
    sys.exit(_etcd_exit_code(etcd_state))


def _readiness(installation: Installation) -> tuple[RestorePreview | None, str]:
    """Return the dry run of a restore, and its text. A failure must not hide etcd's members."""
    from regrow.texts import restore_text

    try:
        preview = installation.read({"do": "restore", "dry_run": True})
    except NotReadError as error:
        return None, restore_text.readiness_unknown(error.message)
    return preview, restore_text.readiness(preview)


def _etcd_exit_code(etcd_state: EtcdReport) -> int:
    """Return 0 if etcd has no alarm and may lose a voter, and IN_TROUBLE otherwise.

    So an etcd with a single member is always in trouble, although it works.
    """
    from functions.admin.cluster_health import voters_that_may_fail

    has_alarms = any(member["alarms"] for member in etcd_state["members"])
    has_spare_voter = voters_that_may_fail(etcd_state) > 0
    if has_spare_voter and not has_alarms:
        return 0
    return IN_TROUBLE
