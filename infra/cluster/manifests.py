"""Reads and downloads the manifests of a cluster's file, and checks them on the user's computer."""

from __future__ import annotations

import hashlib
import http.client
import json
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass, field
from ipaddress import IPv4Network
from pathlib import Path

import yaml

from functions.domain.printable import excerpt
from infra.cluster.add_ons import FLANNEL, PodNetwork, Source
from infra.deployment.build_folder import cache
from infra.deployment.errors import DeploymentError
from infra.deployment.progress import Say

LARGEST_MIB = 16
_LARGEST = LARGEST_MIB << 20
DEEPEST = 200
SILENCE_S = 30.0
DOWNLOAD_S = 300.0
_LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)


@dataclass(frozen=True)
class Manifest:
    source: Source
    content: bytes = field(repr=False)

    @property
    def sha256(self) -> str:
        return hashlib.sha256(self.content).hexdigest()


def load(source: Source, say: Say) -> Manifest:
    """Raise DeploymentError unless the manifest can be read, has its checksum and has objects."""
    try:
        content = source.text.encode() or (
            _read(source.path) if source.path else _cached_or_downloaded(source, say)
        )
        _refuse_other_checksum(source, content)
        _refuse_other_than_objects(content)
    except DeploymentError as error:
        raise DeploymentError(f"{source} {error}") from error
    return Manifest(source, content)


def refuse_other_addresses(network: PodNetwork, manifest: Manifest) -> None:
    """flannel ends at once if a Node's addresses are outside the network in its own settings."""
    if network.name != FLANNEL:
        return
    texts = (event.value for event in _events(manifest.content) if hasattr(event, "value"))
    # This stops behind the key, so that the next text is its value.
    if "net-conf.json" not in texts:
        return
    try:
        own = IPv4Network(json.loads(next(texts, ""))["Network"], strict=False)
    except (ValueError, KeyError, TypeError) as error:
        raise DeploymentError(
            f"{network.source} has no valid Network in flannel's net-conf.json"
        ) from error
    if not IPv4Network(network.cidr).subnet_of(own):
        raise DeploymentError(
            f"pod_network.cidr is {network.cidr}, but flannel's manifest has the Network {own}. "
            "Use that as cidr, or save the manifest, change it and name it with path"
        )


def _read(file: Path) -> bytes:
    try:
        with file.open("rb") as stream:
            content = stream.read(_LARGEST + 1)
    except OSError as error:
        raise DeploymentError(f"cannot be read: {error.strerror}") from error
    _refuse_large(len(content))
    return content


def _refuse_large(size: int) -> None:
    if size > _LARGEST:
        raise DeploymentError(f"is larger than {LARGEST_MIB} MiB; split it into several files")


def _refuse_other_checksum(source: Source, content: bytes) -> None:
    found = hashlib.sha256(content).hexdigest()
    if source.sha256 and found != source.sha256:
        raise DeploymentError(
            f"has the checksum {found}, but sha256 is {source.sha256}. Change sha256 only if you "
            "trust the new content"
        )


def _cached_or_downloaded(source: Source, say: Say) -> bytes:
    """The cache remembers the URL, so that a new URL with a forgotten old checksum is noticed.

    A file that the user has put into the cache serves for every URL.
    """
    kept = cache() / "manifests" / source.sha256
    origin = kept.with_suffix(".url")
    url_digest = hashlib.sha256(source.url.encode()).hexdigest().encode()
    if kept.is_file() and (not origin.exists() or _read(origin) == url_digest):
        content = _read(kept)
        if hashlib.sha256(content).hexdigest() == source.sha256:
            return content
    say(f"downloading {source}")
    try:
        content = download(source.url)
    except DeploymentError as error:
        raise DeploymentError(
            f"{error}. Check the URL, or save the manifest and name it with path"
        ) from error
    _refuse_other_checksum(source, content)
    try:
        _keep(origin, url_digest)
        _keep(kept, content)
    except OSError as error:
        say(f"the download is not kept in the cache: {error}")
    return content


def _keep(file: Path, content: bytes) -> None:
    """Only the user can read the file, and no other run sees a part of it."""
    file.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.NamedTemporaryFile(dir=file.parent, delete=False) as new:
        new.write(content)
    Path(new.name).replace(file)


def download(url: str) -> bytes:
    deadline = time.monotonic() + DOWNLOAD_S
    content = bytearray()
    try:
        with urllib.request.urlopen(url, timeout=SILENCE_S) as answer:  # noqa: S310 - http or https
            while chunk := answer.read1(1 << 16):
                content += chunk
                _refuse_large(len(content))
                if time.monotonic() > deadline:
                    raise TimeoutError(f"it takes more than {DOWNLOAD_S:.0f} s")
            if getattr(answer, "length", 0):
                raise ConnectionError("the server closed the connection before the end")
    except (OSError, ValueError, http.client.HTTPException) as error:
        cause = error.reason if type(error) is urllib.error.URLError else error
        raise DeploymentError(f"cannot be downloaded: {excerpt(str(cause), 200)}") from error
    return bytes(content)


def _events(content: bytes) -> Iterator[yaml.Event]:
    """Only parse, because PyYAML cannot construct all values that Kubernetes accepts."""
    try:
        yield from yaml.parse(content, _LOADER)
    except yaml.MarkedYAMLError as error:
        line = f" in line {error.problem_mark.line + 1}" if error.problem_mark else ""
        raise DeploymentError(f"is not valid YAML{line}: {excerpt(str(error.problem))}") from error
    except yaml.YAMLError as error:
        raise DeploymentError("is not text in UTF-8 or UTF-16") from error


def _refuse_other_than_objects(content: bytes) -> None:
    """This catches a web page or a file of values. Kubernetes itself checks the objects."""
    documents = list(_documents(content))
    if not documents:
        raise DeploymentError("is empty")
    for line, keys in documents:
        if not {"apiVersion", "kind"} <= keys and "<<" not in keys:
            raise DeploymentError(
                f"has no apiVersion and kind in the document at line {line}; it must have only "
                "objects of Kubernetes"
            )


def _documents(content: bytes) -> Iterator[tuple[int, set[str]]]:
    """Yield the first line and the keys of each document that is not empty."""
    depth = line = 0
    is_mapping = False
    entries: list[str] = []
    for event in _events(content):
        if isinstance(event, yaml.NodeEvent):
            value = getattr(event, "value", None)
            if depth == 0 and value not in ("", "null", "~"):
                line = event.start_mark.line + 1 if event.start_mark else 1
                is_mapping = isinstance(event, yaml.MappingStartEvent)
            elif depth == 1 and is_mapping:
                entries.append(value or "")
        if isinstance(event, yaml.CollectionStartEvent):
            depth += 1
            if depth > DEEPEST:
                raise DeploymentError(f"is nested more than {DEEPEST} levels deep")
        elif isinstance(event, yaml.CollectionEndEvent):
            depth -= 1
        elif isinstance(event, yaml.DocumentEndEvent) and line:
            yield line, set(entries[::2])
            line, entries = 0, []
