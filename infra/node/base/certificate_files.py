"""Reads when the certificates on this machine end, without OpenSSL's command."""

from __future__ import annotations

import base64
import re
import ssl
from collections.abc import Iterable, Iterator
from datetime import datetime, timezone
from pathlib import Path

from .failures import NodeError

CERTIFICATE = re.compile(r"client-certificate-data: *(\S+)")
KEY = re.compile(r"client-key-data: *(\S+)")
Validity = tuple[datetime, datetime]
_AUTHORITIES = ("ca", "front-proxy-ca", "etcd/ca")
_KEY_PAIRS = (
    *("apiserver", "apiserver-etcd-client", "apiserver-kubelet-client", "front-proxy-client"),
    *("etcd/server", "etcd/peer", "etcd/healthcheck-client"),
)
_KUBECONFIGS = ("admin", "super-admin", "controller-manager", "scheduler")


def authorities(folder: Path) -> list[Path]:
    return [folder / f"pki/{name}.crt" for name in _AUTHORITIES]


def authority_keys(folder: Path) -> list[Path]:
    return [authority.with_suffix(".key") for authority in authorities(folder)]


def of_kubeadm(folder: Path) -> list[Path]:
    """Return the certificates that `kubeadm certs renew all` replaces, if they exist."""
    return [
        *(folder / f"pki/{name}.crt" for name in _KEY_PAIRS),
        *(folder / f"{name}.conf" for name in _KUBECONFIGS),
    ]


def first_to_end(files: Iterable[Path]) -> dict[str, str] | None:
    found = [(times, file) for file in files if (times := read_validity(file))]
    if not found:
        return None
    (begin, end), file = min(found, key=lambda one: one[0][1])
    return {"file": str(file), "not_before": begin.isoformat(), "not_after": end.isoformat()}


def read_validity(file: Path) -> Validity | None:
    """Return None for a missing file, and for a kubeconfig without a certificate in it."""
    try:
        text = file.read_text()
        pem = pem_in(text, CERTIFICATE) if file.suffix == ".conf" else text
        return validity(pem) if pem else None
    except FileNotFoundError:
        return None
    except (OSError, ValueError) as problem:
        raise NodeError(f"{file} is not readable: {problem}") from problem


def pem_in(kubeconfig: str, field: re.Pattern[str]) -> str:
    data = field.search(kubeconfig)
    return base64.b64decode(data[1]).decode() if data else ""


def validity(pem: str) -> Validity:
    begin, end = (_parse_time(tag, value.decode()) for tag, value in _values(_field(pem, 3)))
    return begin, end


def common_name(pem: str) -> str:
    for _, attributes in _values(_field(pem, 4)):
        for _, attribute in _values(attributes):
            (_, kind), (_, value) = _values(attribute)
            if kind == b"\x55\x04\x03":
                return value.decode()
    raise ValueError("its certificate has no common name")


def _field(pem: str, number: int) -> bytes:
    """The first certificate has: serial, algorithm, issuer, validity, subject (RFC 5280, 4.1)."""
    content = pem.partition(ssl.PEM_HEADER)[2].partition(ssl.PEM_FOOTER)[0]
    try:
        _, certificate = next(_values(base64.b64decode(content)))
        _, body = next(_values(certificate))
        # 0xA0 is the tag of the optional version.
        return [value for tag, value in _values(body) if tag != 0xA0][number]
    except (LookupError, StopIteration):
        raise ValueError("it has no certificate") from None


def _parse_time(tag: int, text: str) -> datetime:
    """Parse a time of a certificate, such as `260131120000Z`. `tag` is its DER type.

    A year of two digits is taken to be between 1950 and 2049. The result is in UTC. Raises
    ValueError if the text has another form.
    """
    # UTCTime has only two digits for the year.
    if tag == 0x17:
        century = "20" if text < "50" else "19"
        text = century + text
    return datetime.strptime(text, "%Y%m%d%H%M%SZ").replace(tzinfo=timezone.utc)


def _values(der: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the tag and the content of each DER value, one after another.

    Nested values stay encoded. To read them, call this function again with the content.
    """
    while der:
        tag = der[0]
        length = der[1]
        begin = 2
        # If the top bit is set, the other bits say how many bytes the length has.
        if length & 0x80:
            begin += length & 0x7F
            length_bytes = der[2:begin]
            length = int.from_bytes(length_bytes, "big")
        end = begin + length
        yield tag, der[begin:end]
        der = der[end:]
