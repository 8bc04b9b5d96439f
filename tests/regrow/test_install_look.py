"""`regrow status` describes a cluster before Regrow is installed there."""

from __future__ import annotations

from tests.regrow.empty_account import account, join_all

__all__ = ["account"]


def test_a_worker_that_never_got_a_node_is_not_healthy(account):
    missing = account.groups["web"][0]
    del account.instances[missing]
    join_all(account)
    result = account.run("status")
    assert result.exit_code == 1, result.output
    assert f"{missing}  joining  no Node  web" in result.output
    assert "Its launch has failed: it joins by itself, and has no Node" in result.output


def test_repairs_are_shown_although_nothing_is_installed(account):
    dead = account.groups["web"][0]
    join_all(account, silent=dead)
    account.terminate(dead)
    result = account.run("status")
    assert "Regrow would taint the Node out of service" in result.output
    assert "only observes" not in result.output
