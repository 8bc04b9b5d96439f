"""Reads the tables `pod_network` and `add_ons` of a cluster's file. It opens no manifest."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from functions.domain.objects.printable import excerpt, quoted
from regrow.basics.typed_files import beside

FLANNEL = "flannel"
NETWORKS = (FLANNEL, "calico", "cilium", "other")
DEFAULT_CIDR = "10.244.0.0/16"
MOST_ADD_ONS = 50
"""The checksums of all manifests must fit into one standard parameter, which has 4 KB."""
POD_ROLES = 99
"""The position of Regrow's own manifest for `pod_roles`."""
NEW_ONLY = "new_clusters_only"
_SOURCE_FIELDS = ("path", "url", "sha256", "text")
POD_NETWORK_FIELDS = ("name", "cidr", *_SOURCE_FIELDS)


@dataclass(frozen=True)
class Source:
    """Where a manifest is: at `path`, at `url`, or in the cluster's file as `text`.

    `position` is 0 for the pod network, and counts the add-ons from 1. An add-on that is
    `for_new_clusters` reaches only a cluster that began empty, with such an entry in its file.
    """

    position: int
    path: Path | None = None
    url: str = ""
    sha256: str = ""
    text: str = ""
    for_new_clusters: bool = False

    def __str__(self) -> str:
        """A URL's query is left out, because it may hold a token."""
        if self.text:
            return field_at(self.position)
        place = str(self.path) if self.path else self.url.partition("?")[0]
        return f"{field_at(self.position)} ({excerpt(place, 200)})"


@dataclass(frozen=True)
class PodNetwork:
    name: str
    cidr: str
    source: Source

    @property
    def parameters(self) -> dict[str, str]:
        """The parameters of the cluster's stack.

        The manifests of the known networks encapsulate the pods' packets, and machines accept all
        packets of each other. Another network may route them, so its addresses get a rule.
        """
        routed = {"PodCidr": self.cidr} if self.name == "other" else {}
        return {"PodSubnet": self.cidr, **routed}


def field_at(position: int) -> str:
    return {0: "pod_network", POD_ROLES: "pod_roles"}.get(position, f"add_ons[{position}]")


def read_pod_network(given: object, folder: Path, wrong: list[str]) -> PodNetwork | None:
    """Add each mistake to `wrong`. A relative path begins at `folder`."""
    texts = _texts("pod_network", given, POD_NETWORK_FIELDS, wrong)
    if texts is None:
        return None
    name = texts.get("name", "")
    if name not in NETWORKS:
        found = quoted(name) if name else "missing"
        wrong.append(f"pod_network.name is {found}; it must be one of {', '.join(NETWORKS)}")
    return PodNetwork(name, texts.get("cidr", DEFAULT_CIDR), _source(0, texts, folder, wrong))


def read_add_ons(given: object, folder: Path, wrong: list[str]) -> tuple[Source, ...]:
    """Add each mistake to `wrong`. A relative path begins at `folder`."""
    if not isinstance(given, list):
        wrong.append("add_ons must be a list; begin each entry with [[add_ons]], in two brackets")
        return ()
    if len(given) > MOST_ADD_ONS:
        wrong.append(
            f"add_ons has {len(given)} entries; it may have {MOST_ADD_ONS}, so join some manifests"
        )
        return ()
    sources = []
    for position, entry in enumerate(given, start=1):
        texts = _texts(field_at(position), entry, (*_SOURCE_FIELDS, NEW_ONLY), wrong)
        if texts is not None:
            sources.append(_source(position, texts, folder, wrong))
    return tuple(sources)


def _texts(
    field: str, given: object, valid: tuple[str, ...], wrong: list[str]
) -> Mapping[str, Any] | None:
    """Return the table if it has only valid fields, each with a value of its type."""
    if not isinstance(given, dict):
        wrong.append(f"{field} is {quoted(given)}; it must be a table with {', '.join(valid)}")
        return None
    found = []
    for name, value in given.items():
        if name not in valid:
            found.append(
                f"{field}.{excerpt(name)} is not a known field; the valid fields are "
                f"{', '.join(valid)}"
            )
        elif name == NEW_ONLY:
            if not isinstance(value, bool):
                found.append(f"{field}.{name} is {quoted(value)}; it must be true or false")
        elif not isinstance(value, str) or not value or not (name == "text" or value.isprintable()):
            found.append(
                f"{field}.{name} is {quoted(value)}; it must be one line of text in quotation marks"
            )
    wrong += found
    return None if found else given


def _source(position: int, texts: Mapping[str, Any], folder: Path, wrong: list[str]) -> Source:
    field = field_at(position)
    path, url, sha256, text = (texts.get(name, "") for name in _SOURCE_FIELDS)
    if bool(path) + bool(url) + bool(text) != 1:
        wrong.append(
            f"{field} must name its manifest once, with path or with url, or have it as text"
        )
    elif "://" in path:
        wrong.append(f"{field}.path is a URL; write url and sha256 instead")
    elif url and not _is_web_address(url):
        # The message does not repeat the value, because it may have a password.
        wrong.append(
            f"{field}.url must be an https:// or http:// address, in ASCII and without spaces, a "
            "user or a password"
        )
    elif url and not sha256:
        wrong.append(
            f"{field}.sha256 is missing; a url needs the checksum of its content, as "
            "`curl -fsSL URL | sha256sum` prints it"
        )
    if sha256 and not re.fullmatch("[0-9a-fA-F]{64}", sha256):
        wrong.append(f"{field}.sha256 is {quoted(sha256)}; it must be 64 hexadecimal digits")
    file = beside(folder, path) if path else None
    return Source(position, file, url, sha256.lower(), text, texts.get(NEW_ONLY, False))


def _is_web_address(url: str) -> bool:
    try:
        parts = urlsplit(url)
        has_host = bool(parts.hostname) and parts.port != 0 and "@" not in parts.netloc
    except ValueError:
        return False
    return parts.scheme in ("https", "http") and has_host and url.isascii() and " " not in url
