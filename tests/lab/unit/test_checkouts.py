"""Drills and benchmarks get all files of the commit that they name."""

import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from lab.building.checkouts import export
from lab.paths import WorldError


def commit(repository, version):
    (repository / "version").write_text(version)
    author = ["-c", "user.name=test", "-c", "user.email=test@example.com"]
    for arguments in (["init"], ["add", "version"], [*author, "commit", "--message", version]):
        subprocess.run(["git", *arguments], cwd=repository, capture_output=True, check=True)


def exported_version(name, repository):
    return (export(name, repository) / "version").read_text()


def test_exports_at_the_same_time_are_all_complete(tmp_path):
    commit(tmp_path, "1")
    with ThreadPoolExecutor(8) as pool:
        versions = list(pool.map(exported_version, ["HEAD"] * 8, [tmp_path] * 8))
    assert versions == ["1"] * 8


def test_a_name_that_has_moved_gives_its_new_commit(tmp_path):
    commit(tmp_path, "1")
    assert exported_version("HEAD", tmp_path) == "1"
    commit(tmp_path, "2")
    assert exported_version("HEAD", tmp_path) == "2"


def test_a_commit_that_the_repository_lacks_is_named(tmp_path):
    commit(tmp_path, "1")
    commit(tmp_path, "2")
    assert exported_version("HEAD~1", tmp_path) == "1"
    with pytest.raises(WorldError, match="cannot export the commit 'HEAD~2'"):
        export("HEAD~2", tmp_path)
