"""The rights and the mode that belong to each stage: observe, heal, decide who joins.

Rights are given before the functions need them, and taken away last.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from functions.domain.policy.policy import Mode
from functions.settings import Settings
from regrow.basics.advice import follow_up
from regrow.basics.changes import Action, Change
from regrow.basics.version import is_older, other_version, own_version
from regrow.deploy.configuring import settings_changes
from regrow.deploy.previous import Origin
from regrow.deploy.settings import API_CA, API_SERVER, EKS_CLUSTER, JOIN_SERVER, MARK_PODS, MODE
from regrow.existing.cluster import ConnectedCluster, ExistingCluster
from regrow.existing.cluster_objects import (
    object_changes,
    object_deletions,
    objects_of,
    objects_to_heal,
    objects_to_mark,
)
from regrow.existing.eks import entry_changes
from regrow.existing.tokens import token_changes


def mode_changes(
    cluster: ConnectedCluster, mode: Mode, *, mark_pods: bool = False
) -> Iterator[Change]:
    """Yield what brings the installed functions into this mode. Their code stays as it is."""
    if mode is Mode.OBSERVE:
        if cluster.previous.origin is not Origin.FILES:
            yield from settings_changes(cluster.previous, {MODE: mode.value})
        yield from access_changes(cluster, heals=False)
        yield from rights_to_take(cluster)
        return
    # Access entries come first, because they need the longest to take effect.
    yield from access_changes(cluster, heals=True)
    yield from rights_to_give(
        cluster, heals=True, joins=cluster.admits_machines, marks=mark_pods or None
    )
    marking = {MARK_PODS: "yes"} if mark_pods else {}
    yield from settings_changes(cluster.previous, {MODE: mode.value} | marking)


def rights_to_give(
    cluster: ConnectedCluster,
    *,
    heals: bool,
    joins: bool,
    marks: bool | None = None,
    replaces_code: bool = False,
) -> Iterator[Change]:
    """Yield the changes of objects and tokens.

    If the functions are newer than this command, their objects stay, because they may need more.
    """
    keeps = not replaces_code and is_older(own_version(), than=cluster.previous.version)
    if marks is None:
        marks = Settings.of_choices(cluster.previous.settings)[0].policy.marks_pods
    objects = objects_of(cluster, heals=heals, joins=joins, marks=marks)
    for change in object_changes(cluster, objects):
        if change.action is Action.CREATE or not keeps:
            yield change
    yield from token_changes(cluster, joins=joins)


def rights_to_take(cluster: ConnectedCluster) -> Iterator[Change]:
    """Yield what removes the rights to change Nodes and pods."""
    on_eks = bool(cluster.api.eks)
    objects = [*objects_to_heal(on_eks=on_eks), *objects_to_mark(on_eks=on_eks)]
    return object_deletions(cluster, objects)


def access_changes(cluster: ConnectedCluster, *, heals: bool) -> Iterator[Change]:
    if eks := cluster.api.eks:
        yield from entry_changes(cluster.name, eks.name, cluster.account.session, heals=heals)


def version_notes(cluster: ConnectedCluster) -> list[str]:
    """Return a note for commands that leave the code alone, if it has another version."""
    versions = other_version(cluster.previous.version)
    if not versions:
        return []
    return [f"{versions} The code stays. `{follow_up('regrow', 'install')}` replaces it."]


def settings_of(cluster: ExistingCluster, deployed: Collection[str] = ()) -> dict[str, str]:
    """Return the settings by which functions and kubelets reach the cluster's API server.

    The kubelets' address is needed only if it differs, or if the `deployed` settings have one.
    """
    settings = {API_SERVER: cluster.api.url, API_CA: cluster.api.ca_data}
    published = cluster.api.published_url
    is_needed = published != cluster.api.url or JOIN_SERVER in deployed
    if is_needed and published.startswith("https://"):
        settings[JOIN_SERVER] = published
    if cluster.api.eks:
        settings[EKS_CLUSTER] = cluster.api.eks.name
    return settings
