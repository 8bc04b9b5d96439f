"""The probe tries a world's operations on the real host, and leaves nothing behind."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from lab.host.probe import CGROUPS, probe


def test_a_suitable_host_passes_each_check() -> None:
    facts = probe()
    assert facts.root
    assert (
        facts.namespaces_trial,
        facts.overlay_trial,
        facts.network_trial,
        facts.cgroup_trial,
    ) == ("",) * 4
    assert facts.missing_controllers == facts.missing_modules == facts.missing_tools == ()


def test_the_checks_leave_nothing_behind(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("REGROW_STATE", str(tmp_path / "state"))
    monkeypatch.setenv("REGROW_CACHE", str(tmp_path / "cache"))
    links = sorted(path.name for path in Path("/sys/class/net").iterdir())
    probe()
    assert list(tmp_path.iterdir()) == []
    assert sorted(path.name for path in Path("/sys/class/net").iterdir()) == links
    # os.walk skips the cgroups that other processes remove in the meantime.
    there = (Path(path).name for path, _, _ in os.walk(CGROUPS))
    assert not [name for name in there if name.startswith("regrow-try-")]


def test_a_root_user_without_full_rights_is_refused_with_the_reason() -> None:
    confined = ["unshare", "--user", "--map-root-user", sys.executable, "-m", "lab.host.probe"]
    outcome = subprocess.run(confined, capture_output=True, text=True, timeout=60)
    assert outcome.returncode == 1
    assert "No overlay can be mounted" in outcome.stderr
    assert "Traceback" not in outcome.stderr
