"""Drop packets in the network of a world, without an answer to their sender.

The rules are those of nftables. They apply to the network namespace of the calling thread.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network
from socket import IPPROTO_TCP
from typing import Any

from pyroute2.netlink.nfnetlink.nftsocket import Cmp, Meta
from pyroute2.nftables.expressions import genex, ipv4addr, verdict
from pyroute2.nftables.main import NFTables

from lab.network.plan import FUNCTIONS_GID

_DROP = 0
_TRANSPORT_HEADER = 2


@dataclass(frozen=True)
class Packets:
    """The packets of one machine or of the functions to some addresses.

    `source` is the machine, or None for the functions. Packets from machine to machine cannot be
    dropped, because the bridge forwards them. Without `tcp_port`, all protocols and ports match.
    """

    source: IPv4Address | None
    destination: IPv4Network
    tcp_port: int | None = None


def drop(name: str, packets: Packets) -> None:
    """Drop these packets until `let_pass` gets the same name."""
    with NFTables() as tables:
        tables.table("add", name=name)
        hook = "input" if packets.source else "output"
        tables.chain("add", table=name, name=hook, hook=hook)
        tables.rule("add", table=name, chain=hook, expressions=[*_matches(packets), verdict(_DROP)])


def let_pass(name: str) -> None:
    with NFTables() as tables:
        tables.table("del", name=name)


@contextmanager
def dropping(name: str, packets: Packets) -> Iterator[None]:
    drop(name, packets)
    try:
        yield
    finally:
        let_pass(name)


def _matches(packets: Packets) -> Iterator[list[Any]]:
    if packets.source:
        yield ipv4addr(src=str(packets.source))
    else:
        yield _meta(Meta.NFT_META_SKGID, struct.pack("I", FUNCTIONS_GID))
    destination = packets.destination
    yield [
        genex("payload", {"dreg": 1, "base": 1, "offset": 16, "len": 4}),
        _compare(Cmp.NFT_CMP_GTE, destination.network_address.packed),
        _compare(Cmp.NFT_CMP_LTE, destination.broadcast_address.packed),
    ]
    if packets.tcp_port:
        yield _meta(Meta.NFT_META_L4PROTO, bytes([IPPROTO_TCP]))
        yield [
            genex("payload", {"dreg": 1, "base": _TRANSPORT_HEADER, "offset": 2, "len": 2}),
            _compare(Cmp.NFT_CMP_EQ, struct.pack("!H", packets.tcp_port)),
        ]


def _meta(key: int, value: bytes) -> list[Any]:
    return [genex("meta", {"dreg": 1, "key": key}), _compare(Cmp.NFT_CMP_EQ, value)]


def _compare(operator: int, value: bytes) -> Any:
    data = {"attrs": [("NFTA_DATA_VALUE", value)]}
    return genex("cmp", {"sreg": 1, "op": operator, "data": data})
