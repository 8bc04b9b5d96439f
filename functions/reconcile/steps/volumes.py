"""Wait until the volumes of a dead machine are detached. Send an alert if that takes long."""

from __future__ import annotations

from datetime import datetime, timedelta

from functions.domain import alert_texts
from functions.reconcile.notify import notify_or_raise
from functions.reconcile.plan import SOON, WaitForDetach
from functions.reconcile.ports import Ports
from functions.reconcile.steps.results import MustWait

# After the deadline, check less often. The operator may need days to correct the problem.
_OVERDUE_REQUEUE = timedelta(minutes=1)


def await_detach(
    step: WaitForDetach, ports: Ports, *, opened_at: datetime, at: datetime, deadline: timedelta
) -> MustWait | None:
    """Return None if no VolumeAttachment names the Node any longer.

    `opened_at` is when the clean-up began. After the `deadline`, the operator gets an alert.
    """
    attachments = ports.kubernetes.attachments_of(step.node_name)
    if not attachments:
        return None
    names = ", ".join(attachments)
    reason = f"these volumes are still attached to {step.node_name}: {names}"
    if at - opened_at > deadline:
        message = alert_texts.volumes_attached(step.node_name, attachments, deadline)
        notify_or_raise(ports, message, now=at)
        return MustWait(reason, _OVERDUE_REQUEUE)
    return MustWait(reason, SOON)
