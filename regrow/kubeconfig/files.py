"""Read and merge the files of a kubeconfig, by the rules of client-go's `tools/clientcmd`.

No error repeats a value of a file, except the name of an entry, because values may be secrets.
"""

from __future__ import annotations

import base64
import os
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from functions.domain.objects.printable import excerpt, printable, quoted
from regrow.basics.errors import DeploymentError
from regrow.basics.typed_files import read_bytes
from regrow.basics.yaml_files import yaml_documents
from regrow.errors import UserMustActError

Fields = dict[str, Any]

# The shapes are those of clientcmd/api/v1/types.go. `Path` is a text that names a file, `bytes` is
# base64, and the key `str` stands for any key. Like kubectl, Regrow ignores unknown fields.
_EXTENSIONS = [{"name": str, "extension": object}]
_CLUSTER = {
    "server": str,
    "tls-server-name": str,
    "insecure-skip-tls-verify": bool,
    "certificate-authority": Path,
    "certificate-authority-data": bytes,
    "proxy-url": str,
    "disable-compression": bool,
    "extensions": _EXTENSIONS,
}
_EXEC = {
    "command": str,
    "args": [str],
    "env": [{"name": str, "value": str}],
    "apiVersion": str,
    "installHint": str,
    "provideClusterInfo": bool,
    "interactiveMode": str,
}
_USER = {
    "client-certificate": Path,
    "client-certificate-data": bytes,
    "client-key": Path,
    "client-key-data": bytes,
    "token": str,
    "tokenFile": Path,
    "as": str,
    "as-uid": str,
    "as-groups": [str],
    "as-user-extra": {str: [str]},
    "username": str,
    "password": str,
    "auth-provider": {"name": str, "config": {str: str}},
    "exec": _EXEC,
}
_FILE = {
    "apiVersion": str,
    "kind": str,
    "current-context": str,
    "clusters": [{"name": str, "cluster": _CLUSTER}],
    "users": [{"name": str, "user": _USER}],
    "contexts": [{"name": str, "context": {"cluster": str, "user": str, "namespace": str}}],
}
_NONE_IF_ABSENT = (".user.exec", ".user.auth-provider")
_TYPE_NAMES = {str: "a string", bool: "true or false", list: "a list", dict: "an object"}


class KubeconfigError(UserMustActError):
    """The kubeconfig is wrong, or asks for something that Regrow does not do."""

    def __init__(self, problem: str) -> None:
        super().__init__(f"The kubeconfig cannot be used: {printable(problem)}.")


@dataclass(frozen=True)
class Kubeconfig:
    """The entries of all files by name. Each has all its fields, and its paths are absolute."""

    current_context: str
    contexts: dict[str, Fields]
    clusters: dict[str, Fields]
    users: dict[str, Fields]


def kubeconfig_paths() -> list[str]:
    if listed := os.environ.get("KUBECONFIG"):
        return list(dict.fromkeys(filter(None, listed.split(os.pathsep))))
    return [str(Path("~/.kube/config").expanduser())]


def read_kubeconfig(paths: list[str]) -> Kubeconfig | None:
    """Merge the files, or return None if none exists.

    The first file with a current context sets it. The first file with an entry of some name gives
    the whole entry, so a later file cannot add a field to it.
    """
    files = [file for path in paths if (file := _read(path))]
    if not files:
        return None
    merged = Kubeconfig("", {}, {}, {})
    for file in files:
        merged = Kubeconfig(
            merged.current_context or file.current_context,
            file.contexts | merged.contexts,
            file.clusters | merged.clusters,
            file.users | merged.users,
        )
    return merged


def read_file(path: str, what: str) -> bytes:
    """Return the content of a kubeconfig, or of a file that it names. `what` is for errors."""
    try:
        return read_bytes(Path(path))
    except OSError as error:
        raise KubeconfigError(f"{what} cannot be read: {error.strerror}") from error
    except DeploymentError as error:
        raise KubeconfigError(f"{what} {error}") from error


def field_content(entry: Fields, name: str) -> bytes:
    """Return what the entry gives as NAME-data, or in the file NAME. It is empty without both."""
    path, data = entry[name], entry[f"{name}-data"]
    if path and data:
        raise KubeconfigError(f"it has both {name} and {name}-data")
    return read_file(path, f"the file of {name}") if path else bytes(data)


def _read(path: str) -> Kubeconfig | None:
    try:
        content = read_file(path, path)
    except KubeconfigError as error:
        if isinstance(error.__cause__, FileNotFoundError):
            return None
        raise
    file = _shaped(_first_document(content, path), _FILE, path, "")
    for name, expected in (("apiVersion", "v1"), ("kind", "Config")):
        if file[name] not in ("", expected):
            raise KubeconfigError(f"in {path}, {name} must be {expected}")
    entries = (_by_name(file, kind, path) for kind in ("context", "cluster", "user"))
    return Kubeconfig(file["current-context"], *entries)


def _by_name(file: Fields, kind: str, path: str) -> dict[str, Fields]:
    entries = {}
    for entry in file[f"{kind}s"]:
        if entry["name"] in entries:
            raise KubeconfigError(f"{path} has the {kind} {quoted(entry['name'])} twice")
        entries[entry["name"]] = entry[kind]
    return entries


def _first_document(content: bytes, path: str) -> object:
    try:
        return next((value for _, value in yaml_documents(content)), None)
    except DeploymentError as error:
        raise KubeconfigError(f"{path} {error}") from None


def _shaped(value: Any, shape: Any, path: str, field: str) -> Any:
    """Check a value of the file `path`, and give each missing field its empty value."""
    if shape is object or (value is None and field.endswith(_NONE_IF_ABSENT)):
        return value
    expected: Any = type(shape) if isinstance(shape, (list, dict)) else shape
    if expected in (Path, bytes):
        expected = str
    value = expected() if value is None else value
    subject = f"in {path}, {field.removeprefix('.')}" if field else path
    if type(value) is not expected:
        raise KubeconfigError(f"{subject} must be {_TYPE_NAMES[expected]}")
    if isinstance(shape, list):
        return [_shaped(item, shape[0], path, f"{field}[{at}]") for at, item in enumerate(value)]
    if isinstance(shape, dict):
        shapes = dict.fromkeys(value, shape[str]) if str in shape else shape
        return {
            str(key): _shaped(value.get(key), inner, path, f"{field}.{excerpt(str(key))}")
            for key, inner in shapes.items()
        }
    if isinstance(value, str) and "\0" in value:
        raise KubeconfigError(f"{subject} has a null character")
    if shape is bytes:
        try:
            return base64.b64decode(value.replace("\r", "").replace("\n", ""), validate=True)
        except ValueError:
            raise KubeconfigError(f"{subject} must be base64") from None
    names_file = shape is Path or (field.endswith(".exec.command") and os.sep in value)
    if names_file and value and not Path(value).is_absolute():
        # Like kubectl, resolve no link: the folder is that of the path in KUBECONFIG.
        return os.path.normpath(Path(path).absolute().parent / value)
    return value


NO_USER: Fields = _shaped(None, _USER, "", ".user")
"""What kubectl takes if a context names no user, or one that does not exist."""
