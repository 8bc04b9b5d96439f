"""SSM Parameter Store: read what the control planes have published about the cluster."""

from __future__ import annotations

from typing import Any

from botocore.exceptions import ClientError

from functions.clients.aws import error_code, translate_errors
from functions.clients.kubernetes_api import Credentials
from functions.domain.resources import InstanceId, instance_id
from functions.errors import ConfigurationError


def read_credentials(
    client: Any, parameter: str, *, server: str = "", ca_data: str = ""
) -> Credentials:
    """Read the credentials of a function. `client` is a boto3 SSM client."""
    with translate_errors("SSM", f"GetParameter {parameter}"):
        answer = client.get_parameter(Name=parameter, WithDecryption=True)
        value = answer["Parameter"]["Value"]
    source = f"the parameter {parameter}"
    return Credentials.from_json(value, source=source, server=server, ca_data=ca_data)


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
