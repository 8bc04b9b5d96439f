"""The parser reads a request byte by byte and accepts only one encoding of each length.

It reports names in a readable form.
"""

from __future__ import annotations

from ipaddress import ip_address

import pytest

from functions.join.certificate_names import format_names
from functions.join.pkcs10 import (
    DNS_NAME,
    IP_ADDRESS,
    LONGEST,
    InvalidRequest,
    ParsedRequest,
    read_client_request,
    read_serving_request,
)
from lab.drills.helpers.csrs import (
    CN,
    O,
    block,
    client_csr,
    der,
    dns,
    pair,
    rdn,
    serving_csr,
    spec,
    tlv,
)
from tests.model.builders import ONE

NODES, OWN = pair(O, "system:nodes"), pair(CN, f"system:node:{ONE}")
NOT_DER = InvalidRequest("it is not DER")


@pytest.mark.parametrize("length", [1, 127, 128, 129, 255, 256, 400])
def test_a_name_of_any_length_is_read_as_it_is(length: int) -> None:
    name = "a" * length
    asked = read_serving_request(serving_csr(ONE, dns(name)), ONE)
    assert isinstance(asked, ParsedRequest)
    assert asked.names == ((DNS_NAME, name.encode()),)


def with_organization(encoded: bytes) -> str:
    return spec(block(der(encoded + rdn(OWN))))


@pytest.mark.parametrize(
    "request_",
    [
        # This length uses a second byte that it does not need.
        with_organization(bytes((0x31, 0x81, len(NODES))) + NODES),
        with_organization(bytes((0x31, 0x82, 0, len(NODES))) + NODES),
        # This tag continues in the next byte.
        with_organization(bytes((0x3F,)) + tlv(0x31, NODES)[1:]),
        with_organization(rdn(NODES)[:-1]),
        spec(block(b"\x30")),
        spec(block(b"\x30\x82\x01")),
    ],
    ids=["long form", "longer form", "long tag", "cut off", "a byte", "half a length"],
)
def test_another_encoding_than_strict_der_is_refused_but_is_no_evidence_of_an_attack(
    request_: str,
) -> None:
    assert read_client_request(request_, ONE) == NOT_DER


def test_a_second_organization_of_the_same_name_is_evidence_of_an_attack() -> None:
    twice = spec(block(der(rdn(NODES) + rdn(NODES) + rdn(OWN))))
    assert read_client_request(twice, ONE) == InvalidRequest(
        "its subject has a second O or CN", is_evidence=True
    )


def test_a_pem_block_with_another_end_line_is_refused() -> None:
    alone = block(der(rdn(NODES) + rdn(OWN))).replace(
        b"END CERTIFICATE REQUEST", b"END CERTIFICATE"
    )
    assert read_client_request(spec(alone), ONE) == InvalidRequest(
        "it is not one PEM block as Go writes it"
    )
    assert isinstance(read_client_request(client_csr(ONE), ONE), ParsedRequest)


@pytest.mark.parametrize(
    ("name", "said"),
    [
        ((IP_ADDRESS, ip_address("10.77.1.1").packed), "10.77.1.1"),
        ((IP_ADDRESS, ip_address("fd00::1").packed), "fd00::1"),
        ((IP_ADDRESS, b"\x0a\x4d\x01"), r"'\nM\x01'"),
        ((DNS_NAME, b"node"), "'node'"),
        ((DNS_NAME, b"a" * 81), f"'{'a' * 80}'"),
    ],
)
def test_a_name_is_shown_in_readable_form(name: tuple[int, bytes], said: str) -> None:
    assert format_names(name) == said


@pytest.mark.parametrize(
    ("size", "reason"),
    [
        (LONGEST, "it is not one PEM block as Go writes it"),
        (LONGEST + 1, f"it has {LONGEST + 1} bytes, more than {LONGEST}"),
    ],
)
def test_a_request_is_refused_for_its_size_only_above_the_limit(size: int, reason: str) -> None:
    assert read_client_request(spec(b"a" * size), ONE) == InvalidRequest(reason)
