"""The catalogue agrees with the settings, and each older name works like its newer one."""

from __future__ import annotations

from dataclasses import replace

import pytest

from functions.catalogue import GROUP_TAGS, SETTINGS
from functions.domain.repair_policy import RepairAction, RepairPolicy, repair_policy_of
from functions.errors import ConfigurationError
from functions.settings import OLDER_NAMES, Settings
from tests.model.builders import ENVIRONMENT, group

VALUES = {
    "REGROW_ALERT_LEVEL": ("all", "outcome"),
    "REGROW_REPAIR_IMPAIRED": ("reboot", "none"),
    "REGROW_REPAIR_SILENT": ("none", "restart"),
    "REGROW_MAX_UNAVAILABLE_PERCENT": ("50", "20"),
    "REGROW_MAX_UNAVAILABLE_COUNT": ("0", "1"),
}


def settings(values: dict[str, str]) -> Settings:
    return Settings.from_env(ENVIRONMENT | values)


def test_the_catalogue_has_every_setting_with_its_default() -> None:
    names = [name for entry in SETTINGS for name in (entry.name, entry.older_name) if name]
    assert sorted(names) == sorted(Settings.names_with_a_default())
    usual = settings({})
    # Two settings also hold back a faster way if they are set, to whatever value.
    repair = replace(usual.policy.repair, is_impaired_after_set=True)
    policy = replace(usual.policy, repair=repair, limits_cleanups=True)
    assert settings({one.name: one.default for one in SETTINGS}) == replace(usual, policy=policy)


def test_the_defaults_of_the_tags_repair_as_a_group_without_tags() -> None:
    tagged = group(tags={entry.name: entry.default for entry in GROUP_TAGS if entry.setting})
    assert repair_policy_of(tagged, RepairPolicy()) == RepairPolicy(is_impaired_after_set=True)


@pytest.mark.parametrize(("newer", "older"), OLDER_NAMES.items())
def test_both_names_of_a_setting_work_but_must_not_disagree(newer: str, older: str) -> None:
    value, other = VALUES[newer]
    chosen = settings({newer: value})
    assert chosen != settings({})
    assert chosen == settings({older: value}) == settings({newer: value, older: value})
    with pytest.raises(ConfigurationError, match=f"{newer} and its older name {older} differ"):
        settings({newer: value, older: other})


@pytest.mark.parametrize(("newer", "older"), OLDER_NAMES.items())
def test_a_wrong_value_is_reported_under_the_name_that_was_typed(newer: str, older: str) -> None:
    for name in (newer, older):
        _, (error,) = Settings.of_choices({name: "wrong"})
        assert error.startswith(f"{name} is 'wrong'")


@pytest.mark.parametrize("symptom", ["silent", "impaired"])
@pytest.mark.parametrize(
    "values",
    [{"ladder": "reboot"}, {"repair": "reboot"}, {"ladder": "none", "repair": "reboot"}],
)
def test_the_newer_name_of_a_tag_comes_first(symptom: str, values: dict[str, str]) -> None:
    tags = {f"regrow:{word}-{symptom}": value for word, value in values.items()}
    steps = getattr(repair_policy_of(group(tags=tags), RepairPolicy()), symptom)
    assert [step.action for step in steps] == [RepairAction.REBOOT]
