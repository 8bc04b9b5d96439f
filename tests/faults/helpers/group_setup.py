"""A group that `regrow heal` has set up, and what Regrow says about it."""

from dataclasses import replace
from datetime import timedelta

from functions.admin.commands import handle
from functions.domain.objects.lifecycle_hooks import LAUNCH_HOOK, TERMINATE_HOOK, LifecycleHook
from functions.domain.objects.resources import MODE_TAG, Transition
from functions.domain.policy.policy import Mode
from functions.domain.policy.stage_tags import tags_of, tags_to_heal
from functions.sweep.sweep import run_sweep
from tests.model.builders import CLUSTER, SETTINGS, WORKERS
from tests.model.fakes import desk_of, outside_of
from tests.model.worlds import a_cluster

MINUTE = timedelta(minutes=1)
BY_GROUP = replace(SETTINGS, policy=replace(SETTINGS.policy, mode=Mode.BY_GROUP))
TERMINATES = LifecycleHook(TERMINATE_HOOK, Transition.TERMINATING, 300, abandons=False)
LAUNCHES = LifecycleHook(LAUNCH_HOOK, Transition.LAUNCHING, 600, abandons=True)


def sweep(world, minutes, settings=SETTINGS, each=lambda: None, every=MINUTE):
    for _ in range(minutes):
        each()
        run_sweep(outside_of(world), settings, now=world.now)
        world.now += every


def alerts(world, name):
    return [text for alert, text in world.alerts if alert.split()[0] == name]


def shown(world, settings=SETTINGS):
    overview = handle({"do": "explain"}, desk_of(world), settings, now=world.now)
    return [alert["text"] for alert in overview["alerts"]]


def change_group(world, name=WORKERS, **changes):
    world.groups[name] = replace(world.groups[name], **changes)


def healed(*, repair=False, without=()):
    world = a_cluster(2, volumes=False, control_planes=0)
    tags = tags_of(CLUSTER) | tags_to_heal(repair=repair)
    for id_, instance in world.instances.items():
        world.instances[id_] = replace(instance, tags={**instance.tags, MODE_TAG: "heal"})
    change_group(world, tags={key: value for key, value in tags.items() if key not in without})
    world.hooks[WORKERS] = (TERMINATES,)
    return world
