"""Shared ways to read from AWS."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from botocore.exceptions import ClientError

from regrow.basics.progress import Say


def listed(client: Any, operation: str, path: str, by: dict[str, list[str]]) -> list[Any]:
    filters = [{"Name": name, "Values": values} for name, values in by.items()]
    return list(client.get_paginator(operation).paginate(Filters=filters).search(path))


def is_denied(error: ClientError) -> bool:
    code: str = error.response["Error"]["Code"]
    return code.startswith(("AccessDenied", "UnauthorizedOperation", "AuthorizationError"))


@contextmanager
def if_allowed(say: Say) -> Iterator[None]:
    """Skip a check if the caller has no right to make it, because a deployment works without it."""
    try:
        yield
    except ClientError as refusal:
        if not is_denied(refusal):
            raise
        say(f"not checked: {refusal}")
