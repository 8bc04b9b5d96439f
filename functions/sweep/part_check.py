"""Alert if somebody has deleted or disabled one of Regrow's own resources in AWS."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from datetime import datetime, timedelta
from functools import partial
from typing import Protocol

from functions.domain.alerts.alert_texts import DAY
from functions.domain.alerts.messages import CRITICAL, WARNING, AlertAttributes, AlertMessage
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.reconcile.notify import notify_if_lasting
from functions.reconcile.ports import Ports
from functions.settings import Settings

_CHECKED_EVERY_MIN = 30
# Two checks in a row must find the cause.
_MUST_LAST = timedelta(minutes=20)
_RECURS_WITHIN = timedelta(minutes=45)


class Parts(Protocol):
    """Each method raises an error if AWS does not say whether the part is there."""

    def has_table(self, table: str) -> bool: ...

    def has_queue(self, url: str) -> bool: ...

    def has_enabled_rule(self, name: str) -> bool: ...

    def has_issuer_files(self, bucket: str) -> bool: ...


def check_parts(parts: Parts, ports: Ports, settings: Settings, *, now: datetime) -> None:
    """Call this also after a failed sweep, because a missing table or queue makes it fail."""
    if now.minute % _CHECKED_EVERY_MIN:
        return
    # Only the table knows which alerts were sent. So the clock limits this one to one an hour.
    if now.minute == 0 and read_or_unknown(partial(parts.has_table, settings.table)) is False:
        effect = "Regrow can neither repair a machine nor restore etcd, and sends no other alert"
        lost = _missing(f"table {settings.table}", "is gone", effect, settings, CRITICAL)
        send = partial(ports.alerts.send, lost.alert, lost.subject, lost.text, lost.attributes)
        if failure := read_or_unknown(send):
            ports.log.info("alert_failed", subject=lost.subject, reason=failure.reason)
        return
    # A service without an endpoint in the VPC costs its timeout, so the reads run together.
    with ports.thread_pool(6) as pool:
        reads = [
            (pool.submit(read_or_unknown, ask), lost) for ask, lost in _checks(parts, settings)
        ]
    for read, lost in reads:
        is_there = read.result()
        if isinstance(is_there, Unknown):
            ports.log.info("part_unchecked", part=lost.key, reason=is_there.reason)
        elif not is_there:
            notify_if_lasting(
                ports, lost, now=now, lasting=_MUST_LAST, recurs_within=_RECURS_WITHIN
            )


def _checks(parts: Parts, settings: Settings) -> Iterator[tuple[Callable[[], bool], AlertMessage]]:
    rule = f"regrow-{settings.cluster}-events"
    effect = (
        "Regrow gets no events, so it notices a Spot interruption or a launch up to a minute late"
    )
    lost = _missing(f"event rule {rule}", "is disabled or gone", effect, settings)
    yield partial(parts.has_enabled_rule, rule), lost
    for url, effect, attributes in (
        (settings.pass_queue_url, "Regrow can repair no machine", CRITICAL),
        (settings.inbox_queue_url, "Regrow gets no events, and reacts late", CRITICAL),
        (settings.pass_dead_queue_url, "SQS cannot put failed passes aside", WARNING),
        (settings.inbox_dead_queue_url, "SQS cannot put failed events aside", WARNING),
    ):
        lost = _missing(f"queue {url.rpartition('/')[2]}", "is gone", effect, settings, attributes)
        yield partial(parts.has_queue, url), lost
    if bucket := settings.issuer_bucket:
        effect = (
            "AWS cannot check the tokens of pods, so they lose their IAM roles. Act now, because "
            "whoever takes the name of a deleted bucket can assume these roles"
        )
        part, state = f"issuer bucket {bucket}", "is gone or lacks its public files"
        lost = _missing(part, state, effect, settings, CRITICAL, "regrow create FILE")
        yield partial(parts.has_issuer_files, bucket), lost


def _missing(
    part: str,
    state: str,
    effect: str,
    settings: Settings,
    attributes: AlertAttributes = WARNING,
    command: str = "",
) -> AlertMessage:
    """It has no `Recurrence`, because `regrow status` would then change its exit code."""
    installer = "install" if settings.api_server else "deploy"
    command = command or f"regrow {installer} --cluster {settings.cluster}"
    text = f"The {part} {state}. {effect}.\nTo make it again, run: {command}"
    subject = f"A part of Regrow is missing in {settings.cluster}"
    return AlertMessage(f"part-missing#{part}", subject, text, DAY, attributes)
