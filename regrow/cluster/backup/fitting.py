"""Decides whether a backup fits the account and the cluster file, and says what is lost. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime

from functions.domain.objects.durations import duration_text
from functions.domain.objects.printable import excerpt, names
from regrow.cluster.backup.choosing import Backup
from regrow.cluster.images.versions import Version

OTHER_ROLES = "IAM roles that are not in pod_roles must trust the new issuer"


@dataclass(frozen=True)
class Volume:
    """An EBS volume of the cluster. `foreign_holders` are instances of others that have it."""

    id: str
    zone: str
    foreign_holders: tuple[str, ...] = ()


@dataclass(frozen=True)
class Site:
    """What the cluster file asks for, and what the account has.

    - `old_image`: the control planes' image, if its programs would ignore the snapshot
    - `endpoint`: the API's address, if the file fixes it
    - `zones`: those in which workers can run
    - `machines`: instances of an earlier cluster with this name that are not terminated
    - `key_states`: the state of each KMS key that encrypts the snapshot's saved CAs
    """

    kubernetes: Version
    pod_subnet: str
    old_image: str
    endpoint: str
    has_new_issuer: bool
    zones: frozenset[str]
    machines: tuple[str, ...]
    volumes: tuple[Volume, ...]
    key_states: Mapping[str, str]


def obstacles(backup: Backup, site: Site) -> list[str]:
    """Return each reason not to restore the backup, with its remedy."""
    found = []
    if site.machines:
        found.append(
            f"a cluster of this name still has {names(site.machines)}. Two clusters would trust "
            "the same CAs and use the same volumes, so wait until EC2 reports each as terminated"
        )
    found += [
        f"the volume {volume.id} is attached to {names(volume.foreign_holders)}. Detach it first"
        for volume in site.volumes
        if volume.foreign_holders
    ]
    found += [
        f"the KMS key {excerpt(key, 200)} of the saved CAs cannot be used ({state}). To get it "
        "back, see `regrow runbook etcd`"
        for key, state in site.key_states.items()
        if state != "Enabled"
    ]
    if Version.parse(backup.kubernetes, "the snapshot").minor != site.kubernetes.minor:
        found.append(
            f"the snapshot has Kubernetes {backup.kubernetes}, but the file has {site.kubernetes}. "
            "Name the snapshot's version, and run `regrow upgrade` afterwards"
        )
    if backup.pod_subnet != site.pod_subnet:
        found.append(
            f"pod_network.cidr is {excerpt(backup.pod_subnet) or 'not set'} in the snapshot, but "
            f"{site.pod_subnet or 'not set'} in the file. Use the snapshot's"
        )
    if site.old_image:
        found.append(
            f"image {site.old_image} is too old for --from-backup. Write kubernetes in place of "
            "image, or make an image with `regrow image`"
        )
    return found


def consequences(backup: Backup, site: Site, now: datetime) -> list[str]:
    """Return the lines of the plan: the snapshot, and what does not come back."""
    age = duration_text(now - backup.snapshot.at)
    lines = [
        f"restores {backup}",
        f"it is {age} old, and has Kubernetes {excerpt(backup.kubernetes)}",
        "lost: all later writes, pods without a controller, and data on the old machines' disks",
        "Services and Ingresses that the snapshot has get load balancers with new addresses",
        "all pods start again, with new tokens",
    ]
    if not site.endpoint or site.endpoint != backup.endpoint:
        lines.append("the API gets a new address, so run `regrow connect` again")
    if site.has_new_issuer:
        lines.append(OTHER_ROLES)
    lines += [
        f"Warning: no worker group covers {volume.zone}, so no pod can use the volume {volume.id}"
        for volume in site.volumes
        if volume.zone not in site.zones
    ]
    for time, is_of_another_cluster in backup.others.items():
        what = "an older, lasting snapshot exists"
        if is_of_another_cluster:
            what = "Warning: an earlier cluster of this name, with other CAs, has left a snapshot"
        lines.append(f"{what}. For that one, add --at '{datetime.fromisoformat(time):%F %T}'")
    return lines
