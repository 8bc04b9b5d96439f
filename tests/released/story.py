"""Play the life of one cluster, and record the functions' answers and the data that they write."""

from __future__ import annotations

import base64
import io
import re
from contextlib import redirect_stdout
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import cache
from pathlib import Path
from typing import Any

from tests.released.account import CLUSTER, Account, account, moto_instance, sample
from tests.released.kubernetes_api import Json, moment
from tests.released.placeholders import stable


@dataclass
class Story:
    """The functions' answers and the data that they wrote during the life of one cluster."""

    answers: Json
    followed: Json
    items: list[Json]
    ended_at: str
    calls: list[tuple[str, str, Json]]
    changes: list[tuple[str, str, Any]]
    log: str


@cache
def story() -> Story:
    """Play the life of a cluster, with dead, silent, joining and abandoned machines."""
    log = io.StringIO()
    with account() as aws, redirect_stdout(log):
        workers = aws.create_group("worker", 4)
        (control_plane,) = aws.create_group("control-plane", 1)
        aws.invoke("sweep", sample("sweep"))
        aws.reconcile("control-plane")
        followed = {name: aws.follow(name) for name in inbox_samples()}
        found = ask_about_whole_cluster(aws, workers[0], control_plane)
        found["drill"] = aws.ask(sample("drill"))
        aws.reconcile(workers[0])
        (replacement,) = aws.machines("worker") - set(workers)
        found |= let_in(aws, replacement)
        aws.create_node(replacement, "worker")
        for machine in (replacement, workers[0]):
            aws.reconcile(machine)
        lose_workers(aws, dead=workers[1], replaced=workers[2], silent=workers[3])
        joining, abandoned = sorted(aws.machines("worker") - {replacement, *workers})
        let_in(aws, joining)
        give_up(aws, abandoned)
        second = add_control_plane(aws)
        drain(aws, replacement)
        invited = aws.launch_alone()
        found["admit"] = aws.ask({"do": "admit", "machine": invited})
        aws.ask(sample("pause"))
        aws.invoke("sweep", sample("sweep"))
        found |= ask_about_broken_cluster(aws, workers)
        items = aws.items()
    names = {name: f"<worker {place}>" for place, name in enumerate(workers)}
    names |= {control_plane: "<control plane>", replacement: "<replacement>", joining: "<joining>"}
    names |= {abandoned: "<abandoned>", invited: "<invited>", second: "<second control plane>"}
    return Story(
        stable(found, names),
        stable(followed, names),
        items,
        datetime.now(UTC).isoformat(),
        aws.calls,
        aws.api.changes,
        log.getvalue(),
    )


def ask_about_whole_cluster(aws: Account, worker: str, control_plane: str) -> Json:
    """Return the answers to an operator's requests while the cluster is healthy."""
    found = {
        name: aws.ask(sample(name))
        for name in ("report", "pause", "explain-cluster", "resume", "drill-dry-run")
    }
    found["explain"] = aws.ask({"do": "explain", "machine": worker})
    found["explain a control plane"] = aws.ask({"do": "explain", "machine": control_plane})
    found["an unknown field"] = aws.ask({"do": "drill", "dryrun": True})
    return found


def ask_about_broken_cluster(aws: Account, workers: list[str]) -> Json:
    """Return the answers to an operator's requests while machines are dead, silent and joining."""
    found = {
        f"{name} of a broken cluster": aws.ask(sample(name))
        for name in ("report", "explain-cluster", "drill")
    }
    found["report-machine"] = aws.ask({"do": "report", "machine": workers[0]})
    for place, state in enumerate(("replaced", "dead", "silent")):
        found[f"explain a {state} worker"] = aws.ask({"do": "explain", "machine": workers[place]})
    letters = {
        "pass-dead.fifo": ("pass-message", "pass-message-unreadable"),
        "inbox-dead": ("inbox-terminate-action",),
    }
    for queue, names in letters.items():
        for name in names:
            aws.send(queue, sample(name)["Records"][0]["body"])
    return found | {name: aws.ask(sample(name)) for name in ("dead-letters", "put-back")}


def lose_workers(aws: Account, *, dead: str, replaced: str, silent: str) -> None:
    """Lose two workers, one of them with a volume attached, and repair a silent one."""
    aws.clients["ec2"].terminate_instances(InstanceIds=[dead, replaced])
    attachment = {"spec": {"nodeName": dead, "attacher": "ebs.csi.aws.com"}}
    aws.api.put("/apis/storage.k8s.io/v1/volumeattachments/csi-1", attachment)
    aws.create_node(silent, "worker", silent_for_s=1000)
    for machine in (dead, replaced, silent):
        aws.reconcile(machine)
    aws.make_older("doubt", minutes=10)
    aws.reconcile(silent)


def give_up(aws: Account, machine: str) -> None:
    """Let a worker in a launch hook miss its join deadline, while every alert fails."""
    aws.delete_topic()
    moto_instance(machine).launch_time -= timedelta(hours=1)
    aws.hold(machine, "Pending:Wait")
    aws.reconcile(machine)
    (admission,) = (item for item in aws.items("admission") if item["sk"]["S"] == machine)
    aws.put_item(admission | {"until": admission["written_at"]})
    aws.reconcile(machine)
    (abandoned,) = aws.items("abandoned")
    for place in range(2):
        other = f"{CLUSTER}-worker#i-{place:017x}"
        aws.put_item(abandoned | {"sk": {"S": other}})
    aws.make_older("admission", minutes=1)
    aws.reconcile(machine)


def drain(aws: Account, machine: str) -> None:
    """Let EC2 interrupt a Spot worker that runs a pod."""
    moto_instance(machine).lifecycle = "spot"
    aws.api.put("/api/v1/namespaces/default/pods/web", {"spec": {"nodeName": machine}})
    notice = {"cause": "spot-interruption", "what": "terminate"}
    times = {"heard_at": moment(), "until": moment(120)}
    aws.reconcile(machine, notice | times)


def let_in(aws: Account, machine: str) -> Json:
    """Let a new worker join as far as its first certificate."""
    aws.clients["ec2"].modify_instance_metadata_options(InstanceId=machine, HttpTokens="required")
    aws.reconcile(machine)
    found = {"mint": aws.invoke("mint", {"machine": machine})}
    (join,) = (item for item in aws.items("join") if item["instance"]["S"] == machine)
    request = {
        "signerName": "kubernetes.io/kube-apiserver-client-kubelet",
        "username": f"system:bootstrap:{join['token_id']['S']}",
        "groups": [
            "system:bootstrappers",
            "system:bootstrappers:regrow:worker",
            "system:authenticated",
        ],
        "usages": ["digital signature", "client auth"],
        "request": certificate_request(machine),
    }
    aws.api.put(
        f"/apis/certificates.k8s.io/v1/certificatesigningrequests/of-{machine}", {"spec": request}
    )
    found["approve"] = aws.invoke("approve", {"machine": machine})
    found["approve-all"] = aws.invoke("approve", sample("approve-all"))
    return found


def certificate_request(machine: str) -> str:
    """Return a kubelet's request for its first certificate, as base64-encoded PEM."""
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import ec

    texts = {
        x509.NameOID.ORGANIZATION_NAME: "system:nodes",
        x509.NameOID.COMMON_NAME: f"system:node:{machine}",
    }
    # Go encodes the names with this type. The library has no public argument for it.
    printable = x509.name._ASN1Type.PrintableString
    subject = [x509.NameAttribute(oid, text, _type=printable) for oid, text in texts.items()]
    builder = x509.CertificateSigningRequestBuilder().subject_name(x509.Name(subject))
    signed = builder.sign(ec.generate_private_key(ec.SECP256R1()), hashes.SHA256())
    return base64.b64encode(signed.public_bytes(serialization.Encoding.PEM)).decode()


def add_control_plane(aws: Account) -> str:
    """Launch a second control plane, which waits for its admission; return its id."""
    group = f"{CLUSTER}-control-plane"
    aws.clients["autoscaling"].update_auto_scaling_group(
        AutoScalingGroupName=group, MinSize=2, MaxSize=2, DesiredCapacity=2
    )
    aws.reconcile("control-plane")
    machines = aws.machines("control-plane")
    return max(machines, key=lambda machine: moto_instance(machine).launch_time)


def inbox_samples() -> list[str]:
    """Return the names of the sample events and messages that reach the inbox."""
    others = re.compile(
        "admit|approve|dead-letters|drill|explain|look|mint|pass|pause|put-back|report|resume|sweep"
    )
    names = sorted(path.stem for path in Path("events").glob("*.json"))
    return [name for name in names if not others.match(name)]
