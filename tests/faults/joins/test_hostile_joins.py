"""No hostile join succeeds because a call fails, is late or is repeated.

docs/contributing/design/joins.md lists these joins.
The requests come from the approver's own tests, which check each decision without any faults.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from copy import copy
from datetime import timedelta
from functools import partial
from typing import Any

import pytest

from functions.domain.objects.resources import Role
from functions.errors import ConfigurationError, ConflictError, RetryableError
from functions.join.certificate_request import CertificateRequest
from tests.model.builders import NOW, ONE, member
from tests.model.world import Crash
from tests.unit.functions.join.approve import client_requests as client
from tests.unit.functions.join.approve import serving_requests as serving
from tests.unit.functions.join.approve.cluster import (
    Call,
    Cluster,
    a_record,
    client_request,
    cluster,
    lists,
)
from tests.unit.functions.join.approve.cluster import serving_request as asks_to_serve
from tests.unit.functions.join.mint.launches import MAY_NOT_JOIN
from tests.unit.functions.join.mint.mint_world import MintWorld

FAULTS = (
    Crash(),
    RetryableError("no answer"),
    ConfigurationError("403"),
    ConflictError("another one by now"),
)
# The token has expired after this time.
LATE = timedelta(minutes=20)


def a_world(
    make: Callable[..., Cluster], request: CertificateRequest, changes: dict[str, Any]
) -> Cluster:
    """Build a new world for each test, because the approver changes it."""
    return make(request, **{key: copy(value) for key, value in changes.items()})


def of_another_role(
    recorded: Role, token_groups: tuple[str, ...], tagged: Role | None
) -> tuple[Any, ...]:
    request = client_request(groups=("system:bootstrappers", *token_groups, "system:authenticated"))
    groups = lists(member(ONE, "Pending:Wait"), role=tagged)
    return cluster, request, {"joins": (a_record(role=recorded),), "groups": groups}


def hostile() -> Iterable[tuple[str, tuple[Any, ...]]]:
    """Yield each request that is denied or held in the approver's own tests.

    Each comes as its name in those tests and the arguments for `a_world`.
    """
    for name, csr in (client.CONVICTING | client.DENIED).items():
        yield name, (cluster, client_request(csr), {})
    for claims in client.STRANGE_CLAIMS:
        yield f"c15-c30 {claims}", (cluster, client_request(**claims), {})
    for name, (changes, word) in client.MACHINES.items():
        if word != "Approved":
            yield name, (cluster, client_request(), changes)
    for recorded, token_groups, tagged, word in client.ROLES:
        if word != "Approved":
            yield (
                f"e10 {recorded} {token_groups} {tagged}",
                of_another_role(recorded, token_groups, tagged),
            )
    for name, strange in serving.STRANGE_NAMES.items():
        yield name, (serving.let_in, serving.asks_for(*serving.GOOD, strange), {})
    for name, csr in serving.STRANGE_FORMS.items():
        yield name, (serving.let_in, asks_to_serve(csr), {})
    for claims, word in serving.CLAIMS:
        if word != "Approved":
            yield f"s18-s22 {claims}", (serving.let_in, asks_to_serve(**claims), {})
    for name, (changes, word) in serving.MACHINES.items():
        if word != "Approved":
            yield f"serving, {name}", (serving.let_in, asks_to_serve(), changes)
    for name, (machine, names, word) in serving.OF_IPV6.items():
        if word != "Approved":
            yield name, (serving.let_in, serving.asks_for(*names), {"instances": {ONE: machine}})


HOSTILE = {name: partial(a_world, *made_of) for name, made_of in hostile()}


def raising(number: int, what: BaseException) -> Callable[[Call], None]:
    def strike(call: Call) -> None:
        if call.number == number:
            raise what

    return strike


def again(world: Cluster, number: int) -> Callable[[Call], None]:
    """Return a fault that runs a complete second approver at the call with that number."""

    def strike(call: Call) -> None:
        if call.number == number:
            world.before = lambda _: None
            world.approve()

    return strike


def approved(world: Cluster) -> bool:
    """Return whether this run, an immediate retry or a much later retry approves a request."""
    with suppress(Crash):
        world.approve()
    world.before = world.after = lambda _: None
    for at in (NOW, NOW + LATE):
        world.approve(ONE, now=at)
    return "Approved" in {word for word, _ in world.decided.values()}


@pytest.mark.parametrize("name", HOSTILE)
def test_a_failed_late_or_repeated_call_never_approves_a_hostile_request(name: str) -> None:
    untouched = HOSTILE[name]()
    assert not approved(untouched)
    for number in range(1, len(untouched.calls) + 1):
        for side, fault in (("before", FAULTS[number % 4]), ("after", FAULTS[(number + 1) % 4])):
            world = HOSTILE[name]()
            setattr(world, side, raising(number, fault))
            assert not approved(world), f"{fault!r} {side} call {number}"
        world = HOSTILE[name]()
        world.before = again(world, number)
        assert not approved(world), f"a second call at call {number}"


@pytest.mark.parametrize("changes", MAY_NOT_JOIN, ids=lambda changes: next(iter(changes)))
def test_a_failed_call_never_gives_a_token_to_a_machine_that_may_not_join(
    changes: dict[str, Any],
) -> None:
    world = MintWorld(**changes)
    world.mint()
    for number, method in enumerate(world.calls):
        for side, fault in (("before", FAULTS[number % 4]), ("after", FAULTS[(number + 1) % 4])):
            struck = MintWorld(**changes)

            def strike(call: Any, method: str = method, fault: BaseException = fault) -> None:
                if call.method == method and call.nth == 1:
                    raise fault

            setattr(struck, side, strike)
            for _ in range(2):
                with suppress(Crash):
                    struck.mint()
            assert (struck.secrets, struck.bundles, struck.joins) == ({}, {}, {}), (
                f"{fault!r} {side} {method}"
            )
