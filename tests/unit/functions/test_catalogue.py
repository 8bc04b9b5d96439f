"""Fields and the manual agree with the rows of the settings."""

from __future__ import annotations

import re
from dataclasses import replace

from functions.catalogue import GROUP_TAGS, SETTINGS
from functions.domain.policy.repair_policy import RepairPolicy, repair_policy_of
from functions.settings import Settings
from functions.stored_names import names_of
from lab.paths import CHECKOUT
from tests.model.builders import REQUIRED_VARIABLES, group

# The manual may say in words that a setting has no default.
NO_DEFAULT = ("none", "each pod's own", "all pods", "for ever")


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


def test_the_manual_has_every_setting_with_the_default_of_its_row() -> None:
    page = {}
    text = (CHECKOUT / "docs/reference/settings.md").read_text()
    # A row of the page may have several settings.
    for names, defaults in re.findall(r"^\| (`REGROW_[^|]*)\|([^|]*)\|", text, re.MULTILINE):
        for name, default in zip(names.split(","), defaults.strip().split(", "), strict=True):
            page[name.strip(" `")] = "" if default in NO_DEFAULT else default
    rows = {name: one.default for one in SETTINGS for name in names_of(one.name)}
    assert page == rows, "the page (left) must follow functions/setting_defaults.py (right)"


def test_the_defaults_of_the_tags_repair_as_a_group_without_tags() -> None:
    tagged = group(tags={entry.name: entry.default for entry in GROUP_TAGS if entry.setting})
    assert repair_policy_of(tagged, RepairPolicy()) == RepairPolicy(is_impaired_after_set=True)
