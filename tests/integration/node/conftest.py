from __future__ import annotations

import io
import shutil
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import boto3
import pytest

from infra.node.base.aws import Api
from infra.node.base.signing import Credentials
from lab.building import build
from lab.progress import Progress
from tests.integration.deploy.plain_aws import plain_aws
from tests.integration.node.etcd_members import write_pki
from tests.integration.node.metadata_service import Service
from tests.integration.node.plain_machine import PlainMachine, etcd_image, plain_cluster
from tests.integration.node.restoring import Plane
from tests.lab.local.control_plane import ControlPlane, control_plane


@pytest.fixture(autouse=True)
def _remove_write_ahead_logs(tmp_path: Path) -> Iterator[None]:
    """Each etcd allocates 128 MB for its log, and pytest keeps the folders of three runs."""
    yield
    for folder in list(tmp_path.rglob("wal")):
        shutil.rmtree(folder)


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
def metadata() -> Iterator[str]:
    with Service() as service:
        threading.Thread(target=service.serve_forever).start()
        yield service.url
        service.shutdown()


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


@pytest.fixture
def found(
    tmp_path: Path, api: Api, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Callable[[int], list[Plane]]]:
    monkeypatch.setenv("PATH", f"{build.build(Progress(io.StringIO()))}:/usr/bin:/bin")
    planes: list[Plane] = []

    def new_cluster(size: int) -> list[Plane]:
        pki = write_pki(tmp_path / f"pki-{len(planes)}")
        members = [Plane(tmp_path / f"i-{len(planes) + one}", pki, api) for one in range(size)]
        planes.extend(members)
        for member in members:
            member.install(members)
        members[0].fill()
        return members

    yield new_cluster
    for plane in planes:
        plane.power_off()


@pytest.fixture
def s3(aws: str) -> Any:
    keys = {"aws_access_key_id": "A", "aws_secret_access_key": "b"}
    client: Any = boto3.client("s3", endpoint_url=aws, region_name="us-east-1", **keys)
    client.create_bucket(Bucket="snapshots")
    return client
