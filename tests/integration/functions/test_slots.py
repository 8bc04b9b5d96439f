"""The table's cases without a limit, and the machines that wait for a slot."""

from __future__ import annotations

from dataclasses import replace

import pytest

from functions.clients.table.state_store import StateStore
from functions.domain.machine.facts import Phase
from functions.domain.objects.resources import Role
from functions.errors import RefusedError
from tests.model.builders import NOW, ONE, THREE, TWO, case


def test_cases_without_a_limit_neither_wait_for_a_slot_nor_use_one_up(table: StateStore) -> None:
    table.open_case(case(ONE), max_in_flight=None)
    table.open_case(case(TWO), max_in_flight=1)
    table.open_case(case(THREE), max_in_flight=None)
    table.free_cleanup_slot(ONE)
    table.close_case(THREE)
    stored = table.load_instance_state(ONE, now=NOW)
    assert stored.case == replace(case(ONE), phase=Phase.REPLACING)
    assert (stored.in_flight, stored.case_count) == (frozenset({TWO}), 2)


def test_control_planes_share_one_slot_even_without_a_limit(table: StateStore) -> None:
    table.open_case(replace(case(ONE), role=Role.CONTROL_PLANE), max_in_flight=None)
    with pytest.raises(RefusedError):
        table.open_case(replace(case(TWO), role=Role.CONTROL_PLANE), max_in_flight=None)


def test_a_machine_waits_until_it_is_taken_or_has_a_case(table: StateStore) -> None:
    for machine in (ONE, TWO, THREE, ONE):
        table.save_slot_waiter(machine, at=NOW)
    table.open_case(case(TWO), max_in_flight=1)
    assert {table.take_slot_waiter(), table.take_slot_waiter()} == {ONE, THREE}
    assert table.take_slot_waiter() is None
