"""Errors in the forms that AWS sends."""

from __future__ import annotations

from typing import Any

import boto3
from botocore.config import Config

from functions.clients import aws
from tests.integration.functions.answering import Answer

ONCE = aws.CONFIG.merge(Config(read_timeout=2, retries={"total_max_attempts": 1}))


def client(service: str, url: str) -> Any:
    return boto3.client(
        service,
        endpoint_url=url,
        region_name="us-east-1",
        aws_access_key_id="testing",
        aws_secret_access_key="testing",
        config=ONCE,
    )


def ec2_error(code: str, status: int = 400) -> Answer:
    text = (
        f"<Response><Errors><Error><Code>{code}</Code><Message>so it "
        "is</Message></Error></Errors></Response>"
    )
    return Answer(status, text.encode(), "text/xml")


def query_error(code: str, message: str = "so it is", status: int = 400) -> Answer:
    error = f"<Error><Code>{code}</Code><Message>{message}</Message></Error>"
    text = f"<ErrorResponse>{error}</ErrorResponse>"
    return Answer(status, text.encode(), "text/xml")


def json_error(code: str, status: int = 400) -> Answer:
    return Answer(status, f'{{"__type": "com.amazonaws#{code}", "message": "so it is"}}'.encode())
