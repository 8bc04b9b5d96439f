"""The cache for downloaded and compiled files. A directory in it is complete or does not exist.

The name of a directory has a digest of everything that its contents depend on. So an existing
directory is always correct.

`make_once` fills a temporary directory and renames it at the end. If the process is killed, only
the temporary directory stays, and the next process removes it. A file lock lets one process work at
a time. The kernel releases this lock when the process ends.
"""

import fcntl
import hashlib
import os
import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from lab.progress import Progress


def cache_root() -> Path:
    """Return the directory of the cache: $REGROW_CACHE, or ~/.cache/regrow."""
    configured = os.environ.get("REGROW_CACHE")
    root = Path(configured) if configured else Path.home() / ".cache" / "regrow"
    return root.absolute()


def bytecode_folder() -> Path:
    """Return the directory for Python's byte code, so that root writes none into the checkout."""
    return Path(os.environ.get("PYTHONPYCACHEPREFIX") or cache_root() / "bytecode")


def digest(*parts: str) -> str:
    """Return a short digest of the parts, for the name of a directory in the cache."""
    joined = "\0".join(parts).encode()
    return hashlib.sha256(joined).hexdigest()[:16]


def make_once(directory: Path, make: Callable[[Path], None], progress: Progress) -> Path:
    """Return `directory`. If it does not exist, make it first.

    `make` receives a temporary directory to fill, which then gets the name of `directory`. So the
    contents must not refer to their own path. If `make` fails, its files are removed. If another
    process is making the same directory, wait for it.
    """
    if directory.is_dir():
        return directory
    directory.parent.mkdir(parents=True, exist_ok=True)
    lock_file = directory.with_name(f".{directory.name}.lock")
    with _locked(lock_file, directory.name, progress):
        if directory.is_dir():
            return directory
        prefix = f".{directory.name}.partial-"
        for leftover in directory.parent.glob(f"{prefix}*"):
            _discard(leftover)
        partial = Path(tempfile.mkdtemp(prefix=prefix, dir=directory.parent))
        try:
            partial.chmod(0o755)
            make(partial)
            partial.rename(directory)
        except BaseException:
            _discard(partial)
            raise
    return directory


def _discard(partial: Path) -> None:
    """Remove an incomplete directory.

    After a kill, a compiler may still write there for some seconds. The next run removes the files
    that cannot be removed now.
    """
    shutil.rmtree(partial, ignore_errors=True)


@contextmanager
def _locked(path: Path, name: str, progress: Progress) -> Iterator[None]:
    """Hold a lock on the file. If another process has it, say so and wait without a time limit."""
    with path.open("w") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            progress.say(f"Another process is making {name}; waiting for it.")
            with progress.watching(lambda: f"waiting for the other process to make {name}"):
                fcntl.flock(file, fcntl.LOCK_EX)
        yield
