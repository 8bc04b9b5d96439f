"""Decide what a restore of etcd may have brought back of the joins that have ended.

The join records are in DynamoDB, so a restore does not change them.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import datetime

from functions.domain.etcd.snapshots import SNAPSHOT_ENDS_WITHIN
from functions.domain.objects.join_records import JoinRecord
from functions.domain.objects.resources import InstanceId, Role


def revoked_before_expiry(joins: Iterable[JoinRecord], now: datetime) -> list[JoinRecord]:
    """Return the ended joins whose token would still be valid.

    The API server refuses an expired token, and the controller `tokencleaner` deletes it
    (Kubernetes reference, "Authenticating with Bootstrap Tokens").
    """
    return [join for join in joins if not join.is_open and now < join.token_expires_at]


def upload_receiver(joins: Sequence[JoinRecord], written_at: datetime) -> InstanceId | None:
    """Return a control plane whose uploaded certificates may be in the data of this time.

    A cluster has only one upload. So return None while another control plane joins with it. An
    upload from outside the time of a join is the operator's.
    """
    control_planes = [join for join in joins if join.role is Role.CONTROL_PLANE]
    if any(join.is_open for join in control_planes):
        return None
    for join in control_planes:
        if join.launched_at - SNAPSHOT_ENDS_WITHIN <= written_at < join.token_expires_at:
            return join.instance
    return None
