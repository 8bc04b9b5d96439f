"""Find the permissions in the cluster that the functions lack."""

from __future__ import annotations

from functions.admin.answers.overview import MissingPermission
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.objects.printable import command_line
from functions.reconcile.cluster_snapshot import ClusterSnapshot
from functions.reconcile.ports import Kubernetes
from functions.settings import Settings

_VOLUMES: MissingPermission = {
    "permission": "list persistentvolumes",
    "role": "regrow:observe",
    "effect": (
        "It cannot see local volumes, so it replaces no running worker, and takes snapshots of "
        "each worker that leaves."
    ),
    "command": "",
}
_EVENTS: MissingPermission = {
    "permission": "list events",
    "role": "regrow:observe",
    "effect": "The check for Ready Nodes that start no pods is off.",
    "command": "",
}


def missing_permissions(
    cluster: ClusterSnapshot, kubernetes: Kubernetes, settings: Settings
) -> list[MissingPermission] | None:
    """Return each of these permissions that the functions lack, or None if that is not known."""
    if cluster.kubernetes_error:
        return None
    answers = list(map(read_or_unknown, (kubernetes.may_list_volumes, kubernetes.may_list_events)))
    if any(isinstance(answer, Unknown) for answer in answers):
        return None
    verb = "install" if settings.api_server else "deploy"
    command = command_line("regrow", verb, "--cluster", settings.cluster)
    asked = zip((_VOLUMES, _EVENTS), answers, strict=True)
    return [
        {**permission, "command": command} for permission, is_allowed in asked if not is_allowed
    ]
