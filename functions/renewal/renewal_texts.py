"""The alerts about renewals and upgrades. `alert_texts.py` describes their form."""

from __future__ import annotations

from datetime import timedelta

from functions.domain.alerts.alert_texts import DAY, named, sentence
from functions.domain.alerts.messages import (
    CRITICAL,
    THE_CLUSTER,
    AlertAttributes,
    AlertKind,
    AlertMessage,
    Recurrence,
)
from functions.domain.disruption.gate import Permit
from functions.domain.objects.printable import command_line
from functions.domain.policy.renewal import Renewal


def renewal_ended(renewal: Renewal) -> AlertMessage:
    """Return the alert about a renewal that has failed, or that the gate has stopped."""
    if not renewal.is_refused:
        return renewal_failed(renewal)
    group = renewal.group
    text = (
        f"The renewal of {group} has stopped: {sentence(renewal.reason)}Regrow does not terminate "
        f"such a machine, so it stays outdated.\n{renewal.details}\n"
        f"After that, run: {command_line('regrow', 'renew', group)}"
    )
    about = AlertAttributes(AlertKind.REFUSED, group=group)
    subject = f"Renewal of {group} keeps outdated machines"
    return AlertMessage(f"renewal-refused#{group}", subject, text, DAY, about)


def pods_pinned(permit: Permit, group: str) -> AlertMessage | None:
    """Return the alert about pods that cannot follow a renewal, None if there are none."""
    if not permit.pinned:
        return None
    text = (
        f"A renewal replaces {permit.machine}. These pods ask for its Node by name, so they cannot "
        f"start on another one:\n{named([str(pod) for pod in permit.pinned])}\n"
        "Change their nodeSelector or node affinity."
    )
    about = AlertAttributes(machine=permit.machine, group=group)
    subject = f"Pods are pinned to {permit.machine}, which is replaced"
    return AlertMessage(f"pod-pinned#{permit.machine}", subject, text, DAY, about)


def renewal_failed(renewal: Renewal) -> AlertMessage:
    group = renewal.group
    details = f"{renewal.details}\n" if renewal.details else ""
    text = (
        f"The renewal of {group} has failed: {sentence(renewal.reason)}Regrow replaces no further "
        f"machine of the group for being outdated, and rolls nothing back.\n{details}"
        "Repairs and scale-outs use the same launch template. If it is at fault, correct it now.\n"
        f"To continue, run: {command_line('regrow', 'renew', group)}"
    )
    key = f"renewal-failed#{group}#{renewal.changed_at.isoformat()}"
    about = AlertAttributes(AlertKind.FAILED, group=group)
    return AlertMessage(key, f"Renewal of {group} failed", text, timedelta(days=30), about)


def renewal_keeps_failing(group: str, error: str) -> AlertMessage:
    text = (
        f"Regrow cannot go on with the renewal of {group}: {sentence(error)}Regrow tries again by "
        "itself. If a permission or a launch template is missing, restore it."
    )
    subject = f"Renewal of {group} keeps failing"
    about = AlertAttributes(AlertKind.FAILED, group=group)
    key = f"keeps-failing#renewal#{group}"
    return AlertMessage(key, subject, text, DAY, about, Recurrence(THE_CLUSTER))


def renewal_stalled(renewal: Renewal, *, may_drain_first: bool) -> AlertMessage:
    group = renewal.group
    switch = (
        "If a PDB opens only when its Node is cordoned, as with CloudNativePG or Longhorn, set "
        "REGROW_RENEW_DRAIN_FIRST to yes.\n"
    )
    text = (
        f"The renewal of {group} has replaced no machine since {renewal.waits_since:%F %T} UTC: "
        f"{sentence(renewal.reason)}Regrow keeps waiting, and gives up after a week.\n"
        f"{switch if may_drain_first else ''}"
        f"To end it now, run: {command_line('regrow', 'renew', group, '--stop')}"
    )
    subject = f"Renewal of {group} does not advance"
    about = AlertAttributes(group=group)
    return AlertMessage(
        f"renewal-stuck#{group}", subject, text, DAY, about, Recurrence(THE_CLUSTER)
    )


def upgrade_unfinished(cluster: str) -> AlertMessage:
    text = (
        "`regrow upgrade` has stopped before it updated the launch templates, and its pause has "
        "run out. Regrow heals again, but a new machine may have the wrong version and cannot join "
        "then. Run `regrow upgrade` again with the same file.\n"
        "If you have finished the upgrade in another way, run: regrow resume"
    )
    subject = f"The upgrade of {cluster} is unfinished"
    return AlertMessage("upgrade-unfinished", subject, text, DAY, CRITICAL)
