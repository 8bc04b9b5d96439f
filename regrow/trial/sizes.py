"""Chooses the size of a trial's cluster, so that most scenes fit the account's quota of vCPUs."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from regrow.trial.scene import Script

_VCPUS_OF_MACHINE = 2


@dataclass(frozen=True)
class Size:
    control_planes: int
    workers: int

    def __str__(self) -> str:
        counts = ((self.control_planes, "control plane"), (self.workers, "worker"))
        return " and ".join(f"{count} {name}{'s' * (count > 1)}" for count, name in counts)

    def suits(self, script: Script) -> bool:
        return self.control_planes >= script.control_planes and self.workers >= script.workers

    def vcpus(self, scripts: Sequence[Script]) -> int:
        """Return the most vCPUs that run at once. Only running instances count for the quota."""
        extra = max((one.extra_machines for one in scripts), default=0)
        return (self.control_planes + self.workers + extra) * _VCPUS_OF_MACHINE


FULL = Size(3, 3)
_SIZES = (FULL, Size(1, 3), Size(1, 1))


def least_vcpus(script: Script) -> int:
    return min(size.vcpus([script]) for size in _SIZES if size.suits(script))


def choose_size(scripts: Sequence[Script], free_vcpus: int | None) -> tuple[Size, list[Script]]:
    """Return the size that fits most scenes, and these scenes. Of equals, the larger one wins.

    If the quota is unknown or no scene fits, return all scenes. The quota's check then says so.
    """
    if free_vcpus is None:
        return FULL, list(scripts)
    fitting = {
        size: [one for one in scripts if size.suits(one) and size.vcpus([one]) <= free_vcpus]
        for size in _SIZES
    }
    best = max(_SIZES, key=lambda size: len(fitting[size]))
    return (best, fitting[best]) if fitting[best] else (FULL, list(scripts))
