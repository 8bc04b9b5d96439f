"""Good and hostile serving requests, and the machines that send them."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from typing import Any

from functions.domain.objects.join_records import JoinState
from functions.domain.objects.resources import InstanceState
from lab.drills.helpers import csrs
from lab.drills.helpers.csrs import (
    MS_EXTENSIONS,
    attribute,
    block,
    der,
    dns,
    extension,
    extensions,
    ip,
    node_subject,
    sans,
    serving_csr,
    spec,
    tlv,
)
from tests.model.builders import NOW, ONE, TWO, member
from tests.unit.functions.join.approve.cluster import (
    ADDRESS,
    PRIVATE_NAME,
    Cluster,
    a_machine,
    a_record,
    an_approval,
    cluster,
    lists,
    serving_request,
)

GOOD = (dns(ONE), dns(PRIVATE_NAME), ip(ADDRESS))
EVIL = dns("kubernetes")


def let_in(*requests: Any, **changes: Any) -> Cluster:
    """Return the cluster after the machine got its client certificate."""
    approval = an_approval()
    return cluster(*requests, **({"approvals": {approval.launch: approval}} | changes))


def asks_for(*names: bytes) -> Any:
    return serving_request(serving_csr(ONE, *names))


def with_attributes(*attributes: bytes) -> str:
    return spec(block(der(node_subject(ONE), *attributes)))


STRANGE_NAMES = {
    "s01 another machine's address": ip("10.77.1.2"),
    "s02 another node": dns(TWO),
    "s03 the api server": dns("kubernetes.default.svc"),
    "s04 the api server in capitals": dns("KUBERNETES.default.svc"),
    "s05 the load balancer": dns("api-1234567890.elb.us-east-1.amazonaws.com"),
    "s05 the load balancer's address": ip("10.77.0.10"),
    "s05 the service of the api server": ip("10.96.0.1"),
    "s06 any name": dns("*"),
    "s06 any name of the network": dns("*.ec2.internal"),
    "s07 a dot at the end": dns(f"{PRIVATE_NAME}."),
    "s07 an empty name": dns(""),
    "s07 nul": dns(f"{ONE}\0"),
    "s07 nul and more": dns(f"{ONE}\0.evil"),
    "s07 its name in capitals": dns(ONE.upper()),
    "s07 utf-8": dns("nöde"),
    "s07 300 characters": dns("a" * 300),
    "s07 its address as a name": dns(ADDRESS),
    "s08 mapped to IPv6": ip(f"::ffff:{ADDRESS}"),
    "s08 five bytes": ip(bytes((10, 77, 1, 1, 0))),
    "s08 no bytes": ip(b""),
    "s09 loopback": ip("127.0.0.1"),
    "s09 metadata": ip("169.254.169.254"),
    "s09 loopback of IPv6": ip("::1"),
    "s09 any address": ip("0.0.0.0"),
    "s09 a pod": ip("192.168.1.7"),
    "s09 localhost": dns("localhost"),
    "s10 e-mail": tlv(0x81, b"root@example.com"),
    "s10 uri": tlv(0x86, b"spiffe://cluster/ns/kube-system"),
    "s10 other name": tlv(
        0xA0, csrs.oid("2b0601040182371402 03".replace(" ", "")), tlv(0xA0, tlv(0x0C, b"evil"))
    ),
    "s10 directory name": tlv(0xA4, tlv(0x30, node_subject(TWO))),
    "s15 twice the same": dns(ONE),
}
STRANGE_FORMS = {
    "s11 microsoft good, pkcs9 evil": with_attributes(
        extensions(sans(*GOOD), kind=MS_EXTENSIONS), extensions(sans(*GOOD, EVIL))
    ),
    "s11 pkcs9 good, microsoft evil": with_attributes(
        extensions(sans(*GOOD)), extensions(sans(*GOOD, EVIL), kind=MS_EXTENSIONS)
    ),
    "s11 microsoft alone": with_attributes(extensions(sans(*GOOD), kind=MS_EXTENSIONS)),
    "s11 two of pkcs9": with_attributes(extensions(sans(*GOOD)), extensions(sans(EVIL))),
    "s11 two values": with_attributes(
        attribute(csrs.PKCS9_EXTENSIONS, tlv(0x30, sans(*GOOD)), tlv(0x30, sans(EVIL)))
    ),
    "s11 two extensions": with_attributes(extensions(sans(*GOOD), sans(EVIL))),
    "s12 no attribute": with_attributes(),
    "s12 no name": serving_csr(ONE),
    "s16 what it may be used for": with_attributes(
        extensions(sans(*GOOD), extension(csrs.KEY_USAGE, tlv(3, b"\x01\x06")))
    ),
    "s16 a ca": with_attributes(
        extensions(extension(csrs.BASIC_CONSTRAINTS, tlv(0x30, b"\x01\x01\xff")), sans(*GOOD))
    ),
    "s16 a ca alone": with_attributes(
        extensions(extension(csrs.BASIC_CONSTRAINTS, tlv(0x30, b"\x01\x01\xff")))
    ),
    "critical": with_attributes(extensions(extension(csrs.SAN, tlv(0x30, *GOOD), critical=True))),
    "a password besides": with_attributes(
        extensions(sans(*GOOD)), attribute(csrs.CHALLENGE_PASSWORD, tlv(0x0C, b"x"))
    ),
    "s17 another node's subject": serving_csr(TWO, *GOOD),
    "neither its name nor its primary address": serving_csr(ONE, dns(PRIVATE_NAME)),
}
CLAIMS: list[tuple[dict[str, Any], str]] = [
    ({"extra": {}}, "Pending"),
    ({"usages": ("digital signature", "key encipherment", "server auth")}, "Approved"),
    ({"extra": {"authentication.kubernetes.io/pod-name": ("evil",)}}, "Denied"),
    ({"usages": ("digital signature", "server auth", "client auth")}, "Denied"),
    ({"groups": ("system:nodes", "system:masters", "system:authenticated")}, "Denied"),
    ({"groups": ("system:authenticated",)}, "Denied"),
    ({"user_uid": "1"}, "Denied"),
    ({"expiration_s": 10 * 365 * 86_400}, "Denied"),
]
SIX = "2600:1f18:24d:ea00::7"
DUAL = a_machine(ipv6_addresses=(SIX, "2600:1f18:24d:ea01::9"))
SIX_ALONE = a_machine(
    address=None,
    private_addresses=(),
    ipv6_addresses=(SIX,),
    private_dns_name=f"{ONE}.ec2.internal",
)
OF_IPV6 = {
    "both families": (DUAL, (dns(ONE), ip(ADDRESS), ip(SIX)), "Approved"),
    "the first address of the second interface": (
        DUAL,
        (dns(ONE), ip("2600:1f18:24d:ea01::9")),
        "Approved",
    ),
    "its first address and no name": (DUAL, (ip(SIX),), "Approved"),
    "the second interface's address alone": (DUAL, (ip("2600:1f18:24d:ea01::9"),), "Denied"),
    "IPv6 alone": (SIX_ALONE, (dns(ONE), ip(SIX)), "Approved"),
    "IPv6 alone, by its address": (SIX_ALONE, (ip(SIX),), "Approved"),
    "the name that EC2 gives by instance id": (
        SIX_ALONE,
        (dns(f"{ONE}.ec2.internal"), ip(SIX)),
        "Approved",
    ),
    "IPv6 alone, with an IPv4 address that it had": (SIX_ALONE, (dns(ONE), ip(ADDRESS)), "Denied"),
    "the next address of the network": (DUAL, (dns(ONE), ip("2600:1f18:24d:ea00::8")), "Denied"),
    "link-local": (DUAL, (dns(ONE), ip("fe80::1")), "Denied"),
    "IPv4 mapped into IPv6": (DUAL, (dns(ONE), ip(f"::ffff:{ADDRESS}")), "Denied"),
    "IPv4 in the old form": (DUAL, (dns(ONE), ip(f"::{ADDRESS}")), "Denied"),
    "an address as text": (DUAL, (dns(ONE), dns(SIX)), "Denied"),
    "an address cut short": (DUAL, (dns(ONE), ip(b"\x26\x00\x1f\x18")), "Denied"),
    "an address and a zone": (DUAL, (dns(ONE), dns(f"{SIX}%eth0")), "Denied"),
    "no address known yet": (replace(SIX_ALONE, ipv6_addresses=()), (dns(ONE), ip(SIX)), "Pending"),
}
MACHINES = {
    "pending": ({"instances": {ONE: a_machine(state=InstanceState.PENDING)}}, "Approved"),
    "s20 its join has ended long ago": (
        {"joins": (a_record(state=JoinState.ENDED, token_expires_at=NOW - timedelta(days=365)),)},
        "Approved",
    ),
    "s20 in service": ({"groups": lists(member(ONE))}, "Approved"),
    "draining": ({"groups": lists(member(ONE, "Terminating:Wait"))}, "Approved"),
    "s21 terminated": (
        {"instances": {ONE: a_machine(state=InstanceState.TERMINATED, address=None)}},
        "Denied",
    ),
    "stopping": ({"instances": {ONE: a_machine(state=InstanceState.STOPPING)}}, "Denied"),
    "unknown to ec2": ({"instances": {}}, "Pending"),
    "without an address": (
        {"instances": {ONE: a_machine(address=None, private_addresses=())}},
        "Pending",
    ),
    "in no group of the cluster": ({"groups": lists(member(TWO))}, "Pending"),
    "without a record": ({"joins": ()}, "Pending"),
    "started again since it joined": ({"instances": {ONE: a_machine(launched_at=NOW)}}, "Approved"),
    "without a client certificate by us": ({"approvals": {}}, "Pending"),
    "denied": (
        {
            "approvals": {
                a_record().launch: an_approval(denial_reason="it asked for another's name")
            }
        },
        "Denied",
    ),
    "the founder": ({"joins": (), "approvals": {}, "founder": ONE}, "Approved"),
    "not the founder": ({"joins": (), "approvals": {}, "founder": TWO}, "Pending"),
}
