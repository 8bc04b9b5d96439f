"""Open and close the pager's incidents. A failure is logged, and the sweep tries again.

The pager merges all messages about an open incident, so a message too many does no harm. These
flags keep the state:

    incident#NAME         the incident is open
    incident-seen#NAME    its cause was seen lately
    incident-unsent#NAME  the pager has not got its last page
    paged#ALERT           the pager has got this alert within the last hour
    pages-since#ALERT     since when its cause has been seen, if that must last
    paging                a page is on its way, or has just failed
    incidents             one may be open; without this flag, the sweep reads no other
    incidents-checked     the last sweeps could read the cluster
    incidents-known       the table is not new, so it knows which incidents are open
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime, timedelta

from functions.domain.alerts.alert_texts import late_page
from functions.domain.alerts.messages import AlertMessage
from functions.domain.alerts.urgency import INCIDENTS, PAGES_AFTER, Incident, incident_of
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.ports import Ports

# A person may close an incident whose cause lasts, or connect the pager later.
_REPEAT_AFTER = timedelta(hours=1)
# A hanging SNS must not slow each pass.
_SENDING, _RETRY_AFTER = "paging", timedelta(seconds=45)
# A cause that is seen each minute sends its own page before the sweep sends one without details.
_LATE_AFTER = timedelta(seconds=90)
_RECENT = timedelta(minutes=3)
_KEPT = timedelta(days=30)
# This flag is never deleted, because a pass may open an incident at the same moment.
_ANY = "incidents"
_CHECKED, _CHECKED_KEPT = "incidents-checked", timedelta(seconds=150)
INCIDENTS_KNOWN, _KNOWN_CHECKED_EVERY_MIN = "incidents-known", 10


def page(
    ports: Ports, message: AlertMessage, *, now: datetime, lasting: timedelta | None = None
) -> None:
    """Open the incident of an urgent alert, or keep it open. Call this whenever its cause is seen.

    With `lasting`, the cause must have been seen for that long.
    """
    incident = incident_of(message.alert)
    if incident is None:
        return
    store, lasting = ports.store, lasting or PAGES_AFTER.get(message.alert)
    # A graver form of an alert is news. So is each event that Regrow reports only once.
    name = message.alert if incident.over_after else message.key
    paged = _paged_flag(name, is_critical=message.attributes.critical)
    try:
        if lasting and not _has_lasted(ports, message.alert, lasting, now):
            keep_incident_open(ports, message.alert, now=now)
            return
        _record_cause(ports, incident, now)
        if store.flag_set_at(paged, now=now) or _is_explained(ports, incident, now):
            return
        for flag in (_ANY, _open_flag(incident.name), _unsent_flag(incident.name)):
            store.set_flag(flag, now=now, within=_KEPT)
        if _send(ports, incident, message, now):
            store.set_flag(paged, now=now, within=_REPEAT_AFTER)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("page_failed", incident=incident.name, reason=str(error))


def keep_incident_open(ports: Ports, alert: str, *, now: datetime) -> None:
    """Keep the alert's incident from closing, because its cause may still be there."""
    incident = incident_of(alert)
    try:
        if incident and ports.store.flag_set_at(_open_flag(incident.name), now=now):
            # The earlier time keeps this from suppressing the incidents that follow it.
            _record_cause(ports, incident, now - _RECENT)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("incidents_unchecked", reason=str(error))


def update_incidents(
    ports: Ports, *, is_cluster_read: bool, may_last: Callable[[Incident], bool], now: datetime
) -> None:
    """Send the pages that have failed, and close each incident whose cause is gone.

    After a gap in the sweeps that could read the cluster, the wait of each incident begins again.
    So it does while `may_last` is true, which covers the times at which no pass sees the cause.
    """
    store = ports.store
    try:
        if (now.minute + 1) % _KNOWN_CHECKED_EVERY_MIN == 0:
            _adopt_incidents(ports, now)
        if not store.flag_set_at(_ANY, now=now):
            return
        opened = [one for one in INCIDENTS if store.flag_set_at(_open_flag(one.name), now=now)]
        if not opened:
            return
        follows_gap = not store.flag_set_at(_CHECKED, now=now)
        for incident in opened:
            if follows_gap or may_last(incident):
                _record_cause(ports, incident, now)
        if is_cluster_read:
            store.set_flag(_CHECKED, now=now, within=_CHECKED_KEPT)
        for incident in opened:
            if unsent_at := store.flag_set_at(_unsent_flag(incident.name), now=now):
                if now - unsent_at >= _LATE_AFTER:
                    _send(ports, incident, late_page(incident.name, incident.alerts), now)
            elif is_cluster_read and not store.flag_set_at(_seen_flag(incident.name), now=now):
                _close(ports, incident, now)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("incidents_unchecked", reason=str(error))


def _adopt_incidents(ports: Ports, now: datetime) -> None:
    """A new table may replace a lost one. So let each incident close as if it were open.

    A pager ignores the end of an incident that it does not know.
    """
    store = ports.store
    if not store.flag_set_at(INCIDENTS_KNOWN, now=now):
        store.set_flag(_ANY, now=now, within=_KEPT)
        store.set_flag(_CHECKED, now=now, within=_CHECKED_KEPT)
        for incident in (one for one in INCIDENTS if one.over_after):
            if not store.flag_set_at(_seen_flag(incident.name), now=now):
                _record_cause(ports, incident, now - _RECENT)
            store.set_flag(_open_flag(incident.name), now=now, within=_KEPT)
    store.set_flag(INCIDENTS_KNOWN, now=now, within=_KEPT)


def _send(ports: Ports, incident: Incident, message: AlertMessage, now: datetime) -> bool:
    """Send the page. Return False if it must wait for another one, or after a failure."""
    if not ports.store.acquire_once(_SENDING, now=now, within=_RETRY_AFTER):
        return False
    ports.alerts.page(incident.name, message, now=now)
    ports.store.clear_flag(_unsent_flag(incident.name))
    ports.store.clear_flag(_SENDING)
    return True


def _is_explained(ports: Ports, incident: Incident, now: datetime) -> bool:
    """Return whether the cause of a graver incident is there at the moment."""
    seen = (ports.store.flag_set_at(_seen_flag(name), now=now) for name in incident.follows)
    return any(at and now - at < _RECENT for at in seen)


def _record_cause(ports: Ports, incident: Incident, now: datetime) -> None:
    if incident.over_after:
        ports.store.set_flag(_seen_flag(incident.name), now=now, within=incident.over_after)


def _has_lasted(ports: Ports, alert: str, lasting: timedelta, now: datetime) -> bool:
    since = ports.store.flag_set_at(f"pages-since#{alert}", now=now) or now
    ports.store.set_flag(f"pages-since#{alert}", now=since, within=now - since + _RECENT)
    return now - since >= lasting


def _open_flag(incident: str) -> str:
    return f"incident#{incident}"


def _seen_flag(incident: str) -> str:
    return f"incident-seen#{incident}"


def _unsent_flag(incident: str) -> str:
    return f"incident-unsent#{incident}"


def _paged_flag(alert: str, *, is_critical: bool) -> str:
    return f"paged#{alert}#critical" if is_critical else f"paged#{alert}"


def _close(ports: Ports, incident: Incident, now: datetime) -> None:
    """Resolve the incident, unless only a person can, and forget it. This can be repeated."""
    if incident.over_after:
        # A cause that returns must page, whether this fails halfway or a pass runs meanwhile.
        _forget_pages(ports, incident)
        ports.alerts.resolve(incident.name, now=now)
        _forget_pages(ports, incident)
    if not ports.store.flag_set_at(_seen_flag(incident.name), now=now):
        ports.store.clear_flag(_open_flag(incident.name))


def _forget_pages(ports: Ports, incident: Incident) -> None:
    for alert in incident.alerts:
        for is_critical in (False, True):
            ports.store.clear_flag(_paged_flag(alert, is_critical=is_critical))
