"""make and `regrow` give a clear answer on a Mac, without root and without /proc."""

import os
import subprocess
import sys

import pytest

from lab.paths import CHECKOUT
from tests.light.hosts import pretending


def make(tmp_path, host, *arguments):
    """Run make with a Python that has no packages. Nothing may be installed."""
    places = {"REGROW_CACHE": str(tmp_path / "cache"), "HOME": str(tmp_path / "home")}
    own = {name: text for name, text in os.environ.items() if not name.startswith("MAKE")}
    own.pop("PYTHONPYCACHEPREFIX", None)
    python = sys._base_executable  # type: ignore[attr-defined]
    done = subprocess.run(
        ["make", *arguments, f"VENV={tmp_path}/venv", f"PYTHON={python}"],
        cwd=CHECKOUT,
        env=own | pretending(tmp_path, host) | places,
        capture_output=True,
        text=True,
    )
    assert [path.name for path in tmp_path.iterdir()] == ["pretence"]
    assert "Traceback" not in done.stderr
    return done


@pytest.mark.parametrize(
    ("host", "cause"),
    [("mac", "Darwin on arm64"), ("no proc", "/proc is not mounted"), ("user", "not root")],
)
@pytest.mark.parametrize("typed", ["drill DRILL=volume", "drill-renew", "up", "healing", "test-ci"])
def test_what_needs_real_machines_is_refused_before_anything_is_installed(
    tmp_path, host, cause, typed
):
    done = make(tmp_path, host, *typed.split())
    assert done.returncode == 2
    assert cause in done.stderr or "use a Linux machine with x86_64" in done.stderr
    assert "needs real machines" in done.stderr


def test_make_drill_goes_on_with_the_demo_on_a_mac(tmp_path):
    done = make(tmp_path, "mac", "drill", "DELAYS=aws", "MAKE=echo make")
    assert (done.returncode, done.stdout) == (0, "make --no-print-directory demo\n")
    assert done.stderr == (
        "This is Darwin on arm64, so real machines cannot run here, and the demo runs instead.\n"
    )


@pytest.mark.parametrize(
    ("typed", "exit_code", "said"),
    [("local up", 1, "needs Linux"), ("status --local", 3, "demo --keep"), ("local clean", 0, "")],
)
def test_the_command_leads_to_the_demo_on_a_mac(tmp_path, typed, exit_code, said):
    environment = os.environ | pretending(tmp_path, "mac") | {"REGROW_CACHE": str(tmp_path)}
    command = [sys.executable, "-m", "regrow", *typed.split()]
    done = subprocess.run(command, env=environment, capture_output=True, text=True)
    assert (done.returncode, said in done.stderr) == (exit_code, True), done.stderr


@pytest.mark.slow
def test_the_light_world_imports_nothing_that_only_linux_has(tmp_path):
    modules = "lab.light.demo, lab.light.first_process, lab.light.kubelets, lab.cloud.assembly"
    environment = os.environ | pretending(tmp_path, "mac")
    command = [sys.executable, "-c", f"import {modules}"]
    done = subprocess.run(command, cwd=CHECKOUT, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
