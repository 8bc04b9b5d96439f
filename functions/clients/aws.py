"""Shared by all AWS clients: timeouts, retries and the translation of errors."""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from threading import Lock
from typing import Any

from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from botocore.parsers import ResponseParserError

from functions.clients.page_sizes import shrink_pages_after_timeouts
from functions.clients.tls_errors import clear_tls_errors
from functions.errors import ConfigurationError, FailureKind, RetryableError

# If a service does not answer within these timeouts, its facts are Unknown. Even if AWS and
# Kubernetes both hang, a pass ends within its function's 30 s and requests the next pass.
CONFIG = Config(
    connect_timeout=2,
    read_timeout=4,
    retries={"mode": "standard", "total_max_attempts": 2},
    max_pool_connections=32,
)
# An account may send some requests for parameters only three times a second (Systems Manager,
# "Parameter Store throughput"). So the client retries them more often.
CONFIG_OF_BUNDLES = CONFIG.merge(Config(retries={"mode": "standard", "total_max_attempts": 4}))
# For calls of another Lambda function, which needs time for its own calls to AWS and Kubernetes.
# There is no retry, because the next pass calls the function again.
CONFIG_OF_CALLS = Config(
    connect_timeout=2, read_timeout=12, retries={"mode": "standard", "total_max_attempts": 1}
)
# `intake` waits this long for a cordon, before it requests the pass.
CONFIG_OF_EARLY_CORDON = Config(
    connect_timeout=1, read_timeout=2, retries={"mode": "standard", "total_max_attempts": 1}
)
# A VPC may have no way to KMS or EventBridge, and the next check comes anyway.
CONFIG_OF_PART_CHECKS = CONFIG_OF_EARLY_CORDON


class LazyClient:
    """A boto3 client that is created on first use.

    Creating a client takes longer than a call, and few passes use all clients.
    """

    # All clients share this lock, because a session must not create two clients at once.
    _making = Lock()

    def __init__(self, service: str, config: Config = CONFIG) -> None:
        self._service = service
        self._config = config
        self._client: Any = None

    def __getattr__(self, operation: str) -> Any:
        """Return a method of the boto3 client. The first call creates that client."""
        with self._making:
            if self._client is None:
                self._client = _new_client(self._service, self._config)
        return getattr(self._client, operation)


@cache
def shared_session() -> Any:
    """boto3 would make the same clients, but its import adds a twentieth to a cold start."""
    import botocore.session

    from functions.clients.aws_models import QuickLoader, parse_quickly

    session = botocore.session.get_session()
    session.register_component("data_loader", QuickLoader())
    parse_quickly(session)
    return session


def _new_client(service: str, config: Config) -> Any:
    from functions.clients.aws_models import skip_unused_fields

    session = shared_session()
    # The many objects of a model all stay, so the garbage collector need never search them.
    gc.disable()
    try:
        client = session.create_client(service, config=config)
        if service == "ec2":
            skip_unused_fields(client)
        if service in ("ec2", "autoscaling"):
            shrink_pages_after_timeouts(client)
        return client
    finally:
        gc.freeze()
        gc.enable()


_DENIALS = {"AccessDenied", "AccessDeniedException", "AuthorizationError", "UnauthorizedOperation"}
_CONFIGURATION_ERRORS = frozenset(
    {
        *_DENIALS,
        "InvalidDocument",
        # SNS returns this code if the topic does not exist.
        "NotFound",
        "ParameterNotFound",
        "ResourceNotFoundException",
        "AWS.SimpleQueueService.NonExistentQueue",
        "QueueDoesNotExist",
    }
)


def error_code(error: ClientError) -> str:
    """Return the error code that the AWS service gave, or an empty text if it gave none."""
    details = error.response.get("Error", {})
    return str(details.get("Code", ""))


@contextmanager
def translate_errors(service: str, what: str) -> Iterator[None]:
    """Turn botocore's errors into Regrow's own. The message names the service and the call.

    The codes in _CONFIGURATION_ERRORS, such as AccessDenied, raise ConfigurationError. All other
    errors of botocore raise RetryableError. To accept a certain code, catch ClientError inside the
    `with` block.
    """
    try:
        yield
    except ClientError as error:
        code = error_code(error)
        details = error.response.get("Error", {})
        text = details.get("Message", "")
        message = f"{service} {what}: {code}: {text}"
        if code in _CONFIGURATION_ERRORS:
            kind = FailureKind.AWS_DENIES if code in _DENIALS else FailureKind.OTHER
            raise ConfigurationError(message, kind=kind) from error
        is_gone = code.startswith("InvalidLaunchTemplate") and "NotFound" in code
        kind = FailureKind.NO_TEMPLATE if is_gone else FailureKind.OTHER
        raise RetryableError(message, kind=kind) from error
    except (BotoCoreError, ResponseParserError) as error:
        clear_tls_errors()
        raise RetryableError(f"{service} {what}: {error}") from error


def read_pages(
    client: Any, service: str, operation: str, field: str, **arguments: Any
) -> Iterator[dict[str, Any]]:
    """Yield the elements of this field from all pages of an answer.

    `operation` is the name of the client's method, such as describe_instances.
    """
    api_name = operation.title().replace("_", "")
    with translate_errors(service, api_name):
        for page in client.get_paginator(operation).paginate(**arguments):
            yield from page[field]


def read_tags(resource: dict[str, Any]) -> dict[str, str]:
    """Return the tags of an AWS resource as a dict from key to value."""
    return {tag["Key"]: tag["Value"] for tag in resource.get("Tags", [])}


def instance_arn(beside_arn: str) -> str:
    """Return the beginning of all instance ARNs in the same partition, region and account.

    For example, arn:aws:sns:eu-central-1:123456789012:alerts gives
    arn:aws:ec2:eu-central-1:123456789012:instance/.
    """
    match beside_arn.split(":", 5):
        case ["arn", partition, _, region, account, _] if partition and region and account:
            return f"arn:{partition}:ec2:{region}:{account}:instance/"
    raise ConfigurationError(f"{beside_arn!r} is not an ARN with a region and an account")
