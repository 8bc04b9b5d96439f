"""What the machines run, for `regrow status`: their images, and the version of Kubernetes."""

from __future__ import annotations

from datetime import datetime

from functions.admin.answers.overview import ImageReport, OfInstallation
from functions.admin.shown import to_json_data
from functions.domain.alerts.image_age import how_to_patch
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.reconcile.cluster_snapshot import ClusterSnapshot
from functions.reconcile.ports import Ports
from functions.settings import Settings
from functions.sweep.image_check import read_images


def versions_report(
    cluster: ClusterSnapshot, ports: Ports, settings: Settings, *, now: datetime
) -> OfInstallation:
    images = read_or_unknown(lambda: read_images(cluster, ports))
    # A silent API server would cost its timeout once more.
    version = None if cluster.kubernetes_unreadable else read_or_unknown(ports.kubernetes.version)
    advice = how_to_patch(is_created=not settings.api_server)
    listed: list[ImageReport] | None = None
    if not isinstance(images, Unknown):
        listed = [
            {
                "image": one.image,
                "machines": one.machines,
                "created_at": to_json_data(one.created_at),
                "age_days": max(0, one.least_age(now).days),
                "advice": advice if one.is_old(now) else None,
            }
            for one in images
        ]
    return {"images": listed, "kubernetes": None if isinstance(version, Unknown) else version}
