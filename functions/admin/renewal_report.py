"""Outdated machines, windows and renewals as JSON."""

from __future__ import annotations

from collections.abc import Sequence

from functions.admin.answers.renewals import OutdatedFields, RenewalReport
from functions.domain.disruption.outdated import Outdated
from functions.domain.machine.facts import Unknown
from functions.domain.objects.resources import Group, GroupInstance, Role
from functions.domain.policy.renewal import Renewal


def outdated_report(why: Outdated | Unknown | None) -> OutdatedFields:
    return {
        "outdated": None if isinstance(why, Unknown) else why is not None,
        "outdated_by": why.by.value if isinstance(why, Outdated) else None,
        "outdated_reason": why.reason if why else None,
    }


def is_kept(
    group: Group | None, member: GroupInstance | None, renewals: Sequence[Renewal] | Unknown
) -> bool:
    """Return whether the operator protects this worker from scale-in, so that a renewal leaves it.

    Control planes are always protected, and a renewal protects some workers for a while.
    """
    if not (group and member and group.role is Role.WORKER and member.scale_in_protected):
        return False
    return not isinstance(renewals, Unknown) and not any(
        one.attempt and member.id in one.attempt.protected for one in renewals
    )


def renewals_report(renewals: Sequence[Renewal] | Unknown) -> list[RenewalReport] | None:
    """Return the latest renewal of each group, or None if the table could not be read."""
    if isinstance(renewals, Unknown):
        return None
    return [
        {
            "group": renewal.group,
            "stage": renewal.stage.value,
            "open": renewal.is_open,
            "reason": renewal.reason,
            "blocked": renewal.is_open and renewal.is_blocked,
            "refused": renewal.is_refused,
            "details": renewal.details.splitlines(),
            "by_command": renewal.by_command,
            "since": renewal.since.isoformat(),
            "changed_at": renewal.changed_at.isoformat(),
            "total": renewal.total,
            "remaining": renewal.not_replaced,
            "cleaning_up": not renewal.is_open and renewal.attempt is not None,
        }
        for renewal in renewals
    ]
