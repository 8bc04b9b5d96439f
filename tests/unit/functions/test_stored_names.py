"""What earlier versions have stored is read with today's names."""

from typing import get_args

from functions import stored_names
from functions.domain.machine.assess import VerdictKind
from functions.reconcile.plan import Step


def test_each_old_name_leads_to_a_name_of_today_and_is_not_one_itself():
    steps = {kind.NAME for kind in get_args(Step)}
    verdicts = {kind.value for kind in VerdictKind}
    for old, today in ((stored_names._STEPS, steps), (stored_names._VERDICTS, verdicts)):
        assert set(old.values()) <= today
        assert today.isdisjoint(old)


def test_an_old_entry_gets_new_names_and_keeps_its_sentences():
    step = {"step": "TellDoubt", "reason": "TellDoubt: it is doubtful"}
    failed = {"step": "Revoke", "cause": "denied"}
    stored = {"verdict": "doubtful", "steps": [step, {"step": "Cordon"}], "failed_steps": [failed]}
    assert stored_names.history_entry(stored) == {
        "verdict": "unhealthy",
        "steps": [step | {"step": "AlertUnrepairable"}, {"step": "Cordon"}],
        "failed_steps": [{"step": "RevokeJoinToken", "cause": "denied", "kind": "other"}],
    }


def test_what_only_a_sentence_said_in_an_old_entry_becomes_a_field():
    turn = {"step": "CompleteHook", "reason": "it is its turn to join"}
    joined = turn | {"reason": "it has joined"}
    entry = stored_names.history_entry({"because": "a sweep", "steps": [turn, joined]})
    assert [step.get("begins_join") for step in entry["steps"]] == [True, None]
    assert "only_observed" not in entry
    assert stored_names.history_entry({"because": "Regrow only observes"})["only_observed"]
