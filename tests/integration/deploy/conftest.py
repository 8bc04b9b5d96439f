"""An empty account and a tiny app with Regrow's entry points,
so that a deployment takes seconds."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import boto3
import pytest

from functions.domain.objects.resources import VERSION_TAG
from lab.cloud.balancing import balancer_api
from lab.cloud.balancing.balancer import Balancer
from lab.cloud.server import Cloud
from regrow.deploy import deploying as command
from tests.integration.deploy.plain_aws import plain_aws
from tests.lab.cloud.machines.rig import QUICK, ListedMachines

APP = """
import os
from chalice import Chalice, Rate
from functions.answer import ANSWER

app = Chalice(app_name="regrow")
cluster = os.environ["REGROW_CLUSTER"]


@app.on_sqs_message(queue=f"regrow-{cluster}-inbox", batch_size=10)
def intake(event):
    return ANSWER


@app.on_sqs_message(queue=f"regrow-{cluster}-pass.fifo", batch_size=10)
def remediate(event):
    return ANSWER


@app.schedule(Rate(1, unit=Rate.MINUTES))
def sweep(event):
    return ANSWER


@app.lambda_function()
def drill(event, context):
    return ANSWER


@app.lambda_function()
def read(event, context):
    return ANSWER


@app.lambda_function()
def mint(event, context):
    return ANSWER


@app.lambda_function()
def approve(event, context):
    return ANSWER


@app.lambda_function()
def webhook(event, context):
    return ANSWER
"""


@dataclass(frozen=True)
class Site:
    """A checkout, a build directory, and an account to deploy to."""

    checkout: Path
    build: Path
    session: Any

    def deploy(self, cluster: str, settings: dict[str, str] | None = None) -> command.Deployment:
        build = self.build / cluster
        return command.deploy(
            cluster, session=self.session, source=self.checkout, build=build, settings=settings
        )

    def remove(self, cluster: str) -> None:
        command.remove(cluster, session=self.session, build=self.build / cluster)

    def client(self, service: str, **options: Any) -> Any:
        return self.session.client(service, **options)

    def image(self) -> str:
        """Return an image with the Kubernetes version tag that every image must have."""
        ec2 = self.client("ec2")
        # List only our own images, because moto is slow to list all others.
        own = ec2.describe_images(Owners=["self"])["Images"]
        image: str = own[0]["ImageId"] if own else ec2.register_image(Name="regrow")["ImageId"]
        ec2.create_tags(Resources=[image], Tags=[{"Key": VERSION_TAG, "Value": "v1.36.3"}])
        return image


@pytest.fixture(scope="session")
def account() -> Iterator[str]:
    with plain_aws() as url:
        yield url


@pytest.fixture
def site(account: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Site:
    return site_at(account, tmp_path, monkeypatch)


@dataclass(frozen=True)
class World:
    """A site whose groups launch fake machines, which are only names in a list."""

    site: Site
    machines: ListedMachines


@pytest.fixture
def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[World]:
    machines = ListedMachines()
    balancer = Balancer(claim=lambda _: None)
    # Hooks must not time out here. Otherwise a new machine would replace the one that the test has
    # seen.
    cloud = Cloud(machines, replace(QUICK, hook_second_s=1.0), lambda _: None)
    cloud.install()
    balancer_api.install(balancer.health_of, balancer.second_s)
    cloud.start()
    try:
        yield World(site_at(cloud.endpoint, tmp_path, monkeypatch), machines)
    finally:
        cloud.stop()


def site_at(account: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Site:
    for name, value in {
        "AWS_ENDPOINT_URL": account,
        "AWS_ACCESS_KEY_ID": "test",
        "AWS_SECRET_ACCESS_KEY": "test",
        "AWS_DEFAULT_REGION": "us-east-1",
        "REGROW_CACHE": str(tmp_path / "cache"),
    }.items():
        monkeypatch.setenv(name, value)
    checkout = tmp_path / "checkout"
    (checkout / "functions").mkdir(parents=True)
    (checkout / "app.py").write_text(APP)
    (checkout / "requirements.txt").write_text("")
    (checkout / "functions" / "__init__.py").write_text("")
    (checkout / "functions" / "answer.py").write_text("ANSWER = 1\n")
    (checkout / "vendor").mkdir()
    (checkout / "vendor" / "functions").symlink_to("../functions")
    (checkout / ".chalice").mkdir()
    return Site(checkout, tmp_path / "build", boto3.Session())
