"""A cluster's backups, which outlive it: the snapshots, the saved authorities and their KMS key."""

from __future__ import annotations

from typing import Any

from regrow.aws import names
from regrow.aws.stack import describe, outputs, parameters_of

PROTECT = "ProtectBackups"
"""The parameter of the snapshots' stack that adds the key, and limits who reads a snapshot."""


def key_alias(cluster: str) -> str:
    return f"alias/{names.resource(cluster, 'backups')}"


def authorities_path(cluster: str) -> str:
    return names.parameter(cluster, "authorities/")


def is_protected(snapshots_stack: dict[str, Any] | None) -> bool:
    return parameters_of(snapshots_stack or {}).get(PROTECT) == "yes"


def what_protection_adds(cluster: str) -> tuple[str, ...]:
    """Return the lines for the plan of `regrow create`."""
    return (
        f"new KMS key {key_alias(cluster)} for the saved CAs, about $1 a month",
        "only the machine or person in a snapshot's tags can read it: see `regrow runbook etcd`",
        "the key, the saved CAs and the snapshots stay when the cluster is destroyed",
    )


def what_stays(cluster: str, formation: Any) -> list[str]:
    """Say which backups stay after the cluster's removal, and how to remove them."""
    stack = describe(formation, names.stack(cluster, "snapshots"))
    if stack is None:
        return []
    expiry = "Each snapshot expires 30 days after it was taken, also the last one"
    if prefix := outputs(stack).get("LastingPrefix"):
        expiry = f"The snapshots below {prefix} never expire, and the others do within 30 days"
    lines = [
        f"{outputs(stack).get('SnapshotBucket')}, which may be the last copy of the cluster's "
        f"data, with all Secrets. {expiry}. To remove the bucket, delete all versions of its "
        f"objects, and then stack {stack['StackName']}. `regrow runbook etcd` has the commands"
    ]
    if is_protected(stack):
        lines += [
            f"the KMS key {key_alias(cluster)}, for about $1 a month. AWS deletes it 30 days "
            "after that stack",
            f"the saved CAs, which only that key decrypts. To remove them, delete the "
            f"parameters below {authorities_path(cluster)}",
        ]
    return lines
