"""Reads KMS keys, and with which key each of a cluster's secrets is stored."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import Any

from botocore.exceptions import ClientError

from functions.clients.aws import error_code
from functions.clients.parameters import is_key_error
from functions.domain.objects.printable import command_line
from infra.node.base.function_credentials import FUNCTION_GROUPS
from regrow.aws import names
from regrow.aws.lookups import is_denied

DEFAULT_KEY = "alias/aws/ssm"
"""Every principal of the account may use this key through Parameter Store."""
RECORD = "secrets-key"
"""The parameter that names the key for all new secrets. Control planes read it too."""
KEY_OUTPUT = "SecretsKeyArn"
SLACK = "slack-webhook"
READERS = (
    "every principal with ReadOnlyAccess or AmazonSSMManagedInstanceCore can read the functions' "
    "credentials"
)
_PLACEHOLDER = "{}"
"""The Terraform module creates the parameters of the tokens with this value."""
ENABLING = {"Disabled": ["enable-key"], "PendingDeletion": ["cancel-key-deletion", "enable-key"]}
"""The calls that make a key usable again, by its state."""


@dataclass(frozen=True)
class StoredSecret:
    """A secret that lasts. Join tokens and certificate keys are deleted within minutes."""

    name: str
    key: str
    written_at: datetime

    @property
    def short_name(self) -> str:
        return self.name.rpartition("/")[2]


def own_alias(cluster: str) -> str:
    return f"alias/{names.resource(cluster, 'secrets')}"


def through_parameters(cluster: str, path: str) -> dict[str, dict[str, str]]:
    """Return the condition of a `Need` for the use of a key with these parameters."""
    arn = f"arn:$partition:ssm:$region:$account:parameter{names.parameter(cluster, path)}"
    return {
        "StringEquals": {"kms:ViaService": "ssm.$region.amazonaws.com"},
        "StringLike": {"kms:EncryptionContext:PARAMETER_ARN": arn},
    }


def describe_key(key: str, kms: Any) -> dict[str, Any] | None:
    """Return the key's metadata, or None if the key or its alias does not exist."""
    try:
        metadata: dict[str, Any] = kms.describe_key(KeyId=key)["KeyMetadata"]
    except ClientError as error:
        if error_code(error) == "NotFoundException":
            return None
        raise
    return metadata


def enabling_commands(key_id: str, state: str, region: str) -> str:
    options = ("--key-id", key_id, "--region", region)
    return " && ".join(command_line("aws", "kms", call, *options) for call in ENABLING[state])


def recorded_key(cluster: str, ssm: Any) -> str:
    """Return the key for new secrets, or an empty string if none is recorded or may be read."""
    return str(_record(cluster, ssm).get("Value", ""))


def recorded_at(cluster: str, ssm: Any) -> datetime | None:
    """Return when the cluster has moved to its present key."""
    return _record(cluster, ssm).get("LastModifiedDate")


def _record(cluster: str, ssm: Any) -> dict[str, Any]:
    try:
        found = ssm.get_parameters(Names=[names.parameter(cluster, RECORD)])["Parameters"]
    except ClientError as error:
        # The functions' variable names the key too.
        if is_denied(error):
            return {}
        raise
    return dict(found[0]) if found else {}


def stored_secrets(cluster: str, ssm: Any) -> list[StoredSecret]:
    """Return the functions' credentials and Slack's URL, without reading their values."""
    paths = (*(f"kubeconfig/{identity}" for identity in FUNCTION_GROUPS), SLACK)
    wanted = [names.parameter(cluster, path) for path in paths]
    by_name = [{"Key": "Name", "Option": "Equals", "Values": wanted}]
    pages = ssm.get_paginator("describe_parameters").paginate(ParameterFilters=by_name)
    return [
        StoredSecret(one["Name"], one.get("KeyId", DEFAULT_KEY), one["LastModifiedDate"])
        for one in sorted(pages.search("Parameters[]"), key=lambda one: one["Name"])
    ]


def decrypted(parameter: str, ssm: Any) -> str | None:
    """Return a secret's value, an empty string if there is none, or None if its key is unusable."""
    try:
        found = ssm.get_parameters(Names=[parameter], WithDecryption=True)["Parameters"]
    except ClientError as error:
        if is_key_error(error):
            return None
        raise
    return str(found[0]["Value"]) if found else ""


def is_readable(secret: StoredSecret, ssm: Any) -> bool:
    """Return whether Parameter Store keeps a version of a secret under the default key."""
    pages = ssm.get_paginator("get_parameter_history").paginate(Name=secret.name)
    try:
        return any(
            decrypted(f"{secret.name}:{one['Version']}", ssm) != _PLACEHOLDER
            for one in pages.search("Parameters[]")
            if one.get("KeyId") == DEFAULT_KEY
        )
    except ClientError as error:
        if not is_denied(error):
            raise
        return secret.key == DEFAULT_KEY


def overwrite(parameter: str, value: str, key: str, ssm: Any) -> None:
    # A certificate may need the advanced tier.
    secret = {"Type": "SecureString", "KeyId": key, "Tier": "Intelligent-Tiering"}
    ssm.put_parameter(Name=parameter, Value=value, Overwrite=True, **secret)
