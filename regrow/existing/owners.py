"""What the commands say about groups that kOps or Cluster API own."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from functions.domain.objects.lifecycle_hooks import (
    HOLD_LAUNCHES_TAG,
    HOOKS_OF_HEAL,
    LAUNCH_HOOK,
    TERMINATE_HOOK,
)
from functions.domain.objects.resources import MODE_TAG, Group
from functions.domain.policy.group_owners import (
    Owner,
    cloud_labels,
    lifecycle_hooks,
    own_tags,
    owner_of,
)
from functions.domain.policy.policy import Mode

_LIMITS = {
    Owner.KOPS: (
        "`protect` and `secure-joins` do not work there. Each update of the cluster resumes the "
        "processes that Regrow has suspended, and ends a pause that is set by a tag."
    ),
    Owner.CLUSTER_API: (
        "`secure-joins` does not work there. It resumes suspended processes and resets the desired "
        "capacity, so Regrow cannot stop failing launches, and `heal --zones` is not reliable."
    ),
}


def limits(group: Group) -> str:
    """Return the owner of the group with the features that it breaks, or an empty string."""
    owner = owner_of(group.tags)
    return f"{owner.value} owns {group.name}. {_LIMITS[owner]}" if owner else ""


def tag_notes(group: Group, changed: Mapping[str, str | None]) -> list[str]:
    """Return what keeps kOps from undoing a change of the group's tags. None removes a tag."""
    tags = {key: value for key, value in {**group.tags, **changed}.items() if value is not None}
    return [cloud_labels(tags)] if owner_of(tags) is Owner.KOPS else []


def stage_notes(group: Group, changed: Mapping[str, str | None]) -> list[str]:
    """Return what keeps the group's owner from undoing a change of its tags and hooks."""
    if owner_of(group.tags) is not Owner.CLUSTER_API:
        return tag_notes(group, changed)
    tags = {**group.tags, **changed}
    names = [TERMINATE_HOOK, *([LAUNCH_HOOK] if tags.get(HOLD_LAUNCHES_TAG) else ())]
    is_healed = tags.get(MODE_TAG) == Mode.HEAL.value
    return [lifecycle_hooks(group.name, [HOOKS_OF_HEAL[name] for name in names if is_healed])]


def removal_notes(groups: Iterable[Group]) -> Iterator[str]:
    """Yield what keeps the owners from restoring Regrow's tags and hooks."""
    for group in groups:
        yield from stage_notes(group, dict.fromkeys(own_tags(group.tags)))


def other_way_to_join(group: Group, kubernetes: str) -> str | None:
    """Return the tool that lets the group's machines join in a way that Regrow cannot take over."""
    if owner := owner_of(group.tags):
        return owner.value
    return next((name for name in ("k3s", "RKE2") if f"+{name.lower()}" in kubernetes), None)
