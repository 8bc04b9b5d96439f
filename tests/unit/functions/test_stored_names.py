"""The older names of settings and tags are read as in 0.4.0, and never written."""

import tomllib

import pytest

from functions import stored_names
from functions.domain.policy.group_owners import cloud_labels
from functions.domain.policy.repair_policy import RepairAction, RepairPolicy, repair_policy_of
from functions.domain.policy.stage_tags import tags_to_heal
from functions.errors import ConfigurationError
from functions.settings import Settings
from functions.stored_names import current_tags
from regrow.basics.errors import DeploymentError
from regrow.cluster.file.cluster_spec import parse_spec
from tests.model.builders import REQUIRED_VARIABLES, group

RENAMED = [
    ("REGROW_TELL", "REGROW_ALERT_LEVEL", "all", "outcome"),
    ("REGROW_LADDER_IMPAIRED", "REGROW_REPAIR_IMPAIRED", "reboot replace", "none"),
    ("REGROW_LADDER_SILENT", "REGROW_REPAIR_SILENT", "none", "replace"),
    ("REGROW_UNWELL_PERCENT", "REGROW_MAX_UNAVAILABLE_PERCENT", "29", "30"),
    ("REGROW_UNWELL_FLOOR", "REGROW_MAX_UNAVAILABLE_COUNT", "0", "2"),
]
REPAIR_OFF = {
    "regrow:ladder-silent": "none",
    "regrow:ladder-impaired": "none",
    "regrow:fast-replace": "no",
}


def settings(values):
    return Settings.from_env(REQUIRED_VARIABLES | values)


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


def settings_of_file(values):
    file = tomllib.loads('name = "mine"\nkubernetes = "1.36"\n[workers.worker]')
    return parse_spec(file | {"settings": values}).settings


@pytest.mark.parametrize(("older", "name", "value", "other"), RENAMED)
def test_both_names_of_a_setting_work_but_must_not_disagree(older, name, value, other):
    chosen = settings({name: value})
    assert chosen != settings({})
    assert chosen == settings({older: value}) == settings({name: value, older: value})
    with pytest.raises(ConfigurationError, match=f"{name} and its older name {older} differ"):
        settings({name: value, older: other})
    with pytest.raises(DeploymentError, match="differ"):
        settings_of_file({name: value, older: other})


@pytest.mark.parametrize("name", [name for row in RENAMED for name in row[:2]])
def test_a_wrong_value_is_reported_under_the_name_that_was_typed(name):
    _, (error,) = Settings.of_choices({name: "wrong"})
    assert error.startswith(f"{name} is 'wrong'")


def test_a_cluster_file_with_the_older_names_deploys_the_same_values_under_the_current_ones():
    older = {name: value for name, _, value, _ in RENAMED}
    current = {name: value for _, name, value, _ in RENAMED}
    assert settings_of_file(older) == settings_of_file(current) == settings_of_file({}) | current
    assert settings(older) == settings(current)


@pytest.mark.parametrize("symptom", ["silent", "impaired"])
@pytest.mark.parametrize(
    "values",
    [{"ladder": "reboot"}, {"repair": "reboot"}, {"repair": "reboot", "ladder": "none"}],
)
def test_the_current_name_of_a_tag_comes_first(symptom, values):
    tags = {f"regrow:{word}-{symptom}": value for word, value in values.items()}
    steps = getattr(repair_policy_of(group(tags=tags), RepairPolicy()), symptom)
    assert [step.action for step in steps] == [RepairAction.REBOOT]
    assert current_tags(tags) == {f"regrow:repair-{symptom}": "reboot"}


def test_an_invalid_tag_is_reported_under_its_own_name():
    (error,) = repair_policy_of(group(tags={"regrow:ladder-silent": "x"}), RepairPolicy()).errors
    assert "regrow:ladder-silent" in error


@pytest.mark.parametrize("repair", [True, False])
def test_heal_writes_only_current_names(repair):
    tags = tags_to_heal(repair=repair)
    assert {"regrow:repair-silent", "regrow:repair-impaired"} <= tags.keys()
    assert "ladder" not in str(tags)


def test_the_lines_for_kops_have_the_current_names():
    lines = cloud_labels({"kops.k8s.io/instancegroup": "nodes", "regrow:ladder-silent": "none"})
    assert ('"regrow:repair-silent": "none"' in lines, "ladder" in lines) == (True, False)


def test_fast_replacement_is_no_choice_only_where_an_older_heal_disabled_all_repair():
    assert "regrow:fast-replace" not in current_tags(REPAIR_OFF)
    for chosen in ({"regrow:ladder-impaired": "replace"}, {"regrow:repair-impaired": "none"}):
        assert current_tags(REPAIR_OFF | chosen)["regrow:fast-replace"] == "no"
