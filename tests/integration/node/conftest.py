from __future__ import annotations

import io
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import boto3
import pytest

from infra.node.aws import Api
from infra.node.signing import Credentials
from lab.building import build
from lab.progress import Progress
from tests.integration.deploy.plain_aws import plain_aws
from tests.integration.node.plain_machine import PlainMachine, etcd_image, plain_cluster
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


@pytest.fixture(
    scope="module",
    params=[
        "3.5",
        pytest.param("3.6", marks=pytest.mark.before_release),
        pytest.param("3.7", marks=pytest.mark.before_release),
    ],
)
def minor(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture(scope="module")
def image(minor: str, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Kubernetes' images of etcd 3.5 have no etcdutl."""
    return etcd_image(tmp_path_factory.mktemp("image"), minor, etcdutl=minor != "3.5")


@pytest.fixture
def three(tmp_path: Path, image: Path, api: Api) -> Iterator[list[PlainMachine]]:
    with plain_cluster(tmp_path, image, api, 3) as machines:
        yield machines


@pytest.fixture
def machine(tmp_path: Path, image: Path, api: Api) -> Iterator[PlainMachine]:
    with plain_cluster(tmp_path, image, api, 1) as (only,):
        assert only.deliver()["lacks"] == []
        yield only
