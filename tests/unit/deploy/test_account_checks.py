"""Tests of the account checks that run before anything is created or changed."""

from __future__ import annotations

from typing import Any

from botocore.exceptions import ClientError

from functions.domain.objects.resources import VERSION_TAG
from regrow.aws.template_files import WORKERS
from regrow.cluster.images.checks import image_of


class AccountWithoutLaunches:
    """A fake EC2 client that lets the caller read everything but denies every launch."""

    def describe_images(self, **_: Any) -> Any:
        tags = [{"Key": VERSION_TAG, "Value": "v1.36.3"}]
        return {"Images": [{"ImageId": "ami-1", "Tags": tags}]}

    def get_paginator(self, _: str) -> Any:
        return self

    def paginate(self, **_: Any) -> Any:
        return [{"InstanceTypes": []}]

    def run_instances(self, **_: Any) -> None:
        refused = {"Code": "UnauthorizedOperation", "Message": "You are not authorized"}
        raise ClientError({"Error": refused}, "RunInstances")


def test_a_missing_right_to_launch_machines_is_reported_before_anything_is_created() -> None:
    said = list[str]()
    image_of(WORKERS, {"ImageId": "ami-1"}, AccountWithoutLaunches(), said.append)
    (text,) = said
    assert "RunInstances" in text
    assert "You are not authorized" in text
