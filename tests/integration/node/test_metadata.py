"""Test the metadata client against a server that requires IMDSv2, as HttpTokens=required does."""

from __future__ import annotations

import threading
from collections.abc import Iterator

import pytest

from infra.node.base.failures import NodeError, UnreachableError
from infra.node.base.metadata import Identity, Metadata
from tests.integration.node.metadata_service import ROLE_PATH, Service


@pytest.fixture
def service() -> Iterator[Service]:
    with Service() as running:
        thread = threading.Thread(target=running.serve_forever, args=(0.01,), daemon=True)
        thread.start()
        yield running
        running.shutdown()
        thread.join()


def test_a_machine_reads_its_own_identity(service: Service) -> None:
    assert Metadata(service.url).identity() == Identity(
        "i-0abc", "us-east-1a", "us-east-1", "10.77.1.5"
    )


def test_one_session_token_is_used_for_several_requests(service: Service) -> None:
    metadata = Metadata(service.url)
    metadata.identity()
    assert metadata.credentials().session_token == "session"
    assert service.tokens_given == 1


def test_an_expired_session_token_is_replaced(service: Service) -> None:
    metadata = Metadata(service.url, sleep=lambda _: None)
    metadata.identity()
    service.forget_tokens()
    assert metadata.identity().instance_id == "i-0abc"


def test_a_machine_waits_for_credentials_that_arrive_late(service: Service) -> None:
    (page,) = [path for path in service.pages if path.startswith(ROLE_PATH) and path != ROLE_PATH]
    there = service.pages.pop(page)
    metadata = Metadata(service.url, sleep=lambda _: service.pages.update({page: there}))
    assert metadata.credentials().session_token == "session"


def test_a_machine_waits_for_a_metadata_service_that_starts_late(service: Service) -> None:
    service.failures_to_come = 3
    waited: list[float] = []
    assert Metadata(service.url, sleep=waited.append).identity().instance_id == "i-0abc"
    assert len(waited) == 3


def test_a_machine_without_a_role_gets_an_error_that_names_the_launch_template(
    service: Service,
) -> None:
    service.pages[ROLE_PATH] = ""
    with pytest.raises(NodeError, match="launch template"):
        Metadata(service.url).credentials()


def test_a_missing_metadata_service_is_an_error_after_the_wait() -> None:
    with pytest.raises(UnreachableError, match="does not answer"):
        Metadata("http://127.0.0.1:1", wait_s=0).identity()
