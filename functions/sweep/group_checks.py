"""Read the parts of a group's set-up that cost a call each. `group_setup.py` judges them."""

from __future__ import annotations

from functions.domain.alerts import Finding
from functions.domain.facts import Unknown, read_or_unknown
from functions.domain.resources import Group
from functions.reconcile.ports import Ports
from functions.settings import Settings
from functions.sweep.group_setup import (
    hook_finding,
    load_balancer_finding,
    tagged_load_balancers,
)


def check_group(group: Group, ports: Ports, settings: Settings) -> list[Finding | Unknown]:
    """Return what is wrong with a healed group's hooks and load balancers, and what is unknown."""

    def check_hooks() -> Finding | None:
        return hook_finding(group, ports.autoscaling.own_hooks(group.name), settings)

    def check_load_balancers() -> Finding | None:
        names = tagged_load_balancers(group, settings)
        tags = {name: ports.load_balancing.tags(name) for name in names}
        return load_balancer_finding(group, tags, settings)

    results = (read_or_unknown(check_hooks), read_or_unknown(check_load_balancers))
    return [result for result in results if result is not None]
