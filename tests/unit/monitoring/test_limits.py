"""A deployment may change limits, and every invalid field is reported."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from regrow.basics.errors import DeploymentError
from regrow.deploy.monitoring.limits import Limit, changed_of_machines, read_limits


def changed(tmp_path: Path, changes: Any) -> dict[str, Limit]:
    file = tmp_path / "limits.json"
    file.write_text(json.dumps(changes))
    return {limit.name: limit for limit in read_limits(file)}


def test_a_changed_limit_replaces_only_its_own_default(tmp_path: Path) -> None:
    before = {limit.name: limit for limit in read_limits()}
    after = changed(tmp_path, {"machine": {"DiskUsedPercent": {"above": 90, "for_minutes": 10}}})
    disk = after.pop("DiskUsedPercent")
    assert (disk.text, disk.because) == (
        "above 90 for 10 min",
        before.pop("DiskUsedPercent").because,
    )
    assert after == before


def test_a_limit_that_is_null_is_left_out(tmp_path: Path) -> None:
    assert "PodsPending" not in changed(tmp_path, {"cluster": {"PodsPending": None}})


def test_the_functions_receive_the_machine_limits_that_differ_from_the_defaults(
    tmp_path: Path,
) -> None:
    changes = {
        "machine": {
            "DiskUsedPercent": {"above": 90},
            "ClockOffsetMs": None,
            "CpuUsedPercent": {"above": 95},
        },
        "cluster": {"PodsPending": None},
    }
    assert changed_of_machines(changed(tmp_path, changes).values()) == [
        "ClockOffsetMs",
        "DiskUsedPercent",
    ]
    assert changed_of_machines(read_limits()) == []


@pytest.mark.parametrize(
    ("changes", "said"),
    [
        (
            {"machine": {"DiscUsed": {"above": 90}}},
            r"machine\.DiscUsed: there is no such limit; there are CpuUsed",
        ),
        (
            {"machines": {"DiskUsedPercent": {"above": 90}}},
            r"machines\.DiskUsedPercent: there is no such limit",
        ),
        (
            {"machine": {"DiskUsedPercent": {"below": 90}}},
            r"machine\.DiskUsedPercent: .* above or for_minutes, or null",
        ),
        (
            {"machine": {"DiskUsedPercent": {"above": "90"}}},
            r"machine\.DiskUsedPercent\.above: '90' is not a number",
        ),
        (
            {"machine": {"DiskUsedPercent": {"for_minutes": 7}}},
            r"for_minutes: 7 is not a whole .* in steps of 5",
        ),
        (
            {"remediator": {"MintErrors": {"within_minutes": 0}}},
            r"MintErrors\.within_minutes: 0 is not a whole number",
        ),
        (
            {"cluster": {"NodesNotReady": {"for_minutes": 181}}},
            r"NodesNotReady\.for_minutes: 181 .* from 1 to 180",
        ),
        ({"cluster": 5}, "cluster: must be an object of limits"),
        ([], "must be an object"),
    ],
)
def test_an_invalid_limit_is_refused_by_name(tmp_path: Path, changes: Any, said: str) -> None:
    with pytest.raises(DeploymentError, match=said):
        changed(tmp_path, changes)


def test_all_invalid_limits_are_reported_at_once(tmp_path: Path) -> None:
    with pytest.raises(DeploymentError, match=r"DiskUsedPercent\.above.*; .*NodesNotReady\.above"):
        changed(
            tmp_path,
            {
                "machine": {"DiskUsedPercent": {"above": None}},
                "cluster": {"NodesNotReady": {"above": True}},
            },
        )


def test_a_file_that_is_not_json_is_refused(tmp_path: Path) -> None:
    with pytest.raises(DeploymentError, match=r"nowhere\.json cannot be read as JSON"):
        read_limits(tmp_path / "nowhere.json")
