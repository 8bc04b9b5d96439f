"""Grant and remove the optional ClusterRole. A refusal by the cluster stops no command.

RBAC lets nobody grant a permission that they lack. It may also limit a pipeline to the names of the
objects that it knows, and an admission policy may refuse new ones.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import partial

from kubernetes.client import ApiException

from regrow.advice import follow_up
from regrow.basics.changes import Action, Change
from regrow.basics.progress import Say
from regrow.deploy.cluster_roles import OPTIONAL_ROLE, without_optional_role
from regrow.existing.cluster import ConnectedCluster
from regrow.existing.cluster_objects import object_changes, object_deletions, optional_objects

_REFUSALS = (400, 403, 422)
"""RBAC answers with 403. By default, admission webhooks answer with 400, and policies with 422."""


def optional_role_changes(cluster: ConnectedCluster) -> list[Change]:
    """Return what grants the role, as far as the user may."""
    remedy = f"To add it, let a cluster administrator run `{follow_up('regrow', 'install')}`."
    objects = optional_objects(on_eks=bool(cluster.api.eks))
    warning = partial(without_optional_role, remedy=remedy)
    return _until_refused(object_changes(cluster, objects), warning)


def optional_role_deletions(cluster: ConnectedCluster) -> list[Change]:
    """Return what deletes the role and its bindings, as far as the user may."""
    objects = optional_objects(on_eks=bool(cluster.api.eks))
    listed = " ".join(f"{one['kind'].lower()}/{one['metadata']['name']}" for one in objects)

    def warning(_: str) -> str:
        return (
            f"Warning: you may not delete the optional ClusterRole {OPTIONAL_ROLE}. Let a cluster "
            f"administrator run: kubectl delete --ignore-not-found {listed}"
        )

    return _until_refused(object_deletions(cluster, objects), warning)


def _until_refused(changes: Iterator[Change], warning: Callable[[str], str]) -> list[Change]:
    """Return the changes so that the first refusal prints the warning, and skips the others."""
    refusals: list[str] = []

    def make(change: Change, say: Say) -> None:
        if refusals:
            say("skipped")
            return
        try:
            change.make(say)
        except ApiException as error:
            refusals.append(_refusal(error))
            say(warning(refusals[0]))

    try:
        return [replace(change, make=partial(make, change)) for change in changes]
    except ApiException as error:
        unread = warning(_refusal(error))
        return [Change(Action.CHECK, f"ClusterRole {OPTIONAL_ROLE}", lambda say: say(unread))]


def _refusal(error: ApiException) -> str:
    """Return the API server's reason. Raise the error again unless it is a refusal."""
    if error.status not in _REFUSALS:
        raise error
    with suppress(ValueError, TypeError, KeyError):
        return str(json.loads(error.body)["message"])
    return str(error.reason)
