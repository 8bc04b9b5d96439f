"""The alerts about obstacles and rehearsals. alert_texts.py has the rules for alerts.

None has a `Recurrence`, because `regrow status` has a line for them, and keeps its exit code.
"""

from __future__ import annotations

from functions.control_planes.restore.obstacles import RestoreObstacle
from functions.domain.alerts.alert_texts import DAY, sentence
from functions.domain.alerts.messages import AlertAttributes, AlertKind, AlertMessage
from functions.domain.etcd.rehearsal import Rehearsal, Rehearsals, Result
from functions.domain.etcd.snapshots import blames_snapshot

OVERDUE, OF_SNAPSHOT, FAILED = "rehearsal-overdue", "rehearsal-failed#snapshot", "rehearsal-failed"
_AGAIN = "To rehearse now: regrow restore --rehearse"


def obstacle(cluster: str, found: RestoreObstacle) -> AlertMessage:
    text = (
        sentence(f"If all control planes were lost, the restore would fail, because {found.reason}")
        + "The cluster itself is not affected. "
        + sentence(f"To correct this, {found.remedy}")
    )
    subject = f"{cluster} could not be restored from a snapshot"
    return AlertMessage(f"restore-obstacle#{found.alert}", subject, text.rstrip(), DAY)


def failed(cluster: str, rehearsal: Rehearsal) -> AlertMessage:
    error = rehearsal.report.error
    key, consequence = FAILED, "A real restore would probably fail too."
    if blames_snapshot(error):
        key, consequence = OF_SNAPSHOT, "Regrow offers this snapshot for no restore."
    text = (
        sentence(f"{rehearsal.machine} could not restore {rehearsal.snapshot.key}: {error}")
        + f"The cluster itself is not affected. {consequence} Regrow rehearses again in an hour, "
        f"if REGROW_REHEARSE is yes.\nWhat you can do: regrow runbook etcd\n{_AGAIN}"
    )
    subject = f"The rehearsal of a restore of {cluster} has failed"
    return AlertMessage(key, subject, text, 7 * DAY, AlertAttributes(AlertKind.FAILED))


def overdue(cluster: str, due: str, stored: Rehearsals) -> AlertMessage:
    last, cause = stored.last, stored.waits_for
    if not cause and last and last.report.result is Result.POSTPONED:
        cause = f"{last.machine} has ended the last one early: {last.report.error}"
    text = (
        sentence(f"A rehearsal is due, because {due}")
        + sentence(f"It waits, because {cause or 'no pass over the control planes has begun it'}")
        + f"Regrow keeps trying. Until then, nothing proves that a restore works.\n{_AGAIN}"
    )
    return AlertMessage(OVERDUE, f"No restore of {cluster} is rehearsed", text, 7 * DAY)
