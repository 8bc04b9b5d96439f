"""The drills of false alarms notice each kind of harm."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime

import pytest

from lab.drills.workers.false_alarms import Harm
from regrow.checks.witness import Change, SeenNode, SeenPod

NOW = datetime(2026, 1, 1, tzinfo=UTC)
POD = SeenPod("web-1", "uid-1", "i-1", ready=True)
NODE = SeenNode("i-1", "uid-2", ready=True, out_of_service=False, unschedulable=False, boot_id="a")
IN_SERVICE = {"i-1": "InService"}


def broken(before, after, machines=IN_SERVICE):
    harm = Harm()
    harm.on_change(Change(NOW, after or before, before, after))
    return [finding.seen for finding in harm.judge(IN_SERVICE, machines) if not finding.kept]


@pytest.mark.parametrize("seen", [POD, NODE])
def test_what_kubernetes_does_about_a_silent_kubelet_is_no_harm(seen):
    assert broken(seen, replace(seen, ready=False)) == []


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (POD, replace(POD, ending=True)),
        (POD, None),
        (NODE, replace(NODE, unschedulable=True)),
        (NODE, replace(NODE, out_of_service=True)),
        (NODE, replace(NODE, boot_id="b")),
        (NODE, None),
    ],
)
def test_a_moved_pod_or_a_changed_node_is_named(before, after):
    assert broken(before, after) == [before.name]


@pytest.mark.parametrize("machines", [{"i-1": "Terminating:Wait"}, {"i-2": "InService"}])
def test_a_machine_that_leaves_its_group_is_named(machines):
    assert broken(NODE, NODE, machines) == ["i-1"]
