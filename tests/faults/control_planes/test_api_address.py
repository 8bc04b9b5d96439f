"""Regrow never chooses to terminate the control plane whose own address is the API's."""

from dataclasses import replace

import pytest

from functions.domain.etcd.ending import has_api_address
from functions.domain.objects.lifecycle_hooks import HOOKS_OF_HEAL
from functions.domain.policy.stage_tags import tags_to_heal
from tests.faults.helpers.control_planes import change_member
from tests.faults.helpers.operator_actions import change_group, command, outdate_control_planes
from tests.faults.helpers.protected import HEAL, Protected, Script, installed
from tests.faults.helpers.restores import FIRST, MINUTE, SECOND, THIRD
from tests.model.builders import instance
from tests.model.worlds import CONTROL_PLANES

URL = f"https://{instance(FIRST).address}:6443"


def with_address_on_first(setting="REGROW_API_SERVER", **others):
    cluster = Protected.at(HEAL, Script(waits=True), size=3)
    cluster.drive.settings = installed("heal", **{setting: URL}, **others)
    cluster.world.hooks[CONTROL_PLANES] = tuple(HOOKS_OF_HEAL.values())
    change_group(cluster, target_groups=())
    return cluster


@pytest.mark.parametrize(
    ("host", "is_lost"),
    [
        ("10.0.0.1", True),
        ("[fd00::1]", True),
        ("IP-10-0-0-1.ec2.internal", True),
        ("10.0.0.10", False),
        ("203.0.113.7", False),
        ("api.example.org", False),
    ],
)
def test_only_an_address_that_cannot_move_belongs_to_an_instance(host, is_lost):
    machine = replace(
        instance(FIRST),
        address="10.0.0.1",
        private_addresses=("10.0.0.1", "10.0.0.10"),
        ipv6_addresses=("fd00::1",),
        public_address="203.0.113.7",
        private_dns_name="ip-10-0-0-1.ec2.internal",
    )
    assert bool(has_api_address(machine, [f"https://{host}:6443"])) == is_lost


@pytest.mark.parametrize("setting", ["REGROW_API_SERVER", "REGROW_JOIN_SERVER"])
def test_replace_objects_only_for_that_machine(setting):
    cluster = with_address_on_first(setting)
    risks = {
        one: " ".join(command(cluster, do="replace", machine=one, dry_run=True).get("risks", ()))
        for one in (FIRST, SECOND)
    }
    assert f"{URL} belongs to {FIRST}" in risks[FIRST]
    assert URL not in risks[SECOND]


@pytest.mark.slow
def test_a_renewal_replaces_the_others_and_says_why_it_keeps_that_machine():
    cluster = with_address_on_first()
    outdate_control_planes(cluster)
    command(cluster, do="renew", groups=[CONTROL_PLANES])
    cluster.run(45 * MINUTE)
    assert sorted(cluster.did("replace")) == [SECOND, THIRD]
    assert f"{URL} belongs to {FIRST}" in cluster.text_of("renewal-refused")


@pytest.mark.slow
@pytest.mark.parametrize(("machine", "replaced"), [(FIRST, []), (SECOND, [SECOND])])
def test_a_repair_replaces_any_control_plane_but_that_one(machine, replaced):
    cluster = with_address_on_first()
    tags = tags_to_heal(repair=True, hold_launches=True) | {"regrow:repair-silent": "replace"}
    change_group(cluster, tags=tags)
    cluster.world.silent[machine] = cluster.world.now
    cluster.run(30 * MINUTE)
    assert cluster.did("replace") == replaced
    assert any(URL in text for _, text in cluster.world.alerts) == (not replaced)


@pytest.mark.slow
@pytest.mark.parametrize(("machine", "replaced"), [(FIRST, []), (SECOND, [SECOND])])
def test_with_a_broken_member_that_machine_is_only_rebooted(machine, replaced):
    cluster = with_address_on_first()
    change_group(cluster, tags=tags_to_heal(repair=True, hold_launches=True))
    change_member(cluster.world, machine, responds=False)
    cluster.run(20 * MINUTE)
    assert (cluster.did("reboot"), cluster.did("replace")) == ([machine], replaced)
