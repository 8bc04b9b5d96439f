"""Check the keys and signatures of certificate requests, and read certificates.

The functions import the cryptography library on first use.
"""

from __future__ import annotations

import base64
from hashlib import sha256

from functions.join.issued_certificate import Certificate
from functions.join.pkcs10 import DNS_NAME, IP_ADDRESS

# Stands for every kind of name except DNS names and IP addresses. Regrow approves no request with
# such a name.
_OTHER_NAME = 0

_SMALLEST_RSA = 2048
_LARGEST_RSA = 4096
_RSA_EXPONENT = 65537


def key_problem(der: bytes, key_info: bytes) -> str | None:
    """Return what is wrong with the key or the signature of a PKCS #10 request, or None.

    `key_info` is the SubjectPublicKeyInfo that Regrow found in the request. The library must find
    the same key. Kubelets make P-256 keys, and RSA keys in old clusters. Other safe sizes of these
    kinds are accepted too.
    """
    from cryptography import x509
    from cryptography.exceptions import UnsupportedAlgorithm
    from cryptography.hazmat.primitives.asymmetric import ec, rsa
    from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
    from cryptography.x509.oid import SignatureAlgorithmOID

    signatures = {
        SignatureAlgorithmOID.ECDSA_WITH_SHA256,
        SignatureAlgorithmOID.ECDSA_WITH_SHA384,
        SignatureAlgorithmOID.ECDSA_WITH_SHA512,
        SignatureAlgorithmOID.RSA_WITH_SHA256,
        SignatureAlgorithmOID.RSA_WITH_SHA384,
        SignatureAlgorithmOID.RSA_WITH_SHA512,
    }
    try:
        request = x509.load_der_x509_csr(der)
        key = request.public_key()
        match key:
            case ec.EllipticCurvePublicKey(curve=ec.SECP256R1() | ec.SECP384R1()):
                """Both curves are accepted."""
            case rsa.RSAPublicKey():
                if not _SMALLEST_RSA <= key.key_size <= _LARGEST_RSA:
                    return f"its RSA key has {key.key_size} bits"
                exponent = key.public_numbers().e
                if exponent != _RSA_EXPONENT:
                    return f"the exponent of its RSA key is {exponent}"
            case _:
                return "its key is neither RSA nor of the curves P-256 or P-384"
        if key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo) != key_info:
            return "its key is not written in the one form that DER has for it"
        if request.signature_algorithm_oid not in signatures:
            algorithm = request.signature_algorithm_oid.dotted_string
            return f"it is signed by {algorithm}, which no kubelet does"
        return None if request.is_signature_valid else "its signature is not that of its key"
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        return f"its key or its signature cannot be read: {error}"


def read_certificate(issued: str) -> Certificate | str:
    """Read `status.certificate`, or return a text that names the problem.

    The field is base64 of PEM. The first block is the machine's certificate
    (CertificateSigningRequest).
    """
    from cryptography import x509
    from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

    try:
        pem = base64.b64decode(issued, validate=True)
        certificate = x509.load_pem_x509_certificates(pem)[0]
        extensions = {extension.oid: extension.value for extension in certificate.extensions}
        names = extensions.get(x509.SubjectAlternativeName.oid, ())
        uses = extensions.get(x509.ExtendedKeyUsage.oid, ())
        constraints = extensions.get(x509.BasicConstraints.oid)
        key = certificate.public_key()
        der = certificate.public_bytes(Encoding.DER)
        is_authority = isinstance(constraints, x509.BasicConstraints) and constraints.ca
        return Certificate(
            sha256=sha256(der).hexdigest(),
            subject=certificate.subject.public_bytes(),
            key=key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo),
            names=frozenset(_general_name(name) for name in names),
            uses=frozenset(use.dotted_string for use in uses),
            authority=is_authority,
            not_before=certificate.not_valid_before_utc,
            not_after=certificate.not_valid_after_utc,
        )
    except (
        ValueError,
        TypeError,
        IndexError,
        x509.DuplicateExtension,
        x509.UnsupportedGeneralNameType,
    ) as error:
        return f"the certificate that was issued cannot be read: {error}"


def _general_name(name: object) -> tuple[int, bytes]:
    """Return the kind and the bytes of a subject alternative name."""
    from cryptography import x509

    match name:
        case x509.DNSName(value=text):
            return DNS_NAME, text.encode()
        case x509.IPAddress(value=address):
            return IP_ADDRESS, getattr(address, "packed", b"")
        case _:
            return _OTHER_NAME, repr(name).encode()
