"""With the stacks of the checkout, each machine receives its own commands and no others."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from botocore.exceptions import ClientError

from infra.node.base.aws import Api
from infra.node.base.failures import AwsError, NodeError
from infra.node.base.machine import Image, Machine
from infra.node.base.metadata import Identity
from infra.node.joining.init_cluster import claim_init
from tests.integration.node.machine_calls import Pauses
from tests.lab.cloud.access.account import CLUSTER, Account
from tests.lab.cloud.access.conftest import account, delays
from tests.lab.cloud.commands.played import PlayedAgent, RefusedError, agent

__all__ = ["account", "delays"]
DOCUMENT = f"regrow-{CLUSTER}-control-plane"
OF_MACHINES = f"regrow-{CLUSTER}-machine"


def test_a_control_plane_receives_the_command_of_its_document(account: Account) -> None:
    machine, ssm = agent(account, "control-plane"), account.client("ssm")
    machine.register()
    given = {
        "action": ["remove"],
        "first": ["8e9e05c52164694d"],
        "second": ["https://10.77.1.12:2380"],
    }
    ssm.send_command(DocumentName=DOCUMENT, InstanceIds=[machine.instance_id], Parameters=given)
    message = machine.message()
    machine.acknowledge(message)
    assert json.loads(message["Payload"])["Parameters"] == {
        name: value[0] for name, value in given.items()
    }


@pytest.mark.parametrize(
    "given",
    [
        {"action": ["reboot"]},
        {"action": ["members"]},
        {"action": ["remove"], "first": ["'; reboot; '"]},
    ],
)
def test_a_control_plane_accepts_no_other_command(
    account: Account, given: dict[str, list[str]]
) -> None:
    machine = agent(account, "control-plane")
    machine.register()
    with pytest.raises(ClientError, match="InvalidParameters"):
        account.client("ssm").send_command(
            DocumentName=DOCUMENT, InstanceIds=[machine.instance_id], Parameters=given
        )


def test_the_drill_function_may_list_etcd_members_but_not_change_them(
    account: Account,
) -> None:
    machine, ssm = agent(account, "control-plane"), account.client("ssm", account.function("drill"))
    machine.register()
    tags = {"regrow:cluster": CLUSTER, "regrow:role": "control-plane"}
    account.client("ec2").create_tags(
        Resources=[machine.instance_id],
        Tags=[{"Key": key, "Value": value} for key, value in tags.items()],
    )
    ssm.send_command(
        DocumentName=f"regrow-{CLUSTER}-etcd-members", InstanceIds=[machine.instance_id]
    )
    message = machine.message()
    machine.acknowledge(message)
    (step,) = json.loads(message["Payload"])["DocumentContent"]["mainSteps"]
    assert step["inputs"]["runCommand"] == ["exec python3 /opt/regrow/node/etcd.py members"]
    with pytest.raises(ClientError, match="AccessDenied"):
        ssm.send_command(
            DocumentName=DOCUMENT,
            InstanceIds=[machine.instance_id],
            Parameters={"action": ["move-leader"]},
        )


@pytest.mark.parametrize("role", ["worker", "control-plane"])
@pytest.mark.parametrize("action", ["restart-kubelet", "restart-runtime"])
def test_any_machine_restarts_a_service_on_command(
    account: Account, role: str, action: str
) -> None:
    machine = agent(account, role)
    machine.register()
    account.client("ssm").send_command(
        DocumentName=OF_MACHINES, InstanceIds=[machine.instance_id], Parameters={"action": [action]}
    )
    message = machine.message()
    machine.acknowledge(message)
    payload = json.loads(message["Payload"])
    assert payload["Parameters"] == {"action": action}
    (command,) = payload["DocumentContent"]["mainSteps"][0]["inputs"]["runCommand"]
    assert command == "exec python3 /opt/regrow/node/services.py '{{ action }}'"


@pytest.mark.parametrize(
    "given", [{"action": ["reboot"]}, {"action": ["restart-kubelet"], "first": ["etcd"]}, {}]
)
def test_machines_accept_no_other_command_than_restarts(
    account: Account, given: dict[str, list[str]]
) -> None:
    machine = agent(account, "worker")
    machine.register()
    with pytest.raises(ClientError, match="InvalidParameters"):
        account.client("ssm").send_command(
            DocumentName=OF_MACHINES, InstanceIds=[machine.instance_id], Parameters=given
        )


def test_a_worker_cannot_receive_commands_for_another_machine(account: Account) -> None:
    one, other = agent(account, "worker"), agent(account, "control-plane")
    other.register()
    account.client("ssm").send_command(
        DocumentName=DOCUMENT,
        InstanceIds=[other.instance_id],
        Parameters={"action": ["move-leader"], "first": ["a1"]},
    )
    with pytest.raises(RefusedError, match="AccessDenied"):
        one.call("GetMessages", Destination=other.instance_id)
    assert other.message()


def test_only_a_control_plane_can_replace_the_first_one_and_create_the_cluster(
    account: Account,
) -> None:
    first, second, worker = (
        agent(account, role) for role in ("control-plane", "control-plane", "worker")
    )

    def founds(machine: PlayedAgent) -> bool:
        api = Api("us-east-1", lambda: machine.credentials, machine.endpoint, sleep=lambda _: None)
        identity = Identity(machine.instance_id, "us-east-1a", "us-east-1", "10.77.1.5")

        def ended() -> None:
            account.client("ec2").terminate_instances(InstanceIds=[first.instance_id])

        own = Machine(identity, Image(), CLUSTER, "10.77.0.10:6443")
        pauses = Pauses(ended)
        return claim_init(own, api, clock=pauses.clock, sleep=pauses.sleep)

    assert founds(first)
    assert founds(second)
    with pytest.raises(
        NodeError, match=r"no cluster within .*: GetParameter was refused: AccessDenied"
    ):
        founds(worker)


def test_only_a_control_plane_stores_snapshots(account: Account, tmp_path: Path) -> None:
    bucket, file = account.outputs["SnapshotBucket"], tmp_path / "snapshot"
    file.write_bytes(b"all of etcd")

    def store(machine: PlayedAgent, key: str) -> None:
        Api("us-east-1", lambda: machine.credentials, machine.endpoint, sleep=lambda _: None).store(
            bucket, key, file
        )

    control_plane, worker = agent(account, "control-plane"), agent(account, "worker")
    store(control_plane, "etcd/one.db")
    assert (
        account.client("s3").get_object(Bucket=bucket, Key="etcd/one.db")["Body"].read()
        == b"all of etcd"
    )
    with pytest.raises(AwsError, match="AccessDenied"):
        store(control_plane, "other/one.db")
    with pytest.raises(AwsError, match="AccessDenied"):
        store(worker, "etcd/two.db")
