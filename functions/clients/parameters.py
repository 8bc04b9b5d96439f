"""SSM Parameter Store: read what the control planes have published, and use KMS keys."""

from __future__ import annotations

from typing import Any

from botocore.exceptions import ClientError

from functions.clients.aws import error_code, translate_errors
from functions.clients.kubernetes_api import Credentials
from functions.domain.objects.resources import InstanceId, instance_id
from functions.errors import ConfigurationError, FailureKind


def read_credentials(
    client: Any, parameter: str, *, server: str = "", ca_data: str = ""
) -> Credentials:
    """Read the credentials of a function. `client` is a boto3 SSM client."""
    with translate_errors("SSM", f"GetParameter {parameter}"):
        try:
            answer = client.get_parameter(Name=parameter, WithDecryption=True)
        except ClientError as error:
            if is_key_error(error):
                cause = error.response["Error"].get("Message")
                raise ConfigurationError(
                    f"the KMS key of Regrow's secrets cannot be used for {parameter}: {cause}",
                    kind=FailureKind.KEY_UNUSABLE,
                ) from error
            if error_code(error) == "ParameterNotFound":
                missing = f"SSM GetParameter {parameter}: ParameterNotFound"
                raise ConfigurationError(missing, kind=FailureKind.NO_CREDENTIALS) from error
            raise
        value = answer["Parameter"]["Value"]
    source = f"the parameter {parameter}"
    return Credentials.from_json(value, source=source, server=server, ca_data=ca_data)


def key_argument(key: str) -> dict[str, str]:
    """Return the KMS key as PutParameter takes it. Without one, even an overwrite uses aws/ssm."""
    return {"KeyId": key} if key else {}


def is_key_error(error: ClientError) -> bool:
    """Return whether Parameter Store says that the KMS key is disabled, deleted or forbidden.

    It passes on the message of KMS, which answers for a deleted key as for a forbidden one.
    """
    code = error_code(error)
    names_kms = any(words in str(error) for words in ("kms:", "KMS", "Kms", "ciphertext"))
    return code == "InvalidKeyId" or (code == "AccessDeniedException" and names_kms)


def read_first_control_plane(client: Any, cluster: str) -> InstanceId | None:
    """Return the machine on which the cluster was initialised, or None before that.

    `client` is a boto3 SSM client.
    """
    name = f"/regrow/{cluster}/initialised-by"
    with translate_errors("SSM", f"GetParameter {name}"):
        try:
            answer = client.get_parameter(Name=name)
            value = answer["Parameter"]["Value"]
        except ClientError as error:
            if error_code(error) == "ParameterNotFound":
                return None
            raise
    machine = instance_id(value)
    if machine is None:
        raise ConfigurationError(
            f"the parameter {name} holds {value!r}, which is not an instance id"
        )
    return machine
