"""A Node is known to be in use, even if the clock of its machine is wrong."""

from __future__ import annotations

from datetime import datetime, timedelta

import pytest

from functions.domain.machine.node_matching import was_updated_since
from functions.domain.objects.resources import Condition
from tests.model.builders import NOW, node

MINUTE = timedelta(minutes=1)


@pytest.mark.parametrize(
    ("status", "since", "is_updated"),
    [
        ("Unknown", NOW + MINUTE, False),
        ("Unknown", NOW + 5 * MINUTE, False),
        ("Unknown", NOW + 6 * MINUTE, True),
        ("False", NOW - MINUTE, True),
        ("True", NOW - MINUTE, True),
    ],
)
def test_a_node_is_updated_until_the_controller_manager_calls_it_unknown(
    status: str, since: datetime, *, is_updated: bool
) -> None:
    ready = Condition("Ready", status, since=since)
    updated = node(ready=status == "True", conditions=(ready,))
    assert was_updated_since(updated, NOW) is is_updated


def test_a_node_whose_kubelet_never_reported_was_not_updated() -> None:
    assert not was_updated_since(node(ready=False), NOW)
