"""Reads and downloads the manifests of a cluster's file, and checks them on the user's computer."""

from __future__ import annotations

import hashlib
import http.client
import json
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Sequence
from dataclasses import dataclass, field
from ipaddress import IPv4Network, ip_network
from pathlib import Path

from functions.domain.objects.printable import excerpt
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say
from regrow.basics.typed_files import read_bytes, refuse_large
from regrow.cluster.add_ons.manifest_syntax import at, documents, entries, objects_in, text
from regrow.cluster.file.add_ons import FLANNEL, PodNetwork, Source
from regrow.cluster.file.workloads import PodRole
from regrow.deploy.packaging.build_folder import cache

SILENCE_S = 30.0
DOWNLOAD_S = 300.0
_OF_FLANNEL = ("data", "net-conf.json")
_EBS_DRIVER = "ebs.csi.aws.com"


@dataclass(frozen=True)
class Manifest:
    source: Source
    content: bytes = field(repr=False)

    @property
    def sha256(self) -> str:
        return hashlib.sha256(self.content).hexdigest()

    def objects(self) -> list[object]:
        try:
            return [one for _, document in documents(self.content) for one in objects_in(document)]
        except DeploymentError as error:
            raise DeploymentError(f"{self.source} {error}") from error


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


def has_ebs_volumes(manifests: Sequence[Manifest], roles: Sequence[PodRole]) -> bool:
    """Look for the driver's role, its CSIDriver or a StorageClass. Many CRDs only mention it."""
    return any("/ebs-csi-" in role.service_account for role in roles) or any(
        _EBS_DRIVER in (text(one, "provisioner"), text(one, "metadata", "name"))
        for manifest in manifests
        if _EBS_DRIVER.encode() in manifest.content
        for one in manifest.objects()
    )


def refuse_other_addresses(network: PodNetwork, manifest: Manifest) -> None:
    """flannel ends at once if a Node's addresses are outside the network in its own settings."""
    if network.name != FLANNEL:
        return
    settings = next(filter(None, (text(one, *_OF_FLANNEL) for one in manifest.objects())), None)
    if settings is None:
        return
    try:
        own = IPv4Network(json.loads(settings)["Network"], strict=False)
    except (ValueError, KeyError, TypeError) as error:
        raise DeploymentError(
            f"{network.source} has no valid Network in flannel's net-conf.json"
        ) from error
    if not IPv4Network(network.cidr).subnet_of(own):
        raise DeploymentError(
            f"pod_network.cidr is {network.cidr}, but flannel's manifest has the Network {own}. "
            "Use that as cidr, or save the manifest, change it and name it with path"
        )


def refuse_unfit_pools(manifest: Manifest, network: PodNetwork | None, vpc_cidr: str) -> None:
    """Cilium takes its pool as it is. Calico's operator refuses one outside kubeadm's podSubnet."""
    for one in manifest.objects():
        name = (text(one, "apiVersion"), text(one, "kind"), text(one, "metadata", "name"))
        if name == ("v1", "ConfigMap", "cilium-config"):
            has_pool = text(one, "data", "ipam") == "cluster-pool"
            cidrs = text(one, "data", "cluster-pool-ipv4-cidr").split() if has_pool else []
            for pool in _ipv4_pools(cidrs, manifest):
                if pool.overlaps(IPv4Network(vpc_cidr)):
                    raise DeploymentError(
                        f"{manifest.source} gives Cilium the pool {pool}, which overlaps the VPC, "
                        f"{vpc_cidr}. Choose another pool, or ipam.mode=kubernetes"
                    )
        elif network and name == ("operator.tigera.io/v1", "Installation", "default"):
            pools = entries(one, "spec", "calicoNetwork", "ipPools")
            for pool in _ipv4_pools([text(entry, "cidr") for entry in pools], manifest):
                if not pool.subnet_of(IPv4Network(network.cidr)):
                    raise DeploymentError(
                        f"{manifest.source} gives Calico the pool {pool}, which is not within "
                        f"pod_network.cidr, {network.cidr}. Change one of the two"
                    )


def _ipv4_pools(cidrs: list[str], manifest: Manifest) -> list[IPv4Network]:
    try:
        pools = [ip_network(cidr, strict=False) for cidr in cidrs]
    except ValueError as error:
        cause = excerpt(str(error), 200)
        raise DeploymentError(f"{manifest.source} has an invalid pool: {cause}") from error
    return [pool for pool in pools if isinstance(pool, IPv4Network)]


def _read(file: Path) -> bytes:
    try:
        return read_bytes(file)
    except OSError as error:
        raise DeploymentError(f"cannot be read: {error.strerror}") from error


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
                refuse_large(len(content))
                if time.monotonic() > deadline:
                    raise TimeoutError(f"it takes more than {DOWNLOAD_S:.0f} s")
            if getattr(answer, "length", 0):
                raise ConnectionError("the server closed the connection before the end")
    except (OSError, ValueError, http.client.HTTPException) as error:
        cause = error.reason if type(error) is urllib.error.URLError else error
        raise DeploymentError(f"cannot be downloaded: {excerpt(str(cause), 200)}") from error
    return bytes(content)


def _refuse_other_than_objects(content: bytes) -> None:
    """This catches a web page or a file of values. Kubernetes itself checks each kind's fields."""
    found = documents(content)
    if not found:
        raise DeploymentError("is empty")
    for line, document in found:
        place = f"in the document at line {line}"
        if not (text(document, "apiVersion") and text(document, "kind")):
            raise DeploymentError(
                f"has no apiVersion and kind {place}; it must have only objects of Kubernetes"
            )
        if text(document, "apiVersion").startswith("kustomize.config.k8s.io/"):
            raise DeploymentError("is a kustomization; render it with `kubectl kustomize`")
        for one in objects_in(document):
            _refuse_wrong_metadata(at(one, "metadata"), place)


def _refuse_wrong_metadata(metadata: object, place: str) -> None:
    texts = {name: at(metadata, name) for name in ("name", "namespace")}
    for name in ("labels", "annotations"):
        if isinstance(pairs := at(metadata, name), dict):
            texts |= {f"{name}.{key}": value for key, value in pairs.items()}
    for name, value in texts.items():
        # Kubernetes takes null for an empty string.
        if not isinstance(value, str | None):
            raise DeploymentError(
                f"has no text as metadata.{excerpt(name)} {place}; put the value in quotation marks"
            )
    if not texts["name"]:
        raise DeploymentError(f"has an object with no metadata.name {place}")
