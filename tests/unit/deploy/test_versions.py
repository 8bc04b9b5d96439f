"""Versions tell commits apart, and show which one is older."""

from __future__ import annotations

import subprocess

import pytest

from regrow.basics.version import RELEASE, is_older, release_subject, version_of
from tests.integration.deploy.history import commit_at

JUNE, JULY = "0.1.0+20300601120000.gffffffff", "0.1.0+20300701120000.g00000000"


@pytest.mark.parametrize(
    ("older", "newer"),
    [
        (JUNE, JULY),
        (f"{JUNE}.modified", JULY),
        (JULY, "0.2.0"),
        ("0.9.0", "0.10.0"),
        ("0.1.0", JUNE),
        ("0.1.0+unknown", "0.2.0"),
    ],
)
def test_releases_come_first_and_then_the_times_of_commits(older, newer):
    assert is_older(older, than=newer)
    assert not is_older(newer, than=older)


@pytest.mark.parametrize("other", [JUNE, f"{JUNE}.modified", "0.1.0+unknown", "", "by hand"])
def test_an_unknown_order_is_no_downgrade(other):
    assert not is_older(JUNE, than=other)
    assert not is_older(other, than=JUNE)


def test_a_version_names_the_commit_and_whether_its_code_was_changed(tmp_path):
    (tmp_path / "app.py").touch()
    assert version_of(tmp_path) == f"{RELEASE}+unknown"
    commit_at(tmp_path, "2030-06-01")
    committed = version_of(tmp_path)
    assert committed.startswith(f"{RELEASE}+20300601120000.g")
    (tmp_path / "app.py").write_text("changed = True")
    assert version_of(tmp_path) == f"{committed}.modified"


def test_only_the_unchanged_commit_of_a_release_has_a_plain_version(tmp_path):
    (tmp_path / "app.py").touch()
    commit_at(tmp_path, "2030-06-01")
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "--quiet"]
    subprocess.run([*git, "--amend", "-m", release_subject(RELEASE)], cwd=tmp_path, check=True)
    assert version_of(tmp_path) == RELEASE
    (tmp_path / "app.py").write_text("changed = True")
    assert is_older(RELEASE, than=version_of(tmp_path))
    subprocess.run([*git, "--all", "-m", "Change the app"], cwd=tmp_path, check=True)
    assert is_older(RELEASE, than=version_of(tmp_path))
