"""When control planes start together, one creates the cluster.

The others join it, each with its own bundle and certificate key.
"""

from __future__ import annotations

import stat
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import Any
from urllib.parse import parse_qs

import boto3
import pytest

from infra.node.base.aws import Api
from infra.node.base.failures import AwsError, NodeError, UnreachableError
from infra.node.base.machine import Image, Machine, cluster_of_this_machine, remember_cluster
from infra.node.base.metadata import Identity
from infra.node.configuration import Bundle
from infra.node.joining.init_cluster import claim, claim_init, go_into_service
from infra.node.joining.join import GIVE_UP_AFTER_S, ControlPlaneKubeadm, control_plane
from tests.integration.deploy.plain_aws import plain_aws
from tests.integration.node.machine_calls import CREDENTIALS, TOKEN, Pauses, bundle_for, nothing

KEY, RENEWED = "0123456789abcdef" * 4, "f" * 64
HOOK_REFUSAL = (
    b"<ErrorResponse><Error><Code>ValidationError</Code><Message>%s</Message></Error>"
    b"</ErrorResponse>"
)


@pytest.fixture(scope="module")
def endpoint() -> Iterator[str]:
    with plain_aws() as url:
        yield url


@pytest.fixture
def api(endpoint: str) -> Api:
    return Api("us-east-1", lambda: CREDENTIALS, endpoint)


def machine_of(cluster: str, name: str = "i-0abc") -> Machine:
    return Machine(
        Identity(name, "us-east-1a", "us-east-1", "10.77.1.5"), Image(), cluster, "10.77.0.10:6443"
    )


def founds(name: str, cluster: str, api: Api, folder: Path, pauses: Pauses | None = None) -> bool:
    pauses = pauses or Pauses()
    marker = folder / name
    return claim_init(
        machine_of(cluster, name), api, initialised=marker, clock=pauses.clock, sleep=pauses.sleep
    )


def test_of_three_control_planes_that_start_together_one_creates_the_cluster(
    api: Api, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert founds("i-0a", "three", api, tmp_path)
    made = lambda: api.publish("/regrow/three/initialised-by", "i-0a", secret=False)  # noqa: E731
    for other in ("i-0b", "i-0c"):
        pauses = Pauses(nothing, nothing, made)
        assert not founds(other, "three", api, tmp_path, pauses)
        assert api.parameter("/regrow/three/founder/1") == "i-0a"
        assert api.parameter("/regrow/three/founder/2") is None
    said = capsys.readouterr().out
    # The third machine did not wait, because the cluster already existed.
    assert said.count("waiting: i-0a makes the cluster") == 1
    assert said.count("cluster three was made by i-0a") == 2


def test_a_first_control_plane_that_is_restarted_continues(api: Api, tmp_path: Path) -> None:
    assert founds("i-0a", "again", api, tmp_path)
    assert founds("i-0a", "again", api, tmp_path)
    api.publish("/regrow/again/initialised-by", "i-0a", secret=False)
    (tmp_path / "i-0a").touch()
    assert founds("i-0a", "again", api, tmp_path)


def test_a_first_control_plane_that_was_reset_creates_no_second_cluster(
    api: Api, tmp_path: Path
) -> None:
    api.publish("/regrow/reset/initialised-by", "i-0a", secret=False)
    with pytest.raises(NodeError, match="it was reset"):
        founds("i-0a", "reset", api, tmp_path)


@pytest.fixture
def machines(endpoint: str) -> Iterator[Machines]:
    keys = {"aws_access_key_id": "test", "aws_secret_access_key": "test"}
    ec2 = boto3.client("ec2", region_name="us-east-1", endpoint_url=endpoint, **keys)
    ids = [
        one["InstanceId"]
        for one in ec2.run_instances(ImageId="ami-1", MinCount=3, MaxCount=3)["Instances"]
    ]
    yield Machines(ec2, *ids)
    ec2.terminate_instances(InstanceIds=ids)


@dataclass(frozen=True)
class Machines:
    """Three instances that exist in EC2. The first one may create the cluster."""

    ec2: Any
    first: str
    second: str
    third: str

    def end(self, machine: str) -> None:
        self.ec2.terminate_instances(InstanceIds=[machine])


def test_if_the_first_control_plane_ends_a_waiting_one_replaces_it(
    api: Api, machines: Machines, tmp_path: Path
) -> None:
    assert founds(machines.first, "taken", api, tmp_path)
    ends = Pauses(nothing, nothing, lambda: machines.end(machines.first))
    assert founds(machines.second, "taken", api, tmp_path, ends)
    # The second machine did not take over while the first one was running.
    assert ends.waits == 3
    made = Pauses(
        nothing, lambda: api.publish("/regrow/taken/initialised-by", machines.second, secret=False)
    )
    assert not founds(machines.third, "taken", api, tmp_path, made)


def test_of_two_that_see_the_first_control_plane_end_only_one_replaces_it(
    api: Api, machines: Machines
) -> None:
    assert claim(machine_of("both-see", machines.first), api, lambda _: False) == machines.first

    def while_the_other_does(_: str) -> bool:
        assert claim(machine_of("both-see", machines.third), api, lambda _: True) == machines.third
        return True

    assert (
        claim(machine_of("both-see", machines.second), api, while_the_other_does) != machines.second
    )
    assert claim(machine_of("both-see", machines.second), api, lambda _: False) == machines.third


def test_a_first_control_plane_that_had_created_the_cluster_is_not_replaced(
    api: Api, machines: Machines
) -> None:
    assert claim(machine_of("in-time", machines.first), api, lambda _: False) == machines.first

    def published_with_its_last_breath(_: str) -> bool:
        return api.publish("/regrow/in-time/initialised-by", machines.first, secret=False)

    assert (
        claim(machine_of("in-time", machines.second), api, published_with_its_last_breath)
        == machines.first
    )


def test_a_first_control_plane_unknown_to_ec2_is_replaced_only_after_ten_minutes(
    api: Api, machines: Machines, tmp_path: Path
) -> None:
    api.publish("/regrow/forgotten/founder/1", "i-0123456789abcdef0", secret=False)
    pauses = Pauses()
    assert founds(machines.second, "forgotten", api, tmp_path, pauses)
    assert 600.0 <= pauses.now_s < 610.0


def test_a_first_control_plane_that_never_finishes_is_reported_at_the_deadline(
    api: Api, machines: Machines, tmp_path: Path
) -> None:
    api.publish("/regrow/stuck/founder/1", machines.first, secret=False)
    jumping = Pauses(lambda: setattr(jumping, "now_s", 7200.0))
    with pytest.raises(
        NodeError, match=rf"no cluster within 7200 s: {machines.first} makes the cluster"
    ):
        founds(machines.second, "stuck", api, tmp_path, jumping)


@pytest.mark.parametrize(
    "problem",
    [
        UnreachableError("GetParameter: ssm does not answer"),
        AwsError(
            "GetParameter",
            "AccessDeniedException",
            "is not authorized to perform: ssm:GetParameter",
        ),
    ],
    ids=["silent", "does not know the new role yet"],
)
def test_no_control_plane_creates_a_cluster_while_aws_does_not_answer(
    tmp_path: Path, problem: NodeError
) -> None:
    class Silent:
        answers = 0

        def parameter(self, _: str) -> str | None:
            self.answers += 1
            if self.answers < 3:
                raise problem
            return "i-0other"

    pauses = Pauses()
    silent = Silent()
    machine = machine_of("silent")
    marker = tmp_path / "none"
    api: Any = silent
    assert not claim_init(machine, api, initialised=marker, clock=pauses.clock, sleep=pauses.sleep)
    assert silent.answers == 3


@dataclass(frozen=True)
class Tried(ControlPlaneKubeadm):
    """A fake kubeadm whose cluster accepts only the key `takes`.

    A failing join calls `dies`, which simulates what happens on the machine meanwhile.
    """

    takes: str = KEY
    dies: Callable[[], object] = nothing
    tries: list[tuple[str, str]] = field(default_factory=list)
    resets: list[str] = field(default_factory=list)

    def join_with(self, machine: Machine, bundle: Bundle, key: str) -> None:
        self.tries.append((bundle.token, key))
        if key != self.takes:
            self.dies()
            raise NodeError("kubeadm join exited with status 1; its output is above")
        self.joined.touch()

    def reset(self, machine: Machine) -> None:
        self.resets.append(machine.node_name)


def kubeadm_in(folder: Path, **what: object) -> Tried:
    return Tried(joined=folder / "joined", etcd=folder / "etcd.yaml", **what)  # type: ignore[arg-type]


def test_a_control_plane_waits_for_bundle_and_key_and_deletes_both(
    api: Api, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    machine, kubeadm = machine_of("both"), kubeadm_in(tmp_path)
    key_parameter = machine.certificate_key_parameter(machine.node_name)
    instance = "arn:aws:ec2:us-east-1:123456789012:instance/i-0abc"

    def publish_bundle() -> None:
        api.publish(machine.bundle_parameter, bundle_for(machine))

    def leave_key() -> None:
        api.write_secret(key_parameter, KEY, instance)

    pauses = Pauses(nothing, publish_bundle, nothing, leave_key)
    control_plane(machine, api, kubeadm, clock=pauses.clock, sleep=pauses.sleep)
    assert kubeadm.tries == [(TOKEN, KEY)]
    assert api.parameter(machine.bundle_parameter) is None
    assert api.parameter(key_parameter) is None
    said = capsys.readouterr().out
    assert KEY not in said
    assert TOKEN not in said
    # The machine boots a second time.
    control_plane(machine, api, kubeadm)
    assert len(kubeadm.tries) == 1


def test_a_certificate_key_that_no_longer_works_is_read_again(
    api: Api, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    machine = machine_of("renewed")
    key_parameter = machine.certificate_key_parameter(machine.node_name)
    api.publish(machine.bundle_parameter, bundle_for(machine))
    api.publish(key_parameter, KEY)
    renew = lambda: api.publish(key_parameter, RENEWED, overwrite=True)  # noqa: E731
    kubeadm, pauses = kubeadm_in(tmp_path, takes=RENEWED, dies=renew), Pauses()
    control_plane(machine, api, kubeadm, clock=pauses.clock, sleep=pauses.sleep)
    assert [key for _, key in kubeadm.tries] == [KEY, RENEWED]
    assert kubeadm.resets == ["i-0abc"]
    said = capsys.readouterr().out
    assert KEY not in said
    assert RENEWED not in said


def test_once_etcd_has_started_a_failed_join_is_neither_reset_nor_repeated(
    api: Api, tmp_path: Path
) -> None:
    machine = machine_of("learner")
    api.publish(machine.bundle_parameter, bundle_for(machine))
    api.publish(machine.certificate_key_parameter(machine.node_name), KEY)
    kubeadm = kubeadm_in(tmp_path, takes=RENEWED, dies=lambda: (tmp_path / "etcd.yaml").touch())
    # A second boot does not reset or repeat the join either.
    for _ in range(2):
        with pytest.raises(NodeError, match="Regrow will remove its member"):
            control_plane(machine, api, kubeadm, sleep=Pauses().sleep)
        assert len(kubeadm.tries) == 1
        assert kubeadm.resets == []


@pytest.mark.parametrize("text", ["", "short", KEY.upper(), f"{KEY}0", f"{KEY}\n"])
def test_an_invalid_certificate_key_reaches_neither_kubeadm_nor_the_log(
    text: str, api: Api, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    machine = machine_of(f"odd{len(text)}{text[:1]}")
    api.publish(machine.bundle_parameter, bundle_for(machine))
    api.publish(machine.certificate_key_parameter(machine.node_name), text or " ")
    kubeadm, pauses = kubeadm_in(tmp_path), Pauses()
    jumping = Pauses(nothing, lambda: setattr(pauses, "now_s", GIVE_UP_AFTER_S))
    with pytest.raises(NodeError, match="is not a valid key"):
        control_plane(machine, api, kubeadm, clock=pauses.clock, sleep=jumping.sleep)
    assert kubeadm.tries == []
    assert len(text) < 6 or text.strip() not in capsys.readouterr().out


def test_kubeadm_gets_its_secrets_in_temporary_files_and_changes_no_etcd_member(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    program, seen, secrets = tmp_path / "bin" / "kubeadm", tmp_path / "seen", tmp_path / "secrets"
    program.parent.mkdir()
    program.write_text(f"#!/bin/sh\n[ $1 = reset ] || cp -rp {secrets} {seen}\necho $*\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{program.parent}:/usr/bin:/bin")
    machine = machine_of("files")
    kubeadm = ControlPlaneKubeadm(secrets=secrets, joined=tmp_path / "state" / "joined")
    kubeadm.join_with(machine, Bundle.for_machine(machine, bundle_for(machine)), KEY)
    assert kubeadm.has_joined()
    assert {stat.S_IMODE(file.stat().st_mode) for file in seen.iterdir()} == {0o600}
    assert KEY in (seen / "join.json").read_text()
    assert not list(secrets.iterdir())
    kubeadm.reset(machine)
    joined, reset = capfd.readouterr().out.splitlines()
    assert joined == f"join --config {secrets}/join.json"
    assert "--skip-phases remove-etcd-member" in reset


def test_later_programs_know_the_cluster_of_this_machine(tmp_path: Path) -> None:
    file = tmp_path / "state" / "cluster.json"
    with pytest.raises(NodeError, match=r"boot\.py writes it"):
        cluster_of_this_machine(file)
    remember_cluster("drill", "10.77.0.10:6443", "drill-workers", file)
    assert cluster_of_this_machine(file) == ("drill", "10.77.0.10:6443", "drill-workers")


@pytest.mark.parametrize(
    ("message", "success"),
    [
        (b"No active Lifecycle Action found with instance ID i-0abc", True),
        (b"Lifecycle Hook with name regrow-launch not found", False),
    ],
)
def test_completing_a_launch_that_no_longer_waits_succeeds(message: bytes, success: bool) -> None:
    asked: list[str] = []

    class Answer(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            asked.append(self.rfile.read(int(self.headers["Content-Length"])).decode())
            self.send_response(400)
            self.end_headers()
            self.wfile.write(HOOK_REFUSAL % message)

        def log_message(self, format: str, *args: object) -> None:  # noqa: A002 - the library's name
            """Write no log."""

    with ThreadingHTTPServer(("127.0.0.1", 0), Answer) as server:
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        api = Api("us-east-1", lambda: CREDENTIALS, f"http://127.0.0.1:{server.server_address[1]}")
        try:
            go_into_service(machine_of("drill"), api, "regrow-drill-control-plane")
            assert success
        except NodeError as refusal:
            assert not success
            assert "not found" in str(refusal)
        server.shutdown()
    assert len(asked) == 1
    form = parse_qs(asked[0])
    assert form["AutoScalingGroupName"] == ["regrow-drill-control-plane"]
    assert form["LifecycleHookName"] == ["regrow-launch"]
    assert (form["InstanceId"], form["LifecycleActionResult"]) == (["i-0abc"], ["CONTINUE"])
