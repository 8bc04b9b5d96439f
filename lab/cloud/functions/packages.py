"""Unpack the packages of functions.

Each function runs exactly the zip that was deployed. Its digest is checked first.
"""

from __future__ import annotations

import base64
import hashlib
import io
import shutil
import stat
import threading
import zipfile
from pathlib import Path


class PackageRefusedError(Exception):
    """The package is not the deployed package, or it is not a zip file."""


class Packages:
    """The unpacked packages of a local cluster, in `<root>/<sha256>/`.

    This object unpacks each package once. Functions with the same package share its files, which no
    function can change.
    """

    def __init__(self, root: Path) -> None:
        self._root = root
        self._unpacked: dict[str, Path] = {}
        self._lock = threading.Lock()

    def unpacked(self, function: str, code: bytes, sha256: str) -> Path:
        """Return the folder with the contents of this zip.

        The digest of the zip must be `sha256`, in base64 as in CodeSha256. Folders of earlier
        processes are unpacked again, because they may be incomplete.
        """
        digest = hashlib.sha256(code)
        actual_sha256 = base64.b64encode(digest.digest()).decode()
        if actual_sha256 != sha256:
            raise PackageRefusedError(
                f"The package of {function} does not have the digest {sha256} it was deployed "
                "with: deploy it again."
            )
        key = digest.hexdigest()
        with self._lock:
            if key not in self._unpacked:
                self._unpacked[key] = _unpack(code, self._root / key)
            return self._unpacked[key]


def _unpack(code: bytes, target: Path) -> Path:
    """Unpack the zip into the folder `target`, and make everything read-only."""
    if target.exists():
        _make_writable(target)
        shutil.rmtree(target)
    target.mkdir(parents=True)
    try:
        with zipfile.ZipFile(io.BytesIO(code)) as package:
            for entry in package.infolist():
                written = Path(package.extract(entry, target))
                if written.is_file():
                    # The code is read-only, as in Lambda. Executable files stay executable.
                    executable = (entry.external_attr >> 16) & 0o111
                    written.chmod(0o444 | executable)
    except zipfile.BadZipFile as error:
        raise PackageRefusedError(
            f"The package with the digest {target.name} is not a zip file: {error}."
        ) from error
    subdirectories = [path for path in target.rglob("*") if path.is_dir()]
    for directory in (target, *subdirectories):
        directory.chmod(0o555)
    return target


def _make_writable(target: Path) -> None:
    """Make all directories of an unpacked package writable, so that it can be deleted."""
    for directory in (target, *target.rglob("*")):
        if directory.is_dir():
            directory.chmod(stat.S_IRWXU)
