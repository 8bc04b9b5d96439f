"""The approver stores approvals in the table, and finds out which control plane was the first."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from functions.clients.parameters import read_first_control_plane
from functions.clients.table.state_store import StateStore
from functions.domain.objects.join_records import Approval
from functions.errors import ConfigurationError, ConflictError
from tests.integration.functions.surroundings import Clients
from tests.model.builders import CLUSTER, NOW, ONE, TWO

LET_IN = Approval(ONE, NOW, client_uid="1", client_key_sha256="aa", client_approved_at=NOW)
WHOLE = replace(
    LET_IN,
    serving_uid="2",
    serving_key_sha256="bb",
    serving_approved_at=NOW + timedelta(seconds=9, microseconds=7),
    denial_reason="it asked for another's name",
    earlier_client_keys=("cc", "dd"),
    certificates=("ee", "ff"),
    certified_at=NOW - timedelta(minutes=5),
    certified_until=NOW + timedelta(days=365),
)


@pytest.mark.parametrize("approval", [Approval(ONE, NOW), LET_IN, WHOLE])
def test_an_approval_is_read_as_it_was_written(real_table: StateStore, approval: Approval) -> None:
    real_table.write_approval(approval, instead_of=None, keep_until=NOW + timedelta(days=400))
    assert real_table.approvals_of(ONE) == (approval,)
    assert real_table.approvals_of(TWO) == ()


@pytest.mark.parametrize(
    "change",
    [
        {"client_uid": "9"},
        {"client_key_sha256": "99"},
        {"serving_uid": "9", "serving_key_sha256": "99", "serving_approved_at": NOW},
        {"denial_reason": "meanwhile"},
        {"earlier_client_keys": ("99",)},
        {"certificates": ("99",), "certified_at": NOW, "certified_until": NOW + timedelta(days=9)},
    ],
    ids=str,
)
@pytest.mark.parametrize("before", [Approval(ONE, NOW), LET_IN, WHOLE])
def test_an_approval_replaces_only_the_version_that_was_read(
    real_table: StateStore, before: Approval, change: dict[str, Any]
) -> None:
    """A field that another call has added counts as a change, because it must not get lost."""
    meanwhile = replace(before, **change)
    real_table.write_approval(before, instead_of=None, keep_until=NOW + timedelta(days=400))
    real_table.write_approval(meanwhile, instead_of=before, keep_until=NOW + timedelta(days=400))
    for read in (before, None):
        with pytest.raises(ConflictError):
            real_table.write_approval(
                replace(before, client_approved_at=NOW + timedelta(minutes=1)),
                instead_of=read,
                keep_until=NOW + timedelta(days=400),
            )
    assert real_table.approvals_of(ONE) == (meanwhile,)


def test_fields_of_an_approval_can_be_removed_again(real_table: StateStore) -> None:
    real_table.write_approval(WHOLE, instead_of=None, keep_until=NOW + timedelta(days=400))
    real_table.write_approval(LET_IN, instead_of=WHOLE, keep_until=NOW + timedelta(days=400))
    assert real_table.approvals_of(ONE) == (LET_IN,)


KEY = "ab" * 32
YEAR = timedelta(days=400)


def test_a_key_belongs_only_to_the_first_launch_that_stored_it(
    real_table: StateStore,
) -> None:
    again = replace(LET_IN, launched_at=NOW + timedelta(days=1))
    assert real_table.launch_by_key(KEY) is None
    for _ in range(2):
        real_table.write_key(KEY, LET_IN.launch, keep_until=NOW + YEAR)
    for other in (Approval(TWO, NOW).launch, again.launch):
        with pytest.raises(
            ConflictError, match="the key abababababab belongs to another launch, not to i-"
        ):
            real_table.write_key(KEY, other, keep_until=NOW + YEAR)
    assert real_table.launch_by_key(KEY) == LET_IN.launch
    assert real_table.launch_by_key("cd" * 32) is None


def test_a_key_expires_together_with_its_approval(real_table: StateStore, clients: Clients) -> None:
    real_table.write_key(KEY, LET_IN.launch, keep_until=NOW + YEAR)
    real_table.write_key(KEY, LET_IN.launch, keep_until=NOW + 2 * YEAR)
    real_table.write_approval(LET_IN, instead_of=None, keep_until=NOW + 2 * YEAR)
    items = clients("dynamodb").scan(TableName="regrow-drill")["Items"]
    assert {item["pk"]["S"]: item["expires_at"]["N"] for item in items} == dict.fromkeys(
        ("key", "approval"), str(int((NOW + 2 * YEAR).timestamp()))
    )


def test_the_first_control_plane_is_read_from_its_parameter(clients: Clients) -> None:
    ssm = clients("ssm")
    assert read_first_control_plane(ssm, CLUSTER) is None
    ssm.put_parameter(Name=f"/regrow/{CLUSTER}/initialised-by", Type="String", Value=ONE)
    assert read_first_control_plane(ssm, CLUSTER) == ONE


def test_an_invalid_parameter_of_the_first_control_plane_is_a_configuration_error(
    clients: Clients,
) -> None:
    clients("ssm").put_parameter(
        Name=f"/regrow/{CLUSTER}/initialised-by", Type="String", Value="soon"
    )
    with pytest.raises(ConfigurationError, match="/regrow/drill/initialised-by holds 'soon'"):
        read_first_control_plane(clients("ssm"), CLUSTER)
