"""A group that has no machine now still belongs to the cluster."""

from __future__ import annotations

import pytest

from tests.regrow.empty_account import (
    account,
    functions_left,
    install_functions,
    join_all,
    tag_group,
)
from tests.regrow.kubernetes_server import API, AUTHORITY

__all__ = ["account"]


@pytest.fixture
def installed(account):
    install_functions("prod", REGROW_API_SERVER=API, REGROW_API_CA=AUTHORITY)
    return account


@pytest.mark.slow
def test_its_tags_are_removed_too(installed):
    tag_group(**{"regrow:joins": "by-itself"})
    result = installed.run("uninstall")
    assert "delete  Regrow's tags of web" in result.output


def test_kubeadms_way_to_join_stays_while_a_group_needs_it(installed):
    tag_group(**{"regrow:joins": "by-itself"})
    result = installed.run("secure-joins", "--finish", "--yes")
    assert result.exit_code == 3, result.output
    assert "Machines of web still join by themselves" in result.output


@pytest.mark.slow
@pytest.mark.parametrize("joins", [{}, {"regrow:joins": "by-regrow"}])
def test_uninstall_is_refused_while_new_machines_need_regrow_to_join(installed, joins):
    tag_group(**joins)
    result = installed.run("uninstall", "--yes")
    assert result.exit_code == 3, result.output
    assert "Run first: regrow secure-joins web --undo" in result.output
    assert functions_left() == ["regrow-prod-drill", "regrow-prod-read"]


@pytest.mark.slow
def test_kubeadms_way_to_join_stays_while_regrow_does_not_know_a_new_group(installed):
    tag_group(**{"regrow:joins": "by-regrow"})
    # After this, Regrow finds the group `batch`, which `regrow install` has never seen.
    join_all(installed)
    for command in (("secure-joins", "--finish"), ("heal", "batch"), ("observe", "batch")):
        result = installed.run(*command)
        assert result.exit_code == 3, result.output
        assert "Regrow does not know batch yet. Run first: regrow install" in result.output


def test_a_group_whose_machines_join_through_regrow_cannot_be_switched_to_observing(installed):
    tag_group(**{"regrow:joins": "by-regrow"})
    result = installed.run("observe", "web")
    assert "Run first: regrow secure-joins web --undo" in result.output
