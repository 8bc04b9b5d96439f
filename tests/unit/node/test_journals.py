"""A machine removes secrets from its journals before it stores them, and prints none of them."""

import json
import shlex

from infra.node import journals
from regrow.deploy.journal_resources import journals_script

RULES = json.loads(shlex.split(journals_script())[-1])


def saved(tmp_path, monkeypatch, script):
    (tmp_path / "journalctl").write_text(f"#!/bin/sh\n{script}")
    (tmp_path / "journalctl").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    stored = []
    answer = journals.save(RULES, lambda file: stored.append(file.read_text()), tmp_path / "run")
    assert list((tmp_path / "run").iterdir()) == []
    return answer, json.loads(stored[0])


def test_only_the_name_of_the_cause_is_answered(tmp_path, monkeypatch):
    script = r"printf 'token=hunter2 \377\nOut of memory: Killed process 7\n'"
    answer, stored = saved(tmp_path, monkeypatch, script)
    assert answer == {"cause": "oom-kill"}
    assert stored["kernel"] == ["token=[removed] \ufffd", "Out of memory: Killed process 7"]


def test_the_end_of_a_long_journal_is_kept(tmp_path, monkeypatch):
    answer, stored = saved(tmp_path, monkeypatch, "seq -f '%0900g' 300")
    assert answer == {"cause": ""}
    assert stored["kubelet"][-1].endswith("300")
    assert 49_000 < sum(map(len, stored["kubelet"])) <= journals.MOST_CHARACTERS
