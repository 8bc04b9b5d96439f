"""The circuit breaker stops repairs when too many machines are unhealthy at once.

A single unhealthy machine is always repaired, even among few machines.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from functions.domain.policy.circuit_breaker import (
    OPEN_FOR,
    CircuitBreaker,
    InstanceHealth,
    Limits,
    find_open_breakers,
    leases_unreadable,
)
from tests.model.builders import NOW, machine

USUAL = Limits()


def well(number: int, group: str = "w", zone: str = "a") -> InstanceHealth:
    return InstanceHealth(machine(number), group, zone)


def bad(number: int, group: str = "w", zone: str = "a") -> InstanceHealth:
    return InstanceHealth(machine(number), group, zone, is_unhealthy=True, is_unavailable=True)


def away(number: int, group: str = "w", zone: str = "a") -> InstanceHealth:
    """Return the health of a machine that is dead, leaving, or not in service yet."""
    return InstanceHealth(machine(number), group, zone, is_unavailable=True)


def pool(
    size: int, in_trouble: int, group: str = "w", zone: str = "a", first: int = 0
) -> list[InstanceHealth]:
    return [(bad if n < in_trouble else well)(first + n, group, zone) for n in range(size)]


def scopes(seen: list[InstanceHealth], limits: Limits = USUAL) -> list[str]:
    return [breaker.scope for breaker in find_open_breakers(seen, limits, NOW)]


@pytest.mark.parametrize("size", [1, 2, 3, 4, 5])
def test_one_unhealthy_machine_of_a_small_group_is_repaired_but_not_two(size: int) -> None:
    assert scopes(pool(size, 1)) == []
    assert "group w" in scopes(pool(size + 1, 2))


@pytest.mark.parametrize("size", range(1, 101))
def test_the_breaker_of_a_group_opens_above_one_fifth_and_above_one_unhealthy_machine(
    size: int,
) -> None:
    # Add many healthy machines, so that only the group's own circuit breaker can open.
    rest = pool(1000, 0, "others", "b", first=5000)
    most = max(1, size // 5)
    assert "group w" not in scopes(pool(size, most) + rest)
    assert size == most or "group w" in scopes(pool(size, most + 1) + rest)


def test_machines_that_have_ended_or_still_arrive_count_as_unavailable_in_their_group() -> None:
    assert scopes([bad(1), away(2), well(3), well(4), well(5)]) == ["group w"]
    assert scopes([away(1), away(2), well(3)]) == [], (
        "where nobody is doubted nothing has to be held"
    )


@pytest.mark.parametrize(
    ("size", "in_trouble"), [(size, n) for size in range(1, 41) for n in range(size + 1)]
)
def test_breakers_open_at_55_percent_of_a_zone_and_at_60_percent_of_the_cluster(
    size: int, in_trouble: int
) -> None:
    """Each machine has its own group, so that no group's circuit breaker opens."""
    zone = [(bad if n < in_trouble else well)(n, f"w{n}", "a") for n in range(size)]
    elsewhere = pool(10 * size, 0, "others", "b", first=5000)
    assert ("zone a" in scopes(zone + elsewhere)) == (
        in_trouble > 2 and 100 * in_trouble >= 55 * size
    )
    assert ("cluster" in scopes(zone)) == (in_trouble > 1 and 100 * in_trouble >= 60 * size)


def test_a_breaker_shows_its_numbers_and_until_when_it_stays_open_at_least() -> None:
    until = NOW + OPEN_FOR
    everywhere = (
        "2 of 3 machines are unhealthy at once, so the cause is probably the API "
        "server or the network"
    )
    assert CircuitBreaker("cluster", everywhere, until) in find_open_breakers(
        pool(3, 2), USUAL, NOW
    )
    rest = pool(100, 0, "others", "b", first=5000)
    held = "2 of 7 machines of w are unavailable, which is more than the limit of 1"
    assert find_open_breakers(pool(7, 2) + rest, USUAL, NOW) == (
        CircuitBreaker("group w", held, until),
    )


def test_unreadable_leases_open_the_breaker_of_the_whole_cluster_for_a_while() -> None:
    breaker = leases_unreadable(NOW)
    assert "could not say which kubelets" in breaker.reason
    assert "says again which kubelets are alive" in breaker.closes_when
    assert breaker.applies_to("w", "a", NOW + OPEN_FOR - timedelta(seconds=1))
    assert not breaker.applies_to("w", "a", NOW + OPEN_FOR)


def test_machines_that_have_ended_do_not_dilute_the_unhealthy_share_of_a_zone() -> None:
    dead = [away(n, f"d{n}") for n in range(5)]
    seen = (
        [bad(n, f"w{n}") for n in range(10, 13)] + [well(n, f"w{n}") for n in range(13, 15)] + dead
    )
    assert scopes(seen + pool(50, 0, "others", "b", first=5000)) == ["zone a"], (
        "3 of the 5 that run, not 3 of 10"
    )


def test_no_machine_is_repaired_if_five_hundred_fall_silent_in_one_zone() -> None:
    seen = pool(500, 500, "a", "a") + pool(1000, 0, "b", "b", first=500)
    assert scopes(seen) == ["zone a", "group a"]
    (zone, _) = find_open_breakers(seen, USUAL, NOW)
    assert all(zone.applies_to(f"w{n}", "a", NOW) for n in range(3))
    assert "500 of 500 machines in a" in zone.reason


def test_a_breaker_stops_only_its_own_scope_and_closes_by_itself() -> None:
    for scope, held, free in [
        ("cluster", ("w", "a"), None),
        ("zone a", ("w", "a"), ("w", "b")),
        ("group w", ("w", "b"), ("v", "a")),
    ]:
        breaker = CircuitBreaker(scope, "why", NOW + OPEN_FOR)
        assert breaker.applies_to(*held, NOW)
        assert breaker.applies_to(*held, NOW + OPEN_FOR - timedelta(seconds=1))
        assert not breaker.applies_to(*held, NOW + OPEN_FOR)
        assert free is None or not breaker.applies_to(*free, NOW)


def test_the_operator_can_set_the_limits() -> None:
    assert scopes(pool(10, 3), replace(USUAL, group_percent=30)) == []
    assert scopes(pool(10, 3), replace(USUAL, group_percent=1, group_floor=3)) == []
    assert scopes(pool(1, 1), replace(USUAL, group_floor=0)) == ["group w"]


SIGHTINGS = st.lists(
    st.builds(
        lambda number, make, group, zone: make(number, group, zone),
        st.integers(0, 10_000),
        st.sampled_from([well, well, bad, away]),
        st.sampled_from(["v", "w"]),
        st.sampled_from(["a", "b", ""]),
    ),
    max_size=40,
)


@pytest.mark.slow
@given(SIGHTINGS, st.randoms())
def test_breakers_do_not_depend_on_order_and_another_unhealthy_machine_closes_none(
    seen: list[InstanceHealth], chance: Random
) -> None:
    shuffled = list(seen)
    chance.shuffle(shuffled)
    assert find_open_breakers(shuffled, USUAL, NOW) == find_open_breakers(seen, USUAL, NOW)
    for n, one in enumerate(seen):
        if not one.is_unavailable:
            worse = [
                *seen[:n],
                replace(one, is_unhealthy=True, is_unavailable=True),
                *seen[n + 1 :],
            ]
            assert set(scopes(worse)) >= set(scopes(seen))


@given(SIGHTINGS)
def test_every_breaker_gives_its_reason_and_is_open_from_now_on(seen: list[InstanceHealth]) -> None:
    for breaker in find_open_breakers(seen, USUAL, NOW):
        assert breaker.until == NOW + OPEN_FOR
        assert any(character.isdigit() for character in breaker.reason)
        assert f"{breaker.until:%T} UTC" in breaker.closes_when
