"""Every way in has the same defaults, each can be disabled, and an upgrade names them."""

import re
import tomllib
from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace

import pytest

from functions.domain.policy.policy import RestoreMode
from functions.settings import Settings
from regrow.cluster.create.warnings import zone_default_notes
from regrow.cluster.file.cluster_spec import parse_spec
from regrow.cluster.file.first_file import first_file
from regrow.deploy.new_defaults import new_default_notes
from regrow.deploy.settings import read_settings
from tests.model.builders import REQUIRED_VARIABLES

SHORTEST = 'name = "mine"\nkubernetes = "1.36"\n[workers.worker]'
CREATED = {"REGROW_AUTHORITIES_KEY": "alias/regrow-mine-backups"}
INSTALLED = {"REGROW_API_SERVER": "https://10.0.0.1:6443"}
SAVED = INSTALLED | CREATED | {"REGROW_CONTROL_PLANES": "save"}
HEALED = SAVED | {"REGROW_CONTROL_PLANES": "heal"}
OF_WORKERS = {"MARK_PODS", "RENEW_DRAIN_FIRST", "FAST_REPLACE", "REPAIR_FLAPPING"}
OF_CREATED = {"REHEARSE", "RESTORE", "FREQUENT_SNAPSHOT_S", "SAVE_JOURNALS"}
RELEASED = SimpleNamespace(functions={"sweep": {}}, has_old_functions=True)


def spec_of(text):
    return parse_spec(tomllib.loads(text))


def settings(chosen):
    return Settings.from_env(REQUIRED_VARIABLES | chosen)


def enabled(chosen):
    read = settings(chosen)
    policy = read.policy
    parts = {
        "MARK_PODS": policy.marks_pods,
        "RENEW_DRAIN_FIRST": policy.renew_drains_first,
        "FAST_REPLACE": policy.repair.fast_replace,
        "REPAIR_FLAPPING": policy.repair.repairs_flapping,
        "REHEARSE": policy.rehearses,
        "RESTORE": policy.restore is not RestoreMode.ASK,
        "FREQUENT_SNAPSHOT_S": policy.frequent_snapshot_every,
        "SAVE_JOURNALS": read.saves_journals,
    }
    return {name for name, is_on in parts.items() if is_on}


def test_the_shortest_file_and_that_of_init_differ_only_in_restore():
    text = first_file("mine", "1.36", "3")
    shortest, of_init = spec_of(SHORTEST), spec_of(text)
    short, usual = settings(shortest.settings), settings(of_init.settings)
    assert short.policy.restore is RestoreMode.SURVIVOR
    assert replace(short, policy=replace(short.policy, restore=RestoreMode.SNAPSHOT)) == usual
    assert (shortest.survives_zones, of_init.survives_zones) == (True, True)
    assert (shortest.conditions, shortest.limits) == (of_init.conditions, of_init.limits)
    assert "settings" not in tomllib.loads(text)


@pytest.mark.parametrize(
    ("chosen", "parts"),
    [
        (CREATED, OF_WORKERS | OF_CREATED),
        ({}, OF_WORKERS | OF_CREATED - {"REHEARSE"}),
        (INSTALLED, OF_WORKERS),
        (SAVED, OF_WORKERS),
        (HEALED, OF_WORKERS | {"REHEARSE"}),
        (HEALED | {"REGROW_AUTHORITIES_KEY": ""}, OF_WORKERS),
    ],
)
def test_each_default_is_on_wherever_it_can_apply(chosen, parts):
    assert enabled(chosen) == parts


@pytest.mark.parametrize("chosen", [CREATED, INSTALLED, SAVED, HEALED])
def test_the_commands_in_the_plan_of_an_upgrade_keep_the_old_behaviour(chosen):
    plan = "\n".join(new_default_notes(RELEASED, chosen))
    named = re.findall(r"settings set (REGROW_\w+) (\w+)", plan)
    kept = chosen | read_settings(f"{name}={value}" for name, value in named)
    assert enabled(kept) == set()
    policy = settings(kept).policy
    if chosen is CREATED:
        assert policy.restore_wait == timedelta(minutes=2)
    if chosen is HEALED:
        assert not policy.renews_certificates
    assert "settings set REGROW_" not in "\n".join(new_default_notes(RELEASED, kept))


def test_the_plan_says_when_only_the_default_enables_zonal_shifts():
    before, after = {"SurviveZones": "false"}, {"SurviveZones": "true"}
    (note,) = zone_default_notes(spec_of(SHORTEST), before)
    assert "survive_zones = false" in note
    declined = spec_of(f"survive_zones = false\n{SHORTEST}")
    assert not declined.survives_zones
    assert zone_default_notes(spec_of(f'api_address = "10.60.0.20"\n{SHORTEST}'), before) == []
    assert (
        zone_default_notes(declined, before) == zone_default_notes(spec_of(SHORTEST), after) == []
    )
