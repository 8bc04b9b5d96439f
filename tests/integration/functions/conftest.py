"""Each test gets its own in-process moto account, and boto3 clients like those of the app."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import cache
from typing import Any

import boto3
import pytest
from moto import mock_aws

from functions.clients import aws
from lab.cloud import tables

Clients = Callable[[str], Any]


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
