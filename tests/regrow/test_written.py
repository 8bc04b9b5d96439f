"""`regrow install --write` writes everything that its instructions name."""

from __future__ import annotations

import json
import re

import pytest
import yaml
from moto import mock_aws

from regrow.deploy.packaging.chalice_project import Network
from regrow.existing.cluster import ApiServer, ExistingCluster
from regrow.existing.written import write_files
from regrow.installation import Account
from tests.model.builders import group

MADE_BY_THE_READER = {"packaged.json"}


def written(folder, monkeypatch):
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(name, "testing")
    api = ApiServer("https://10.0.0.10:6443", "YQ==")
    cluster = ExistingCluster("prod", "v1.34.3", api, (group(),), (), Network())
    with mock_aws():
        write_files(cluster, Account("us-east-1"), folder, "ops@example.com")
    return (folder / "README.md").read_text()


@pytest.mark.slow
def test_the_instructions_name_existing_files(tmp_path, monkeypatch):
    folder = tmp_path / "new" / "folder"
    instructions = written(folder, monkeypatch)
    named = set(re.findall(r"[\w-]+(?:\.json|\.yaml|\.zip|(?=/variables\.tf))", instructions))
    named -= MADE_BY_THE_READER
    files = {file.name for file in folder.iterdir()}
    assert named < files
    assert files - named == {"README.md", "functions.zip"}
    template = json.loads((folder / "regrow.json").read_text())
    assert template["Parameters"]["ClusterName"]["Default"] == "prod"
    assert template["Parameters"]["Mode"]["Default"] == "observe"
    assert template["Parameters"]["AlarmEmail"]["Default"] == "ops@example.com"


def test_only_the_manifest_for_healing_allows_changes_to_nodes(tmp_path, monkeypatch):
    written(tmp_path, monkeypatch)

    def verbs(manifest):
        objects = yaml.safe_load_all((tmp_path / manifest).read_text())
        rules = [rule for each in objects for rule in each.get("rules", ())]
        return {verb for rule in rules if "nodes" in rule["resources"] for verb in rule["verbs"]}

    assert verbs("observe.yaml") == {"get", "list"}
    assert "delete" in verbs("heal.yaml")
