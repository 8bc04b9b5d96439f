"""Find the groups that Regrow should manage, but that lack its tags. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from datetime import timedelta

from functions.domain.alerts import alert_texts
from functions.domain.alerts.messages import MUST_LAST, Finding
from functions.domain.objects.resources import (
    MANAGED_NODE_GROUP_TAG,
    MODE_TAG,
    ROLE_TAG,
    Instance,
    InstanceState,
    Node,
    Role,
)
from functions.domain.policy.group_owners import own_tags
from functions.domain.policy.known_groups import KnownGroup, KnownGroups
from functions.domain.policy.policy import Mode
from functions.domain.policy.stage_tags import tags_of, tags_to_heal
from functions.reconcile.cluster_snapshot import ClusterSnapshot
from functions.settings import Settings
from functions.stored_names import current_tags

# `regrow install` tags the groups only after it has deployed the functions.
_INSTALLS_WITHIN = timedelta(minutes=10)


def lost_group_findings(
    cluster: ClusterSnapshot, known: KnownGroups, settings: Settings
) -> Iterator[Finding]:
    """Yield each group without the cluster's tag that has running machines of the cluster.

    Terraform and other tools remove tags that they do not know, but only from the group. So its
    machines still have the tag, or else `known` has the group. If nothing has the tag any more,
    each group of workers counts.
    """
    managed = {group.name for group in cluster.groups}
    running = [one for one in cluster.instances.values() if one.state is InstanceState.RUNNING]
    manages_nothing = bool(settings.api_server) and not (managed or running)
    running += [
        one
        for one, node in cluster.untagged
        if one.group in known or (manages_nothing and _could_be_managed(one, node))
    ]
    lost: defaultdict[str, list[Instance]] = defaultdict(list)
    for instance in sorted(running, key=lambda one: one.id):
        if instance.group and instance.group not in managed:
            lost[instance.group].append(instance)
    for name, instances in sorted(lost.items()):
        first = max(instances, key=lambda one: one.cluster is not None)
        machines = tuple(one.id for one in instances)
        was_managed = name in known or first.cluster is not None
        message = alert_texts.tags_lost(
            settings.cluster,
            name,
            machines,
            _wanted_tags(first, known.get(name), settings),
            set_by_install=bool(settings.api_server),
            if_on_purpose=_release_advice(first, was_managed=was_managed),
        )
        yield Finding(message, machines, MUST_LAST if was_managed else _INSTALLS_WITHIN)


def released_groups(
    known: KnownGroups, cluster: ClusterSnapshot, recorded: Iterable[Instance], settings: Settings
) -> set[str | None]:
    """Return the groups whose missing tag is intended, and so needs no alert.

    `recorded` are machines that Regrow has managed. Tools do not touch instances, so only a person
    removes their tags, or gives an untagged one the mode `observe`.
    """
    released = {one.group for one in recorded if one.runs_without_tag}
    released |= {
        one.group for one, _ in cluster.untagged if one.tags.get(MODE_TAG) == Mode.OBSERVE.value
    }
    if not settings.policy.is_protected:
        role = Role.CONTROL_PLANE.value
        released |= {name for name, one in known.items() if one.tags.get(ROLE_TAG) == role}
    return released


def _release_advice(instance: Instance, *, was_managed: bool) -> str:
    if instance.cluster:
        return "remove it from the instances too"
    if was_managed:
        return f"give one of the instances the tag {MODE_TAG}={Mode.OBSERVE.value}"
    return "uninstall Regrow, because it manages nothing now"


def _could_be_managed(instance: Instance, node: Node) -> bool:
    return not node.is_server and MANAGED_NODE_GROUP_TAG not in instance.tags


def _wanted_tags(
    instance: Instance, known: KnownGroup | None, settings: Settings
) -> dict[str, str]:
    """Return the tags that the instance's group should have, with those that show its owner."""
    tags = current_tags(instance.tags)
    if known:
        others = tags.keys() - own_tags(tags).keys()
        return {key: tags[key] for key in others} | dict(known.tags)
    if not settings.api_server:
        return tags
    # Without its repair tags, a healed group would reboot and replace machines.
    is_healed = tags.get(MODE_TAG) == Mode.HEAL.value
    return tags_of(settings.cluster) | (tags_to_heal(repair=False) if is_healed else {}) | tags
