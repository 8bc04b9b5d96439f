"""Before a renewal, `mint` says whether the cluster's state would refuse every new machine."""

from __future__ import annotations

from dataclasses import replace

import pytest

from functions.domain.objects.resources import JOINS_TAG
from functions.errors import PermanentError, RetryableError
from functions.join.token_decision import KUBEADM_GROUP
from tests.model.builders import ONE
from tests.unit.functions.join.mint.mint_world import Call, MintWorld


def checked(world: MintWorld, role: str) -> tuple[str, str]:
    answer = world.mint({"check": role})
    assert (world.secrets, world.bundles, world.record) == ({}, {}, None)
    return answer["did"], answer["reason"]


@pytest.mark.parametrize("role", ["worker", "control-plane"])
def test_the_check_gives_the_reason_that_a_new_machine_would_get(role: str) -> None:
    world = MintWorld()
    assert checked(world, role)[0] == "nothing"
    world.approved_unseen, world.signing = frozenset({KUBEADM_GROUP}), ("abcdef",)
    assert checked(world, role) == ("refused", world.mint()["reason"])


def test_during_a_migration_only_workers_may_join_beside_kubeadms_token() -> None:
    world = MintWorld(approved_unseen=frozenset({KUBEADM_GROUP}))
    world.groups = tuple(replace(one, tags={JOINS_TAG: "by-regrow"}) for one in world.groups)
    assert checked(world, "worker")[0] == "nothing"
    assert checked(world, "control-plane")[0] == "refused"


def test_a_cluster_that_does_not_answer_does_not_pass_the_check() -> None:
    def fail(_: Call) -> None:
        raise RetryableError("no answer")

    assert checked(MintWorld(before=fail), "control-plane") == ("held", "no answer")


@pytest.mark.parametrize("request_", [{"check": "etcd"}, {"check": "worker", "machine": ONE}])
def test_a_check_names_a_role_and_nothing_else(request_: object) -> None:
    with pytest.raises(PermanentError):
        MintWorld().mint(request_)
