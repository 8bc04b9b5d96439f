"""New machines can join at any time during and after `regrow secure-joins`."""

from __future__ import annotations

import pytest

from regrow.existing.secure_joins import without_node
from tests.model.builders import ONE, THREE, TWO, group, instance, member, node
from tests.regrow.empty_account import account, give_to_regrow, install_functions, join_all
from tests.regrow.kubernetes_server import API, AUTHORITY, VERSION

__all__ = ["account"]


@pytest.mark.slow
@pytest.mark.parametrize(("version", "exit_code"), [("v1.30.9", 3), ("v1.31.0", 0)])
def test_an_old_kubernetes_is_refused_before_anything_is_changed(account, version, exit_code):
    install_functions("prod", REGROW_API_SERVER=API, REGROW_API_CA=AUTHORITY)
    give_to_regrow("web", mode="heal")
    join_all(account)
    account.objects.replaced["/version/"] = VERSION | {"gitVersion": version}
    result = account.run("secure-joins", "web", "--dry-run")
    assert result.exit_code == exit_code, result.output
    assert ("from 1.31 on" in result.output) == bool(exit_code)


def test_options_for_new_machines_are_refused_where_they_have_no_effect(account):
    result = account.run("secure-joins", "web", "--undo", "--image", "ami-1")
    assert result.exit_code == 2
    assert "do not go with --finish or --undo" in result.output


def test_machines_in_service_that_have_not_joined_are_named():
    members = group(member(ONE), member(TWO), member(THREE, "Pending"))
    instances = [instance(ONE), instance(TWO), instance(THREE)]
    joined = node(ONE, name="ip-10-77-1-1", provider_id="")
    assert without_node(members, instances, [joined]) == [TWO]
