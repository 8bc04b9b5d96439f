"""The drill notices an upgrade that breaks etcd's rule."""

from __future__ import annotations

import pytest

from infra.node.patch_etcd import PATCHED
from lab.building.modules import PATCHED_ETCD, SOURCES
from lab.drills.installing.upgrade_kubernetes import judge_etcd_versions


@pytest.mark.parametrize(
    ("later", "kept"),
    [
        ([{"a": "3.6.16"}, {"a": "3.7.4", "b": "3.6.11"}], True),
        ([{"a": "3.6.16"}, {"a": "3.7.4"}, {"b": "3.6.16"}], False),
        ([{"a": "3.7.4", "b": "3.6.16"}], False),
        ([{"a": "3.6.16", "b": "3.6.16"}], False),
    ],
)
def test_each_member_must_be_patched_before_the_first_runs_the_next_minor(later, kept):
    assert judge_etcd_versions([{"a": "3.6.8", "b": "3.6.8"}, *later], members=2).kept == kept


def test_the_drill_compiles_the_etcd_that_the_upgrade_asks_for():
    pins = (SOURCES / "machine" / f"{PATCHED_ETCD.pins}.mod").read_text()
    assert f"go.etcd.io/etcd/server/v3 v{PATCHED}\n" in pins
