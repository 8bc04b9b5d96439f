"""The functions know the snapshot that `regrow upgrade` takes with the operator's rights."""

import json
import subprocess
from types import SimpleNamespace

import pytest

from functions.clients.table.state_store import StateStore
from regrow.basics.errors import DeploymentError
from regrow.cluster.file.cluster_spec import parse_spec
from regrow.upgrade.control_planes import ControlPlanes
from tests.integration.functions.surroundings import a_table
from tests.model.builders import CLUSTER, ONE

SAVES = """printf '{"key": "%s", "bytes": 1, "hash": "1", "revision": 7}' "$4" """


class RunCommand:
    """Runs each script here, with a shell function in place of the machine's program."""

    def __init__(self, program):
        self.program = program

    def send_command(self, **request):
        script = f"python3() {{ {self.program}; }}\n{request['Parameters']['commands'][0]}"
        self.ended = subprocess.run(["sh", "-c", script], capture_output=True, text=True)
        return {"Command": {"CommandId": "1"}}

    def get_command_invocation(self, **_):
        status = "Failed" if self.ended.returncode else "Success"
        return {
            "Status": status,
            "StatusDetails": status,
            "StandardOutputContent": self.ended.stdout,
            "StandardErrorContent": self.ended.stderr,
        }


def take_snapshot(clients, program, say=print):
    template = {
        "Resources": {"Bucket": {"Type": "AWS::S3::Bucket"}},
        "Outputs": {"SnapshotBucket": {"Value": "snapshots"}},
    }
    clients("cloudformation").create_stack(
        StackName=f"regrow-{CLUSTER}-snapshots", TemplateBody=json.dumps(template)
    )
    session = SimpleNamespace(
        client=lambda service: RunCommand(program) if service == "ssm" else clients(service)
    )
    spec = parse_spec({"name": CLUSTER, "kubernetes": "1.37", "workers": {"web": {"count": 1}}})
    return ControlPlanes(spec, session, say).take_snapshot(ONE)


def test_the_snapshot_becomes_the_newest_in_the_table(clients):
    store = StateStore(clients("dynamodb"), table=a_table(clients))
    url = take_snapshot(clients, SAVES)
    newest = store.stored_snapshot()
    assert newest
    assert (f"s3://snapshots/{newest.key}", newest.revision) == (url, 7)


def test_an_operator_who_cannot_write_the_table_is_told_and_goes_on(clients):
    said: list[str] = []
    assert take_snapshot(clients, SAVES, said.append).startswith("s3://snapshots/etcd/")
    assert "will not offer it" in said[-1]


def test_a_failed_snapshot_shows_the_programs_error(clients):
    with pytest.raises(DeploymentError, match="the disk is full"):
        take_snapshot(clients, "echo the disk is full; return 1")
