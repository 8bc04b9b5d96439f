"""kOps, Cluster API and Terraform undo Regrow's tags and hooks. Regrow never calls that healthy."""

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.admin.cluster_health import health_of
from functions.admin.commands import handle
from functions.domain.objects.resources import (
    CLUSTER_TAG,
    GROUP_TAG,
    MANAGED_NODE_GROUP_TAG,
    PAUSE_TAG,
)
from functions.domain.policy.group_owners import own_tags
from functions.domain.policy.known_groups import KnownGroup
from functions.domain.policy.stage_tags import tags_of, tags_to_heal
from functions.errors import RetryableError
from tests.faults.helpers.group_setup import (
    BY_GROUP,
    TERMINATES,
    alerts,
    change_group,
    healed,
    shown,
    sweep,
)
from tests.light.owners import OF_CLUSTER_API, OF_KOPS, printed_spec
from tests.model.builders import CLUSTER, WORKERS, machine
from tests.model.fakes import desk_of
from tests.model.worlds import CONTROL_PLANES, add_group, add_worker

INSTALLED = replace(BY_GROUP, api_server="https://10.0.0.1:6443")
REPAIRED = tags_of(CLUSTER) | tags_to_heal(repair=True)


def owned(by, *, with_second_group=False):
    world = healed(repair=True)
    del world.groups[CONTROL_PLANES]
    change_group(world, tags=world.groups[WORKERS].tags | by)
    for id_, instance in world.instances.items():
        world.instances[id_] = replace(instance, tags=instance.tags | by)
    if with_second_group:
        add_group(world, "others", 1)
        add_worker(world, machine(0x50), group_name="others")
    return world


def set_tags(world, tags):
    change_group(world, tags=tags, cluster=tags.get(CLUSTER_TAG, ""))


def roll(world):
    """Replace the group's machines by new ones, which get the tags that it has now."""
    group = world.groups[WORKERS]
    change_group(world, members=())
    for number, old in enumerate(group.members, start=0x60 + len(world.calls)):
        for part in (world.instances, world.nodes, world.records):
            part.pop(old.id, None)
        add_worker(world, new := machine(number))
        tags = {**group.tags, GROUP_TAG: WORKERS}
        world.instances[new] = replace(world.instances[new], tags=tags, launched_at=world.now)


def status(world):
    return health_of(handle({"do": "explain"}, desk_of(world), INSTALLED, now=world.now)).state


@pytest.mark.parametrize("with_second_group", [False, True])
def test_a_group_of_kops_stays_lost_after_its_rolling_update_until_it_has_the_lines(
    with_second_group,
):
    world = owned(OF_KOPS, with_second_group=with_second_group)
    change_group(world, tags={**world.groups[WORKERS].tags, PAUSE_TAG: "2020-01-01T00:00:00Z"})
    sweep(world, 2, INSTALLED)
    assert status(world) == 0
    set_tags(world, OF_KOPS)
    sweep(world, 3, INSTALLED)
    roll(world)
    sweep(world, 20, INSTALLED)
    (text,) = shown(world, INSTALLED)
    assert (status(world), printed_spec(text)) == (1, {"cloudLabels": REPAIRED})
    assert "kops edit instancegroup nodes" in text
    assert "regrow heal" not in text
    set_tags(world, OF_KOPS | printed_spec(*alerts(world, "tags-lost"))["cloudLabels"])
    roll(world)
    sweep(world, 2, INSTALLED)
    assert status(world) == 0


def test_a_group_that_terraform_has_untagged_stays_lost_after_a_refresh():
    world = owned({}, with_second_group=True)
    sweep(world, 2, INSTALLED)
    set_tags(world, {})
    roll(world)
    sweep(world, 3, INSTALLED)
    (text,) = alerts(world, "tags-lost")
    assert (status(world), "regrow install" in text) == (1, True)


def test_a_person_releases_a_group_by_untagging_its_instances_too():
    world = owned({}, with_second_group=True)
    sweep(world, 2, INSTALLED)
    set_tags(world, {})
    for one in world.groups[WORKERS].members:
        world.instances[one.id] = replace(world.instances[one.id], tags={GROUP_TAG: WORKERS})
    sweep(world, 2, INSTALLED)
    roll(world)
    sweep(world, 3, INSTALLED)
    assert (alerts(world, "tags-lost"), list(world.known_groups)) == ([], ["others"])


@pytest.mark.parametrize(("tags", "count"), [(OF_KOPS, 1), ({MANAGED_NODE_GROUP_TAG: "a"}, 0)])
def test_an_installation_that_manages_nothing_says_so_without_any_memory(tags, count):
    world = owned(tags)
    set_tags(world, tags)
    roll(world)
    sweep(world, 5, INSTALLED)
    assert (alerts(world, "tags-lost"), status(world)) == ([], count)
    sweep(world, 7, INSTALLED)
    specs = [printed_spec(text) for text in alerts(world, "tags-lost")]
    assert specs == [{"cloudLabels": tags_of(CLUSTER)}] * count


def test_a_group_stays_reported_if_kops_knows_only_the_tags_of_install():
    world = owned(OF_KOPS)
    sweep(world, 2, INSTALLED)
    set_tags(world, OF_KOPS | tags_of(CLUSTER))
    roll(world)
    sweep(world, 3, INSTALLED)
    (text,) = shown(world, INSTALLED)
    assert "only observes" in text
    assert printed_spec(text) == {"cloudLabels": REPAIRED}
    set_tags(world, OF_KOPS | tags_of(CLUSTER) | {"regrow:mode": "observe"})
    assert shown(world, INSTALLED) == []


def test_a_failed_read_of_the_known_groups_forgets_none_and_stops_no_sweep():
    def fail(call):
        if call.method == "known_groups":
            raise RetryableError("throttled")

    world = owned(OF_KOPS)
    sweep(world, 2, INSTALLED)
    saves = sum(call.method == "save_known_groups" for call in world.calls)
    set_tags(world, OF_KOPS)
    world.before = fail
    sweep(world, 3, INSTALLED)
    assert (saves, len(alerts(world, "tags-lost"))) == (1, 1)
    assert world.known_groups[WORKERS].tags == own_tags(REPAIRED)


def test_the_alert_about_a_hook_of_cluster_api_has_its_lines_in_place_of_a_command():
    world = owned(OF_CLUSTER_API)
    world.hooks[WORKERS] = ()
    sweep(world, 32, INSTALLED)
    (text,) = alerts(world, "group-setup")
    assert "regrow heal" not in text
    assert printed_spec(text)["lifecycleHooks"] == [
        {
            "name": "regrow-terminate",
            "lifecycleTransition": "autoscaling:EC2_INSTANCE_TERMINATING",
            "heartbeatTimeout": "300s",
            "defaultResult": "CONTINUE",
        }
    ]
    world.hooks[WORKERS] = (TERMINATES,)
    assert shown(world, INSTALLED) == []


def test_a_person_releases_a_replaced_group_as_the_alert_says():
    world = owned({}, with_second_group=True)
    sweep(world, 2, INSTALLED)
    set_tags(world, {})
    roll(world)
    # A long gap in the sweeps does not make the new machines look untagged by a person.
    world.now += timedelta(hours=1)
    sweep(world, 2, INSTALLED)
    (text,) = shown(world, INSTALLED)
    assert "one of the instances the tag regrow:mode=observe" in text
    one = world.instances[world.groups[WORKERS].members[0].id]
    world.instances[one.id] = replace(one, tags=one.tags | {"regrow:mode": "observe"})
    sweep(world, 1, INSTALLED)
    roll(world)
    assert shown(world, INSTALLED) == []


def test_lines_that_come_from_the_instances_enable_no_repair():
    world = owned(OF_KOPS)
    set_tags(world, OF_KOPS)
    (text,) = shown(world, INSTALLED)
    assert printed_spec(text) == {"cloudLabels": tags_of(CLUSTER) | tags_to_heal(repair=False)}


def test_the_lines_bring_back_no_tag_that_the_user_has_deleted():
    world = owned(OF_KOPS | {"regrow:max-age": "7d"})
    sweep(world, 2, INSTALLED)
    changed = REPAIRED | {"regrow:repair-silent": "none"}
    set_tags(world, OF_KOPS | changed)
    sweep(world, 2, INSTALLED)
    set_tags(world, OF_KOPS)
    assert printed_spec(*shown(world, INSTALLED)) == {"cloudLabels": changed}


def test_older_names_are_no_lost_tags_and_come_back_under_the_current_names():
    older = {key.replace(":repair-", ":ladder-"): value for key, value in REPAIRED.items()}
    world = owned(OF_KOPS)
    set_tags(world, OF_KOPS | older)
    sweep(world, 2, INSTALLED)
    assert shown(world, INSTALLED) == []
    set_tags(world, OF_KOPS)
    assert printed_spec(*shown(world, INSTALLED)) == {"cloudLabels": REPAIRED}


def test_control_planes_are_forgotten_when_their_protection_ends():
    world = owned({})
    world.known_groups = {"masters": KnownGroup({"regrow:role": "control-plane"})}
    sweep(world, 1, INSTALLED)
    assert list(world.known_groups) == [WORKERS]
