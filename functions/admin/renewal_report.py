"""Outdated machines, windows and renewals as JSON."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from typing import Any

from functions.admin.shown import to_json_data
from functions.domain.disruption.outdated import Outdated
from functions.domain.machine.facts import Unknown
from functions.domain.objects.resources import Group, GroupInstance, Role
from functions.domain.policy.renewal import Renewal
from functions.domain.policy.renewal_tags import read_renewal_tags


def outdated_report(why: Outdated | Unknown | None) -> dict[str, Any]:
    """`outdated` is None if that is not known. `outdated_reason` then says why."""
    return {
        "outdated": None if isinstance(why, Unknown) else why is not None,
        "outdated_by": why.by.value if isinstance(why, Outdated) else None,
        "outdated_reason": why.reason if why else None,
    }


def is_kept(group: Group | None, member: GroupInstance | None) -> bool:
    """An instance refresh ignores protected workers. Control planes are always protected."""
    return bool(group and member and group.role is Role.WORKER and member.scale_in_protected)


def window_report(group: Group, now: datetime) -> dict[str, Any]:
    """`next_window` is `now` while the window is open."""
    tags = read_renewal_tags(group.tags)
    office_hours = tags.window and tags.window.as_office_hours
    return {
        "renew_window": str(tags.window) if tags.window else None,
        "window_may_mean": str(office_hours) if office_hours else None,
        "next_window": to_json_data(tags.next_opening(now)),
    }


def renewals_report(renewals: Sequence[Renewal] | Unknown) -> list[dict[str, Any]] | None:
    """Return the latest renewal of each group, or None if the table could not be read.

    `cleaning_up` means that it has ended, but a drain still runs or Regrow's taints are left.
    `refused` means that it has stopped at machines with local volumes. `details` has the remedy.
    """
    if isinstance(renewals, Unknown):
        return None
    return [
        {
            "group": renewal.group,
            "stage": renewal.stage.value,
            "open": renewal.is_open,
            "reason": renewal.reason,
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
