"""Delete the tokens and the uploaded certificates of ended joins again, after a restore of etcd.

A failure does not hold the restore back, because both expire. It becomes a note in the report.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from functools import partial

from functions.domain.etcd.ended_joins import revoked_before_expiry, upload_receiver
from functions.domain.etcd.restore import Source
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.objects.join_records import Admission, JoinRecord
from functions.errors import RetryableError
from functions.reconcile.ports import Ports

_TOKENS_STAY = (
    "Bootstrap tokens of ended joins may be back. They expire within 15 minutes, and Regrow "
    "approves no certificate for them. It could not delete them"
)
_UPLOAD_STAYS = (
    "The Secret kube-system/kubeadm-certs of an ended join may be back. It is encrypted, and "
    "expires within two hours. Regrow could not delete it"
)


def clean_up_joins(source: Source, ports: Ports, *, now: datetime) -> list[str]:
    """Return notes about what is left."""
    joins = read_or_unknown(ports.store.joins)
    if isinstance(joins, Unknown):
        return [f"{_TOKENS_STAY}: {joins.reason}"]
    chores = {
        _TOKENS_STAY: partial(_delete_tokens, joins, ports, now),
        _UPLOAD_STAYS: partial(_delete_upload, joins, source, ports),
    }
    with ports.thread_pool(len(chores)) as pool:
        failures = zip(chores, pool.map(read_or_unknown, chores.values()), strict=True)
        return [f"{note}: {failure.reason}" for note, failure in failures if failure]


def _delete_tokens(joins: Sequence[JoinRecord], ports: Ports, now: datetime) -> None:
    """A cluster without secure joins has no join records, and its `mint` cannot be called."""
    if revoked_before_expiry(joins, now):
        answer = ports.joining.revoke_again()
        if answer.did == "held":
            raise RetryableError(answer.reason)


def _delete_upload(joins: Sequence[JoinRecord], source: Source, ports: Ports) -> None:
    """An admitted machine may need the upload, and the end of its admission deletes it."""
    receiver = upload_receiver(joins, source.written_at)
    if receiver and not isinstance(ports.store.admission(), Admission):
        ports.commands.delete_certificates(source.machine, for_instance=receiver)
