"""Alert if machines run an image that lacks months of security fixes."""

from __future__ import annotations

from datetime import datetime

from functions.domain.alerts.image_age import ImageInUse, images_in_use, old_images_alert, running
from functions.reconcile.cluster_snapshot import ClusterSnapshot
from functions.reconcile.notify import notify
from functions.reconcile.ports import Ports
from functions.settings import Settings

_CHECKED_AT_MINUTE = 17


def read_images(cluster: ClusterSnapshot, ports: Ports) -> list[ImageInUse]:
    instances = running(cluster.instances.values())
    images = sorted({one.image for one in instances})
    return images_in_use(instances, ports.ec2.image_dates(images)) if images else []


def check_images(
    cluster: ClusterSnapshot, ports: Ports, settings: Settings, *, now: datetime
) -> None:
    if now.minute != _CHECKED_AT_MINUTE:
        return
    images, is_created = read_images(cluster, ports), not settings.api_server
    if message := old_images_alert(images, settings.cluster, is_created=is_created, now=now):
        notify(ports, message, now=now)
