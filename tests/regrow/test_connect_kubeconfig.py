"""`regrow connect` adds its context to a kubeconfig, and loses nothing of it."""

from __future__ import annotations

import os
import stat

import pytest
import yaml

from regrow.connecting.kubeconfig import add_context, usual_file
from regrow.errors import UserMustActError

OTHERS = """apiVersion: v1
kind: Config
clusters:
- name: 0123
  cluster: {server: "https://other", future-field: 1.10}
users:
- name: 2026-01-31
  user:
    token: SECRET
contexts:
- name: mine
  context: {cluster: old, user: old, namespace: shop}
current-context: other
preferences: {}
"""


def add(file, server="https://mine"):
    return add_context(file, "mine", {"server": server}, {"exec": {"args": ["012345678901"]}})


def as_texts(file):
    return yaml.load(file.read_text(), yaml.BaseLoader)  # noqa: S506 - it builds only texts


@pytest.mark.parametrize("content", [None, "", "clusters: null\nusers: []\n", '{"kind": "Config"}'])
def test_an_empty_kubeconfig_gets_all_three_entries(tmp_path, content):
    file = tmp_path / "kube" / "config"
    if content is not None:
        file.parent.mkdir()
        file.write_text(content)
    assert add(file) is None
    written = yaml.safe_load(file.read_text())
    assert written["clusters"] == [{"name": "mine", "cluster": {"server": "https://mine"}}]
    assert written["users"] == [{"name": "mine", "user": {"exec": {"args": ["012345678901"]}}}]
    assert written["contexts"] == [{"name": "mine", "context": {"cluster": "mine", "user": "mine"}}]
    assert written["current-context"] == "mine"
    assert list(file.parent.iterdir()) == [file]
    assert content is not None or stat.S_IMODE(file.stat().st_mode) == 0o600


def test_other_entries_a_namespace_a_link_and_the_rights_stay(tmp_path):
    real, link = tmp_path / "real", tmp_path / "config"
    real.write_text(OTHERS)
    real.chmod(0o640)
    link.symlink_to(real)
    expected = as_texts(real)
    add(link, "https://first")
    add(link)
    expected["clusters"].append({"name": "mine", "cluster": {"server": "https://mine"}})
    expected["users"].append({"name": "mine", "user": {"exec": {"args": ["012345678901"]}}})
    expected["contexts"][0]["context"] |= {"cluster": "mine", "user": "mine"}
    assert as_texts(real) == expected | {"current-context": "mine"}
    assert "- name: 0123\n" in real.read_text()
    assert '- "012345678901"\n' in real.read_text(), "kubectl would read a number"
    assert (link.is_symlink(), stat.S_IMODE(real.stat().st_mode)) == (True, 0o640)


def test_comments_stay_in_a_private_copy_that_is_never_overwritten(tmp_path):
    file = tmp_path / "config"
    copies = {}
    for comment in ("# first\n", "# second\n"):
        file.write_text(comment + OTHERS)
        copies[comment] = add(file)
    for comment, copy in copies.items():
        assert copy.read_text() == comment + OTHERS
        assert stat.S_IMODE(copy.stat().st_mode) == 0o600
    assert add(file) is None


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (OTHERS + "x: [SECRET\n", "not one valid YAML document"),
        (OTHERS + "---\nSECRET: 1\n", "not one valid YAML document"),
        ("kind: Secret\n", "not a kubeconfig"),
        ("SECRET\n", "not a kubeconfig"),
        ("users: {SECRET: 1}\n", "users has the wrong type"),
    ],
)
def test_a_file_that_is_not_understood_stays_as_it_is(tmp_path, content, cause):
    file = tmp_path / "config"
    file.write_text(content)
    with pytest.raises(UserMustActError, match=cause) as refusal:
        add(file)
    assert "SECRET" not in refusal.value.message
    assert (list(tmp_path.iterdir()), file.read_text()) == ([file], content)


def test_an_empty_document_at_the_end_is_dropped(tmp_path):
    for name, text in {"plain": OTHERS, "ended": OTHERS + "---\n"}.items():
        (tmp_path / name).write_text(text)
        add(tmp_path / name)
    assert (tmp_path / "ended").read_text() == (tmp_path / "plain").read_text()


def test_the_lock_of_kubectl_is_respected(tmp_path):
    file, lock = tmp_path / "config", tmp_path / "config.lock"
    lock.touch()
    with pytest.raises(UserMustActError, match="another process is writing it"):
        add(file)
    assert list(tmp_path.iterdir()) == [lock]
    lock.unlink()
    add(file)
    assert file.exists()


def test_the_file_is_the_first_of_kubeconfig_that_exists(tmp_path, monkeypatch):
    files = [tmp_path / name for name in "abc"]
    monkeypatch.setenv("KUBECONFIG", os.pathsep.join(["", *map(str, files)]))
    assert usual_file() == files[0]
    files[1].touch()
    files[2].touch()
    assert usual_file() == files[1]
