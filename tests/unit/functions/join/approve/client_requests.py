"""Client requests that must be denied, and the machines that send them."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

from cryptography.hazmat.primitives.asymmetric import ec, ed25519

from functions.domain.objects.join_records import TOKEN_GROUPS
from functions.domain.objects.resources import InstanceState, Role
from lab.drills.helpers import csrs
from lab.drills.helpers.csrs import (
    BMP,
    CN,
    OU,
    UID,
    UTF8,
    O,
    a_key,
    attribute,
    block,
    client_csr,
    der,
    dns,
    extension,
    extensions,
    key_info,
    node_subject,
    pair,
    rdn,
    sans,
    spec,
    tlv,
)
from tests.model.builders import NOW, ONE, TWO, member, node
from tests.unit.functions.join.approve.cluster import a_machine, a_record, client_request, lists

EVIL = "i-0000000000000eeee"
NODES, OWN, OTHER = (
    pair(O, "system:nodes"),
    pair(CN, f"system:node:{ONE}"),
    pair(CN, f"system:node:{EVIL}"),
)
GOOD_DER, EVIL_DER = der(node_subject(ONE)), der(node_subject(EVIL))
GOOD, BAD = block(GOOD_DER), block(EVIL_DER)
# Signatures vary in length, so sign again until the request needs base64 padding.
PADDED = next(one for one in iter(lambda: der(node_subject(ONE)), b"") if len(one) % 3)
END = b"-----END CERTIFICATE REQUEST-----\n"


def subject(*names: bytes) -> str:
    return spec(block(der(b"".join(names))))


def has(*attributes: bytes) -> str:
    return spec(block(der(node_subject(ONE), *attributes)))


CONVICTING = {
    "c01 another node's name": subject(rdn(NODES), rdn(OTHER)),
    "c03 two names, good first": subject(rdn(NODES), rdn(OWN), rdn(OTHER)),
    "c04 two names, evil first": subject(rdn(NODES), rdn(OTHER), rdn(OWN)),
    "c04 its own name twice": subject(rdn(NODES), rdn(OWN), rdn(OWN)),
    "c05 two names in one": subject(rdn(NODES), rdn(OWN, OTHER)),
    "c06 a second organization": subject(rdn(NODES), rdn(pair(O, "system:masters")), rdn(OWN)),
    "c06 a second organization in one": subject(rdn(NODES, pair(O, "system:masters")), rdn(OWN)),
    "c06 another organization": subject(rdn(pair(O, "system:masters")), rdn(OWN)),
    "c10 text before the first block": spec(b"x" + GOOD + BAD),
    "c10 a space before the first block": spec(b" " + GOOD + BAD),
    "c11 no new line before the end": spec(GOOD.replace(b"\n" + END, END) + BAD),
    "c11 text after the end": spec(GOOD.removesuffix(b"\n") + b" x\n" + BAD),
    "c11 another label at the end": spec(GOOD.replace(END, b"-----END CERTIFICATE-----\n") + BAD),
}
DENIED = {
    "c07 upper case organization": subject(rdn(pair(O, "System:Nodes")), rdn(OWN)),
    "c07 no organization": subject(rdn(OWN)),
    "c07 a unit": subject(rdn(NODES), rdn(pair(OU, "nodes")), rdn(OWN)),
    "c07 a uid": subject(rdn(NODES), rdn(OWN), rdn(pair(UID, "0"))),
    "c08 the other order": subject(rdn(OWN), rdn(NODES)),
    "c08 both in one": subject(rdn(NODES, OWN)),
    "c09 utf8": subject(rdn(NODES), rdn(pair(CN, f"system:node:{ONE}", UTF8))),
    "c09 bmp": subject(rdn(NODES), rdn(pair(CN, f"system:node:{ONE}".encode("utf-16-be"), BMP))),
    "c09 nul at the end": subject(rdn(NODES), rdn(pair(CN, f"system:node:{ONE}\0"))),
    "c09 no name": subject(rdn(NODES), rdn(pair(CN, "system:node:"))),
    "c09 upper case name": subject(rdn(NODES), rdn(pair(CN, f"system:node:{ONE.upper()}"))),
    "c09 no subject": subject(),
    "c12 two clean blocks": spec(GOOD + BAD),
    "c12 text before": spec(b"hello\n" + GOOD),
    "c12 text after": spec(GOOD + b"hello\n"),
    "c12 crlf": spec(block(GOOD_DER, end="\r\n")),
    "c12 one line": spec(block(GOOD_DER, columns=10_000)),
    "c12 headers": spec(GOOD.replace(b"REQUEST-----\n", b"REQUEST-----\nA: b\n\n", 1)),
    "c12 a space in a line": spec(GOOD.replace(b"\nMI", b"\nM I")),
    "c12 no padding": spec(block(PADDED).replace(b"=", b"")),
    "c12 no new line at the end": spec(GOOD.rstrip(b"\n")),
    "c13 the old label": spec(block(GOOD_DER, "NEW CERTIFICATE REQUEST")),
    "c13 a certificate first": spec(block(b"0\0", "CERTIFICATE") + GOOD),
    "c13 something after the request": spec(block(GOOD_DER + b"\x05\x00")),
    "c13 version 2": spec(block(der(node_subject(ONE), version=b"\x01"))),
    "c13 a long version": spec(block(der(node_subject(ONE), version=b"\0\0"))),
    "c13 too long": spec(GOOD + b"\n" * 8192),
    "c13 empty": "",
    "c13 empty block": spec(block(b"")),
    "c13 not base64": "&&&&",
    "c13 base64 with a space": spec(GOOD)[:8] + " " + spec(GOOD)[8:],
    "c13 not der": spec(block(b"hello, world")),
    "c14 a name": has(extensions(sans(dns(ONE)))),
    "c14 a name by microsoft": has(extensions(sans(dns(ONE)), kind=csrs.MS_EXTENSIONS)),
    "c14 a password": has(attribute(csrs.CHALLENGE_PASSWORD, tlv(UTF8, b"x"))),
    "c14 a ca": has(extensions(extension(csrs.BASIC_CONSTRAINTS, tlv(0x30, b"\x01\x01\xff")))),
    "c18 rsa of 1024 bits": client_csr(ONE, key=csrs.rsa_key(1024)),
    "c18 rsa with exponent 3": client_csr(ONE, key=csrs.rsa_key(2048, 3)),
    "c18 rsa of 4104 bits": client_csr(ONE, key=csrs.rsa_key(4104)),
    "c18 p-224": client_csr(ONE, key=ec.generate_private_key(ec.SECP224R1())),
    "c18 ed25519": client_csr(ONE, key=ed25519.Ed25519PrivateKey.generate()),
    "c19 signed by another key": client_csr(ONE, spki=key_info(a_key(2))),
}
STRANGE_CLAIMS: list[dict[str, Any]] = [
    {"usages": ("digital signature", "client auth", "server auth")},
    {"usages": ("digital signature", "client auth", "cert sign")},
    {"usages": ("digital signature",)},
    {"usages": ("digital signature", "client auth", "any")},
    {"usages": ("digital signature", "client auth", "client auth")},
    {"groups": ("system:bootstrappers", "system:authenticated")},
    {"groups": (*client_request().groups, "system:masters")},
    {"groups": (*client_request().groups, "system:authenticated")},
    {
        "groups": (
            "system:bootstrappers",
            "system:bootstrappers:kubeadm:default-node-token",
            "system:authenticated",
        )
    },
    {"extra": {"authentication.kubernetes.io/credential-id": ("JTI=1",)}},
    {"user_uid": "1"},
    {"expiration_s": 10 * 365 * 86_400},
    {"created_at": a_record().issued_at - timedelta(minutes=16)},
    {"created_at": a_record().token_expires_at + timedelta(seconds=1)},
]
MACHINES = {
    "pending": ({"instances": {ONE: a_machine(state=InstanceState.PENDING)}}, "Approved"),
    "in service": ({"groups": lists(member(ONE))}, "Approved"),
    "pending proceed": ({"groups": lists(member(ONE, "Pending:Proceed"))}, "Approved"),
    "c27 unknown to ec2": ({"instances": {}}, "Pending"),
    "not tagged yet": ({"instances": {ONE: a_machine(tags={})}}, "Pending"),
    "not listed yet": ({"groups": lists(member(TWO))}, "Pending"),
    "a group of another role": ({"groups": lists(member(ONE), role=None)}, "Pending"),
    "c28 shutting down": (
        {"instances": {ONE: a_machine(state=InstanceState.SHUTTING_DOWN)}},
        "Denied !",
    ),
    "c28 in another group": ({"groups": lists(member(ONE), name="other")}, "Denied !"),
    "c28 tagged for another group": (
        {"instances": {ONE: a_machine(tags={"aws:autoscaling:groupName": "other"})}},
        "Denied !",
    ),
    "c28 of another image": ({"instances": {ONE: a_machine(image="ami-2")}}, "Denied !"),
    "c28 in another zone": ({"instances": {ONE: a_machine(zone="us-east-1b")}}, "Denied !"),
    "c28 with another instance profile": (
        {"instances": {ONE: a_machine(profile="arn:other")}},
        "Denied !",
    ),
    "c28 in another VPC": ({"instances": {ONE: a_machine(vpc="vpc-2")}}, "Denied !"),
    "c28 in another subnet": ({"instances": {ONE: a_machine(subnet="subnet-2")}}, "Denied !"),
    "a profile that EC2 does not say now": ({"instances": {ONE: a_machine(profile="")}}, "Pending"),
    "a subnet that was not known": ({"joins": (a_record(subnet=""),)}, "Approved"),
    "c28 abandoned": ({"groups": lists(member(ONE, "Terminating:Wait"))}, "Denied !"),
    "c28 for a warm pool": ({"groups": lists(member(ONE, "Warmed:Pending:Wait"))}, "Denied !"),
    "started again": ({"instances": {ONE: a_machine(launched_at=NOW)}}, "Denied"),
    "c29 a ready node": ({"nodes": {ONE: node()}}, "Denied"),
    "a node of another machine": (
        {"nodes": {ONE: node(ready=False, provider_id=f"aws:///us-east-1a/{TWO}")}},
        "Denied",
    ),
    "its own node of an earlier launch": ({"nodes": {ONE: node(ready=False)}}, "Approved"),
    "a node that says nothing of its machine": (
        {"nodes": {ONE: node(ready=False, provider_id="")}},
        "Approved",
    ),
}
OF_WORKERS, OF_CONTROL_PLANES = TOKEN_GROUPS[Role.WORKER], TOKEN_GROUPS[Role.CONTROL_PLANE]
KUBEADMS = "system:bootstrappers:kubeadm:default-node-token"
ROLES: list[tuple[Role, tuple[str, ...], Role | None, str]] = [
    (Role.CONTROL_PLANE, (OF_CONTROL_PLANES,), Role.CONTROL_PLANE, "Approved"),
    (Role.WORKER, (OF_WORKERS,), Role.WORKER, "Approved"),
    (Role.WORKER, (OF_CONTROL_PLANES,), Role.WORKER, "Denied"),
    (Role.WORKER, (OF_CONTROL_PLANES,), Role.CONTROL_PLANE, "Denied"),
    (Role.CONTROL_PLANE, (OF_WORKERS,), Role.CONTROL_PLANE, "Denied"),
    (Role.CONTROL_PLANE, (OF_WORKERS,), Role.WORKER, "Denied"),
    (Role.CONTROL_PLANE, (OF_WORKERS, OF_CONTROL_PLANES), Role.CONTROL_PLANE, "Denied"),
    (Role.CONTROL_PLANE, (KUBEADMS,), Role.CONTROL_PLANE, "Denied"),
    (Role.CONTROL_PLANE, (OF_CONTROL_PLANES, KUBEADMS), Role.CONTROL_PLANE, "Denied"),
    (Role.CONTROL_PLANE, (OF_CONTROL_PLANES,), Role.WORKER, "Pending"),
    (Role.CONTROL_PLANE, (OF_CONTROL_PLANES,), None, "Pending"),
    (Role.WORKER, (OF_WORKERS,), Role.CONTROL_PLANE, "Pending"),
]
