"""A rule for a misspelt Node condition never matches, so it is refused, or else reported."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.policy.condition_rules import misspelt_conditions
from regrow.basics.errors import DeploymentError
from regrow.cluster.file.cluster_spec import parse_spec
from tests.faults.helpers.driving import run_for
from tests.model.builders import WORKERS
from tests.model.worlds import a_cluster


@pytest.mark.parametrize("typed", ["NoPodSandBox", "nopodsandbox", "NoPodSanbox", "NoPodsSandbox"])
def test_a_near_miss_of_a_known_type_names_that_type(typed) -> None:
    for tags in ({f"regrow:condition:{typed}:Why": "none"}, {"regrow:signs": f"Hot {typed}"}):
        (text,) = misspelt_conditions(tags)
        assert text.endswith("did you mean NoPodSandbox?")


@pytest.mark.parametrize(
    "typed", ["NoPodSandbox", "KernelDeadlock", "IOPressure", "CPUPressure", "Gpu1Failed"]
)
def test_the_types_of_other_tools_pass(typed) -> None:
    assert misspelt_conditions({"regrow:signs": typed}, {"Gpu0Failed"}) == []


def test_the_nodes_decide_how_another_tool_spells_its_type() -> None:
    assert misspelt_conditions({"regrow:signs": "KernelDeadLock"}, {"KernelDeadlock"})
    assert not misspelt_conditions({"regrow:signs": "DiskPressures"}, {"DiskPressures"})


def test_the_file_of_a_created_cluster_refuses_it() -> None:
    def parse(name: str):
        workers = {"web": {"conditions": {name: "replace"}}}
        return parse_spec({"name": "prod", "kubernetes": "1.36", "workers": workers})

    with pytest.raises(DeploymentError, match=r"workers\.web\.conditions: .* mean NoPodSandbox"):
        parse("NoPodSandBox")
    assert parse("NoPodSandbox").conditions == {"workers.web": {"NoPodSandbox": "replace"}}


@pytest.mark.parametrize(("name", "is_reported"), [("NoPodSandBox", True), ("NoPodSandbox", False)])
def test_a_mere_tag_causes_an_alert(name, is_reported) -> None:
    world = a_cluster(2)
    group = world.groups[WORKERS]
    world.groups[WORKERS] = replace(
        group, tags={**group.tags, f"regrow:condition:{name}": "replace"}
    )
    run_for(world, timedelta(minutes=12))
    assert ("did you mean NoPodSandbox" in str(world.alerts)) is is_reported
