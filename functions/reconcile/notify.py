"""Send alerts, each one only once.

If many machines cause the same kind of alert, the first few alerts are sent one by one. The others
are stored. The next sweep sends them in one message (`send_pending_alerts`).

An alert with a `Recurrence` is also kept for `regrow status`, each time that its cause is seen.
An urgent alert also pages.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import replace
from datetime import datetime, timedelta

from functions.domain.alerts.messages import FAILING_FOR as FAILING_FOR
from functions.domain.alerts.messages import (
    MUST_LAST,
    AlertAttributes,
    AlertMessage,
    Finding,
    PendingAlert,
)
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.paging import page
from functions.reconcile.ports import Ports

# The operator gets at most this many alerts of one kind one by one, within ALERT_WINDOW.
MAX_SINGLE_ALERTS = 5
ALERT_WINDOW = timedelta(minutes=5)
_NAMED = 50
# Characters of each stored alert. Only texts with a boot log or a long error have more.
_TEXT_KEPT = 700
_ACTIVE_TEXT_KEPT = 3000
# A problem that does not recur within this time is over. The sweep orders a pass for each
# machine every minute, unless very many machines are dead.
RECURS_WITHIN = timedelta(minutes=5)
# The timeout of the function. If a pass crashes, SQS delivers its message again after this time.
PASS_TIMEOUT = timedelta(seconds=30)


def notify_of(ports: Ports, finding: Finding, *, now: datetime) -> bool:
    """Send the alert of a finding once it has lasted. Return whether to check again later."""
    message = finding.message
    if not finding.must_last:
        notify(ports, message, now=now)
        return False
    recurs_within = finding.recurs_within or max(RECURS_WITHIN, 3 * finding.must_last)
    if message.recurrence:
        recurs_within = message.recurrence.within
    return notify_if_lasting(
        ports, message, now=now, lasting=finding.must_last, recurs_within=recurs_within
    )


def notify_if_lasting(
    ports: Ports,
    message: AlertMessage,
    *,
    now: datetime,
    lasting: timedelta = MUST_LAST,
    machine: str = "",
    recurs_within: timedelta = RECURS_WITHIN,
) -> bool:
    """Send the alert only if the problem is still there after `lasting`.

    Return whether the problem is new. The caller should then check again later.

    If several machines share the message, `machine` is the one that must still have the problem. A
    problem that does not recur within `recurs_within` is over.

    Two flags in the table keep the state. `seen#…` is set as long as the problem recurs. `lasts#…`
    expires after `lasting`, and the next call then sends the alert.
    """
    key = f"{message.key}#{machine}" if machine else message.key
    seen_flag = f"seen#{key}"
    lasts_flag = f"lasts#{key}"
    try:
        is_new = ports.store.flag_set_at(seen_flag, now=now) is None
        if is_new:
            # This comes first, because `seen#…` alone means that the problem has lasted.
            ports.store.set_flag(lasts_flag, now=now, within=lasting)
        ports.store.set_flag(seen_flag, now=now, within=recurs_within)
        if is_new:
            return True
        has_lasted = ports.store.acquire_once(lasts_flag, now=now, within=lasting)
        if not has_lasted and message.recurrence and ports.store.flag_set_at(message.key, now=now):
            _keep_active(ports, message, now=now)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info(
            "alert_failed", subject=message.subject, text=message.text, reason=str(error)
        )
        return False
    if has_lasted:
        notify(ports, message, now=now)
    return False


def forget_problem(ports: Ports, key: str) -> None:
    """Let `notify_if_lasting` count the next problem with this alert key as a new one."""
    try:
        ports.store.clear_flag(f"seen#{key}")
        ports.store.clear_flag(key)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("record_failed", subject=key, reason=str(error))


def notify(ports: Ports, message: AlertMessage, *, now: datetime) -> bool:
    """Send the alert like `notify_or_raise`. If that fails, store it for the next sweep.

    Return whether the alert is new.
    """
    try:
        return notify_or_raise(ports, message, now=now)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info(
            "alert_failed", subject=message.subject, text=message.text, reason=str(error)
        )
        ports.log.count("alert_failed")
    return _save_for_later(ports, message, now=now)


def _save_for_later(ports: Ports, message: AlertMessage, *, now: datetime) -> bool:
    """Store an alert that could not be sent, so that the next sweep sends it.

    Return False if the alert was sent or stored lately. If the table fails too, the alert is lost,
    and the result is False as well.
    """
    try:
        if ports.store.flag_set_at(message.key, now=now):
            return False
        pending = PendingAlert(message.key, message.subject, message.text, message.attributes)
        ports.store.save_pending_alert(pending, at=now)
        ports.store.set_flag(message.key, now=now, within=message.repeat_after)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("alert_lost", subject=message.subject, reason=str(error))
        return False
    return True


def notify_or_raise(ports: Ports, message: AlertMessage, *, now: datetime) -> bool:
    """Send the alert, unless its key was used within `repeat_after`. Return whether it is new.

    If sending fails, the alert counts as unsent. If the pass crashes, it counts as unsent after
    PASS_TIMEOUT.

    A new alert about a machine may be stored for the sweep instead of being sent. That happens
    after MAX_SINGLE_ALERTS alerts of its kind within ALERT_WINDOW. Errors of the table and of the
    sending are raised.
    """
    _keep_active(ports, message, now=now)
    page(ports, message, now=now)
    return _send_once(ports, message, now=now)


def _send_once(ports: Ports, message: AlertMessage, *, now: datetime) -> bool:
    crash_timeout = min(PASS_TIMEOUT, message.repeat_after)
    if not ports.store.acquire_once(message.key, now=now, within=crash_timeout):
        return False
    try:
        is_over_limit = bool(message.attributes.machine) and not within_rate_limit(
            f"one of {message.alert}", MAX_SINGLE_ALERTS, ports, now=now, within=ALERT_WINDOW
        )
        if is_over_limit:
            text = _shortened(message.text)
            pending = PendingAlert(message.key, message.subject, text, message.attributes)
            ports.store.save_pending_alert(pending, at=now)
        else:
            ports.alerts.send(message.alert, message.subject, message.text, message.attributes)
    except RetryableError, ConfigurationError:
        ports.store.clear_flag(message.key)
        raise
    ports.store.set_flag(message.key, now=now, within=message.repeat_after)
    return True


def _keep_active(ports: Ports, message: AlertMessage, *, now: datetime) -> None:
    """Keep the alert for `regrow status`. A failure must not stop the alert itself."""
    if message.recurrence is None:
        return
    shortened = replace(message, text=_shortened(message.text, _ACTIVE_TEXT_KEPT))
    try:
        ports.store.save_active_alert(shortened, message.recurrence, at=now)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("record_failed", subject=message.subject, reason=str(error))


def _shortened(text: str, length: int = _TEXT_KEPT) -> str:
    """Return the first lines of a long text, so that no command loses its end.

    If even the first line is longer than `length`, it is cut and ends with an ellipsis.
    """
    if len(text) <= length:
        return text
    beginning = text[:length]
    whole_lines = beginning.rpartition("\n")[0]
    return whole_lines or f"{beginning} …"


def send_pending_alerts(ports: Ports, *, now: datetime) -> None:
    """Send the stored alerts, with one message for each kind.

    A stored alert is deleted only after its message was sent. Each kind gets at most one message
    within ALERT_WINDOW, and the other alerts wait for a later sweep.
    """
    pending = read_or_unknown(ports.store.pending_alerts)
    if isinstance(pending, Unknown):
        ports.log.info("alert_failed", subject="what was put aside", reason=pending.reason)
        ports.log.count("alert_failed")
        return
    kinds: defaultdict[str, list[PendingAlert]] = defaultdict(list)
    for alert in pending:
        kinds[alert.alert].append(alert)
    for kind, alerts in sorted(kinds.items()):
        message = _combine(kind, alerts)
        # If one kind cannot be sent, the others still are.
        try:
            if _send_once(ports, message, now=now):
                ports.store.delete_pending_alerts(alerts)
        except (RetryableError, ConfigurationError) as error:
            ports.log.info("alert_failed", subject=message.subject, reason=str(error))
            ports.log.count("alert_failed")


def _combine(kind: str, alerts: list[PendingAlert]) -> AlertMessage:
    """Return one message for several stored alerts of the same kind.

    It quotes the first _NAMED alerts and counts the others. It is critical if any of them is. It
    names a group only if all alerts are about that group.
    """
    first = alerts[0]
    groups = {alert.about.group for alert in alerts}
    shared_group = groups.pop() if len(groups) == 1 else ""
    is_critical = any(alert.about.critical for alert in alerts)
    attributes = AlertAttributes(first.about.kind, group=shared_group, critical=is_critical)
    lines = [f"{alert.subject}: {alert.text}" for alert in alerts[:_NAMED]]
    if len(alerts) > _NAMED:
        unnamed_count = len(alerts) - _NAMED
        lines.append(f"and {unnamed_count} more")
    subject = first.subject
    if len(alerts) > 1:
        subject = f"{len(alerts)} more, such as: {subject}"
    text = "\n\n".join(lines)
    return AlertMessage(f"{kind}#more", subject, text, ALERT_WINDOW, attributes)


def within_rate_limit(
    kind: str, limit: int, ports: Ports, *, now: datetime, within: timedelta
) -> bool:
    """Return whether fewer than `limit` alerts were sent within that time, and count this alert.

    The table has `limit` numbered flags for each kind. Each alert takes the first free flag, which
    expires after `within`.
    """
    flags = (f"{kind} {number}" for number in range(limit))
    return any(ports.store.acquire_once(flag, now=now, within=within) for flag in flags)
