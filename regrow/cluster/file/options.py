"""Reads a group's `kubelet`, `api_server`, `files` and `before_join` from a cluster's file."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any

from functions.domain.objects.printable import excerpt, quoted
from infra.node.base.machine import Options
from infra.node.joining.options import FILES
from regrow.basics.errors import DeploymentError
from regrow.basics.typed_files import beside, read_text
from regrow.cluster.file.kubelet_fields import unusable_values, wrong_fields
from regrow.cluster.file.misplaced import misplaced_fields

OF_WORKERS = ("kubelet", "files", "before_join")
OF_CONTROL_PLANES = (*OF_WORKERS, "api_server")
_NEEDED_FLAGS = (
    *("etcd-*", "storage-*", "advertise-address", "bind-address", "secure-port"),
    *("authorization-mode", "authorization-config", "anonymous-auth", "api-audiences"),
    *("enable-bootstrap-token-auth", "admission-control", "disable-admission-plugins"),
    *("client-ca-file", "tls-cert-file", "tls-private-key-file", "kubelet-client-*"),
    *("service-account-issuer", "service-account-key-file", "service-account-signing-*"),
    "service-cluster-ip-range",
)


def read_options(group: str, given: Mapping[str, Any], folder: Path, wrong: list[str]) -> Options:
    """Add each mistake to `wrong`. `group` is the table's name, and paths begin at `folder`."""
    kubelet = given.get("kubelet", {})
    wrong.extend(wrong_fields(f"{group}.kubelet", kubelet))
    files = _files(f"{group}.files", given.get("files", []), folder, wrong)
    script = ""
    if "before_join" in given:
        script = _text(f"{group}.before_join", given["before_join"], folder, wrong)
    flags = list(_flags(f"{group}.api_server", given.get("api_server", {}), wrong))
    for flag in flags:
        name, _, value = flag.removeprefix("--").partition("=")
        if value.startswith(f"{FILES}/") and value.removeprefix(f"{FILES}/") not in files:
            wrong.append(f"{group}.api_server.{name} is {quoted(value)}, which {group}.files lacks")
    return Options(kubelet, flags, files, script)


def unusable_options(group: str, options: Options) -> list[str]:
    """Return the options with which a kubelet or an API server does not start.

    Version 0.2.0 has read them, so a group may have them already.
    """
    flags = dict(flag.removeprefix("--").partition("=")[::2] for flag in options.api_server)
    return [
        *unusable_values(f"{group}.kubelet", options.kubelet),
        *misplaced_fields({"kubelet": options.kubelet, "api_server": flags}, group),
    ]


def _flags(field: str, given: object, wrong: list[str]) -> Iterator[str]:
    """A list repeats its flag. The API server joins the values of flags that take a list."""
    if not isinstance(given, dict):
        wrong.append(
            f'{field} is {quoted(given)}; it must be a table, as in {{ event-ttl = "2h" }}'
        )
        return
    for typed, values in sorted(given.items()):
        name, place = typed.removeprefix("--"), f"{field}.{excerpt(typed)}"
        if not re.fullmatch("[a-z][a-z0-9-]*", name):
            wrong.append(f"{place} must be the name of a flag, such as audit-log-path")
        elif name.startswith("encryption-provider-"):
            wrong.append(f"{place} is refused, because a lost key would lose every Secret")
        elif any(fnmatchcase(name, pattern) for pattern in _NEEDED_FLAGS):
            wrong.append(f"{place} cannot be set, because Regrow depends on it")
        for value in values if isinstance(values, list) else [values]:
            if isinstance(value, (str, int, float)) and str(value).isprintable():
                yield f"--{name}={str(value).lower() if isinstance(value, bool) else value}"
            else:
                wrong.append(
                    f"{place} has {quoted(value)}; it must be one line of text, a number, true "
                    "or false, or a list of these"
                )


def _files(field: str, given: object, folder: Path, wrong: list[str]) -> dict[str, str]:
    if isinstance(given, dict):
        named = list(given.items())
    else:
        paths = given if isinstance(given, list) else [given]
        named = [(Path(str(path)).name, _text(field, path, folder, wrong)) for path in paths]
    files: dict[str, str] = {}
    for name, text in named:
        if not isinstance(text, str):
            wrong.append(
                f"{field}.{excerpt(name)} must be the file's text; a name with a dot needs "
                'quotation marks, as in "audit.yaml"'
            )
        elif not re.fullmatch("[A-Za-z0-9_][A-Za-z0-9_.-]{0,99}", name):
            wrong.append(
                f"{field} has the name {quoted(name)}; use at most 100 letters, digits, '_', '-' "
                "and '.', and begin with a letter"
            )
        elif name in files:
            wrong.append(f"{field} has {name} twice")
        files[name] = text
    return files


def _text(field: str, path: object, folder: Path, wrong: list[str]) -> str:
    if not isinstance(path, str) or not path.isprintable():
        wrong.append(f"{field} has {quoted(path)}; it must name a file")
        return ""
    try:
        return read_text(beside(folder, path))
    except OSError as error:
        wrong.append(f"{field}: {quoted(path)} cannot be read ({error.strerror})")
    except DeploymentError as error:
        wrong.append(f"{field}: {error}")
    return ""
