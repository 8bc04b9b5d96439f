"""The EBS snapshots that Regrow has taken of the local volumes of terminated workers."""

from __future__ import annotations

from typing import Any

from botocore.exceptions import ClientError

from functions.clients.aws import read_tags
from functions.domain.disruption.saved_volumes import CLAIMS_TAG
from functions.domain.objects.printable import command_line, printable
from functions.domain.objects.resources import CLUSTER_TAG
from regrow.aws.lookups import is_denied


def staying_snapshots(cluster: str, ec2: Any) -> list[str]:
    """Return a line for each snapshot. No removal deletes one, because it may be the only copy."""
    filters = [
        {"Name": f"tag:{CLUSTER_TAG}", "Values": [cluster]},
        {"Name": "tag-key", "Values": [CLAIMS_TAG]},
    ]
    pages = ec2.get_paginator("describe_snapshots").paginate(OwnerIds=["self"], Filters=filters)
    try:
        snapshots = list(pages.search("Snapshots[]"))
    except ClientError as refusal:
        if not is_denied(refusal):
            raise
        return [f"any EBS snapshots with the tag {CLUSTER_TAG}={cluster}; not listed: {refusal}"]
    delete = ("aws", "ec2", "delete-snapshot", "--region", ec2.meta.region_name, "--snapshot-id")
    return sorted(
        f"the EBS snapshot {one['SnapshotId']} of {printable(read_tags(one)[CLAIMS_TAG])}, which "
        f"no longer expires. To delete its data: {command_line(*delete, one['SnapshotId'])}"
        for one in snapshots
    )
