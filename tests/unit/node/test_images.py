"""Programs on machines must run with the Python version of the machine's image.

That ranges from Python 3.9 (Amazon Linux 2023) to 3.13 (Debian 13).
"""

from __future__ import annotations

import ast
import subprocess
from pathlib import Path

import pytest

from infra.node.base import machine
from lab.paths import CHECKOUT
from tests.unit.node.interpreters import interpreter

NODE = CHECKOUT / "infra/node"
MODULES = [
    path.relative_to(NODE.parent).with_suffix("").as_posix().replace("/", ".")
    for path in NODE.rglob("*.py")
]
IMPORTING = (
    "import importlib, sys; sys.path[0] = sys.argv[1]; [importlib.import_module(name) for name "
    "in sys.argv[2:]]"
)


@pytest.mark.slow
@pytest.mark.parametrize("version", ["3.9", "3.10", "3.12", "3.13"])
def test_every_program_of_a_machine_can_be_imported(version: str) -> None:
    python = interpreter(version)
    if python is None:
        pytest.skip(f"there is no Python {version} here")
    command = [python, "-B", "-W", "error", "-c", IMPORTING, str(NODE.parent), *MODULES]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize("file", sorted(NODE.rglob("*.py")), ids=lambda file: file.name)
def test_every_program_of_a_machine_runs_with_the_oldest_supported_python(file: Path) -> None:
    ast.parse(file.read_text(), feature_version=(3, 9))


def test_programs_in_usr_local_are_found_under_sudo_too(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """On Amazon Linux, sudo's PATH lacks /usr/local/bin, where etcd's tools are installed."""
    monkeypatch.setenv("PATH", "/sbin:/bin:/usr/sbin:/usr/bin")
    assert "/usr/local/bin" in machine.run(["sh", "-c", "echo $PATH"], timeout_s=5).strip().split(
        ":"
    )
