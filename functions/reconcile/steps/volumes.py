"""Wait until the volumes of a drained or dead machine are detached."""

from __future__ import annotations

from datetime import datetime, timedelta

from functions.domain.alerts import alert_texts
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.reconcile.notify import notify_or_raise
from functions.reconcile.plan import SOON, AwaitDetach, WaitForVolumes
from functions.reconcile.ports import Ports
from functions.reconcile.steps.results import MustWait, Unchanged

# After the deadline, check less often. The operator may need days to correct the problem.
_OVERDUE_REQUEUE = timedelta(minutes=1)
_DETACHED_WITHIN, _WAIT_KEPT = timedelta(minutes=1), timedelta(minutes=10)


def await_evicted_volumes(
    step: WaitForVolumes, ports: Ports, *, at: datetime
) -> MustWait | Unchanged:
    """Wait, because EC2 holds the volumes of a terminating instance until it is terminated."""
    name = step.node_name
    left = read_or_unknown(lambda: ports.kubernetes.attachments_of(name, step.staying_claims))
    if not left or (isinstance(left, Unknown) and not step.reports_volumes):
        return Unchanged()
    names = left.reason if isinstance(left, Unknown) else ", ".join(left)
    ports.store.acquire_once(f"detaching#{name}", now=at, within=_WAIT_KEPT)
    if at - (ports.store.flag_set_at(f"detaching#{name}", now=at) or at) >= _DETACHED_WITHIN:
        ports.log.info("volumes_not_detached", node=name, reason=names)
        return Unchanged()
    return MustWait(f"the volumes of its evicted pods are not detached yet ({names})", SOON)


def await_detach(
    step: AwaitDetach, ports: Ports, *, opened_at: datetime, at: datetime, deadline: timedelta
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
