"""Reads TOML and JSON files that people type, and sets the limits for all files of users."""

from __future__ import annotations

import json
import re
import tomllib
import unicodedata
from collections.abc import Callable
from pathlib import Path
from typing import Any

from functions.domain.objects.printable import excerpt, printable, quoted
from regrow.basics.errors import DeploymentError

LARGEST_MIB = 16
DEEPEST = 200
MOST_PROBLEMS = 20
TOO_DEEP = f"is nested more than {DEEPEST} levels deep"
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


def read_bytes(file: Path) -> bytes:
    """Raise OSError, or a DeploymentError whose text continues a sentence about the file."""
    with file.open("rb") as stream:
        saved = stream.read((LARGEST_MIB << 20) + 1)
    refuse_large(len(saved))
    return saved


def refuse_large(size: int) -> None:
    if size > LARGEST_MIB << 20:
        raise DeploymentError(f"is larger than {LARGEST_MIB} MiB")


def decoded(saved: bytes) -> str:
    """Return the text with Unix line ends. Raise UnicodeDecodeError unless it is Unicode."""
    return re.sub("\r\n?", "\n", saved.decode(json.detect_encoding(saved)))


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
        text = decoded(read_bytes(file))
        content = parse(text)
        _refuse_unfit(content)
    except RecursionError:
        raise DeploymentError(f"{name} {TOO_DEEP}") from None
    except DeploymentError as error:
        raise DeploymentError(f"{name} {error}") from error
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise DeploymentError(f"{name} is not text in line {line}; save it as UTF-8") from None
    except (tomllib.TOMLDecodeError, json.JSONDecodeError) as error:
        raise DeploymentError(f"{name} is not valid {language}: {_cause(error, text)}") from error
    except ValueError as error:
        # Python itself refuses to convert more than 4,300 digits.
        raise DeploymentError(f"{name} has a number with too many digits") from error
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


def _parse_toml(text: str) -> dict[str, Any]:
    if _LONG_DOTTED_KEY.search(text):
        raise DeploymentError(TOO_DEEP)
    return tomllib.loads(text, parse_float=TypedFloat)


def _without_repeats(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Refuse a name with two values, because Python's parser would silently drop the first."""
    members: dict[str, Any] = {}
    for name, value in pairs:
        if name in members and members[name] != value:
            raise DeploymentError(f"has {quoted(name)} twice in one object")
        members[name] = value
    return members


def _refuse_unfit(value: object, depth: int = 0) -> None:
    if isinstance(value, (dict, list)):
        if depth == DEEPEST:
            raise DeploymentError(TOO_DEEP)
        for inner in value.values() if isinstance(value, dict) else value:
            _refuse_unfit(inner, depth + 1)
    elif isinstance(value, int) and value.bit_length() > 1024:
        raise DeploymentError("has a number with too many digits")
