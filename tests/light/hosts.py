"""Let a new Python process believe that it runs on another host."""

from pathlib import Path

_NO_PROC = """
import builtins, io, os
def hiding(original):
    def call(path, *arguments, **options):
        if str(path).startswith(("/proc", "/sys/")):
            raise FileNotFoundError(2, "No such file or directory", str(path))
        return original(path, *arguments, **options)
    return call
builtins.open = io.open = hiding(io.open)
os.stat = hiding(os.stat)
"""
_MAC = """
import platform, sys
# pip would ask for the version of macOS.
if "pip" not in sys.orig_argv:
    platform.system, platform.machine = lambda: "Darwin", lambda: "arm64"
sys.modules["pyroute2"] = None
"""
_HOSTS = {"no proc": _NO_PROC, "mac": _NO_PROC + _MAC, "user": "import os; os.geteuid = lambda: 1"}


def pretending(folder: Path, host: str) -> dict[str, str]:
    """Return the variables for such a process."""
    (folder / "pretence").mkdir()
    (folder / "pretence" / "sitecustomize.py").write_text(_HOSTS[host])
    return {"PYTHONPATH": str(folder / "pretence"), "PYTHONDONTWRITEBYTECODE": "1"}
