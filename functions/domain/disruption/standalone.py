"""Decide how Regrow repairs a worker without a group. It never terminates one. Pure."""

from __future__ import annotations

from dataclasses import replace

from functions.domain.alerts.alert_texts import set_instance_tags
from functions.domain.machine.facts import Facts
from functions.domain.objects.resources import MODE_TAG, Group, Instance, Node, Role
from functions.domain.policy.policy import Policy
from functions.domain.policy.repair_policy import RepairAction, RepairPolicy, repair_policy_of

REBOOT_TAG = "regrow:reboot"
"""With `yes` on its instance, a worker without a group gets the restart and the reboot."""


def rebootable(facts: Facts, policy: Policy) -> Group | None:
    """Return a group of this worker alone if it may be rebooted, for the rules that need a group.

    The instance's own tag `regrow:mode` then counts like that of a group.
    """
    instance = facts.instance
    if not isinstance(instance, Instance) or not _is_worker(facts):
        return None
    if instance.tags.get(REBOOT_TAG, "").strip().lower() != "yes":
        return None
    alone = Group(instance.id, facts.cluster, Role.WORKER, 1, (), (), tags=instance.tags)
    return alone if policy.mode.acts_on(alone) else None


def standalone_repair(facts: Facts, policy: Policy) -> RepairPolicy:
    """Return the repair steps. Like a group's tags, the tag replaces the steps of the settings."""
    repair = repair_policy_of(None, policy.repair)
    if not rebootable(facts, policy):
        return repair
    steps = {step.action: step for step in (*RepairPolicy().silent, *policy.repair.silent)}
    restart, reboot = steps[RepairAction.RESTART], steps[RepairAction.REBOOT]
    return replace(repair, silent=(restart, reboot), impaired=(reboot,))


def standalone_advice(facts: Facts, policy: Policy) -> str:
    """Return what the operator can do about an unhealthy machine without a group."""
    instance = facts.instance
    if not isinstance(instance, Instance) or not _is_worker(facts) or rebootable(facts, policy):
        return "Repair it yourself."
    tags = {REBOOT_TAG: "yes"} | ({MODE_TAG: "heal"} if MODE_TAG in instance.tags else {})
    command = set_instance_tags(instance.id, tags)
    return f"Repair it yourself. To let Regrow reboot it, run: {command}"


def _is_worker(facts: Facts) -> bool:
    instance, node = facts.instance, facts.node
    is_tagged = isinstance(instance, Instance) and instance.role is Role.WORKER
    is_labelled = isinstance(node, Node) and node.control_plane
    return facts.is_user_provisioned and is_tagged and not is_labelled
