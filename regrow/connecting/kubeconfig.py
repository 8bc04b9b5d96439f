"""Add a cluster to the user's kubeconfig, and leave everything else in it as it is.

The file is changed as a tree of YAML nodes. So unknown fields stay, and no value changes its type.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from itertools import count
from pathlib import Path
from typing import Any

import yaml
from yaml.representer import SafeRepresenter

from regrow.connecting.credential import replace_file
from regrow.errors import UserMustActError

_EMPTY = "apiVersion: v1\nkind: Config\n"


def usual_file() -> Path:
    """Return the first file of KUBECONFIG that exists, because its entries win over later ones."""
    listed = [Path(path) for path in os.environ.get("KUBECONFIG", "").split(os.pathsep) if path]
    paths = listed or [Path.home() / ".kube" / "config"]
    return next((path for path in paths if path.exists()), paths[0])


def add_context(
    file: Path, name: str, cluster: Mapping[str, Any], user: Mapping[str, Any]
) -> Path | None:
    """Set the cluster, the user and the context `name`, and make it the current context.

    An existing context keeps its namespace. Like kubectl, this drops comments. So return a copy of
    the old file if it may have had any.
    """
    real = file.resolve()
    try:
        real.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        with _locked(file):
            before = real.read_bytes() if real.exists() else b""
            root = _parsed(before)
            _set(_entry(root, "clusters", name), "cluster", _node(cluster))
            _set(_entry(root, "users", name), "user", _node(user))
            context = _child(_entry(root, "contexts", name), "context", {})
            _set(context, "cluster", _node(name))
            _set(context, "user", _node(name))
            _set(root, "current-context", _node(name))
            after = yaml.serialize(root, allow_unicode=True, width=1_000_000).encode()
            has_lost_text = before.count(b"#") > after.count(b"#")
            copy = _keep_copy(real, before) if has_lost_text else None
            replace_file(real, after)
    except (OSError, ValueError) as error:
        raise UserMustActError(
            f"{file} was not changed: {error}. --kubeconfig names another file."
        ) from error
    return copy


@contextmanager
def _locked(file: Path) -> Iterator[None]:
    """kubectl takes the same lock (client-go, tools/clientcmd/loader.go)."""
    lock = file.with_name(f"{file.name}.lock")
    try:
        lock.touch(0o600, exist_ok=False)
    except FileExistsError:
        raise ValueError(f"another process is writing it, or has left {lock} behind") from None
    try:
        yield
    finally:
        lock.unlink()


def _keep_copy(file: Path, content: bytes) -> Path:
    names = (file.with_name(f"{file.name}.before-regrow-{number}") for number in count(1))
    copy = next(name for name in names if not name.exists())
    replace_file(copy, content)
    return copy


def _parsed(content: bytes) -> yaml.MappingNode:
    """No error repeats a part of the file, because it has secrets."""
    try:
        documents = list(yaml.compose_all(content, yaml.SafeLoader))
    except (yaml.YAMLError, RecursionError) as error:
        mark = getattr(error, "problem_mark", None)
        line = f" (line {mark.line + 1})" if mark else ""
        raise ValueError(f"it is not one valid YAML document{line}") from None
    filled = [document for document in documents if document.value != ""]
    root = filled[0] if filled else yaml.compose(_EMPTY, yaml.SafeLoader)
    if len(filled) > 1:
        raise ValueError("it is not one valid YAML document, but several")
    if not isinstance(root, yaml.MappingNode) or _text(root, "kind") not in ("Config", None):
        raise ValueError("it is not a kubeconfig")
    return root


class _Representer(SafeRepresenter):
    """kubectl reads more plain texts as numbers or truth values than PyYAML does, such as 089."""

    def represent_scalar(self, tag: str, value: Any, style: str | None = None) -> yaml.ScalarNode:
        is_ambiguous = not value[:1].isalpha() or len(value) == 1
        return super().represent_scalar(tag, value, '"' if is_ambiguous else style)


def _node(value: object) -> Any:
    return _Representer(default_flow_style=False, sort_keys=False).represent_data(value)


def _get(mapping: yaml.Node, key: str) -> Any:
    pairs = mapping.value if isinstance(mapping, yaml.MappingNode) else ()
    return next((value for name, value in reversed(pairs) if name.value == key), None)


def _text(mapping: yaml.Node, key: str) -> object:
    return getattr(_get(mapping, key), "value", None)


def _set(mapping: yaml.MappingNode, key: str, value: yaml.Node) -> None:
    if _get(mapping, key) is None:
        mapping.value.append((_node(key), value))
    mapping.value = [(name, value if name.value == key else old) for name, old in mapping.value]


def _child(mapping: yaml.MappingNode, key: str, empty: object) -> Any:
    """Return the list or mapping at `key`. `empty` takes the place of a missing one, or of null."""
    child, new = _get(mapping, key), _node(empty)
    if child is None or child.tag.endswith(":null") or (child.tag == new.tag and not child.value):
        new.flow_style = False
        _set(mapping, key, new)
        return new
    if child.tag != new.tag:
        raise ValueError(f"its field {key} has the wrong type")
    return child


def _entry(root: yaml.MappingNode, kind: str, name: str) -> Any:
    entries = _child(root, kind, []).value
    if not any(_text(entry, "name") == name for entry in entries):
        entries.append(_node({"name": name}))
    return next(entry for entry in entries if _text(entry, "name") == name)
