"""Checks and unpacks the programs on a control plane, and runs one of their actions.

This file travels in the SSM document, beside the archive. Its arguments are the folder for the
programs, their SHA-256, the cluster's name, and the action with its arguments.
"""

import base64
import fcntl
import hashlib
import json
import os
import sys
import zlib
from pathlib import Path


def unpack(archive: str, folder: Path, cluster: str) -> None:
    """The link `python` comes last, because it tells other documents that the folder is whole."""
    content = zlib.decompress(base64.b64decode(archive))
    if hashlib.sha256(content).hexdigest() != folder.name:
        raise ValueError(f"their SHA-256 is not {folder.name}")
    parts = content.split(b"\0")
    files = {folder / name.decode(): text for name, text in zip(parts[::2], parts[1::2])}
    files[folder.with_name("cluster")] = cluster.encode()
    folder.parent.parent.mkdir(exist_ok=True)
    folder.parent.mkdir(mode=0o700, exist_ok=True)
    with folder.with_name("lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        for path, text in files.items():
            if not path.exists() or path.read_bytes() != text:
                path.parent.mkdir(parents=True, exist_ok=True)
                with path.with_suffix(".new").open("wb") as new:
                    new.write(text)
                    new.flush()
                    os.fsync(new)
                path.with_suffix(".new").replace(path)
        python = folder / "python"
        if not python.exists():
            python.unlink(missing_ok=True)
            python.symlink_to(Path(sys.executable).resolve())


def main(archive: str) -> None:
    home, digest, cluster, *action = sys.argv[1:]
    folder = Path(home, digest)
    try:
        unpack(archive, folder, cluster)
        os.execl(folder / "python", folder / "python", "-I", folder, *action)  # noqa: S606
    except (OSError, ValueError, zlib.error) as problem:
        print(json.dumps({"error": f"the programs were not installed: {problem}"}))
        sys.exit(1)
