"""Ask whether Regrow's own resources in AWS still exist."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from botocore.exceptions import ClientError

from functions.clients.aws import error_code, translate_errors
from functions.clients.table.dynamodb import to_item

ISSUER_FILES = (".well-known/openid-configuration", "keys.json")
_MISSING = frozenset(
    {
        "AWS.SimpleQueueService.NonExistentQueue",
        "NoSuchBucket",
        "NotFound",
        "NotFoundException",
        "QueueDoesNotExist",
        "ResourceNotFoundException",
    }
)


def means_missing(error: Exception) -> bool:
    """SQS may answer a denied call with "does not exist or you do not have access to it"."""
    is_missing = isinstance(error, ClientError) and error_code(error) in _MISSING
    return is_missing and "do not have access" not in str(error)


class PartsClient:
    """`client` returns the boto3 client of a service. A denied call raises an error."""

    def __init__(self, client: Callable[[str], Any]) -> None:
        self._client = client

    def has_table(self, table: str) -> bool:
        key = to_item({"pk": "said", "sk": "nothing"})
        read = partial(self._client("dynamodb").get_item, TableName=table, Key=key)
        return _answer("DynamoDB", "GetItem", read) is not None

    def has_queue(self, url: str) -> bool:
        read = partial(self._client("sqs").get_queue_attributes, QueueUrl=url)
        return _answer("SQS", "GetQueueAttributes", read) is not None

    def has_enabled_rule(self, name: str) -> bool:
        read = partial(self._client("events").describe_rule, Name=name)
        rule = _answer("EventBridge", "DescribeRule", read)
        return rule is not None and rule["State"] != "DISABLED"

    def has_issuer_files(self, bucket: str) -> bool:
        for key in ISSUER_FILES:
            read = partial(self._client("s3").list_objects_v2, Bucket=bucket, Prefix=key, MaxKeys=1)
            listed = _answer("S3", "ListObjectsV2", read) or {}
            if [one["Key"] for one in listed.get("Contents", ())] != [key]:
                return False
        return True


def _answer(service: str, what: str, read: Callable[[], dict[str, Any]]) -> dict[str, Any] | None:
    with translate_errors(service, what):
        try:
            return read()
        except ClientError as error:
            if means_missing(error):
                return None
            raise
