"""Recognises an expired key of a package source, and says where a renewed copy may be."""

from __future__ import annotations

import base64
import hashlib
import re

_NEWER_MINORS = 30
"""Kubernetes releases three minor versions a year."""
_LENGTH_BYTES = {0x98: 1, 0x99: 2}
"""The size of a public-key packet's length, by its first byte as GnuPG writes it."""


def fingerprint(armored: bytes) -> str:
    """Return the fingerprint of the first key (RFC 4880, 12.2), or "" for another format."""
    text = re.search(rb"\n\n((?:[A-Za-z0-9+/]{4}\n?)+)", armored.replace(b"\r", b""))
    packets = base64.b64decode(text[1]) if text else b""
    if not packets or packets[0] not in _LENGTH_BYTES:
        return ""
    begin = 1 + _LENGTH_BYTES[packets[0]]
    key = packets[begin : begin + int.from_bytes(packets[1:begin], "big")]
    hashed = b"\x99" + len(key).to_bytes(2, "big") + key
    return hashlib.sha1(hashed, usedforsecurity=False).hexdigest().upper()


def has_expired(key: str, apt_output: str) -> bool:
    """`key` is a fingerprint. apt 2 quotes gpgv, and apt 3 quotes sqv."""
    words = rf"EXPKEYSIG {key[-16:]}|{key} is bad:\s+The primary key is not live"
    return bool(key and re.search(words, apt_output))


def of_newer_minors(url: str) -> list[str]:
    """pkgs.k8s.io renews its key only for supported versions (kubernetes/release#3818)."""
    found = re.fullmatch(r"(.*/v1\.)([0-9]+)(/.*)", url)
    if found is None:
        return []
    return [f"{found[1]}{int(found[2]) + step}{found[3]}" for step in range(1, _NEWER_MINORS + 1)]
