"""The fields agree with the rows of the settings."""

from __future__ import annotations

from dataclasses import replace

from functions.catalogue import GROUP_TAGS, SETTINGS
from functions.domain.policy.repair_policy import RepairPolicy, repair_policy_of
from functions.settings import Settings
from functions.stored_names import names_of
from tests.model.builders import REQUIRED_VARIABLES, group


def settings(values: dict[str, str]) -> Settings:
    return Settings.from_env(REQUIRED_VARIABLES | values)


def test_the_catalogue_has_every_setting_with_its_default() -> None:
    names = [name for entry in SETTINGS for name in names_of(entry.name)]
    assert sorted(names) == sorted(Settings.names_with_a_default())
    usual = settings({})
    # Two settings also hold back a faster way if they are set, to whatever value.
    repair = replace(usual.policy.repair, is_impaired_after_set=True)
    policy = replace(usual.policy, repair=repair, limits_cleanups=True)
    assert settings({one.name: one.default for one in SETTINGS}) == replace(usual, policy=policy)


def test_the_defaults_of_the_tags_repair_as_a_group_without_tags() -> None:
    tagged = group(tags={entry.name: entry.default for entry in GROUP_TAGS if entry.setting})
    assert repair_policy_of(tagged, RepairPolicy()) == RepairPolicy(is_impaired_after_set=True)
