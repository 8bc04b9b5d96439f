"""Compares an issued certificate with the approved request, because another program signs it."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime, timedelta

from functions.join.pkcs10 import GeneralName, ParsedRequest, subject_of

# The longest validity that a request may ask for. A kubelet asks for none and gets the cluster's
# default.
LONGEST_LIFE = timedelta(days=366)
# OIDs of extended key usages.
_CLIENT_AUTH = "1.3.6.1.5.5.7.3.2"
_SERVER_AUTH = "1.3.6.1.5.5.7.3.1"


@dataclass(frozen=True)
class Certificate:
    """The content of a certificate.

    - `subject`, `key`: both in DER.
    - `names`: the subject alternative names.
    - `authority`: the certificate is that of a certificate authority.
    """

    sha256: str
    subject: bytes = field(repr=False)
    key: bytes = field(repr=False)
    names: frozenset[GeneralName]
    uses: frozenset[str]  # OIDs of its extended key usage
    authority: bool
    not_before: datetime
    not_after: datetime


def difference(
    certificate: Certificate, request: ParsedRequest, node_name: str, *, serving: bool
) -> str | None:
    """Return how the certificate differs from the request, or None."""
    if certificate.subject != subject_of(node_name):
        return "it has a different subject"
    if certificate.key != request.key:
        return "it is for another key"
    if certificate.names != frozenset(request.names):
        return "it has other names than were asked for"
    if certificate.authority:
        return "it is a CA certificate"
    expected_use = _SERVER_AUTH if serving else _CLIENT_AUTH
    if certificate.uses != {expected_use}:
        uses = ", ".join(sorted(certificate.uses)) or "any use"
        return f"it is for {uses}"
    return None
