"""What is left in AWS after `regrow uninstall`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from functions.domain.objects.resources import Group
from regrow.aws import names
from regrow.aws.backups import what_stays
from regrow.aws.volume_snapshots import staying_snapshots
from regrow.deploy.key_removal import key_removals
from regrow.deploy.previous import PreviousDeployment


def remains(previous: PreviousDeployment, groups: Iterable[Group]) -> list[str]:
    """Return the lines for the plan and for the command's end. Call this before the removal."""
    return ["This is left in AWS:", *(f"  {line}" for line in _remains(previous, groups))]


def _remains(previous: PreviousDeployment, groups: Iterable[Group]) -> Iterator[str]:
    cluster, session = previous.cluster, previous.session
    logs = names.log_group(names.function(cluster, "*"))
    yield f"the functions' logs, {logs}, which expire after 180 days"
    if previous.stack:
        # DynamoDB developer guide, "Before you begin using point-in-time recovery".
        yield f"DynamoDB's free backup of the table {names.table(cluster)}, for 35 days"
    yield from (change.details[0] for change in key_removals(cluster, session))
    yield from what_stays(cluster, session.client("cloudformation"))
    yield from staying_snapshots(cluster, session.client("ec2"))
    for group in groups:
        if group.survives_zones:
            yield f"the setting of {group.name} that allows zonal shifts"
    if previous.stray_role:
        yield f"the IAM role {previous.stray_role}, which `chalice deploy` has created"
