"""Record the functions that programs call, and the names for their arguments, results, errors."""

from __future__ import annotations

import importlib
import inspect
import pkgutil
import typing
from collections.abc import Iterator
from enum import Enum
from typing import Any

from tests.released.kubernetes_api import Json

MODULES = ("infra.create", "infra.deploy")
FUNCTIONS = (
    "infra.create.create",
    "infra.create.remove",
    "infra.deploy.deploy",
    "infra.deploy.remove",
)


def python_api() -> Json:
    return {name: described(thing) for name, thing in exported().items()}


def exported() -> dict[str, Any]:
    modules = map(importlib.import_module, MODULES)
    return {f"{one.__name__}.{name}": vars(one)[name] for one in modules for name in one.__all__}


def classes() -> set[type]:
    """Return the project's classes that the functions take, return or raise."""
    found = {kind for name in FUNCTIONS for kind in classes_in(pkgutil.resolve_name(name))}
    for module in map(importlib.import_module, MODULES):
        named = (kind for _, kind in inspect.getmembers(module, inspect.isclass))
        found |= {kind for kind in named if issubclass(kind, Exception) and is_own(kind)}
    return found


def classes_in(thing: Any, but: str = "") -> Iterator[type]:
    """Yield the project's classes in the annotations of a function or a class, at any depth."""
    hints = [hint for name, hint in typing.get_type_hints(thing).items() if name != but]
    while hints:
        hint = hints.pop()
        hints += typing.get_args(hint)
        if inspect.isclass(hint) and is_own(hint):
            yield from (hint, *classes_in(hint))


def is_own(kind: type) -> bool:
    return kind.__module__.startswith(("infra.", "regrow."))


def makers() -> Iterator[Any]:
    """Yield the functions that stand beside the class of an argument and return it."""
    arguments = {
        kind for name in FUNCTIONS for kind in classes_in(pkgutil.resolve_name(name), but="return")
    }
    for kind in arguments:
        module = importlib.import_module(kind.__module__)
        for name, function in inspect.getmembers(module, inspect.isfunction):
            if function.__module__ == kind.__module__ and not name.startswith("_"):
                result = typing.get_type_hints(function)["return"]
                if kind in (result, *typing.get_args(result)):
                    yield function


def described(thing: Any) -> Json:
    """Return what a program may do with a function or a class."""
    if not inspect.isclass(thing):
        return parameters_of(thing)
    if issubclass(thing, Exception):
        return {"caught as": [base.__name__ for base in thing.__mro__[1:]]}
    if issubclass(thing, Enum):
        return {"members": {member.name: member.value for member in thing}}
    fields = typing.get_type_hints(thing)
    public = {name: value for name, value in vars(thing).items() if not name.startswith("_")}
    methods = {name: value for name, value in public.items() if inspect.isfunction(value)}
    return parameters_of(thing) | {
        "attributes": sorted({*fields, *public} - set(methods)),
        "methods": {name: parameters_of(method) for name, method in methods.items()},
    }


def parameters_of(function: Any) -> Json:
    """Return the parameters, their places unless they need a keyword, and the required ones."""
    parameters = inspect.signature(function).parameters.values()
    return {
        "parameters": {
            one.name: {} if one.kind is one.KEYWORD_ONLY else {"place": place}
            for place, one in enumerate(parameters, 1)
        },
        "required": [one.name for one in parameters if one.default is one.empty],
    }
