"""The fields of a cluster's file about renewal become tags of its groups."""

from __future__ import annotations

from typing import Any

import pytest

from functions.clients.autoscaling import AutoScalingClient
from functions.domain.disruption.volumes import LOCAL_VOLUMES_TAG
from functions.domain.policy.renewal_tags import EXAMPLES, MAX_AGE_TAG, PERCENT_TAG, WINDOW_TAG
from regrow.basics.errors import DeploymentError
from regrow.cluster.file.cluster_spec import parse_spec
from tests.integration.deploy.comparing import compared
from tests.integration.deploy.conftest import World
from tests.integration.deploy.created import described, made


@pytest.mark.parametrize(
    ("field", "wrong", "right", "cause"),
    [
        ("renew_window", "Sat 2-6", "Sat 2-6 UTC", "'Sat 2-6' must end with a time zone"),
        ("renew_window", True, False, "'true' must end with a time zone"),
        ("max_age", 30, "30d", "'30' must be a number with the unit"),
        ("renew_percent", 0, "1 %", "'0' must be a whole number from 1 to 100"),
    ],
)
def test_a_wrong_value_is_refused_under_the_name_of_its_field(
    field: str, wrong: object, right: object, cause: str
) -> None:
    cluster = {"name": "mine", "image": "ami-1"}
    parse_spec(cluster | {"workers": {"web": {field: right}}})
    with pytest.raises(DeploymentError, match=f"^workers.web.{field}: {cause}"):
        parse_spec(cluster | {"workers": {"web": {field: wrong}}})


def test_the_tags_follow_the_file_and_a_file_without_them_keeps_those_of_the_operator(
    world: World,
) -> None:
    site = world.site
    autoscaling = site.client("autoscaling")

    def tags_after(**more: Any) -> dict[str, dict[str, str]]:
        made(site, described(site, "aged", **more))
        return {
            group.name.removeprefix("regrow-aged-"): {
                tag: group.tags[tag] for tag in EXAMPLES if tag in group.tags
            }
            for group in AutoScalingClient(autoscaling).groups("aged")
        }

    web = {"renew_window": "sat,sun 2\u20136 europe/berlin", "max_age": "30d", "renew_percent": 10}
    assert tags_after(workers={"web": web, "db": {}}, control_planes={"max_age": "180d"}) == {
        "web": {WINDOW_TAG: EXAMPLES[WINDOW_TAG], MAX_AGE_TAG: "30d", PERCENT_TAG: "10"},
        "db": {},
        "control-plane": {MAX_AGE_TAG: "180d"},
    }
    own = {"Key": MAX_AGE_TAG, "Value": "7d", "PropagateAtLaunch": False}
    of_db = {"ResourceId": "regrow-aged-db", "ResourceType": "auto-scaling-group"}
    autoscaling.create_or_update_tags(Tags=[own | of_db])
    assert tags_after(workers={"web": {}, "db": {"maximum": 9}}) == {
        "web": {},
        "db": {MAX_AGE_TAG: "7d"},
        "control-plane": {},
    }


def test_local_volumes_become_a_tag_and_a_tag_from_an_alert_stays(world: World) -> None:
    site = world.site
    autoscaling = site.client("autoscaling")

    def tags_after(**workers: Any) -> list[str | None]:
        made(site, described(site, "disks", workers=workers))
        groups = {one.name: one for one in AutoScalingClient(autoscaling).groups("disks")}
        return [groups[f"regrow-disks-{name}"].tags.get(LOCAL_VOLUMES_TAG) for name in workers]

    with pytest.raises(DeploymentError, match="local_volumes is 'yes'; it must be disposable or"):
        tags_after(db={"local_volumes": "yes"})
    assert tags_after(db={"local_volumes": "disposable"}, web={}) == ["disposable", None]
    own = {"Key": LOCAL_VOLUMES_TAG, "Value": "disposable", "PropagateAtLaunch": False}
    of_web = {"ResourceId": "regrow-disks-web", "ResourceType": "auto-scaling-group"}
    autoscaling.create_or_update_tags(Tags=[own | of_web])
    assert tags_after(db={}, web={"maximum": 9}) == [None, "disposable"]
    assert tags_after(db={}, web={"local_volumes": "keep"}) == [None, "keep"]


def test_the_plan_of_a_new_cluster_shows_how_windows_and_tags_were_read(world: World) -> None:
    site = world.site
    web = {"renew_window": "sat 10pm-4am utc"}
    spec = described(site, "read", workers={"web": web}, account={"tags": {"a": {"b": "c"}}})
    stacks = compared(spec, site.session)
    assert [line for stack in stacks for line in stack.changes][-2:] == [
        "tag a.b: c",
        "RenewWindow: Sat 22:00-04:00 UTC",
    ]
