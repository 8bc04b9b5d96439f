"""Find an installed Python of a given version."""

from __future__ import annotations

import os
import shutil
from pathlib import Path


def interpreter(version: str) -> str | None:
    """Return the path of a Python interpreter of this version from pyenv or /usr/bin, or None."""
    pyenv = Path(os.environ.get("PYENV_ROOT") or Path.home() / ".pyenv")
    there = [
        *map(str, pyenv.glob(f"versions/{version}.*/bin/python{version}")),
        f"/usr/bin/python{version}",
    ]
    return next(filter(shutil.which, there), None)
