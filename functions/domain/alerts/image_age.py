"""How old the images of the running machines are. Their security fixes are no newer."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta

from functions.domain.alerts.messages import AlertMessage
from functions.domain.objects.resources import Instance, InstanceState

_OLD_AFTER = timedelta(days=90)
_ALERT_EVERY = timedelta(days=30)
_MOST_NAMED = 10


@dataclass(frozen=True)
class ImageInUse:
    """`created_at` is None if EC2 no longer has the image. It is then older than `first_launch`."""

    image: str
    machines: int
    created_at: datetime | None
    first_launch: datetime

    def least_age(self, now: datetime) -> timedelta:
        return now - (self.created_at or self.first_launch)

    def is_old(self, now: datetime) -> bool:
        return self.least_age(now) > _OLD_AFTER


def running(instances: Iterable[Instance]) -> list[Instance]:
    return [one for one in instances if one.state is InstanceState.RUNNING and one.image]


def images_in_use(instances: list[Instance], dates: Mapping[str, datetime]) -> list[ImageInUse]:
    """Return the oldest first."""
    counts = Counter(one.image for one in instances)
    newest_first = sorted(instances, key=lambda one: one.launched_at, reverse=True)
    launches = {one.image: one.launched_at for one in newest_first}
    found = [ImageInUse(one, count, dates.get(one), launches[one]) for one, count in counts.items()]
    return sorted(found, key=lambda one: one.created_at or one.first_launch)


def how_to_patch(*, is_created: bool) -> str:
    if is_created:
        return "To get the security fixes, run: regrow create FILE --new-image && regrow renew"
    return (
        "To get the security fixes, put a newer AMI into the launch templates, then: regrow renew"
    )


def old_images_alert(
    images: Iterable[ImageInUse], cluster: str, *, is_created: bool, now: datetime
) -> AlertMessage | None:
    """It has no `Recurrence`, because `regrow status` would then change its exit code."""
    old = [one for one in images if one.is_old(now)]
    if not old:
        return None
    lines = [
        f"These images (AMIs) of running machines are older than {_OLD_AFTER.days} days:",
        *(
            f"{one.image}: {one.least_age(now).days} days, on {one.machines} of the machines"
            for one in old[:_MOST_NAMED]
        ),
        "Regrow does not replace a machine for this, and reminds you once a month.",
        how_to_patch(is_created=is_created),
    ]
    subject = f"Machines of {cluster} run an old image"
    return AlertMessage("image-old", subject, "\n".join(lines), _ALERT_EVERY)
