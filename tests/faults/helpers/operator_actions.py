"""What an operator does to a cluster in the fake world."""

from dataclasses import replace
from datetime import timedelta

from functions.admin.commands import handle
from functions.domain.disruption.outdated import Launch, Launches
from tests.faults.helpers.renewals import IMAGE, NEW, OLD
from tests.model.fakes import desk_of
from tests.model.worlds import CONTROL_PLANES


def command(cluster, **request):
    world = cluster.world
    world.now += timedelta(seconds=1)
    return handle(request, desk_of(world), cluster.drive.settings, now=world.now)


def change_group(cluster, name=CONTROL_PLANES, tags=None, **changes):
    group = cluster.world.groups[name]
    cluster.world.groups[name] = replace(group, tags={**group.tags, **(tags or {})}, **changes)


def outdate_control_planes(cluster):
    world, settles = cluster.world, cluster.drive.settles

    def give_template(version):
        members = world.groups[CONTROL_PLANES].members
        change_group(
            cluster,
            members=tuple(replace(one, template=one.template or version) for one in members),
        )

    def settle_with_template(world):
        settles(world)
        give_template(NEW)

    give_template(OLD)
    world.launches[CONTROL_PLANES] = Launches((Launch(NEW, IMAGE),))
    cluster.drive.settles = cluster.drive.weather = settle_with_template


def come_back_after(cluster, duration):
    """Skip this time as if all heartbeats were sent, and then let Regrow work for two minutes."""
    world = cluster.world
    world.now += duration
    world.hooks_end = {hook: end + duration for hook, end in world.hooks_end.items()}
    cluster.run(timedelta(minutes=2))


def alerts_in_status(cluster):
    return [alert["alert"] for alert in command(cluster, do="explain")["alerts"]]
