"""Fields and the manual agree with the rows of the settings, and older names work too."""

from __future__ import annotations

import re
from dataclasses import replace

import pytest

from functions import setting_defaults
from functions.catalogue import GROUP_TAGS, SETTINGS
from functions.domain.policy.repair_policy import RepairAction, RepairPolicy, repair_policy_of
from functions.errors import ConfigurationError
from functions.settings import Settings
from lab.paths import CHECKOUT
from tests.model.builders import REQUIRED_VARIABLES, group

RENAMED = [pytest.param(row, id=row.name) for row in setting_defaults.ALL if row.older_name]
# The manual may say in words that a setting has no default.
NO_DEFAULT = ("none", "each pod's own", "all pods", "for ever")


def settings(values: dict[str, str]) -> Settings:
    return Settings.from_env(REQUIRED_VARIABLES | values)


def test_the_catalogue_has_every_setting_with_its_default() -> None:
    names = [name for entry in SETTINGS for name in (entry.name, entry.older_name) if name]
    assert sorted(names) == sorted(Settings.names_with_a_default())
    usual = settings({})
    # Two settings also hold back a faster way if they are set, to whatever value.
    repair = replace(usual.policy.repair, is_impaired_after_set=True)
    policy = replace(usual.policy, repair=repair, limits_cleanups=True)
    assert settings({one.name: one.default for one in SETTINGS}) == replace(usual, policy=policy)


def test_the_manual_has_every_setting_with_the_default_of_its_row() -> None:
    page = {}
    text = (CHECKOUT / "docs/settings.md").read_text()
    # A row of the page may have several settings.
    for names, defaults in re.findall(r"^\| (`REGROW_[^|]*)\|([^|]*)\|", text, re.MULTILINE):
        for name, default in zip(names.split(","), defaults.strip().split(", "), strict=True):
            page[name.strip(" `")] = "" if default in NO_DEFAULT else default
    rows = {name: one.default for one in SETTINGS for name in (one.name, one.older_name) if name}
    assert page == rows, "docs/settings.md (left) must follow functions/setting_defaults.py (right)"


def test_the_defaults_of_the_tags_repair_as_a_group_without_tags() -> None:
    tagged = group(tags={entry.name: entry.default for entry in GROUP_TAGS if entry.setting})
    assert repair_policy_of(tagged, RepairPolicy()) == RepairPolicy(is_impaired_after_set=True)


@pytest.mark.parametrize("row", RENAMED)
def test_both_names_of_a_setting_work_but_must_not_disagree(row):
    newer, older = row.name, row.older_name
    value = next(sample for sample in row.kind.samples if sample != row.default_text)
    chosen = settings({newer: value})
    assert chosen != settings({})
    assert chosen == settings({older: value}) == settings({newer: value, older: value})
    with pytest.raises(ConfigurationError, match=f"{newer} and its older name {older} differ"):
        settings({newer: value, older: row.default_text})


@pytest.mark.parametrize("row", RENAMED)
def test_a_wrong_value_is_reported_under_the_name_that_was_typed(row):
    for name in (row.name, row.older_name):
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
