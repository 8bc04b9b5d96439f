"""A machine is outdated by its launch template, its image or its age, and never by a guess."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.disruption.outdated import (
    Launch,
    Launches,
    Outdated,
    OutdatedBy,
    outdated_machines,
)
from functions.domain.machine.facts import Unknown
from functions.domain.objects.resources import (
    GroupInstance,
    Instance,
    InstanceState,
    TemplateVersion,
)
from functions.domain.policy.renewal_tags import MAX_AGE_TAG
from tests.model.builders import NOW, ONE, group, instance, member

INSTANCE = replace(instance(), instance_type="m7i.large")
V1, V2 = (TemplateVersion("lt-1", "workers", number) for number in "12")
ARM = TemplateVersion("lt-2", "arm", "1")
CURRENT = Launches((Launch(V1, INSTANCE.image),))
MEMBER = replace(member(), template=V1)
DENIED = Unknown("AccessDenied")


def why(
    launches: Launches | Unknown,
    listed: GroupInstance = MEMBER,
    machine: Instance = INSTANCE,
    max_age: str = "",
) -> Outdated | Unknown | None:
    its_group = replace(group(listed), tags={MAX_AGE_TAG: max_age})
    return outdated_machines(its_group, [machine], launches, NOW).get(ONE)


def by(found: Outdated | Unknown | None) -> OutdatedBy:
    assert isinstance(found, Outdated)
    return found.by


def test_a_machine_with_the_version_and_the_image_of_its_group_is_current() -> None:
    assert why(CURRENT) is None


def test_another_version_is_outdated_and_names_a_new_image() -> None:
    reason = "it has launch template version 1, and its group launches version 2"
    same_image = why(Launches((Launch(V2, INSTANCE.image),)))
    assert same_image == Outdated(OutdatedBy.LAUNCH_TEMPLATE, reason)
    new_image = why(Launches((Launch(V2, "ami-2"),)))
    assert new_image == Outdated(OutdatedBy.LAUNCH_TEMPLATE, f"{reason} with the image ami-2")


def test_a_newer_version_is_outdated_after_a_rollback() -> None:
    assert by(why(CURRENT, replace(MEMBER, template=V2))) is OutdatedBy.LAUNCH_TEMPLATE


@pytest.mark.parametrize("template", [ARM, None])
def test_a_machine_from_another_template_or_from_none_is_outdated(
    template: TemplateVersion | None,
) -> None:
    reason = "it is not from the group's launch template workers"
    found = why(CURRENT, replace(MEMBER, template=template))
    assert found == Outdated(OutdatedBy.LAUNCH_TEMPLATE, reason)


def test_a_new_image_in_the_same_version_is_outdated() -> None:
    reason = f"it has the image {INSTANCE.image}, and its group launches ami-2"
    assert why(Launches((Launch(V1, "ami-2"),))) == Outdated(OutdatedBy.IMAGE, reason)


def test_the_tags_of_the_instance_give_the_number_of_an_alias() -> None:
    latest = replace(MEMBER, template=replace(V1, version="$Latest"))
    assert isinstance(why(CURRENT, latest), Unknown)
    tags = {"aws:ec2launchtemplate:id": "lt-1", "aws:ec2launchtemplate:version": "1"}
    assert why(CURRENT, latest, replace(INSTANCE, tags=tags)) is None


def test_each_instance_type_is_compared_with_its_own_override() -> None:
    intel, arm = Launch(V1, INSTANCE.image, "m7i.large"), Launch(ARM, "ami-arm", "m7g.large")
    assert why(Launches((arm, intel))) is None
    moved = (replace(arm, instance_type="m7i.large"), replace(intel, instance_type="m6i.large"))
    assert by(why(Launches(moved))) is OutdatedBy.LAUNCH_TEMPLATE


@pytest.mark.parametrize("instance_type", ["", "c7i.large"])
def test_without_an_override_for_its_type_any_option_may_match(instance_type: str) -> None:
    options = (Launch(ARM, "ami-arm", instance_type), Launch(V1, INSTANCE.image, instance_type))
    assert why(Launches(options)) is None


def test_a_launch_configuration_is_compared_by_its_name() -> None:
    listed = replace(member(), launch_configuration="old")
    assert why(Launches(launch_configuration="old"), listed) is None
    assert by(why(Launches(launch_configuration="new"), listed)) is OutdatedBy.LAUNCH_TEMPLATE


def test_a_machine_is_outdated_only_above_its_maximum_age() -> None:
    exactly = replace(INSTANCE, launched_at=NOW - timedelta(days=30))
    assert why(CURRENT, machine=exactly, max_age="30d") is None
    older = replace(INSTANCE, launched_at=NOW - timedelta(days=31, hours=2))
    reason = "it is 31 days 2 h old, and the maximum age is 30 days"
    assert why(CURRENT, machine=older, max_age="30d") == Outdated(OutdatedBy.AGE, reason)
    assert why(CURRENT, machine=older) is None
    assert why(CURRENT, machine=older, max_age="30") is None


def test_what_could_not_be_read_stays_unknown_unless_another_reason_is_certain() -> None:
    assert why(DENIED) == DENIED
    assert why(Launches((Launch(V1, DENIED),))) == DENIED
    assert isinstance(outdated_machines(group(MEMBER), [], CURRENT, NOW)[ONE], Unknown)
    assert by(why(DENIED, max_age="1h")) is OutdatedBy.AGE
    assert by(why(Launches((Launch(V2, DENIED),)))) is OutdatedBy.LAUNCH_TEMPLATE


@pytest.mark.parametrize("state", ["Terminating:Wait", "Standby", "Warmed:Stopped"])
def test_a_machine_that_is_out_of_service_is_not_outdated(state: str) -> None:
    newer = Launches((Launch(V2, "ami-2"),))
    assert why(newer)
    assert why(newer, replace(MEMBER, lifecycle_state=state)) is None
    assert why(newer, machine=replace(INSTANCE, state=InstanceState.TERMINATED)) is None


def test_the_fingerprint_changes_with_the_version_and_with_the_image() -> None:
    options = [Launch(V1, "ami-1"), Launch(V2, "ami-1"), Launch(V1, "ami-2")]
    assert len({Launches((option,)).fingerprint for option in options}) == 3
    assert Launches(tuple(options)).fingerprint == Launches(tuple(options[::-1])).fingerprint
