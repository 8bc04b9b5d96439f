"""Reads the documents of a manifest as kubectl does.

PyYAML only parses here, because it cannot construct all values that Kubernetes accepts.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any

import yaml

from functions.domain.printable import excerpt
from regrow.basics.errors import DeploymentError

DEEPEST = 200
_LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_JSON_SPACE = re.compile(r"[ \t\r\n]*")
_NULL = ("", "~", "null", "Null", "NULL")
# go-yaml 2, resolve.go. It reads a number that is too large, such as the commit 12e4567, as text.
_NUMBER_OR_TRUTH = re.compile(
    r"[yYnN]|[Yy]es|YES|[Nn]o|NO|[Oo]n|ON|[Oo]ff|OFF|[Tt]rue|TRUE|[Ff]alse|FALSE"
    r"|[-+]?(0x[0-9a-fA-F]{1,15}|(\.[0-9]+|[0-9][0-9_]{0,99}(\.[0-9]*)?)([eE][-+]?[0-9]{1,2})?)"
)


class _Unquoted(str):
    """A value that kubectl reads as a number or as a truth value."""

    __slots__ = ()


def documents(content: bytes) -> list[tuple[int, Any]]:
    """Return the first line and the value of each document that is not empty.

    The text of a DeploymentError continues a sentence that begins with the manifest's name.
    """
    try:
        return list(_json_documents(content))
    except (ValueError, RecursionError):
        return list(_yaml_documents(content))


def objects_in(document: object) -> list[object]:
    is_list = isinstance(document, dict) and "items" in document
    return entries(document, "items") if is_list else [document]


def at(value: Any, *path: str) -> Any:
    """Return None where the form differs, because Kubernetes itself refuses such an object."""
    for key in path:
        value = value.get(key) if isinstance(value, dict) else None
    return value


def text(value: object, *path: str) -> str:
    found = at(value, *path)
    return found if isinstance(found, str) else ""


def entries(value: object, *path: str) -> list[object]:
    found = at(value, *path)
    return found if isinstance(found, list) else []


def is_text(value: object) -> bool:
    """Kubernetes takes null for an empty text."""
    return value is None or type(value) is str


def _json_documents(content: bytes) -> Iterator[tuple[int, Any]]:
    """Objects may follow each other without a separator."""
    whole = content.decode(json.detect_encoding(content))
    line, start, end = 1, 0, 0
    while (space := _JSON_SPACE.match(whole, end)) and space.end() < len(whole):
        line += whole.count("\n", start, space.end())
        start = space.end()
        value, end = json.JSONDecoder().raw_decode(whole, start)
        yield line, value


def _yaml_documents(content: bytes) -> Iterator[tuple[int, Any]]:
    try:
        events = yaml.parse(content, _LOADER)
        for event in events:
            if isinstance(event, yaml.NodeEvent):
                value = _value(event, events, anchors={}, depth=1)
                if value is not None:
                    yield _line(event), value
    except yaml.MarkedYAMLError as error:
        number = error.problem_mark.line + 1 if error.problem_mark else 0
        problem = excerpt(str(error.problem))
        if number and re.match(rb"[ -]*\t", b"".join(content.splitlines()[number - 1 : number])):
            problem = "it is indented with a tab, and YAML allows only spaces"
        line = f" in line {number}" if number else ""
        raise DeploymentError(f"is not valid YAML{line}: {problem}") from error
    except yaml.YAMLError as error:
        raise DeploymentError(_unreadable(content)) from error


def _unreadable(content: bytes) -> str:
    is_utf_8 = content.decode(errors="replace").encode() == content and b"\0" not in content
    control = re.search(rb"[\x01-\x08\x0b\x0c\x0e-\x1f\x7f]", content)
    if not is_utf_8 or control is None:
        return "is not text in UTF-8 or UTF-16"
    what = "a terminal's colour code" if control[0] == b"\x1b" else "a control character"
    return f"has {what} in line {len(content[: control.end()].splitlines())}"


def _value(event: Any, events: Iterator[Any], anchors: dict[str, Any], depth: int) -> Any:
    """Read the value that begins with `event`. `anchors` are those of its document."""
    if isinstance(event, yaml.AliasEvent):
        if event.anchor not in anchors:
            raise DeploymentError(
                f"has an undefined alias in line {_line(event)}; an anchor counts only in its own "
                "document"
            )
        return anchors[event.anchor]
    if isinstance(event, yaml.ScalarEvent):
        value = _scalar(event)
    elif depth > DEEPEST:
        raise DeploymentError(f"is nested more than {DEEPEST} levels deep")
    else:
        inner = []
        while not isinstance(following := next(events), yaml.CollectionEndEvent):
            inner.append(_value(following, events, anchors, depth + 1))
        value = _mapping(inner, event) if isinstance(event, yaml.MappingStartEvent) else inner
    if event.anchor:
        anchors[event.anchor] = value
    return value


def _scalar(event: yaml.ScalarEvent) -> Any:
    if event.style or event.tag:
        return event.value
    if event.value in _NULL:
        return None
    return _Unquoted(event.value) if _NUMBER_OR_TRUTH.fullmatch(event.value) else event.value


def _mapping(keys_and_values: list[Any], start: yaml.Event) -> dict[str, Any]:
    mapping: dict[str, Any] = {}
    for key, value in zip(keys_and_values[::2], keys_and_values[1::2], strict=True):
        if isinstance(key, (dict, list)):
            raise DeploymentError(
                f"has a key that is no text in line {_line(start)}; if it is a chart's template, "
                "render it with `helm template`"
            )
        if key != "<<":
            mapping[key] = value
            continue
        for inherited in value if isinstance(value, list) else [value]:
            if isinstance(inherited, dict):
                mapping = inherited | mapping
    return mapping


def _line(event: yaml.Event) -> int:
    return event.start_mark.line + 1 if event.start_mark else 1
