"""A function's answer decides which messages of its batch are retried."""

from __future__ import annotations

import pytest

from lab.cloud.functions.records import failed_ids

BATCH = {"a", "b"}


@pytest.mark.parametrize(
    ("answer", "stay"),
    [
        (b"null", set()),
        (b"", set()),
        (b"{}", set()),
        (b'{"batchItemFailures": []}', set()),
        (b'{"batchItemFailures": null}', set()),
        (b'{"batchItemFailures": [{"itemIdentifier": "a"}]}', {"a"}),
        (b'{"batchItemFailures": [{"itemIdentifier": "unknown"}]}', BATCH),
        (b'{"batchItemFailures": [{"itemIdentifier": ""}]}', BATCH),
        (b'{"batchItemFailures": ["a"]}', BATCH),
        (b'"text"', BATCH),
        (b"no json", BATCH),
    ],
)
def test_only_reported_messages_are_repeated_and_all_of_them_after_an_invalid_answer(
    answer: bytes, stay: set[str]
) -> None:
    assert failed_ids(answer, BATCH) == stay
