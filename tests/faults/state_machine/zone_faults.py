"""Zones that fail, flap and return, and the zonal shifts of others."""

from __future__ import annotations

from contextlib import suppress
from datetime import timedelta

from functions.domain.disruption.zones import ShiftKind
from functions.errors import RetryableError
from tests.faults.helpers.simulations import ZONES
from tests.faults.helpers.zones import end_shifts_of_others, shift_of_another
from tests.faults.state_machine.cluster import Cluster

_OF_OTHERS = (ShiftKind.OPERATOR, ShiftKind.AUTOSHIFT, ShiftKind.PRACTICE_RUN)


def _spares_quorum(cluster: Cluster, zone: str) -> bool:
    world, voters = cluster.world, cluster.voters()
    going = {*world.interrupted, *world.scheduled, *world.silent, *world.impaired}
    staying = [one for one in voters.keys() - going if world.instances[one].zone != zone]
    return sum(map(cluster.in_service, staying)) > len(voters) // 2


def zone_goes_dark(cluster: Cluster) -> None:
    allowed = (one for one in ZONES if not cluster.spares_quorum or _spares_quorum(cluster, one))
    cluster.outage.zones.add(cluster.pick(allowed))
    cluster.tell("a zone goes dark")
    cluster.watch_leases(timedelta(seconds=cluster.luck.choice([25, 50, 130, 130])))


def zones_return(cluster: Cluster) -> None:
    cluster.pick(sorted(cluster.outage.zones))
    cluster.outage.end()


def shift(cluster: Cluster) -> None:
    world = cluster.world
    # AWS refuses a second manual shift of one group.
    with suppress(RetryableError):
        shift_of_another(
            world, cluster.pick(world.groups), cluster.pick(ZONES), cluster.pick(_OF_OTHERS)
        )


def end_shifts(cluster: Cluster) -> None:
    end_shifts_of_others(cluster.world)


def refuse_shifts(cluster: Cluster) -> None:
    cluster.world.zones.refuses_shifts = cluster.flip("from now on")


def end_troubles(cluster: Cluster) -> None:
    cluster.outage.end()
    end_shifts(cluster)
    cluster.world.zones.refuses_shifts = False


STEPS = (*[zone_goes_dark] * 3, *[zones_return] * 3, shift, end_shifts, refuse_shifts)
