"""The rights for KMS keys.

Callers use a key directly, or through Parameter Store when they read or write a SecureString.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from moto.kms.models import kms_backends

from lab.cloud.access.access import Access, UnknownAccessError, context_of
from lab.cloud.access.calls import Call


def _direct(call: Call) -> Iterable[Access]:
    """Check a call to KMS itself. Raise UnknownAccessError if it names no key.

    The condition keys are the caller's account and the request's encryption context. There is no
    `kms:ViaService`, so a policy that requires it does not allow the call.
    """
    if "KeyId" not in call.params:
        raise UnknownAccessError(f"{call.action} without a KeyId")
    encryption = _encryption_keys(call.params.get("EncryptionContext", {}))
    context = context_of({"kms:CallerAccount": call.account}, encryption)
    arn = key_arn(call, call.params["KeyId"])
    yield Access(call.action, arn, context)


def via_service(call: Call, operation: str, key_id: str, encryption: Mapping[str, str]) -> Access:
    """Return the access to a key that another service uses for its caller.

    `call` is the call to that service. `operation` is what KMS does for it, such as `Decrypt`.
    `encryption` is the encryption context.

    The key policy of alias/aws/ssm allows every user of Parameter Store. The key policy of a
    customer's own key does not, and any parameter may use such a key. Therefore the caller's own
    policies must allow every key here.
    """
    endpoint = f"{call.service}.{call.region}.amazonaws.com"
    service = {"kms:ViaService": endpoint, "kms:CallerAccount": call.account}
    context = context_of(service, _encryption_keys(encryption))
    arn = key_arn(call, key_id)
    return Access(f"kms:{operation}", arn, context)


def key_arn(call: Call, key_id: str) -> str:
    """Return the ARN of a key, given by its id, its ARN or its alias.

    A key that AWS manages is created at its first use.
    """
    backend = kms_backends[call.account][call.region]
    plain_id = backend.any_id_to_key_id(key_id)
    return f"arn:aws:kms:{call.region}:{call.account}:key/{plain_id}"


def _encryption_keys(encryption: Mapping[str, str]) -> dict[str, str | list[str]]:
    """Return the condition keys for an encryption context.

    These are `kms:EncryptionContext:NAME` for each entry, and one key that lists all names.
    """
    if not encryption:
        return {}
    values = {f"kms:EncryptionContext:{name}": value for name, value in encryption.items()}
    return {**values, "kms:EncryptionContextKeys": list(encryption)}


OPERATIONS = dict.fromkeys(("Decrypt", "Encrypt", "GenerateDataKey", "DescribeKey"), _direct)
