"""Build certificate signing requests (CSRs) byte by byte, with temporary keys.

So drills and tests can also make invalid requests, which normal libraries refuse to build.

A request is built in four steps. `client_csr` and `serving_csr` take all of them.

1. `pair`, `rdn` and `node_subject` make the subject. `extensions` and `sans` add further names.
2. `der` joins these parts and signs them.
3. `block` encodes the result as PEM.
4. `spec` encodes the PEM in base64, for the Kubernetes API.
"""

from __future__ import annotations

import base64
from datetime import UTC, datetime, timedelta
from functools import cache
from ipaddress import ip_address
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

# Tags of ASN.1
SEQUENCE = 0x30
SET = 0x31
OID = 0x06
OCTETS = 0x04
BITS = 0x03
PRINTABLE = 0x13
UTF8 = 0x0C
BMP = 0x1E

# Fields of a subject. Each value is an encoded OID in hexadecimal, as `oid` takes it.
O = "55040a"  # noqa: E741 - the field's own name
OU = "55040b"
CN = "550403"
# The OID 1.3.6.1.4.1.57683.2. The API server can read the uid of a user from this field.
UID = "2b0601040183c27502"

# Attributes of a request and extensions
PKCS9_EXTENSIONS = "2a864886f70d01090e"
MS_EXTENSIONS = "2b06010401823702010e"
CHALLENGE_PASSWORD = "2a864886f70d010907"  # noqa: S105 - the OID of it
SAN = "551d11"
BASIC_CONSTRAINTS = "551d13"
KEY_USAGE = "551d0f"

Key = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey | ed25519.Ed25519PrivateKey
"""A private key with which `signed` can sign a request."""


def tlv(tag: int, *parts: bytes) -> bytes:
    """Return one element of DER: the tag, the length of the content, and the content.

    The parts are joined to form the content, which may have at most 65,535 bytes. Example:
    `tlv(UTF8, b"hi")` gives the bytes `0c 02 68 69`.
    """
    content = b"".join(parts)
    if len(content) < 0x80:
        return bytes((tag, len(content))) + content
    # A long content has its length in further bytes. The byte after the tag says how many.
    two_bytes = len(content).to_bytes(2, "big")
    size = two_bytes.lstrip(b"\0")
    header = bytes((tag, 0x80 | len(size)))
    return header + size + content


def oid(hexadecimal: str) -> bytes:
    """Return an object identifier. `hexadecimal` is its encoded content, such as CN or SAN."""
    return tlv(OID, bytes.fromhex(hexadecimal))


def pair(kind: str, text: str | bytes, string: int = PRINTABLE) -> bytes:
    """Return one AttributeTypeAndValue. An `rdn` with several of them is multi-valued.

    `kind` is a field of the subject, such as CN. `string` is the tag for the text, such as UTF8.
    The text is not checked against this tag.
    """
    value = tlv(string, _as_bytes(text))
    return tlv(SEQUENCE, oid(kind), value)


def _as_bytes(text: str | bytes) -> bytes:
    """Return a text in UTF-8. Bytes stay as they are, so that they may be invalid."""
    return text.encode() if isinstance(text, str) else text


def rdn(*pairs: bytes) -> bytes:
    """Return a relative distinguished name, which is one part of a subject, with these pairs."""
    return tlv(SET, *pairs)


def node_subject(name: str, *more: bytes) -> bytes:
    """Return the subject of a Node: `O=system:nodes, CN=system:node:NAME`.

    `more` has further results of `rdn`, which are appended.
    """
    organization = rdn(pair(O, "system:nodes"))
    common_name = rdn(pair(CN, f"system:node:{name}"))
    return b"".join([organization, common_name, *more])


@cache
def a_key(number: int = 1) -> ec.EllipticCurvePrivateKey:
    """Return a key that depends only on the number, so that it is the same in every run."""
    return ec.derive_private_key(number, ec.SECP256R1())


@cache
def rsa_key(size: int, exponent: int = 65537) -> rsa.RSAPrivateKey:
    """Return a random RSA key of `size` bits. It is cached for the same arguments."""
    return rsa.generate_private_key(exponent, size)


def key_info(key: Key) -> bytes:
    """Return the public key in DER, as a SubjectPublicKeyInfo."""
    return key.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def signed(info: bytes, key: Key) -> bytes:
    """Return a complete request: `info`, the algorithm that fits the key, and the signature."""
    match key:
        case rsa.RSAPrivateKey():
            algorithm = tlv(SEQUENCE, oid("2a864886f70d01010b"), b"\x05\x00")
            signature = key.sign(info, padding.PKCS1v15(), hashes.SHA256())
        case ec.EllipticCurvePrivateKey():
            algorithm = tlv(SEQUENCE, oid("2a8648ce3d040302"))
            ecdsa = ec.ECDSA(hashes.SHA256())
            signature = key.sign(info, ecdsa)
        case ed25519.Ed25519PrivateKey():
            algorithm = tlv(SEQUENCE, oid("2b6570"))
            signature = key.sign(info)
    signature_bits = tlv(BITS, b"\0", signature)
    return tlv(SEQUENCE, info, algorithm, signature_bits)


def der(
    subject: bytes,
    *attributes: bytes,
    key: Key | None = None,
    version: bytes = b"\0",
    spki: bytes | None = None,
) -> bytes:
    """Return a signed request in DER.

    - `subject` has the joined results of `rdn`, as `node_subject` returns them.
    - `attributes` are results of `attribute` or `extensions`.
    - `key` signs the request. The default is `a_key()`.
    - `version` is the content of the version field. The default means version 1.
    - `spki` is the public key in the request. The default is the public part of `key`.
    """
    key = key or a_key()
    spki = spki or key_info(key)
    version_field = tlv(2, version)
    subject_field = tlv(SEQUENCE, subject)
    attributes_field = tlv(0xA0, *attributes)
    info = tlv(SEQUENCE, version_field, subject_field, spki, attributes_field)
    return signed(info, key)


def attribute(kind: str, *values: bytes) -> bytes:
    """Return an attribute of a request. `kind` is its OID, such as CHALLENGE_PASSWORD."""
    value_set = tlv(SET, *values)
    return tlv(SEQUENCE, oid(kind), value_set)


def extension(kind: str, content: bytes, *, critical: bool = False) -> bytes:
    """Return one extension for `extensions`. `kind` is its OID, and `content` is already DER."""
    flag = b"\x01\x01\xff" if critical else b""
    value = tlv(OCTETS, content)
    return tlv(SEQUENCE, oid(kind), flag, value)


def extensions(*each: bytes, kind: str = PKCS9_EXTENSIONS) -> bytes:
    """Return the attribute that requests these extensions."""
    return attribute(kind, tlv(SEQUENCE, *each))


def dns(name: str | bytes) -> bytes:
    """Return a DNS name for `sans`. The name is not checked."""
    return tlv(0x82, _as_bytes(name))


def ip(address: str | bytes) -> bytes:
    """Return an IP address for `sans`. Bytes are used as they are, so they may have any length."""
    packed = ip_address(address).packed if isinstance(address, str) else address
    return tlv(0x87, packed)


def sans(*names: bytes) -> bytes:
    """Return the extension with these subject alternative names, which `dns` and `ip` make."""
    return extension(SAN, tlv(SEQUENCE, *names))


def block(
    content: bytes, label: str = "CERTIFICATE REQUEST", *, columns: int = 64, end: str = "\n"
) -> bytes:
    """Return the content as a PEM block.

    `label` is the text after BEGIN and END. `columns` is the length of the lines in base64, and
    `end` is the line break.
    """
    text = base64.b64encode(content).decode()
    line_starts = range(0, len(text), columns)
    lines = [text[at : at + columns] for at in line_starts]
    begin_line = f"-----BEGIN {label}-----"
    end_line = f"-----END {label}-----"
    lines = [begin_line, *lines, end_line]
    return "".join(line + end for line in lines).encode()


def spec(pem: bytes) -> str:
    """Return the request as it is in `spec.request` of a CertificateSigningRequest."""
    return base64.b64encode(pem).decode()


def client_csr(node_name: str, **options: Any) -> str:
    """Return the request for a client certificate, as a kubelet makes it.

    The result is a value for `spec.request`. `options` are passed to `der`.
    """
    request = der(node_subject(node_name), **options)
    return spec(block(request))


def serving_csr(node_name: str, *names: bytes, **options: Any) -> str:
    """Return the request for a serving certificate, as a kubelet makes it.

    Example: `serving_csr("i-0abc", dns("i-0abc"), ip("10.77.1.5"))`. `options` are passed to `der`.
    """
    subject = node_subject(node_name)
    requested_names = extensions(sans(*names))
    request = der(subject, requested_names, **options)
    return spec(block(request))


CLIENT = ExtendedKeyUsageOID.CLIENT_AUTH
SERVER = ExtendedKeyUsageOID.SERVER_AUTH
ISSUED_AT = datetime(2026, 11, 21, 11, 55, tzinfo=UTC)
"""The default time from which a result of `certificate` is valid."""


def certificate(
    node_name: str,
    *names: str,
    key: Key | None = None,
    group: str = "system:nodes",
    uses: tuple[x509.ObjectIdentifier, ...] = (CLIENT,),
    authority: bool = False,
    begins: datetime = ISSUED_AT,
    lasting: timedelta = timedelta(days=365),
) -> str:
    """Return a certificate as kube-controller-manager issues it.

    It has the format of `status.certificate` in a CertificateSigningRequest.

    - `names` are the subject alternative names, each an IP address or a DNS name.
    - `key` is the key that the certificate is for. The default is `a_key()`, as in `der`.
    - `group` is the organization in the subject.
    - `uses` are the extended key usages. If there are none, the extension is left out.
    - `authority` makes it the certificate of a CA.
    """
    organization = rdn(pair(O, group))
    common_name = rdn(pair(CN, f"system:node:{node_name}"))
    subject = organization + common_name
    subject_name = x509.load_der_x509_csr(der(subject)).subject
    issuer_common_name = x509.NameAttribute(NameOID.COMMON_NAME, "kubernetes")
    issuer_name = x509.Name([issuer_common_name])
    public_key = (key or a_key()).public_key()
    constraints = x509.BasicConstraints(ca=authority, path_length=None)
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject_name)
        .issuer_name(issuer_name)
        .public_key(public_key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(begins)
        .not_valid_after(begins + lasting)
        .add_extension(constraints, critical=True)
    )
    if uses:
        builder = builder.add_extension(x509.ExtendedKeyUsage(uses), critical=False)
    if names:
        alternative_names = x509.SubjectAlternativeName(map(_general_name, names))
        builder = builder.add_extension(alternative_names, critical=False)
    issuer_key = a_key(99)
    issued = builder.sign(issuer_key, hashes.SHA256())
    pem = issued.public_bytes(Encoding.PEM)
    return base64.b64encode(pem).decode()


def fingerprint(issued: str) -> str:
    """Return the SHA-256 of a certificate, with which the API server identifies it.

    `issued` is PEM in base64, as `certificate` returns it. The result is in hexadecimal.
    """
    pem = base64.b64decode(issued)
    certificate = x509.load_pem_x509_certificate(pem)
    return certificate.fingerprint(hashes.SHA256()).hex()


def _general_name(name: str) -> x509.GeneralName:
    """Return the name as an IP address if it is one, and otherwise as a DNS name."""
    try:
        return x509.IPAddress(ip_address(name))
    except ValueError:
        return x509.DNSName(name)
