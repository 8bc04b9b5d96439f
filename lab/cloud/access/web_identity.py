"""The checks of AssumeRoleWithWebIdentity. moto gives any role for any token.

Sources: STS API reference; IAM user guide, "Create an OpenID Connect identity provider in IAM".
A world has no internet, so an issuer must be a public bucket.
"""

from __future__ import annotations

import json
import re
import time
from typing import Any

from joserfc import jwk, jws, jwt
from joserfc.errors import JoseError
from moto.iam.models import iam_backends
from moto.s3.models import s3_backends

from lab.cloud.access.access import Access, context_of
from lab.cloud.access.policies import Decision, Policy, decide, listed
from lab.cloud.access.refusals import Kind, Refusal, refusal
from lab.cloud.access.resource_policies import with_resource_policy
from lab.cloud.extension import ACCOUNT

OPERATION = "AssumeRoleWithWebIdentity"


def refusal_of(token: str, role_arn: str) -> Refusal | None:
    try:
        claims, provider = _verified(token)
    except (JoseError, ValueError, KeyError) as error:
        return refusal(Kind.INVALID_IDENTITY, "sts", False, str(error))
    if claims.get("exp", 0) <= time.time():
        return refusal(Kind.EXPIRED_IDENTITY, "sts", False, "Token expired")
    statements = [
        {**{key: value for key, value in one.items() if key != "Principal"}, "Resource": "*"}
        for role in list(iam_backends[ACCOUNT]["aws"].roles.values())
        if role.arn == role_arn
        for one in listed(json.loads(role.assume_role_policy_document)["Statement"])
        if provider.arn in listed(one["Principal"].get("Federated"))
    ]
    context = context_of({f"{provider.url}:{name}": claims.get(name) for name in ("aud", "sub")})
    trust = Policy.parse(role_arn, {"Statement": statements})
    if decide([trust], Access(f"sts:{OPERATION}"), context) is Decision.ALLOWED:
        return None
    return refusal(Kind.DENIED, "sts", False, f"Not authorized to perform sts:{OPERATION}")


def keys_of(issuer: str) -> Any:
    """Raise ValueError unless everybody can read both files."""
    discovery = _public_file(f"{issuer}/.well-known/openid-configuration")
    if discovery["issuer"] != issuer:
        raise ValueError(f"The configuration at {issuer} is of another issuer")
    return jwk.KeySet.import_key_set(_public_file(discovery["jwks_uri"]))


def _verified(token: str) -> tuple[dict[str, Any], Any]:
    issuer = json.loads(jws.extract_compact(token.encode()).payload)["iss"]
    for provider in list(iam_backends[ACCOUNT]["aws"].open_id_providers.values()):
        if f"https://{provider.url}" == issuer:
            claims = jwt.decode(token, keys_of(issuer), algorithms=["RS256"]).claims
            if set(listed(claims["aud"])).isdisjoint(provider.client_id_list):
                raise ValueError("Incorrect token audience")
            return claims, provider
    raise ValueError(f"No OpenIDConnect provider found in your account for {issuer}")


def _public_file(url: str) -> Any:
    if found := re.fullmatch(r"https://([^.]+)\.s3\.[^/]+/(.+)", url):
        read = Access("s3:GetObject", f"arn:aws:s3:::{found[1]}/{found[2]}")
        is_public = with_resource_policy(Decision.NOT_ALLOWED, "", read, {}) is Decision.ALLOWED
        if is_public and (file := s3_backends[ACCOUNT]["aws"].get_object(*found.groups())):
            return json.loads(file.value)
    raise ValueError(f"Could not read {url}")
