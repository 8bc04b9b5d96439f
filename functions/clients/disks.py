"""EC2: the disks of an instance, and the EBS snapshots that Regrow takes of them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from botocore.exceptions import ClientError

from functions.clients.aws import error_code, read_pages, translate_errors
from functions.domain.disruption.saved_volumes import Disk, DiskSnapshot
from functions.domain.objects.resources import Instance, InstanceId

# EC2 API reference, InstanceSpecification.
_MOST_EXCLUDED = 40
_LONGEST_TAG = 255


class DiskClient:
    """A part of `Ec2Client`."""

    _client: Any

    def disks(self, instance: InstanceId) -> tuple[Disk, ...]:
        filters = [{"Name": "attachment.instance-id", "Values": [instance]}]
        volumes = read_pages(self._client, "EC2", "describe_volumes", "Volumes", Filters=filters)
        return tuple(
            Disk(volume["VolumeId"], one["Device"], one.get("DeleteOnTermination", True))
            for volume in volumes
            for one in volume["Attachments"]
            if one["InstanceId"] == instance
        )

    def has_instance_store(self, instance_type: str) -> bool:
        with translate_errors("EC2", "DescribeInstanceTypes"):
            answer = self._client.describe_instance_types(InstanceTypes=[instance_type])
        return any(one.get("InstanceStorageSupported") for one in answer["InstanceTypes"])

    def start_snapshots(
        self, instance: Instance, without: Sequence[Disk], tags: Mapping[str, str]
    ) -> tuple[str, ...]:
        """Start all snapshots with one call, because LVM may spread a volume over the disks."""
        data = [disk.id for disk in without if disk.device != instance.root_device]
        specification = {"InstanceId": instance.id, "ExcludeBootVolume": len(data) < len(without)}
        if data:
            specification["ExcludeDataVolumeIds"] = data[:_MOST_EXCLUDED]
        tag_list = [{"Key": key, "Value": text[:_LONGEST_TAG]} for key, text in tags.items()]
        with translate_errors("EC2", "CreateSnapshots"):
            answer = self._client.create_snapshots(
                InstanceSpecification=specification,
                Description=f"Regrow: {instance.id} is terminated with local volumes",
                TagSpecifications=[{"ResourceType": "snapshot", "Tags": tag_list}],
            )
        return tuple(one["SnapshotId"] for one in answer["Snapshots"])

    def disk_snapshots(self, tags: Mapping[str, str]) -> tuple[DiskSnapshot, ...]:
        filters = [{"Name": f"tag:{key}", "Values": [text]} for key, text in tags.items()]
        found = read_pages(
            self._client,
            "EC2",
            "describe_snapshots",
            "Snapshots",
            OwnerIds=["self"],
            Filters=filters,
        )
        return tuple(
            DiskSnapshot(
                one["SnapshotId"], one["VolumeId"], one["StartTime"], one["State"] == "error"
            )
            for one in found
        )

    def delete_snapshot(self, snapshot: str) -> None:
        with translate_errors("EC2", "DeleteSnapshot"):
            try:
                self._client.delete_snapshot(SnapshotId=snapshot)
            except ClientError as error:
                if error_code(error) != "InvalidSnapshot.NotFound":
                    raise
