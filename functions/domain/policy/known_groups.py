"""Remember the groups of an installed cluster, so that Regrow notices when it loses one. Pure.

A tool may delete Regrow's tags from a group, and then replace all machines that still had them.
Nothing in AWS would show afterwards that Regrow once managed that group.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime

from functions.domain.objects.resources import MODE_TAG, Group
from functions.domain.policy.group_owners import Owner, own_tags, owner_of
from functions.domain.policy.repair_policy import REPAIR_TAGS
from functions.stored_names import current_tags

# A group without machines may be deleted, or only empty. The table keeps this many of them.
_MAX_LOST = 50


@dataclass(frozen=True)
class KnownGroup:
    """Regrow's tags that a group has had. `lost_at` decides which are forgotten first."""

    tags: Mapping[str, str] = field(hash=False)
    lost_at: datetime | None = None


KnownGroups = Mapping[str, KnownGroup]


def updated(
    known: KnownGroups, groups: Iterable[Group], released: Collection[str | None], now: datetime
) -> dict[str, KnownGroup]:
    """Return what to remember now. A person has taken the `released` groups from Regrow."""
    present = {group.name: KnownGroup(_tags(group, known.get(group.name))) for group in groups}
    missing = {
        name: one.lost_at or now
        for name, one in known.items()
        if name not in present and name not in released
    }
    latest = sorted(missing, key=lambda name: (missing[name], name))[-_MAX_LOST:]
    return present | {name: replace(known[name], lost_at=missing[name]) for name in latest}


def _tags(group: Group, before: KnownGroup | None) -> dict[str, str]:
    """Keep the earlier tags of healing if kOps has deleted them. No command would do that."""
    tags = own_tags(current_tags(group.tags))
    if before is None or owner_of(group.tags) is not Owner.KOPS:
        return tags
    if MODE_TAG in before.tags and MODE_TAG not in tags:
        return {**before.tags, **tags}
    return {tag: before.tags[tag] for tag in REPAIR_TAGS if tag in before.tags} | tags
