"""The address at which AWS finds the public key of the cluster's service account tokens."""

from __future__ import annotations

import base64
import json
import re
import secrets
from collections.abc import Mapping
from hashlib import sha256
from typing import Any

from botocore.exceptions import ClientError
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey

from functions.clients.parts import ISSUER_FILES
from infra.node.base.aws import domain_of
from infra.node.base.machine import Options
from regrow.aws import names
from regrow.aws.stack import describe, parameters_of, remove_stack
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say
from regrow.cluster.add_ons.manifests import download
from regrow.cluster.file.workloads import OFF, ON, Workloads
from regrow.deploy.packaging.build_folder import cache

PART = "issuer"
DISCOVERY, KEYS = ISSUER_FILES
_OWN = re.compile(r"https://(regrow-[a-z0-9-]+-issuer-[0-9a-f]{16})\.s3\.[a-z0-9.-]+")


def bucket_of(url: str) -> str:
    """Return an empty text if the user hosts the files."""
    return own[1] if (own := _OWN.fullmatch(url)) else ""


def choose_url(cluster: str, wanted: Workloads, deployed: str, session: Any, say: Say) -> str:
    """A new bucket gets a name that nobody can claim in advance. `deployed` is the present URL."""
    if wanted.identity == OFF or wanted.issuer_url:
        return wanted.issuer_url
    if bucket_of(deployed):
        return deployed
    refuse_blocked_buckets(session, say)
    formation = session.client("cloudformation")
    earlier = parameters_of(describe(formation, names.stack(cluster, PART)) or {})
    bucket = earlier.get("BucketName", names.resource(cluster, f"issuer-{secrets.token_hex(8)}"))
    region = formation.meta.region_name
    return f"https://{bucket}.s3.{region}.{domain_of(region)}"


def refusal(
    wanted: Workloads, url: str, deployed: str, control_planes: Mapping[str, Options]
) -> str | None:
    """Each API server must accept the tokens of every other, also in the middle of a renewal."""
    if deployed and url != deployed:
        return (
            f"the tokens of this cluster have the issuer {deployed}. So pod_identity cannot be "
            "disabled, and pod_issuer_url cannot change. You can remove all pod_roles"
        )
    unprepared = sorted(name for name, one in control_planes.items() if one.issuer != url)
    if wanted.identity == ON and unprepared:
        return (
            f'pod_identity is "on", but {", ".join(unprepared)} would refuse the new tokens. '
            'Write "prepare" first, and run `regrow create` and `regrow renew`'
        )
    waiting = sorted(name for name, one in control_planes.items() if not one.signs_as_issuer)
    if wanted.roles and waiting:
        return (
            f"pod_roles cannot work yet, because AWS would refuse the tokens of "
            f"{', '.join(waiting)}. Run `regrow create` without pod_roles, and `regrow renew`"
        )
    return None


def documents(url: str, public_key: bytes) -> dict[str, Any]:
    """The key's id is that of Kubernetes (pkg/serviceaccount, keyIDFromPublicKey)."""
    key = serialization.load_pem_public_key(public_key)
    if not isinstance(key, RSAPublicKey):
        raise DeploymentError("the key of the service accounts is not an RSA key")
    der = key.public_bytes(
        serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
    )
    numbers = {"n": key.public_numbers().n, "e": key.public_numbers().e}
    raw = {name: one.to_bytes((one.bit_length() + 7) // 8) for name, one in numbers.items()}
    raw["kid"] = sha256(der).digest()
    fields = {name: base64.urlsafe_b64encode(one).decode().rstrip("=") for name, one in raw.items()}
    return {
        KEYS: {"keys": [{"use": "sig", "kty": "RSA", "alg": "RS256", **fields}]},
        DISCOVERY: {
            "issuer": url,
            "jwks_uri": f"{url}/{KEYS}",
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": ["RS256"],
            "claims_supported": ["aud", "iat", "iss", "sub"],
        },
    }


def publish(cluster: str, url: str, public_key: bytes, session: Any) -> None:
    """Only the operator writes these files, because their author can assume every pod's role."""
    files = documents(url, public_key)
    if not bucket_of(url):
        _require_hosted(cluster, url, files)
        return
    s3, owner = session.client("s3"), _account(session)
    for name, content in files.items():
        s3.put_object(
            Bucket=bucket_of(url),
            Key=name,
            Body=json.dumps(content).encode(),
            ContentType="application/json",
            ExpectedBucketOwner=owner,
        )


def remove(cluster: str, session: Any, say: Say) -> None:
    """Call this only once IAM's provider is gone, because anybody may claim the bucket's name."""
    formation, s3 = session.client("cloudformation"), session.client("s3")
    stack = describe(formation, names.stack(cluster, PART))
    if stack is None:
        return
    bucket, owner = parameters_of(stack)["BucketName"], _account(session)
    try:
        for name in (DISCOVERY, KEYS):
            s3.delete_object(Bucket=bucket, Key=name, ExpectedBucketOwner=owner)
    except s3.exceptions.NoSuchBucket:
        say(f"the bucket {bucket} is not there")
    remove_stack(formation, stack["StackName"], say)


def _require_hosted(cluster: str, url: str, files: Mapping[str, Any]) -> None:
    folder, problems = cache() / "issuers" / cluster, []
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(json.dumps(content))
        try:
            if json.loads(download(f"{url}/{name}")) != content:
                problems.append(f"{name} has another content")
        except ValueError:
            problems.append(f"{name} is not JSON")
        except DeploymentError as error:
            problems.append(f"{name} {error}")
    if problems:
        raise DeploymentError(
            f"{url}/{problems[0]}. Serve the two files of {folder} at pod_issuer_url, and run "
            "`regrow create` again. Until then, roles and add-ons wait"
        )


def refuse_blocked_buckets(session: Any, say: Say) -> None:
    control = session.client("s3control")
    control.meta.events.register("before-sign", _without_account_before_address)
    try:
        block = control.get_public_access_block(AccountId=_account(session))
    except control.exceptions.NoSuchPublicAccessBlockConfiguration:
        return
    except ClientError as error:
        say(f"not checked whether the account blocks public buckets: {error}")
        return
    settings = block["PublicAccessBlockConfiguration"]
    if settings.get("BlockPublicPolicy") or settings.get("RestrictPublicBuckets"):
        raise DeploymentError(
            "pod_identity needs two public files, but this account blocks public buckets. Host "
            "them yourself and set pod_issuer_url, or remove pod_identity: "
            "see `regrow runbook docs/workloads.md`"
        )


def _without_account_before_address(request: Any, **_: object) -> None:
    """botocore puts the account before the host, even if AWS_ENDPOINT_URL is an IP address."""
    request.url = re.sub(r"(?<=//)[0-9]{12}\.(?=[0-9.]+[:/])", "", request.url)


def _account(session: Any) -> str:
    return str(session.client("sts").get_caller_identity()["Account"])
