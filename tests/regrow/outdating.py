"""Make the machines of a group in the model outdated."""

from dataclasses import replace

from functions.domain.disruption.outdated import Launch, Launches
from functions.domain.objects.resources import TemplateVersion
from tests.model.builders import ONE
from tests.model.world import World

V1, V2 = (TemplateVersion("lt-1", "machines", number) for number in "12")


def outdate(world: World, name: str) -> None:
    members = tuple(replace(one, template=V1) for one in world.groups[name].members)
    world.groups[name] = replace(world.groups[name], members=members)
    world.launches[name] = Launches((Launch(V2, world.instances[ONE].image),))
