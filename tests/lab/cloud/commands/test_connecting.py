"""`regrow connect` in the local AWS, with the cluster's own documents and policy.

The test plays the agent of a control plane, which runs the document with a small kubectl.
"""

from __future__ import annotations

import base64
import json
import os
import signal
import stat
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from http.server import ThreadingHTTPServer
from pathlib import Path
from threading import Event, Thread
from typing import Any

import pytest
import yaml
from click.testing import CliRunner, Result
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from moto.ssm.models import ssm_backends

from lab.building import session_manager
from lab.cloud.access.access import Access
from lab.cloud.access.authority import Authority
from lab.cloud.access.policies import Decision
from regrow.aws.run_command import run
from regrow.cli import main
from regrow.connecting.certificate import subject as subject_of
from regrow.connecting.credential import Credential
from regrow.connecting.tunnel import Tunnel
from tests.integration.functions.answering import closed_port
from tests.lab.cloud.access.account import ACCOUNT, CLUSTER, REGION, Account, outcome
from tests.lab.cloud.access.conftest import account, delays
from tests.lab.cloud.commands.played import PlayedAgent, agent, agent_of
from tests.lab.cloud.machines.rig import eventually
from tests.regrow.tls_servers import api_server, certificate, server_context

__all__ = ["account", "delays"]
CONNECT, TUNNEL = f"regrow-{CLUSTER}-connect", f"regrow-{CLUSTER}-tunnel"
GROUP = f"regrow-{CLUSTER}-control-plane"
CONTEXT = f"regrow-{CLUSTER}-{ACCOUNT}"
KUBECTL = """#!/bin/sh
cd "$(dirname "$0")"
case "$3" in
  create) cat > csr.json; echo csr/one;;
  get) python3 sign.py;;
  config) cat cluster.json;;
esac
"""
SIGN = """
import base64, datetime, json
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization as forms
spec = json.load(open("csr.json"))["spec"]
request = x509.load_pem_x509_csr(base64.b64decode(spec["request"]))
pem, now = open("authority.pem", "rb").read(), datetime.datetime.now(datetime.UTC)
made = x509.CertificateBuilder(
    x509.load_pem_x509_certificate(pem).subject, request.subject, request.public_key(), 1,
    now, now + datetime.timedelta(seconds=spec["expirationSeconds"]),
).sign(forms.load_pem_private_key(pem, None), hashes.SHA256())
print(base64.b64encode(made.public_bytes(forms.Encoding.PEM)).decode())
"""


@dataclass
class ControlPlane:
    """`received` has the parameters of each command. `address` is that of the API server."""

    agent: PlayedAgent
    folder: Path
    address: str
    authority: str
    received: list[dict[str, str]] = field(default_factory=list)
    stopped: Event = field(default_factory=Event)

    def name_server(self, url: str) -> None:
        data = base64.b64encode(self.authority.encode()).decode()
        cluster = {"server": url, "certificate-authority-data": data}
        (self.folder / "cluster.json").write_text(json.dumps(cluster))

    def work(self) -> None:
        path = os.pathsep.join([str(self.folder), str(Path(sys.executable).parent), os.defpath])
        while not self.stopped.is_set():
            for message in self.agent.call("GetMessages")["Messages"]:
                self.agent.acknowledge(message)
                payload = json.loads(message["Payload"])
                self.received.append(payload["Parameters"])
                (step,) = payload["DocumentContent"]["mainSteps"]
                (script,) = step["inputs"]["runCommand"]
                for name, value in ({"caller": ""} | payload["Parameters"]).items():
                    script = script.replace(f"{{{{ {name} }}}}", value)
                done = subprocess.run(
                    ["sh", "-c", script],
                    env={**os.environ, "PATH": path},
                    capture_output=True,
                    text=True,
                    check=False,
                )
                status = "Failed" if done.returncode else "Success"
                output = (done.returncode, done.stdout, done.stderr)
                self.agent.reply(message["MessageId"], status, *output, step=step["name"])


@pytest.fixture(scope="module")
def control_plane(account: Account, tmp_path_factory: Any) -> Iterator[ControlPlane]:
    folder, autoscaling = tmp_path_factory.mktemp("machine"), account.client("autoscaling")
    machine = account.members(GROUP)[0]
    autoscaling.complete_lifecycle_action(
        AutoScalingGroupName=GROUP,
        LifecycleHookName="regrow-launch",
        InstanceId=machine,
        LifecycleActionResult="CONTINUE",
    )
    described = autoscaling.describe_auto_scaling_instances
    eventually(lambda: "'InService'" in str(described(InstanceIds=[machine])))
    (found,) = account.client("ec2").describe_instances(InstanceIds=[machine])["Reservations"]
    authority = certificate("authority")
    (folder / "authority.pem").write_text(authority.pem + authority.key)
    (folder / "sign.py").write_text(SIGN)
    (folder / "kubectl").write_text(KUBECTL)
    (folder / "kubectl").chmod(0o755)
    address = found["Instances"][0]["PrivateIpAddress"]
    played = ControlPlane(agent_of(account, machine), folder, address, authority.pem)
    played.agent.register()
    worker = Thread(target=played.work, daemon=True)
    worker.start()
    tls = server_context(folder, authority, certificate("api", authority, hosts=["kubernetes"]))
    with ThreadingHTTPServer((address, 6443), api_server("api", [])) as server:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield played
        server.shutdown()
    played.stopped.set()
    while worker.is_alive():
        # A registration ends the request that waits for messages.
        played.agent.register()
        worker.join(0.1)


def keys_of(account: Account, policy: str) -> dict[str, str]:
    """Return the keys of a person who has only one of the cluster's managed policies."""
    iam = account.client("iam")
    with suppress(iam.exceptions.EntityAlreadyExistsException):
        iam.create_role(RoleName=policy, AssumeRolePolicyDocument="{}")
    arn = f"arn:aws:iam::{ACCOUNT}:policy/regrow-{CLUSTER}-{policy}"
    iam.attach_role_policy(RoleName=policy, PolicyArn=arn)
    role = f"arn:aws:iam::{ACCOUNT}:role/{policy}"
    keys = account.client("sts").assume_role(RoleArn=role, RoleSessionName="ada")["Credentials"]
    return {
        "aws_access_key_id": keys["AccessKeyId"],
        "aws_secret_access_key": keys["SecretAccessKey"],
        "aws_session_token": keys["SessionToken"],
    }


@dataclass(frozen=True)
class Computer:
    home: Path

    @property
    def state(self) -> Path:
        return self.home / "regrow" / CONTEXT

    @property
    def kept(self) -> Credential:
        kept = Credential.load(self.state / "credential.json")
        assert kept
        return kept

    def connect(self, *options: str, exit_code: int = 0) -> Result:
        result = CliRunner().invoke(main, ["connect", *options])
        assert result.exit_code == exit_code, result.output
        return result

    def as_kubectl(self) -> dict[str, str]:
        """Run the kubeconfig's credential plugin, and return the status of its answer."""
        (user,) = yaml.safe_load((self.home / "config").read_text())["users"]
        arguments = user["user"]["exec"]["args"]
        result = self.connect(*arguments[arguments.index("connect") + 1 :])
        status: dict[str, str] = json.loads(result.stdout)["status"]
        return status


@pytest.fixture
def computer(
    account: Account, control_plane: ControlPlane, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Computer]:
    variables = {
        **{name.upper(): value for name, value in keys_of(account, "connect").items()},
        "AWS_ENDPOINT_URL": account.cloud.endpoint,
        "AWS_DEFAULT_REGION": REGION,
        "AWS_EC2_METADATA_DISABLED": "true",
        "XDG_STATE_HOME": str(tmp_path),
        "KUBECONFIG": str(tmp_path / "config"),
    }
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    control_plane.name_server(f"https://{control_plane.address}:6443")
    control_plane.received.clear()
    yield Computer(tmp_path)
    Computer(tmp_path).connect("--close")


def test_the_cluster_is_named_as_in_other_commands_but_only_once(computer, monkeypatch):
    assert "once" in computer.connect(CLUSTER, "--cluster", "other", exit_code=2).output
    monkeypatch.setenv("REGROW_CLUSTER", "other")
    assert CONTEXT in computer.connect("--cluster", CLUSTER).output
    monkeypatch.delenv("REGROW_CLUSTER")


def test_the_key_stays_here_and_kubectl_renews_it_when_it_is_due(computer, control_plane):
    result = json.loads(computer.connect("-o", "json").stdout)
    assert (result["context"], result["tunnel"]) == (CONTEXT, False)
    first = computer.as_kubectl()
    (sent,) = control_plane.received
    request = x509.load_der_x509_csr(base64.b64decode(sent.pop("request")))
    key = serialization.load_pem_private_key(first["clientKeyData"].encode(), None)
    issued = x509.load_pem_x509_certificate(first["clientCertificateData"].encode())
    assert issued.subject == subject_of(sent["caller"])
    assert sent.keys() == {"caller"} and sent["caller"].startswith("assumed-role/connect/")
    assert request.public_key() == issued.public_key() == key.public_key()
    assert (issued.not_valid_after_utc - issued.not_valid_before_utc).total_seconds() == 3600
    file = computer.state / "credential.json"
    assert stat.S_IMODE(file.stat().st_mode) == 0o600

    replace(computer.kept, expires_s=computer.kept.expires_s - 3100).save(file)
    assert computer.as_kubectl()["clientKeyData"] != first["clientKeyData"]
    computer.connect("--close")
    assert not computer.state.exists()


@pytest.mark.parametrize(
    ("subject", "caller", "extension", "status"),
    [
        ("CN=regrow:connect,O=kubeadm:cluster-admins", "", None, "Success"),
        (subject_of("root").rfc4514_string(), "root", None, "Success"),
        (subject_of("a" * 140).rfc4514_string(), "a" * 140, None, "Success"),
        (subject_of("ada").rfc4514_string(), "bob", None, "Failed"),
        ("CN=regrow:connect,O=system:masters,O=kubeadm:cluster-admins", "ada", None, "Failed"),
        ("CN=regrow:connecT,O=kubeadm:cluster-admins", "", None, "Failed"),
        ("CN=regrow:connect,O=system:masters", "", None, "Failed"),
        (subject_of("").rfc4514_string(), "", x509.BasicConstraints(True, None), "Failed"),
    ],
)
def test_the_machine_decides_the_subject(
    account, control_plane, subject, caller, extension, status
):
    control_plane.name_server("https://api")
    builder = x509.CertificateSigningRequestBuilder(x509.Name.from_rfc4514_string(subject))
    if extension:
        builder = builder.add_extension(extension, critical=True)
    request = builder.sign(ec.generate_private_key(ec.SECP256R1()), hashes.SHA256())
    text = base64.b64encode(request.public_bytes(serialization.Encoding.DER)).decode()
    machine = control_plane.agent.instance_id
    invocation = run(account.client("ssm"), CONNECT, machine, {"request": text, "caller": caller})
    assert invocation["Status"] == status
    assert ("the request must have" in invocation["StandardErrorContent"]) == (status == "Failed")


def test_the_channel_opens_for_a_session_whose_id_begins_with_a_name(account):
    session = Access(
        "ssmmessages:OpenDataChannel", f"arn:aws:ssm:{REGION}:{ACCOUNT}:session/ada-0a"
    )
    decisions = []
    for policy in ("connect", "read"):
        keys_of(account, policy)
        role = f"arn:aws:iam::{ACCOUNT}:role/{policy}"
        decisions.append(Authority().decision(role, role, session, {"aws:userid": ("AROA1:ada",)}))
    assert [one is Decision.ALLOWED for one in decisions] == [True, False]


def test_only_the_policy_for_connecting_gives_a_certificate_and_a_tunnel(account, control_plane):
    machine, worker = control_plane.agent.instance_id, agent(account, "worker")
    worker.register()

    def may(keys, target=machine, request="AAAA"):
        ssm = account.client("ssm", keys)
        command = {"InstanceIds": [target], "Parameters": {"request": [request]}}
        session = {"Target": target, "Parameters": {"localPortNumber": ["20000"]}}
        return [
            outcome(ssm, "send_command", DocumentName=CONNECT, **command),
            outcome(ssm, "start_session", DocumentName=TUNNEL, **session),
        ]

    person, denied = keys_of(account, "connect"), ["AccessDeniedException"] * 2
    assert may(person) == ["ok", "ok"]
    assert may(person, request="AA'A")[0] == "InvalidParameters"
    assert may(person, worker.instance_id) == denied
    assert outcome(account.client("ssm", person), "start_session", Target=machine) == denied[0]
    functions = ("intake", "remediate", "sweep", "drill", "read", "mint", "approve")
    others = [keys_of(account, "read"), *map(account.function, functions)]
    others += [account.machine(machine), account.machine(worker.instance_id)]
    assert [may(keys) for keys in others] == [denied] * len(others)


def test_each_obstacle_is_named_and_no_kubeconfig_is_written(computer, control_plane, monkeypatch):
    assert f"It has made: {CLUSTER}." in computer.connect("other", exit_code=3).output
    other_account = computer.connect(CLUSTER, "--for-kubectl", "000000000000", exit_code=3)
    assert f"your AWS credentials are for {ACCOUNT}" in other_account.output
    control_plane.name_server(f"https://127.0.0.1:{closed_port()}")
    assert "Use --tunnel." in computer.connect("--direct", exit_code=3).output
    monkeypatch.setenv("PATH", str(computer.home))
    assert "needs AWS's session-manager-plugin" in computer.connect(exit_code=3).output
    assert not (computer.home / "config").exists()


def test_an_old_plugin_gets_a_warning_and_opens_the_tunnel(computer, control_plane, monkeypatch):
    monkeypatch.setenv("PATH", str(session_manager.ensure() / "old"), prepend=os.pathsep)
    control_plane.name_server(f"https://127.0.0.1:{closed_port()}")
    connected = computer.connect("-o", "json")
    assert "version 1.2.0.0, and AWS may refuse any before 1.2.764.0" in connected.stderr
    assert computer.kept.answers_at(json.loads(connected.stdout)["server"], 60)
    computer.connect("--close")


@pytest.mark.before_release
def test_a_private_api_gets_a_tunnel_that_kubectl_reopens(computer, control_plane, monkeypatch):
    monkeypatch.setenv("PATH", str(session_manager.ensure()), prepend=os.pathsep)
    control_plane.name_server(f"https://127.0.0.1:{closed_port()}")
    sessions = ssm_backends[ACCOUNT][REGION].sessions
    sessions.clear()
    server = json.loads(computer.connect("-o", "json").stdout)["server"]
    (tunnel,) = Tunnel.all_in(computer.state)
    computer.as_kubectl()
    assert (server, len(sessions), computer.kept.answers_at(server, 60)) == (tunnel.url, 1, True)

    def kill() -> None:
        os.kill(int((computer.state / f"{tunnel.port}.pid").read_text()), signal.SIGKILL)

    for ending in (next(iter(sessions.values())).end, kill):
        ending()
        eventually(lambda: not tunnel.is_running())
        computer.as_kubectl()
        assert computer.kept.answers_at(server, 60)
    assert len(control_plane.received) == 1

    computer.connect("--close")
    assert not tunnel.is_port_taken()
    eventually(lambda: all(session.ended.is_set() for session in sessions.values()))
