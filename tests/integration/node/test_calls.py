"""Test the AWS calls that a machine needs to boot, against moto's server."""

from __future__ import annotations

import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import boto3
import pytest

from infra.node.base.aws import Api
from infra.node.base.failures import AwsError, NodeError, UnreachableError
from infra.node.base.machine import Image, Machine
from infra.node.base.metadata import Identity
from infra.node.configuration import Bundle
from infra.node.joining.init_cluster import claim_init
from infra.node.joining.join import LONGEST_PAUSE_S, Kubeadm, wait_for_bundle, worker
from tests.integration.deploy.plain_aws import plain_aws
from tests.integration.functions.answering import Answer, answer_json, answering
from tests.integration.node.machine_calls import (
    AUTHORITY,
    CREDENTIALS,
    TOKEN,
    Pauses,
    bundle_for,
    nothing,
)


@pytest.fixture(scope="module")
def endpoint() -> Iterator[str]:
    with plain_aws() as url:
        yield url


@pytest.fixture
def api(endpoint: str) -> Api:
    return Api("us-east-1", lambda: CREDENTIALS, endpoint)


def client(service: str, endpoint: str) -> Any:
    return boto3.client(
        service,
        endpoint_url=endpoint,
        region_name="us-east-1",
        aws_access_key_id="AKIDEXAMPLE",
        aws_secret_access_key="secret",
    )


def test_a_missing_parameter_is_not_an_error(api: Api) -> None:
    assert api.parameter("/regrow/none/kubeconfig/mint") is None


def test_a_published_secret_is_encrypted_and_can_be_read_back(api: Api, endpoint: str) -> None:
    assert api.publish("/regrow/a/kubeconfig/mint", "hidden")
    assert api.parameter("/regrow/a/kubeconfig/mint") == "hidden"
    stored = client("ssm", endpoint).get_parameter(Name="/regrow/a/kubeconfig/mint")["Parameter"]
    assert stored["Type"] == "SecureString"


def test_a_published_cluster_is_never_overwritten(api: Api) -> None:
    assert api.publish("/regrow/b/kubeconfig/mint", "first")
    assert not api.publish("/regrow/b/kubeconfig/mint", "second")
    assert api.parameter("/regrow/b/kubeconfig/mint") == "first"


def test_publishing_the_same_value_again_succeeds(api: Api) -> None:
    assert api.publish("/regrow/c/kubeconfig/mint", "same")
    assert api.publish("/regrow/c/kubeconfig/mint", "same")


def test_a_published_secret_may_be_longer_than_a_standard_parameter(
    api: Api, endpoint: str
) -> None:
    """AWS refuses more than 4096 characters in the standard tier, but the local AWS does not."""
    assert api.publish("/regrow/long/kubeconfig/mint", "x" * 5000)
    named = {"Key": "Name", "Values": ["/regrow/long/kubeconfig/mint"]}
    described = client("ssm", endpoint).describe_parameters(ParameterFilters=[named])
    assert [parameter["Tier"] for parameter in described["Parameters"]] == ["Intelligent-Tiering"]


def test_a_machine_registers_with_its_load_balancer_once(api: Api, endpoint: str) -> None:
    ec2, elb = client("ec2", endpoint), client("elbv2", endpoint)
    vpc = ec2.describe_vpcs()["Vpcs"][0]["VpcId"]
    image = ec2.describe_images()["Images"][0]["ImageId"]
    instance = ec2.run_instances(ImageId=image, MinCount=1, MaxCount=1)["Instances"][0][
        "InstanceId"
    ]
    group = elb.create_target_group(Name="api", Protocol="TCP", Port=6443, VpcId=vpc)[
        "TargetGroups"
    ][0]
    api.register_target(group["TargetGroupArn"], instance, 6443)
    api.register_target(group["TargetGroupArn"], instance, 6443)
    health = elb.describe_target_health(TargetGroupArn=group["TargetGroupArn"])[
        "TargetHealthDescriptions"
    ]
    assert [entry["Target"] for entry in health] == [{"Id": instance, "Port": 6443}]


def test_a_refused_registration_is_reported_with_the_reason_from_aws(api: Api) -> None:
    arn = "arn:aws:elasticloadbalancing:us-east-1:123456789012:targetgroup/none/0123456789abcdef"
    with pytest.raises(AwsError, match="RegisterTargets was refused: TargetGroupNotFound"):
        api.register_target(arn, "i-0abc", 6443)


def test_an_endpoint_that_does_not_answer_is_tried_several_times() -> None:
    waited: list[float] = []
    with pytest.raises(UnreachableError, match="does not answer"):
        Api("us-east-1", lambda: CREDENTIALS, "http://127.0.0.1:1", sleep=waited.append).parameter(
            "/a"
        )
    assert len(waited) > 2


@pytest.mark.parametrize("code", ["ThrottlingException", "RequestTimeout"])
def test_a_throttled_or_timed_out_call_is_repeated(code: str) -> None:
    """Systems Manager, Auto Scaling and S3 use HTTP 400 for these and for permanent errors."""
    throttled = answer_json({"__type": code, "message": "Rate exceeded"}, 400)
    with answering(throttled, throttled, answer_json({"Parameter": {"Value": "there"}})) as server:
        assert (
            Api("us-east-1", lambda: CREDENTIALS, server.url, sleep=lambda _: None).parameter("/a")
            == "there"
        )
    assert len(server.requests) == 3


@pytest.mark.parametrize("status", [200, 400])
def test_a_call_with_an_incomplete_answer_is_repeated(status: int) -> None:
    broken = Answer(status, b"no chunk\r\n", headers={"Transfer-Encoding": "chunked"})
    with answering(broken, answer_json({"Parameter": {"Value": "there"}})) as server:
        assert (
            Api("us-east-1", lambda: CREDENTIALS, server.url, sleep=lambda _: None).parameter("/a")
            == "there"
        )


def test_a_value_that_is_not_secret_is_published_unencrypted(api: Api, endpoint: str) -> None:
    assert api.publish("/regrow/d/initialised-by", "i-0abc", secret=False)
    stored = client("ssm", endpoint).get_parameter(Name="/regrow/d/initialised-by")["Parameter"]
    assert (stored["Type"], stored["Value"]) == ("String", "i-0abc")


def test_deleting_a_parameter_twice_succeeds(api: Api) -> None:
    api.publish("/regrow/e/join/i-0abc", "hidden")
    api.delete_parameter("/regrow/e/join/i-0abc")
    assert api.parameter("/regrow/e/join/i-0abc") is None
    # Deleting a missing parameter succeeds.
    api.delete_parameter("/regrow/e/join/i-0abc")


def machine_of(cluster: str) -> Machine:
    return Machine(
        Identity("i-0abc", "us-east-1a", "us-east-1", "10.77.1.5"),
        Image(),
        cluster,
        "10.77.0.10:6443",
    )


def test_a_worker_waits_until_its_bundle_is_there(
    api: Api, capsys: pytest.CaptureFixture[str]
) -> None:
    machine = machine_of("late")
    pauses = Pauses(
        nothing, nothing, lambda: api.publish(machine.bundle_parameter, bundle_for(machine))
    )
    found = wait_for_bundle(machine, api, deadline=60, clock=pauses.clock, sleep=pauses.sleep)
    assert found == Bundle("https://10.77.0.10:6443", AUTHORITY, TOKEN)
    # The machine polls often at first.
    assert pauses.now_s < 2.0
    said = capsys.readouterr().out
    # The message appears once, however long the wait takes.
    assert said.count("it is not there yet") == 1
    assert TOKEN not in said


def test_a_bundle_for_another_machine_is_reported_until_it_is_replaced(
    api: Api, capsys: pytest.CaptureFixture[str]
) -> None:
    machine = machine_of("mixed")
    api.publish(machine.bundle_parameter, bundle_for(machine, node_name="i-0bbb"))
    mended = lambda: api.publish(machine.bundle_parameter, bundle_for(machine), overwrite=True)  # noqa: E731
    pauses = Pauses(nothing, nothing, mended)
    found = wait_for_bundle(machine, api, deadline=60, clock=pauses.clock, sleep=pauses.sleep)
    assert found.token == TOKEN
    said = capsys.readouterr().out
    assert said.count("is for i-0bbb of mixed, this is i-0abc of mixed") == 1
    assert TOKEN not in said


def test_each_obstacle_is_reported_once(capsys: pytest.CaptureFixture[str]) -> None:
    machine = machine_of("hard")

    class Hindered:
        """A fake AWS that alternates refusals and silence, and finally returns the bundle."""

        def __init__(self) -> None:
            refused = AwsError("GetParameter", "AccessDeniedException", "no tag allows it")
            silent = UnreachableError("GetParameter: ssm does not answer")
            self._answers: list[NodeError | str] = [
                refused,
                silent,
                refused,
                silent,
                bundle_for(machine),
            ]

        def parameter(self, name: str) -> str:
            assert name == machine.bundle_parameter
            answer = self._answers.pop(0)
            if isinstance(answer, NodeError):
                raise answer
            return answer

    pauses = Pauses()
    hindered: Any = Hindered()
    found = wait_for_bundle(machine, hindered, deadline=60, clock=pauses.clock, sleep=pauses.sleep)
    assert found.token == TOKEN
    said = capsys.readouterr().out
    assert (
        said.count(
            "not there yet, or not for this machine: GetParameter was refused: "
            "AccessDeniedException"
        )
        == 1
    )
    assert said.count("does not answer") == 1


def test_a_machine_that_is_not_admitted_gives_up_at_its_deadline_with_the_reason(api: Api) -> None:
    pauses = Pauses()
    with pytest.raises(
        NodeError, match=r"Regrow did not let this machine in .* it is not there yet"
    ):
        wait_for_bundle(
            machine_of("never"), api, deadline=60, clock=pauses.clock, sleep=pauses.sleep
        )
    assert 60 <= pauses.now_s < 60 + LONGEST_PAUSE_S


def test_after_a_failed_join_the_bundle_is_read_again(
    api: Api, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    machine = machine_of("renewed")
    renewed = "ghijkl.0123456789abcdef"
    api.publish(machine.bundle_parameter, bundle_for(machine))

    class OldTokenIsRefused(Kubeadm):
        """A fake kubeadm whose cluster has replaced the token since the machine read its bundle."""

        tried: list[str] = []
        resets = 0

        def join(self, _: Machine, bundle: Bundle) -> None:
            self.tried.append(bundle.token)
            if bundle.token != renewed:
                api.publish(
                    machine.bundle_parameter, bundle_for(machine, token=renewed), overwrite=True
                )
                raise NodeError("kubeadm join exited with status 1; its output is above")

        def reset(self, _: Machine) -> None:
            type(self).resets += 1
            raise NodeError("kubeadm reset exited with status 1")

    kubeadm, pauses = (
        OldTokenIsRefused(certificate=tmp_path / "kubelet-client-current.pem"),
        Pauses(),
    )
    worker(machine, api, kubeadm, clock=pauses.clock, sleep=pauses.sleep)
    assert kubeadm.tried == [TOKEN, renewed]
    assert kubeadm.resets == 1
    # The bundle is deleted, so that nothing on the machine can read it again.
    assert api.parameter(machine.bundle_parameter) is None
    said = capsys.readouterr().out
    assert "not joined: kubeadm join exited with status 1" in said
    assert TOKEN not in said
    assert renewed not in said


def test_a_machine_that_has_joined_does_not_touch_its_bundle(api: Api, tmp_path: Path) -> None:
    machine = machine_of("joined")
    api.publish(machine.bundle_parameter, bundle_for(machine))
    (tmp_path / "kubelet-client-current.pem").touch()
    worker(machine, api, Kubeadm(certificate=tmp_path / "kubelet-client-current.pem"))
    assert api.parameter(machine.bundle_parameter) is not None


def test_a_failed_join_is_not_reset_if_the_kubelet_has_a_certificate(
    api: Api, tmp_path: Path
) -> None:
    """Regrow creates no further token for this launch, and the Node may already exist."""
    machine = machine_of("late")
    api.publish(machine.bundle_parameter, bundle_for(machine))

    class FailsLate(Kubeadm):
        def join(self, _: Machine, bundle: Bundle) -> None:
            self.certificate.touch()
            raise NodeError("kubeadm join exited with status 1; its output is above")

        def reset(self, _: Machine) -> None:
            raise AssertionError("it is taken down")

    kubeadm = FailsLate(certificate=tmp_path / "kubelet-client-current.pem")
    worker(machine, api, kubeadm)
    assert kubeadm.has_joined()
    assert api.parameter(machine.bundle_parameter) is None


@pytest.mark.parametrize("code", [0, 1])
def test_files_with_secrets_are_deleted_after_the_program_that_reads_them(
    code: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    program, seen = tmp_path / "bin" / "kubeadm", tmp_path / "seen"
    secrets = tmp_path / "secrets"
    program.parent.mkdir()
    program.write_text(f"#!/bin/sh\ncp -rp {secrets} {seen}\necho $*\nexit {code}\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{program.parent}:/usr/bin:/bin")
    machine = machine_of("files")
    try:
        Kubeadm(secrets=secrets).join(machine, Bundle.for_machine(machine, bundle_for(machine)))
        assert code == 0
    except NodeError:
        assert code == 1
    assert {file.name for file in seen.iterdir()} == {"join.json", "discovery.json"}
    assert {stat.S_IMODE(file.stat().st_mode) for file in seen.iterdir()} == {0o600}
    assert not list(secrets.iterdir())
    assert capfd.readouterr().out == f"join --config {secrets}/join.json\n"


def test_a_machine_does_not_create_a_second_cluster_with_the_same_name(api: Api) -> None:
    machine = machine_of("taken")
    api.publish(machine.initialised_parameter, "i-0bbb", secret=False)
    assert not claim_init(machine, api)
    assert api.parameter(machine.founder_parameter(1)) is None


def test_metrics_are_stored_with_their_dimensions(api: Api, endpoint: str) -> None:
    of = {"cluster": "a", "group": "a-workers"}
    api.put_metrics("Regrow/Machines", {"DiskUsedPercent": 41.5, "AgentRestarts": 0.0}, of)
    found = client("cloudwatch", endpoint).list_metrics(Namespace="Regrow/Machines")["Metrics"]
    assert {metric["MetricName"] for metric in found} == {"DiskUsedPercent", "AgentRestarts"}
    assert all(
        {one["Name"]: one["Value"] for one in metric["Dimensions"]} == of for metric in found
    )
