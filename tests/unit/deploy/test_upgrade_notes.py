"""The plan of an upgrade names only what applies, and says where and when to keep the old way."""

from types import SimpleNamespace

from functions.domain.policy.policy import RestoreMode
from functions.settings import Settings
from regrow.deploy.new_defaults import for_own_control_planes, new_default_notes

RELEASED = SimpleNamespace(functions={"sweep": {}}, has_old_functions=True)
INSTALLED = {"REGROW_API_SERVER": "https://10.0.0.1:6443"}


def plan(chosen):
    return "\n".join(new_default_notes(RELEASED, chosen))


def test_marks_are_not_announced_where_no_pod_may_move():
    assert "REGROW_MARK_PODS" in plan(INSTALLED)
    assert "REGROW_MARK_PODS" not in plan(INSTALLED | {"REGROW_MOVE_PODS": "no"})


def test_the_plan_says_when_and_where_to_set_the_old_values():
    assert "after the upgrade" in plan({})
    assert ("--write" in plan(INSTALLED), "--write" in plan({})) == (True, False)


def test_control_planes_of_the_user_are_not_restored_or_replaced_unless_that_was_chosen():
    notes = []
    chosen = for_own_control_planes({}, notes.append)
    policy = Settings.of_choices(chosen)[0].policy
    assert (policy.restore, policy.replaces_broken_after) == (RestoreMode.ASK, None)
    assert "REGROW_RESTORE" not in plan(chosen)
    assert (for_own_control_planes(chosen, notes.append), len(notes)) == (chosen, 1)
    kept = for_own_control_planes({"REGROW_RESTORE": "survivor"}, notes.append)
    assert kept["REGROW_RESTORE"] == "survivor"
