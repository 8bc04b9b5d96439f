from __future__ import annotations

import io
import shutil
from collections.abc import Iterator
from typing import Any

import boto3
import pytest

from infra.node.aws import Api
from infra.node.signing import Credentials
from lab.building import build
from lab.progress import Progress
from tests.integration.deploy.plain_aws import plain_aws
from tests.lab.local.control_plane import ControlPlane, control_plane


@pytest.fixture(scope="module")
def new_plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    """Start an empty API server, because RBAC objects of another module would change results."""
    folder = tmp_path_factory.mktemp("control-plane")
    with control_plane(build.build(Progress(io.StringIO())), folder) as plane:
        yield plane
    shutil.rmtree(folder, ignore_errors=True)


@pytest.fixture(scope="module")
def aws() -> Iterator[str]:
    with plain_aws() as url:
        yield url


@pytest.fixture
def ssm(aws: str) -> Any:
    keys = {"aws_access_key_id": "AKIDEXAMPLE", "aws_secret_access_key": "secret"}
    return boto3.client("ssm", endpoint_url=aws, region_name="us-east-1", **keys)


@pytest.fixture
def api(aws: str) -> Api:
    return Api(
        "us-east-1",
        lambda: Credentials("AKIDEXAMPLE", "secret", "session"),
        aws,
        sleep=lambda _: None,
    )
