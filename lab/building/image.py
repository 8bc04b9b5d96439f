"""Write a container image of a world, as an OCI archive for `ctr images import`.

A world has no image registry. Static pods, sandboxes and workloads all run the same layer under
different image names. The layer is not compressed, because unpacking it would then take longer.

The files are read twice, for the digest and for the archive, so that they need little memory. The
same files always give the same archive.
"""

import hashlib
import json
import tarfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path, PurePosixPath
from typing import Any

from lab.building.tools import run

FOLDER = "usr/local/bin"
KUBE_PROXY = "/kube-proxy:"
COREDNS = "/coredns/coredns:"
"""These parts of image names identify kubeadm's add-ons."""
MACHINE = {"architecture": "amd64", "os": "linux"}
CHUNK_BYTES = 1 << 20


def image_names(kubeadm: Path, kubernetes_version: str) -> list[str]:
    """Return the images that kubeadm needs, with those of its add-ons."""
    command = [str(kubeadm), "config", "images", "list", "--kubernetes-version", kubernetes_version]
    listing = run(
        command,
        otherwise="kubeadm could not say which images it needs: this is a fault of the build.",
    )
    return listing.split()


def write_image(
    archive: Path, files: Mapping[str, Path], names: Sequence[str], **settings: object
) -> None:
    """Write the archive with one image, which has all `names` and a single layer.

    `files` maps each path in the image to a file on this host. `settings` are fields of its
    configuration, such as `Entrypoint`. Without any, it runs `pause`.
    """
    start = settings or {"Cmd": ["pause"]}
    layer = _descriptor("layer.v1.tar", _layer(files))
    config = _json(
        {
            **MACHINE,
            "config": {"Env": [f"PATH=/{FOLDER}"], **start},
            "rootfs": {"type": "layers", "diff_ids": [layer["digest"]]},
        }
    )
    config_at = _descriptor("config.v1+json", [config])
    manifest = _json(_document("manifest.v1+json") | {"config": config_at, "layers": [layer]})
    manifest_at = _descriptor("manifest.v1+json", [manifest])
    index = _json(
        _document("index.v1+json")
        | {
            "manifests": [
                manifest_at | {"platform": MACHINE} | {"annotations": _annotations(name)}
                for name in names
            ]
        }
    )
    with archive.open("wb") as out:
        out.writelines(_file("oci-layout", [_json({"imageLayoutVersion": "1.0.0"})]))
        out.writelines(_file("index.json", [index]))
        out.writelines(_file(_path_of(config_at), [config]))
        out.writelines(_file(_path_of(manifest_at), [manifest]))
        out.writelines(_file(_path_of(layer), _layer(files), size_bytes=layer["size"]))
        out.write(_end())


def _layer(files: Mapping[str, Path]) -> Iterator[bytes]:
    """Yield the layer as a tar archive.

    Each folder comes before its files. A symbolic link stays a link.
    """
    parents = {str(parent) for name in files for parent in PurePosixPath(name).parents} - {"."}
    for folder in sorted({"etc", "tmp", *parents}):
        yield _header(folder, tarfile.DIRTYPE, 0o1777 if folder == "tmp" else 0o755)
    for name, path in sorted(files.items()):
        if path.is_symlink():
            yield _header(name, tarfile.SYMTYPE, 0o777, link=str(path.readlink()))
        else:
            yield from _file(name, _contents(path), size_bytes=path.stat().st_size, mode=0o755)
    yield _end()


def _contents(path: Path) -> Iterator[bytes]:
    with path.open("rb") as file:
        while chunk := file.read(CHUNK_BYTES):
            yield chunk


def _file(
    name: str, chunks: Iterable[bytes], *, size_bytes: int | None = None, mode: int = 0o644
) -> Iterator[bytes]:
    """Yield one file of a tar archive: the header, the contents and the padding.

    The header has the size. Without `size_bytes`, all chunks are held in memory to count it.
    """
    if size_bytes is None:
        chunks = list(chunks)
        size_bytes = sum(map(len, chunks))
    yield _header(name, tarfile.REGTYPE, mode, size_bytes=size_bytes)
    yield from chunks
    yield bytes(-size_bytes % tarfile.BLOCKSIZE)


def _header(name: str, kind: bytes, mode: int, *, size_bytes: int = 0, link: str = "") -> bytes:
    """Return a tar header. The owner is root, and the date is always the same."""
    member = tarfile.TarInfo(name)
    member.type, member.mode, member.size, member.linkname = kind, mode, size_bytes, link
    return member.tobuf(tarfile.USTAR_FORMAT)


def _end() -> bytes:
    return bytes(2 * tarfile.BLOCKSIZE)


def _json(document: dict[str, Any]) -> bytes:
    return json.dumps(document, sort_keys=True).encode()


def _document(media_type: str) -> dict[str, Any]:
    return {"schemaVersion": 2, "mediaType": f"application/vnd.oci.image.{media_type}"}


def _descriptor(media_type: str, chunks: Iterable[bytes]) -> dict[str, Any]:
    digest, size_bytes = hashlib.sha256(), 0
    for chunk in chunks:
        digest.update(chunk)
        size_bytes += len(chunk)
    return {
        "mediaType": f"application/vnd.oci.image.{media_type}",
        "digest": f"sha256:{digest.hexdigest()}",
        "size": size_bytes,
    }


def _path_of(descriptor: dict[str, Any]) -> str:
    return f"blobs/{descriptor['digest'].replace(':', '/')}"


def _annotations(name: str) -> dict[str, str]:
    return {
        "io.containerd.image.name": name,
        "org.opencontainers.image.ref.name": name.rpartition(":")[2],
    }
