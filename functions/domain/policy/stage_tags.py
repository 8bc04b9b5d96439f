"""The tags that `regrow install` and `regrow heal` give to an existing group. Pure."""

from __future__ import annotations

from functions.domain.objects.lifecycle_hooks import HOLD_LAUNCHES_TAG
from functions.domain.objects.resources import CLUSTER_TAG, JOINS_TAG, MODE_TAG, ROLE_TAG, Role
from functions.domain.policy.policy import Mode
from functions.domain.policy.repair_policy import REPAIR_IMPAIRED_TAG, REPAIR_SILENT_TAG


def tags_of(cluster: str, role: Role = Role.WORKER) -> dict[str, str]:
    """Return the tags by which Regrow finds a group and its machines.

    They also say that the machines join by the user's own script.
    """
    return {CLUSTER_TAG: cluster, ROLE_TAG: role.value, JOINS_TAG: "by-itself"}


def tags_to_heal(*, repair: bool, hold_launches: bool = False) -> dict[str, str]:
    """Return the tags that let Regrow act on a group.

    With `repair`, Regrow also repairs unhealthy machines. Otherwise it only reports them.
    `functions.domain.policy.repair_policy` reads the values of the repair tags.
    """
    return {
        MODE_TAG: Mode.HEAL.value,
        REPAIR_SILENT_TAG: "reboot=420 replace" if repair else "none",
        REPAIR_IMPAIRED_TAG: "replace" if repair else "none",
        **({HOLD_LAUNCHES_TAG: "yes"} if hold_launches else {}),
    }
