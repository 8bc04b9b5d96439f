"""The fields of an existing group in a cluster file, and the tags that they stand for."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from functions.catalogue import GROUP_TAGS
from functions.domain.machine.silent_hosts import MOVE_PODS_TAG
from functions.domain.objects.lifecycle_hooks import HOLD_LAUNCHES_TAG
from functions.domain.objects.printable import quoted
from functions.domain.objects.resources import (
    API_LOAD_BALANCER_TAG,
    API_TARGET_GROUP_TAG,
    CLUSTER_TAG,
    JOINS_TAG,
    MODE_TAG,
    PAUSE_TAG,
    ROLE_TAG,
    SURVIVE_ZONES_TAG,
    SUSPENDED_BECAUSE_TAG,
    SUSPENDED_UNTIL_TAG,
    Group,
)
from functions.domain.policy.condition_rules import RULE_TAG, misspelt_conditions, rule_errors
from functions.domain.policy.renewal_tags import read_renewal_tags
from functions.domain.policy.repair_policy import RepairPolicy, repair_policy_of
from functions.domain.policy.stage_tags import tags_to_heal
from functions.sweep.group_setup import local_volumes_errors

_PREFIX = "regrow:"
_NOT_OF_FILES = (
    *(CLUSTER_TAG, ROLE_TAG, JOINS_TAG),
    *(PAUSE_TAG, SUSPENDED_UNTIL_TAG, SUSPENDED_BECAUSE_TAG),
)
"""These say whose group it is, who lets its machines in, and what lasts only for a while."""
_OF_THE_API = (API_LOAD_BALANCER_TAG, API_TARGET_GROUP_TAG)
_SWITCHES = (MOVE_PODS_TAG, HOLD_LAUNCHES_TAG, SURVIVE_ZONES_TAG)
# Auto Scaling guide, "Tag naming and usage restrictions".
_LONGEST_KEY = 128
_LONGEST_VALUE = 256


def _fields(*tags: str) -> dict[str, str]:
    return {tag.removeprefix(_PREFIX).replace("-", "_"): tag for tag in tags}


WORKER_TAGS = _fields(
    *(
        entry.name
        for entry in GROUP_TAGS
        if entry.name not in (*_NOT_OF_FILES, MODE_TAG) and not entry.name.startswith(RULE_TAG)
    )
)
"""Each tag by its field, such as `silent_after`. The rules for conditions have their own table."""
CONTROL_PLANE_TAGS = WORKER_TAGS | _fields(*_OF_THE_API)


class Stage(StrEnum):
    """How far Regrow goes in a group. OFF and PROTECT are for control planes."""

    OFF = "off"
    OBSERVE = "observe"
    PROTECT = "protect"
    HEAL = "heal"
    REPAIR = "repair"

    @property
    def heals(self) -> bool:
        return self in (Stage.HEAL, Stage.REPAIR)


WORKER_STAGES = (Stage.OBSERVE, Stage.HEAL, Stage.REPAIR)
CONTROL_PLANE_STAGES = (Stage.OFF, Stage.PROTECT, Stage.HEAL, Stage.REPAIR)


@dataclass(frozen=True)
class GroupChoice:
    """What a file wants for a group. In `own_tags`, an empty value removes a tag of the stage."""

    stage: Stage
    own_tags: Mapping[str, str] = field(default_factory=dict)

    @property
    def tags(self) -> dict[str, str]:
        """All tags that the group must have, as far as `declared_tags` knows them."""
        tags = dict(self.own_tags)
        if self.stage.heals:
            tags = tags_to_heal(repair=self.stage is Stage.REPAIR) | tags
        else:
            # The tag demands a hook, which nobody would complete.
            tags.pop(HOLD_LAUNCHES_TAG, None)
        return {key: value for key, value in tags.items() if value}


def declared_tags(tags: Mapping[str, str]) -> dict[str, str]:
    """Return those of a group's tags about which a file decides."""
    return {
        key: value
        for key, value in tags.items()
        if key.startswith(_PREFIX) and key not in _NOT_OF_FILES
    }


def tag_errors(key: str, value: str) -> list[str]:
    """Check one tag of a group by itself, as the functions read it."""
    if len(key) > _LONGEST_KEY or len(value) > _LONGEST_VALUE:
        longest = f"{_LONGEST_KEY} characters in its name and {_LONGEST_VALUE} in its value"
        return [f"a tag has at most {longest}"]
    if key in _SWITCHES and value not in ("yes", "no"):
        return [f"{key} is {quoted(value)}; it must be yes or no"]
    if key in _OF_THE_API and not re.fullmatch(r"arn:[a-z-]+:elasticloadbalancing:\S+", value):
        return [f"{key} is {quoted(value)}; it must be an ARN of Elastic Load Balancing"]
    if key.startswith(RULE_TAG) and {"TYPE", "REASON"}.intersection(key.split(":")):
        return [f"write the condition into the name, such as {RULE_TAG}KernelDeadlock"]
    tags = {key: value}
    group = Group(
        name="", cluster="", role=None, desired=0, members=(), target_groups=(), tags=tags
    )
    return [
        *repair_policy_of(group, RepairPolicy()).errors,
        *rule_errors(tags),
        *misspelt_conditions(tags),
        *local_volumes_errors(tags),
        *read_renewal_tags(tags).errors,
    ]
