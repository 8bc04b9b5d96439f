"""Reads TOML and JSON files that people type, as their editors save them."""

from __future__ import annotations

import json
import re
import tomllib
import unicodedata
from collections.abc import Callable
from pathlib import Path
from typing import Any

from functions.domain.printable import excerpt, printable, quoted
from regrow.basics.errors import DeploymentError

LARGEST_KIB = 1024
DEEPEST = 20
MOST_PROBLEMS = 20
_TOO_DEEP = f"it is nested more than {DEEPEST} levels deep"
_KEY_PART = r"""[\w-]++|"(?:[^"\\\n]|\\.)*+"|'[^'\n]*+'"""
# tomllib needs quadratic time and memory for a key such as a.b.c, so it must not see a long one.
_LONG_DOTTED_KEY = re.compile(rf"(?:\.[ \t]*+(?:{_KEY_PART})[ \t]*+){{{DEEPEST}}}")
_BARE_VALUE = re.compile(r"[^=]*+=[ \t]*+\w")


class TypedFloat(float):
    """A number that remembers its spelling, so that the label `cuda = 12.40` stays 12.40."""

    def __init__(self, text: str) -> None:
        self._text = text

    def __repr__(self) -> str:
        return self._text


def read_toml(file: Path) -> dict[str, Any]:
    """Raise OSError if the file cannot be read, and DeploymentError for its content."""
    content: dict[str, Any] = _read(file, "TOML", _parse_toml)
    return content


def read_json(file: Path) -> object:
    """Raise OSError if the file cannot be read, and DeploymentError for its content."""
    return _read(file, "JSON", lambda text: json.loads(text, object_pairs_hook=_without_repeats))


def read_text(file: Path) -> str:
    """Return the text with Unix line ends, because a script from Windows would not run."""
    return str(_read(file, "text", str))


def beside(folder: Path, path: str) -> Path:
    """Find a path that stands in a file of this folder."""
    return Path.home() / path[2:] if path.startswith("~/") else folder / path


def first_problems(problems: list[str]) -> list[str]:
    """Return as many of a file's problems as one message can show."""
    left_out = len(problems) - MOST_PROBLEMS
    if left_out <= 0:
        return problems
    return [*problems[:MOST_PROBLEMS], f"and {left_out} more"]


def _read(file: Path, language: str, parse: Callable[[str], Any]) -> Any:
    name = printable(str(file))
    try:
        text = _text_of(file)
        content = parse(text)
        _refuse_unfit(content)
    except RecursionError:
        raise DeploymentError(f"{name} cannot be read: {_TOO_DEEP}") from None
    except DeploymentError as error:
        raise DeploymentError(f"{name} cannot be read: {error}") from error
    except (tomllib.TOMLDecodeError, json.JSONDecodeError) as error:
        raise DeploymentError(f"{name} is not valid {language}: {_cause(error, text)}") from error
    except ValueError as error:
        # Python itself refuses to convert more than 4,300 digits.
        raise DeploymentError(f"{name} cannot be read: a number has too many digits") from error
    return content


def _cause(error: ValueError, text: str) -> str:
    """Return a parser's message, and name a pasted character that looks like a space or a quote."""
    # tomllib may repeat a long key before the position.
    problem, at, position = str(error).rpartition(" (at ")
    cause = excerpt(problem, 200) + at + position
    if found := re.search(r"line (\d+),? column (\d+)", position):
        line, column = map(int, found.groups())
        typed = text.split("\n")[line - 1]
        character = typed[column - 1 : column]
        if not character.isascii():
            cause += f"; the character there is {unicodedata.name(character, ascii(character))}"
        elif problem.startswith(("Expected newline", "Invalid value")) and _BARE_VALUE.match(typed):
            cause += '; a string or a version needs quotation marks, as in "1.36.3"'
    return cause


def _text_of(file: Path) -> str:
    """Decode UTF-8, UTF-16 or UTF-32, with or without a byte-order mark, and any line ends.

    Other bytes become U+FFFD. So a comment may be in any code page, as old editors save it.
    """
    with file.open("rb") as stream:
        saved = stream.read(LARGEST_KIB * 1024 + 1)
    if len(saved) > LARGEST_KIB * 1024:
        raise DeploymentError(f"it is larger than {LARGEST_KIB} KiB")
    text = saved.decode(json.detect_encoding(saved), errors="replace")
    return re.sub("\r\n?", "\n", text)


def _parse_toml(text: str) -> dict[str, Any]:
    if _LONG_DOTTED_KEY.search(text):
        raise DeploymentError(_TOO_DEEP)
    return tomllib.loads(text, parse_float=TypedFloat)


def _without_repeats(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Refuse a name with two values, because Python's parser would silently drop the first."""
    members: dict[str, Any] = {}
    for name, value in pairs:
        if name in members and members[name] != value:
            raise DeploymentError(f"it has {quoted(name)} twice in one object")
        members[name] = value
    return members


def _refuse_unfit(value: object, depth: int = 0) -> None:
    if isinstance(value, (dict, list)):
        if depth == DEEPEST:
            raise DeploymentError(_TOO_DEEP)
        for inner in value.values() if isinstance(value, dict) else value:
            _refuse_unfit(inner, depth + 1)
    elif isinstance(value, int) and value.bit_length() > 1024:
        raise DeploymentError("a number has too many digits")
    elif isinstance(value, str) and "\ufffd" in value:
        # The message does not repeat the value, because it may be a secret.
        raise DeploymentError("a value is in another encoding; save the file as UTF-8")
