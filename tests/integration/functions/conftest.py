"""Each test gets its own in-process moto account, and boto3 clients like those of the app."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache

import boto3
import pytest
from moto import mock_aws

from functions.clients import aws
from functions.clients.table.state_store import StateStore
from lab.cloud import tables
from tests.integration.functions.surroundings import Clients, a_table
from tests.model.fakes.table import FakeTable
from tests.model.world import World

# Tests write concurrently, so moto must check a condition and write atomically, as DynamoDB does.
tables.install()


@pytest.fixture
def clients(monkeypatch: pytest.MonkeyPatch) -> Iterator[Clients]:
    for name in ("AWS_ENDPOINT_URL", "AWS_PROFILE", "AWS_SESSION_TOKEN"):
        monkeypatch.delenv(name, raising=False)
    for name in ("AWS_REGION", "AWS_DEFAULT_REGION"):
        monkeypatch.setenv(name, "us-east-1")
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(name, "testing")
    with mock_aws():
        yield cache(
            lambda service: boto3.client(service, region_name="us-east-1", config=aws.CONFIG)
        )


@pytest.fixture
def real_table(clients: Clients) -> StateStore:
    """For tests of DynamoDB's own items, and of those that only `mint` and `approve` write."""
    return StateStore(clients("dynamodb"), table=a_table(clients))


@pytest.fixture(params=["real", "fake"])
def table(request):
    """The models prove something only if their table behaves like the real one."""
    is_real = request.param == "real"
    return request.getfixturevalue("real_table") if is_real else FakeTable(World(), "table")
