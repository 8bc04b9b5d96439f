"""Two clusters in one account share no admissions, stored state or bundles."""

from __future__ import annotations

import secrets
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from functions.clients.autoscaling import AutoScalingClient
from functions.clients.certificates import key_problem, read_certificate
from functions.clients.ec2 import Ec2Client
from functions.clients.join_bundles import JoinBundlesClient
from functions.clients.table.state_store import StateStore
from functions.domain.machine.facts import Absent
from functions.domain.objects.join_records import TOKEN_GROUPS, JoinState
from functions.domain.objects.resources import VERSION_TAG, InstanceId, Node, Role
from functions.join import approve, mint
from functions.join.approve_ports import ApprovePorts
from functions.join.bootstrap_token import BootstrapToken
from functions.join.bundle import ApiServer
from functions.join.certificate_request import CertificateRequest
from functions.join.mint_ports import MintPorts
from lab.drills.helpers.csrs import client_csr
from tests.integration.functions.surroundings import IMAGE, Clients, a_table
from tests.model.builders import ANY_PROFILE

CA = b"-----BEGIN CERTIFICATE-----\n"
TOPIC = "arn:aws:sns:us-east-1:123456789012:regrow"


@dataclass
class Api:
    """A fake API server of one cluster. It contains only the objects that a test adds."""

    name: str
    tokens: dict[str, BootstrapToken] = field(default_factory=dict)
    pending: list[CertificateRequest] = field(default_factory=list)
    words: list[tuple[str, str]] = field(default_factory=list)

    def node(self, name: str) -> Node | Absent:
        return Absent()

    def version(self) -> str:
        return "v1.36.3"

    def auto_approves_certificates(self, group: str) -> bool:
        return False

    def tokens_that_sign_cluster_info(self) -> tuple[str, ...]:
        return ()

    def api_server(self) -> ApiServer:
        return ApiServer(f"https://{self.name}.test:6443", CA)

    def create_token(self, token: BootstrapToken) -> str:
        self.tokens[token.id] = token
        return f"uid-of-{token.id}"

    def delete_token(self, token_id: str, uid: str | None) -> None:
        self.tokens.pop(token_id, None)

    def requests(self) -> tuple[CertificateRequest, ...]:
        return tuple(self.pending)

    def approve(
        self, request: CertificateRequest, *, reason: str, message: str, at: datetime
    ) -> None:
        self.words.append(("Approved", request.name))

    def deny(self, request: CertificateRequest, *, reason: str, message: str, at: datetime) -> None:
        self.words.append(("Denied", request.name))


class Journal:
    def __init__(self) -> None:
        self.told: list[str] = []

    def info(self, what: str, **fields: object) -> None:
        self.told.append(what)

    def count(self, what: str) -> None:
        self.told.append(what)

    def gauge(self, what: str, value: float) -> None:
        self.told.append(what)

    def machine_values(self, group: str, reports: object, *, at: object) -> None:
        self.told.append(group)


@dataclass(frozen=True)
class Regrow:
    """One deployment in the shared account.

    It has its own table, queue names, parameters and API server.
    """

    name: str
    clients: Clients
    api: Api

    @property
    def table(self) -> StateStore:
        return StateStore(self.clients("dynamodb"), table=f"regrow-{self.name}")

    def mint(self, machine: str) -> dict[str, Any]:
        aws = MintPorts(
            ec2=Ec2Client(self.clients("ec2")),
            autoscaling=AutoScalingClient(self.clients("autoscaling")),
            kubernetes=self.api,
            bundles=JoinBundlesClient(self.clients("ssm"), cluster=self.name, beside_arn=TOPIC),
            table=self.table,
        )
        settings = replace(ANY_PROFILE, cluster=self.name)
        return mint.handle(
            {"machine": machine}, aws, settings, now=datetime.now(UTC), choose=secrets.choice
        )

    def approve(self) -> dict[str, Any]:
        ports = ApprovePorts(
            ec2=Ec2Client(self.clients("ec2")),
            autoscaling=AutoScalingClient(self.clients("autoscaling")),
            table=self.table,
            kubernetes=self.api,
            initialised_by=lambda: None,
            wrong_with_key=key_problem,
            read_certificate=read_certificate,
            journal=Journal(),
        )
        return approve.handle({}, ports, cluster=self.name, now=datetime.now(UTC))


@dataclass(frozen=True)
class Both:
    a: Regrow
    b: Regrow
    of_a: list[str]
    of_b: list[str]


def launch(
    clients: Clients, name: str, cluster: str, *, instance_type: str, subnet: str
) -> list[str]:
    """Create a group as infra/cluster does, with its own instance family and subnet."""
    ec2, autoscaling = clients("ec2"), clients("autoscaling")
    template = ec2.create_launch_template(
        LaunchTemplateName=name,
        LaunchTemplateData={
            "ImageId": IMAGE,
            "InstanceType": instance_type,
            "MetadataOptions": {"HttpTokens": "required", "HttpPutResponseHopLimit": 1},
        },
    )["LaunchTemplate"]
    autoscaling.create_auto_scaling_group(
        AutoScalingGroupName=name,
        LaunchTemplate={"LaunchTemplateId": template["LaunchTemplateId"], "Version": "$Latest"},
        MinSize=1,
        MaxSize=1,
        DesiredCapacity=1,
        VPCZoneIdentifier=subnet,
        Tags=[
            {"Key": key, "Value": value, "PropagateAtLaunch": True}
            for key, value in {"regrow:cluster": cluster, "regrow:role": "worker"}.items()
        ],
    )
    found = autoscaling.describe_auto_scaling_groups(AutoScalingGroupNames=[name])[
        "AutoScalingGroups"
    ][0]
    machines = [member["InstanceId"] for member in found["Instances"]]
    # moto's groups do not apply the metadata options to the instances that they launch.
    for machine in machines:
        ec2.modify_instance_metadata_options(
            InstanceId=machine, HttpTokens="required", HttpPutResponseHopLimit=1
        )
    return machines


@pytest.fixture
def both(clients: Clients) -> Both:
    ec2 = clients("ec2")
    ec2.create_tags(Resources=[IMAGE], Tags=[{"Key": VERSION_TAG, "Value": "v1.36.3"}])
    subnets = [subnet["SubnetId"] for subnet in ec2.describe_subnets()["Subnets"]]
    for name in ("a", "b"):
        a_table(clients, f"regrow-{name}")
    of_a = launch(clients, "a-general", "a", instance_type="m7i.large", subnet=subnets[0])
    of_a += launch(
        clients, "a-memory", "a", instance_type="r8g.2xlarge", subnet=f"{subnets[1]},{subnets[2]}"
    )
    of_b = launch(clients, "b-general", "b", instance_type="m7i.large", subnet=subnets[0])
    return Both(Regrow("a", clients, Api("a")), Regrow("b", clients, Api("b")), of_a, of_b)


def parameters(clients: Clients) -> set[str]:
    return {one["Name"] for one in clients("ssm").describe_parameters()["Parameters"]}


def test_machines_of_every_group_of_a_cluster_get_a_token(both: Both, clients: Clients) -> None:
    assert [both.a.mint(machine)["did"] for machine in both.of_a] == ["minted", "minted"]
    assert parameters(clients) == {f"/regrow/a/join/{machine}" for machine in both.of_a}
    records = {record.instance: record for record in both.a.table.joins()}
    assert {record.group for record in records.values()} == {"a-general", "a-memory"}
    for machine, record in records.items():
        seen = clients("ec2").describe_instances(InstanceIds=[machine])["Reservations"][0][
            "Instances"
        ][0]
        assert (record.subnet, record.vpc) == (seen["SubnetId"], seen["VpcId"])


def test_a_machine_of_another_cluster_gets_no_token_and_no_bundle(
    both: Both, clients: Clients
) -> None:
    (theirs,) = both.of_b
    answer = both.a.mint(theirs)
    assert (answer["did"], answer["reason"]) == ("nothing", "no group of the cluster lists it")
    assert (both.a.api.tokens, parameters(clients), both.a.table.joins()) == ({}, set(), ())


def test_a_cluster_neither_sees_nor_revokes_the_tokens_of_another(
    both: Both, clients: Clients
) -> None:
    (theirs,) = both.of_b
    assert both.b.mint(theirs)["did"] == "minted"
    assert both.a.mint(theirs)["did"] == "nothing"
    assert parameters(clients) == {f"/regrow/b/join/{theirs}"}
    assert [record.state for record in both.b.table.joins()] == [JoinState.ISSUED]
    assert len(both.b.api.tokens) == 1


def asks(token_id: str, node_name: str) -> CertificateRequest:
    return CertificateRequest(
        name="csr-1",
        uid="uid-1",
        created_at=datetime.now(UTC) + timedelta(seconds=1),
        signer="kubernetes.io/kube-apiserver-client-kubelet",
        username=f"system:bootstrap:{token_id}",
        user_uid="",
        groups=("system:bootstrappers", TOKEN_GROUPS[Role.WORKER], "system:authenticated"),
        extra={},
        usages=("digital signature", "client auth"),
        expiration_s=None,
        request=client_csr(node_name),
        raw={},
    )


def test_the_token_of_one_cluster_is_unknown_in_another(both: Both) -> None:
    (theirs,) = both.of_b
    both.b.mint(theirs)
    (token,) = both.b.api.tokens.values()
    for regrow in (both.a, both.b):
        regrow.api.pending = [asks(token.id, theirs)]
    assert both.a.approve()["did"] == "nothing"
    assert both.b.approve()["did"] == "approved"
    assert (both.a.api.words, both.b.api.words) == ([], [("Approved", "csr-1")])


def test_a_machine_that_moved_to_another_cluster_gets_no_certificate_from_the_first(
    both: Both, clients: Clients
) -> None:
    """The operator may change the cluster tag of a group after a machine has got its token."""
    machine = InstanceId(both.of_a[0])
    both.a.mint(machine)
    (token,) = both.a.api.tokens.values()
    tag = {
        "ResourceId": "a-general",
        "ResourceType": "auto-scaling-group",
        "PropagateAtLaunch": False,
    }
    clients("autoscaling").create_or_update_tags(
        Tags=[{**tag, "Key": "regrow:cluster", "Value": "b"}]
    )
    both.a.api.pending = [replace(asks(token.id, machine))]
    assert both.a.approve()["did"] == "held"
    assert both.a.api.words == []
