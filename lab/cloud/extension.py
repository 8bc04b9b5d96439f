"""Replace a service of moto by a more complete one.

The replacement uses the same mechanism as moto itself.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from types import ModuleType
from typing import Any

from moto.core.base_backend import BackendDict

REGION = "us-east-1"
ACCOUNT = "123456789012"

_undoings: list[Callable[[], None]] = []


def replace_backend(backends: BackendDict[Any], backend: type[Any]) -> None:
    """Make moto use the class `backend` for every new backend of this service.

    Raise RuntimeError if a backend exists already, because it would silently go on without the
    extension.
    """
    if any(len(account) for account in backends.values()):
        raise RuntimeError(
            f"A backend of {backends.service_name} exists already: install the extensions before "
            "the first request, or delete moto's state first."
        )
    # moto searches for the service's URLs next to the module that the backend's class names.
    backend.__module__ = backends.backend.__module__
    replace(backends, "backend", backend)


def replace(
    owner: ModuleType | BackendDict[Any] | type[Any], name: str, model: Callable[..., Any]
) -> None:
    """Make moto use `model` in place of its own class or method with this name."""
    original = getattr(owner, name)
    _undoings.append(partial(setattr, owner, name, original))
    setattr(owner, name, model)


def restore() -> None:
    """Undo all replacements, so that another AWS in the same process can run without them."""
    while _undoings:
        undo = _undoings.pop()
        undo()
