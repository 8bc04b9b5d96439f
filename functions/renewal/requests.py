"""The ways into the renewal pass, for the operator's commands."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime

from functions.domain.objects.lifecycle_hooks import LifecycleHook
from functions.domain.objects.printable import command_line, printable
from functions.domain.objects.resources import Group, Transition
from functions.domain.policy.policy import Policy
from functions.domain.policy.renewal import Renewal, RenewalRequest, answer
from functions.domain.policy.renewal_tags import read_renewal_tags
from functions.reconcile.ports import Ports, Table
from functions.reconcile.waking import wake


def request_renewal(
    groups: Iterable[str], ports: Ports, *, stop: bool = False, now: datetime
) -> None:
    """Ask to renew these groups, or to stop. A request that changes nothing is no error.

    Name control planes first, because a pass may come between two requests.
    """
    for group in groups:
        ports.store.save_renewal_request(RenewalRequest(group, now, stop))
    wake("the operator asks for it", now.isoformat(), ports)


def current_renewals(store: Table, *, now: datetime) -> tuple[Renewal, ...]:
    """Return the latest renewal of each group, as if all requests were answered already."""
    return with_requests(store.renewals(), store.renewal_requests(), now)


def with_requests(
    stored: Iterable[Renewal], requests: Iterable[RenewalRequest], now: datetime
) -> tuple[Renewal, ...]:
    renewals = {renewal.group: renewal for renewal in stored}
    for request in requests:
        if answered := answer(renewals.get(request.group), request, now):
            renewals[request.group] = answered
    return tuple(renewals.values())


def setup_problem(
    group: Group, groups: Iterable[Group], hooks: Iterable[LifecycleHook], policy: Policy
) -> str | None:
    """Return why Regrow cannot renew the group until the operator changes it, or None."""
    name = printable(group.name)
    heal = command_line("regrow", "heal", group.name, "--hold-launches")
    if not policy.acts_on(group):
        return f"Regrow only observes {name}. Run first: {heal}"
    if not policy.heals(group, groups):
        return "Regrow only observes another group of control planes, and they share one etcd"
    if group.role is None:
        return f"{name} has no valid tag regrow:role"
    if errors := read_renewal_tags(group.tags).errors:
        return f"{name} has an invalid tag {errors[0]}"
    missing = set(Transition) - {hook.transition for hook in hooks}
    if Transition.TERMINATING in missing:
        return f"{name} lacks Regrow's terminate hook, so nothing would drain its machines"
    if missing:
        advice = f". Run first: {heal}" if group.may_join_by_kubeadm_token else ""
        return f"{name} lacks Regrow's launch hook, so nothing would wait for a new Node{advice}"
    return None
