"""An interrupted command leaves nothing that looks healthy or that cannot be removed."""

from __future__ import annotations

import pytest

from tests.regrow.empty_account import (
    account,
    functions_left,
    give_to_regrow,
    install_functions,
    join_all,
)
from tests.regrow.kubernetes_server import API, AUTHORITY

__all__ = ["account"]


def test_status_says_that_tags_without_functions_are_an_incomplete_installation(account):
    join_all(account)
    assert account.run("status").exit_code == 0
    give_to_regrow("web")
    result = account.run("status")
    assert result.exit_code == 1, result.output
    assert "the installation is incomplete" in result.output
    assert "tags on web" in " ".join(result.output.split())


@pytest.mark.slow
def test_the_aws_half_is_removed_although_regrow_decides_who_joins(account):
    install_functions("prod", REGROW_API_SERVER=API, REGROW_API_CA=AUTHORITY)
    give_to_regrow("web", joins="by-regrow")
    result = account.run("uninstall", "--aws-only", "--yes")
    assert result.exit_code == 0, result.output
    assert "Regrow decides who joins web. Afterwards, no new machine can join" in result.output
    assert functions_left() == []
    again = account.run("uninstall", "--aws-only", "--cluster", "prod")
    assert "There is nothing to change." in again.output


@pytest.mark.parametrize("options", [(), ("--cluster", "prod")])
def test_aws_only_leaves_the_functions_of_deploy_alone(account, options):
    install_functions("prod", REGROW_CLUSTER="prod")
    result = account.run("uninstall", "--aws-only", "--yes", *options)
    assert result.exit_code == 3, result.output
    assert "regrow deploy --cluster prod --remove" in result.output
    assert functions_left() == ["regrow-prod-drill", "regrow-prod-read"]
