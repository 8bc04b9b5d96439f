"""Read a certificate request byte by byte, and accept only the form that a kubelet writes.

The format is PKCS #10 (RFC 2986). Go's parser decides what is signed in the end. Another parser may
read something else in the same bytes. For example, it may take the first of two common names, but
Go takes the last. It may also take another of two PEM blocks.

So this module trusts no parser. It builds the expected subject itself and compares the bytes. It
refuses every request that could be read in two ways.
"""

from __future__ import annotations

import base64
import binascii
import re
from collections.abc import Iterator
from dataclasses import dataclass
from hashlib import sha256

from functions.domain.objects.join_records import NODE_USER_PREFIX, NODES_GROUP

# Bytes of PEM. A kubelet's request has about 500, or about 1700 with RSA 4096.
LONGEST = 8192

_LONGEST_SHOWN = 80

# The tags of GeneralName's dNSName and iPAddress (RFC 5280, 4.2.1.6).
DNS_NAME = 0x82
IP_ADDRESS = 0x87
GeneralName = tuple[int, bytes]
"""A name or an address, as its tag and its content."""

# Other tags of DER.
_INTEGER = 0x02
_BIT_STRING = 0x03
_OCTET_STRING = 0x04
_OID = 0x06
_PRINTABLE_STRING = 0x13
_SEQUENCE = 0x30
_SET = 0x31
_ATTRIBUTES = 0xA0

_VERSION_1 = b"\x00"
# Object identifiers.
_ORGANIZATION = b"\x55\x04\x0a"
_COMMON_NAME = b"\x55\x04\x03"
# The extension request of PKCS #9. Go reads extensions from no other attribute.
_EXTENSION_REQUEST = bytes.fromhex("2a864886f70d01090e")
_SUBJECT_ALT_NAME = b"\x55\x1d\x11"

_BEGIN = b"-----BEGIN CERTIFICATE REQUEST-----\n"
_END = b"-----END CERTIFICATE REQUEST-----\n"
_BOUNDARY = re.compile(rb"-----(?:BEGIN|END) ")
_CLEAN_BLOCK = re.compile(
    rb"^-----BEGIN ([A-Z ]+)-----[ \t\r]*\n[^-]*^-----END \1-----[ \t\r]*$", re.MULTILINE
)
_NODE_USER = re.compile(re.escape(NODE_USER_PREFIX).encode() + rb"[a-z0-9][a-z0-9.-]*")


@dataclass(frozen=True)
class ParsedRequest:
    """A request in the only accepted form.

    It is for the Node's own subject, with this key and these names. `key` is the
    SubjectPublicKeyInfo in DER. `names` have the order of the request.
    """

    der: bytes
    key: bytes
    names: tuple[GeneralName, ...]

    @property
    def key_sha256(self) -> str:
        """Return the SHA-256 of the public key in hex, as an `Approval` stores it."""
        return sha256(self.key).hexdigest()


@dataclass(frozen=True)
class InvalidRequest:
    """A request in any other form.

    `is_evidence` means that it asks for the identity of another machine.
    """

    reason: str
    is_evidence: bool = False


class _InvalidRequestError(ValueError):
    """Ends the reading of a request. `_read` catches it and returns its `request`."""

    def __init__(self, reason: str, *, is_evidence: bool = False) -> None:
        super().__init__(reason)
        self.request = InvalidRequest(reason, is_evidence)


def read_client_request(request: str, node_name: str) -> ParsedRequest | InvalidRequest:
    """Read a request for a client certificate of that Node. It may ask for nothing else."""
    return _read(request, node_name, serving=False)


def read_serving_request(request: str, node_name: str) -> ParsedRequest | InvalidRequest:
    """Read a request for a serving certificate of that Node.

    It may ask for names and addresses, each once, and for nothing else.
    """
    return _read(request, node_name, serving=True)


def subject_of(node_name: str) -> bytes:
    """Return the subject of a Node's certificates (DER), as Go writes it."""
    organization = _rdn(_ORGANIZATION, NODES_GROUP.encode())
    common_name = _rdn(_COMMON_NAME, _node_user(node_name))
    return _tlv(_SEQUENCE, organization + common_name)


def _read(request: str, node_name: str, *, serving: bool) -> ParsedRequest | InvalidRequest:
    """Read `spec.request`, which is PEM in base64. An invalid request raises no error.

    The DER inside must have exactly these elements:

        SEQUENCE
            SEQUENCE (info): version, subject, public key, attributes
            SEQUENCE: signature algorithm
            BIT STRING: signature

    This checks the form and the subject, but not the key or the signature. The caller must check
    both.
    """
    try:
        der = _der_of(request)
        signed_request = _only(der, _SEQUENCE)
        info, _algorithm, _signature = _parts(signed_request, _SEQUENCE, _SEQUENCE, _BIT_STRING)
        version, subject, key, attributes = _parts(
            info, _INTEGER, _SEQUENCE, _SEQUENCE, _ATTRIBUTES
        )
        if version != _VERSION_1:
            raise _InvalidRequestError("its version is not 1")
        _check_subject(subject, node_name)
        if not serving and attributes:
            raise _InvalidRequestError("it has attributes; a client request has none")
        names = _names(attributes) if serving else ()
        key_der = _tlv(_SEQUENCE, key)
        return ParsedRequest(der, key_der, names)
    except _InvalidRequestError as error:
        return error.request


def _der_of(request: str) -> bytes:
    """Return the content of the PEM block (DER).

    There must be exactly one block, written as Go writes it. Then all parsers read the same block.
    To check this, the content is encoded again and compared with the original.
    """
    try:
        pem = base64.b64decode(request, validate=True)
    except ValueError as error:
        raise _InvalidRequestError("it is not base64") from error
    if len(pem) > LONGEST:
        raise _InvalidRequestError(f"it has {len(pem)} bytes, more than {LONGEST}")
    body = pem.removeprefix(_BEGIN).removesuffix(_END)
    text = body.replace(b"\n", b"")
    try:
        der = binascii.a2b_base64(text, strict_mode=True)
    except ValueError:
        der = b""
    if der and pem == _pem_of(der):
        return der
    if _has_extra_pem_block(pem):
        raise _InvalidRequestError(
            "it hides a PEM block, so that parsers see different requests in it", is_evidence=True
        )
    raise _InvalidRequestError("it is not one PEM block as Go writes it")


def _pem_of(der: bytes) -> bytes:
    """Return the only accepted PEM form of a request, which has lines of 64 characters."""
    text = base64.b64encode(der)
    starts = range(0, len(text), 64)
    lines = [text[start : start + 64] + b"\n" for start in starts]
    return _BEGIN + b"".join(lines) + _END


def _has_extra_pem_block(pem: bytes) -> bool:
    """Whether there are several PEM blocks and parsers may disagree about their limits."""
    if pem.count(b"-----BEGIN ") < 2:
        return False
    boundaries = _BOUNDARY.findall(pem)
    clean_blocks = _CLEAN_BLOCK.findall(pem)
    return len(boundaries) != 2 * len(clean_blocks)


def _check_subject(subject: bytes, node_name: str) -> None:
    """Check that the subject is O and then CN, each a separate PrintableString, as Go writes it.

    Any other subject raises _InvalidRequestError. The error counts as evidence if the subject names
    another Node or another group, or has a second O or CN.
    """
    if _tlv(_SEQUENCE, subject) == subject_of(node_name):
        return
    user = _node_user(node_name)
    organizations = _subject_values(subject, _ORGANIZATION)
    common_names = _subject_values(subject, _COMMON_NAME)
    node_users = [name for name in common_names if _NODE_USER.fullmatch(name)]
    other_users = [name for name in node_users if name != user]
    nodes_group = NODES_GROUP.encode()
    other_groups = [group for group in organizations if group.lower() != nodes_group]
    others = other_users + other_groups
    if others:
        shown = others[0][:_LONGEST_SHOWN]
        raise _InvalidRequestError(f"its subject names {shown!r}, not {user!r}", is_evidence=True)
    if len(organizations) > 1 or len(common_names) > 1:
        raise _InvalidRequestError("its subject has a second O or CN", is_evidence=True)
    raise _InvalidRequestError(f"its subject is not exactly O={NODES_GROUP}, CN={user.decode()}")


def _node_user(node_name: str) -> bytes:
    """Return the user name of a Node's kubelet, `system:node:NAME`."""
    return f"{NODE_USER_PREFIX}{node_name}".encode()


def _subject_values(subject: bytes, kind: bytes) -> list[bytes]:
    """Return all values of one kind of attribute, in any string type and any nesting.

    `kind` is an object identifier, such as _COMMON_NAME. This lenient reading never accepts a
    request. It only finds out whether a wrong subject counts as evidence.
    """
    values = []
    for _, names in _walk(subject):
        for _, name in _walk(names):
            parts = [content for _, content in _walk(name)]
            if len(parts) == 2 and parts[0] == kind:
                values.append(parts[1])
    return values


def _names(attributes: bytes) -> tuple[GeneralName, ...]:
    """Return the subject alternative names.

    They must be the only extension, in one value of one attribute, and not marked as critical.
    """
    attribute = _only(attributes, _SEQUENCE)
    kind, values = _parts(attribute, _OID, _SET)
    if kind != _EXTENSION_REQUEST:
        raise _InvalidRequestError("its attribute is not the extension request of PKCS #9")
    extensions = _only(values, _SEQUENCE)
    extension = _only(extensions, _SEQUENCE)
    kind, content = _parts(extension, _OID, _OCTET_STRING)
    if kind != _SUBJECT_ALT_NAME:
        raise _InvalidRequestError("its extension is not subjectAltName")
    encoded_names = _only(content, _SEQUENCE)
    names = tuple(_walk(encoded_names))
    if not names:
        raise _InvalidRequestError("it asks for no name and no address")
    tags = {tag for tag, _ in names}
    if other_tags := tags - {DNS_NAME, IP_ADDRESS}:
        raise _InvalidRequestError(
            f"it asks for names that are neither DNS names nor addresses: {min(other_tags):#x}"
        )
    if len(set(names)) != len(names):
        raise _InvalidRequestError("it asks for a name twice")
    return names


def _rdn(kind: bytes, text: bytes) -> bytes:
    """Encode a part of a subject, which X.509 calls a relative distinguished name."""
    name = _tlv(_OID, kind) + _tlv(_PRINTABLE_STRING, text)
    attribute = _tlv(_SEQUENCE, name)
    return _tlv(_SET, attribute)


def _tlv(tag: int, content: bytes) -> bytes:
    """Encode an element: its tag, its length and its content.

    A length below 128 takes one byte. A greater length begins with a byte that has its highest bit
    set and counts the bytes of the length.
    """
    size = len(content)
    if size < 0x80:
        return bytes((tag, size)) + content
    length_size = (size.bit_length() + 7) // 8
    length = size.to_bytes(length_size, "big")
    header = bytes((tag, 0x80 | len(length))) + length
    return header + content


def _walk(encoded: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the tag and the content of each element, without descending into the contents.

    DER allows only the shortest definite form of a length (X.690, 10.1). Any other form raises
    _InvalidRequestError, and so does an incomplete element or a tag of several bytes.
    """
    while encoded:
        if len(encoded) < 2:
            raise _InvalidRequestError("it is not DER")
        has_long_tag = encoded[0] & 0x1F == 0x1F
        if has_long_tag:
            raise _InvalidRequestError("it is not DER")
        tag = encoded[0]
        size = encoded[1]
        start = 2
        has_long_length = size >= 0x80
        if has_long_length:
            start += size & 0x7F
            length = encoded[2:start]
            size = int.from_bytes(length, "big")
        end = start + size
        content = encoded[start:end]
        is_complete = len(content) == size
        # Encoding the element again gives the same bytes only if its length has the shortest form.
        if not is_complete or _tlv(tag, content) != encoded[:end]:
            raise _InvalidRequestError("it is not DER")
        yield tag, content
        encoded = encoded[end:]


def _parts(encoded: bytes, *tags: int) -> list[bytes]:
    """Return the contents of the elements, which must have exactly these tags."""
    elements = list(_walk(encoded))
    found_tags = tuple(tag for tag, _ in elements)
    if found_tags != tags:
        raise _InvalidRequestError("it does not have exactly the elements of a certificate request")
    return [content for _, content in elements]


def _only(encoded: bytes, tag: int) -> bytes:
    """Return the content of the only element, which must have this tag."""
    return _parts(encoded, tag)[0]
