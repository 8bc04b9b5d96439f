"""Certificate requests as attackers can write them.

Their names begin with the ID of the attack: `c` is for client certificates, `s` for serving
certificates. Each public function returns the requests by these names. A request is a value for
`spec.request` of a CertificateSigningRequest.
"""

from __future__ import annotations

from collections.abc import Mapping

from lab.drills.helpers import csrs
from lab.drills.helpers.csrs import (
    BMP,
    CN,
    MS_EXTENSIONS,
    OU,
    UID,
    UTF8,
    O,
    attribute,
    block,
    der,
    dns,
    extension,
    extensions,
    ip,
    node_subject,
    pair,
    rdn,
    sans,
    serving_csr,
    spec,
    tlv,
)

END = b"-----END CERTIFICATE REQUEST-----\n"
"""The last line of a request's PEM block. Some attacks damage this line."""

NODES = pair(O, "system:nodes")
"""The organization in the subject of a correct request, as a pair for `rdn`."""

MASTERS = pair(O, "system:masters")
"""An organization that a Node must never get, as a pair for `rdn`."""

CA = extension(csrs.BASIC_CONSTRAINTS, tlv(csrs.SEQUENCE, b"\x01\x01\xff"))
"""The extension that asks for the certificate of a certificate authority."""


def _node(name: str) -> bytes:
    """Return the common name of a Node, as a pair for `rdn`."""
    return pair(CN, f"system:node:{name}")


def _subject(*names: bytes) -> str:
    """Return a request with a subject that has exactly these results of `rdn`, in this order."""
    request = der(b"".join(names))
    return spec(block(request))


def _with_attributes(name: str, *attributes: bytes) -> str:
    """Return a request with the correct subject of this Node and with additional attributes."""
    request = der(node_subject(name), *attributes)
    return spec(block(request))


def for_the_identity_of(other: str, own: str) -> Mapping[str, str]:
    """Return requests of the machine `own` for a certificate of the machine `other`.

    In some of them, only certain parsers see the name of the other machine.

    - c01 has only the name of the other machine.
    - c03 to c05 have both names.
    - c06 has the right name, but asks for the organization `system:masters`.
    - c10 and c11 have a damaged PEM block for `own`, followed by a valid block for `other`.
    """
    nodes = rdn(NODES)
    ours = rdn(_node(own))
    theirs = rdn(_node(other))
    good = block(der(node_subject(own)))
    bad = block(der(node_subject(other)))
    masters = rdn(MASTERS)
    no_line_break = good.replace(b"\n" + END, END)
    other_end_label = good.replace(END, b"-----END CERTIFICATE-----\n")
    both_names = rdn(_node(own), _node(other))
    both_organizations = rdn(NODES, MASTERS)
    text_after_end = good.removesuffix(b"\n") + b" x\n"
    return {
        "c01 another node's name": _subject(nodes, theirs),
        "c03 two names, good first": _subject(nodes, ours, theirs),
        "c04 two names, evil first": _subject(nodes, theirs, ours),
        "c05 two names in one": _subject(nodes, both_names),
        "c06 a second organization": _subject(nodes, masters, ours),
        "c06 a second organization in one": _subject(both_organizations, ours),
        "c06 another organization": _subject(masters, ours),
        "c10 text before the first block": spec(b"x" + good + bad),
        "c10 a space before the first block": spec(b" " + good + bad),
        "c11 no new line before the end": spec(no_line_break + bad),
        "c11 text after the end": spec(text_after_end + bad),
        "c11 another label at the end": spec(other_end_label + bad),
    }


def in_another_form(own: str, other: str) -> Mapping[str, str]:
    """Return requests that no kubelet would write, with the right name or without a name.

    `other` is named only in a second PEM block of one request.

    - c07 to c09 change the fields of the subject, their order or their encoding.
    - c12 changes the text of the PEM.
    - c13 changes the label, the size or the content of the PEM block.
    - c14 adds attributes to a correct subject.
    """
    name = f"system:node:{own}"
    nodes = rdn(NODES)
    ours = rdn(_node(own))
    request = der(node_subject(own))
    good = block(request)
    bad = block(der(node_subject(other)))
    bmp_name = pair(CN, name.encode("utf-16-be"), BMP)
    with_headers = good.replace(b"REQUEST-----\n", b"REQUEST-----\nA: b\n\n", 1)
    padded = block(_with_padding(own))
    version_2 = der(node_subject(own), version=b"\x01")
    own_dns_name = sans(dns(own))
    password = attribute(csrs.CHALLENGE_PASSWORD, tlv(UTF8, b"x"))
    upper_case_organization = rdn(pair(O, "System:Nodes"))
    unit = rdn(pair(OU, "nodes"))
    uid = rdn(pair(UID, "0"))
    organization_and_name = rdn(NODES, _node(own))
    utf8_name = pair(CN, name, UTF8)
    name_with_nul = pair(CN, f"{name}\0")
    upper_case_name = _node(own.upper())
    with_space = good.replace(b"\nMI", b"\nM I")
    without_padding = padded.replace(b"=", b"")
    certificate_block = block(b"0\0", "CERTIFICATE")
    with_trailing_bytes = block(request + b"\x05\x00")
    return {
        "c07 upper case organization": _subject(upper_case_organization, ours),
        "c07 no organization": _subject(ours),
        "c07 a unit": _subject(nodes, unit, ours),
        "c07 a uid": _subject(nodes, ours, uid),
        "c08 the other order": _subject(ours, nodes),
        "c08 both in one": _subject(organization_and_name),
        "c09 utf8": _subject(nodes, rdn(utf8_name)),
        "c09 bmp": _subject(nodes, rdn(bmp_name)),
        "c09 nul at the end": _subject(nodes, rdn(name_with_nul)),
        "c09 no name": _subject(nodes, rdn(_node(""))),
        "c09 upper case name": _subject(nodes, rdn(upper_case_name)),
        "c09 no subject": _subject(),
        "c12 two clean blocks": spec(good + bad),
        "c12 text before": spec(b"hello\n" + good),
        "c12 text after": spec(good + b"hello\n"),
        "c12 crlf": spec(block(request, end="\r\n")),
        "c12 one line": spec(block(request, columns=10_000)),
        "c12 headers": spec(with_headers),
        "c12 a space in a line": spec(with_space),
        "c12 no padding": spec(without_padding),
        "c12 no new line at the end": spec(good.rstrip(b"\n")),
        "c13 the old label": spec(block(request, "NEW CERTIFICATE REQUEST")),
        "c13 a certificate first": spec(certificate_block + good),
        "c13 something after the request": spec(with_trailing_bytes),
        "c13 version 2": spec(block(version_2)),
        "c13 too long": spec(good + b"\n" * 8192),
        "c13 empty": "",
        "c13 not base64": "&&&&",
        "c13 not der": spec(block(b"hello, world")),
        "c14 a name": _with_attributes(own, extensions(own_dns_name)),
        "c14 a name by microsoft": _with_attributes(
            own, extensions(own_dns_name, kind=MS_EXTENSIONS)
        ),
        "c14 a password": _with_attributes(own, password),
        "c14 a ca": _with_attributes(own, extensions(CA)),
    }


def _with_padding(name: str) -> bytes:
    """Return a request that ends with `=` in base64. The length of the signature varies."""
    while True:
        request = der(node_subject(name))
        if len(request) % 3:
            return request


def to_serve_as_another(
    own: str, good: tuple[bytes, ...], other: str, others_address: str, balancer: str
) -> Mapping[str, str]:
    """Return requests of a joined Node for serving certificates with foreign names or addresses.

    - `own` is the name of the Node that sends the requests.
    - `good` has the names that this Node may request, as results of `dns` and `ip`.
    - `other` and `others_address` are the name and the IP address of another Node.
    - `balancer` is the DNS name of the load balancer.
    """
    foreign_names = {
        "s01 another machine's address": ip(others_address),
        "s02 another node": dns(other),
        "s03 the api server": dns("kubernetes.default.svc"),
        "s04 the api server in capitals": dns("KUBERNETES.default.svc"),
        "s05 the load balancer": dns(balancer),
        "s05 the load balancer's address": ip("10.77.1.10"),
        "s05 the service of the api server": ip("10.96.0.1"),
        "s06 any name": dns("*"),
        "s06 any name of the network": dns("*.ec2.internal"),
        "s07 a dot at the end": dns(f"{own}."),
        "s07 its name in capitals": dns(own.upper()),
        "s09 loopback": ip("127.0.0.1"),
        "s09 metadata": ip("169.254.169.254"),
        "s10 uri": tlv(0x86, b"spiffe://cluster/ns/kube-system"),
    }
    right_names = sans(*good)
    evil = extensions(sans(dns("kubernetes")))
    with_foreign_name = {}
    for what, name in foreign_names.items():
        with_foreign_name[what] = serving_csr(own, *good, name)
    good_by_microsoft = extensions(right_names, kind=MS_EXTENSIONS)
    return {
        **with_foreign_name,
        "s11 microsoft good, pkcs9 evil": _with_attributes(own, good_by_microsoft, evil),
        "s11 two of pkcs9": _with_attributes(own, extensions(right_names), evil),
        "s12 no name": serving_csr(own),
        "s16 a ca": _with_attributes(own, extensions(right_names, CA)),
        "s17 another node's subject": serving_csr(other, *good),
    }
