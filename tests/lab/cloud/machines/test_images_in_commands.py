"""`create`, `diff` and `destroy` name the image of a file that has only a version of Kubernetes."""

from __future__ import annotations

import pytest
from click.testing import CliRunner

from regrow.cli import main
from regrow.cluster.images.for_cluster import with_images
from tests.lab.cloud.machines.building import cluster, deploy, ec2_backend, leave_prepared

__all__ = ["ec2_backend"]
FILE = 'name = "mine"\nkubernetes = "1.36.3"\n[workers.worker]\n'


@pytest.mark.before_release
def test_the_image_is_planned_used_again_and_named_as_staying(aws, tmp_path, monkeypatch):
    monkeypatch.setenv("AWS_ENDPOINT_URL", aws.cloud.endpoint)
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")
    file = tmp_path / "mine.toml"

    def regrow(command, *options, exit_code=0):
        result = CliRunner().invoke(main, [command, str(file), *options, "--region", "us-east-1"])
        assert result.exit_code == exit_code, result.output
        return result.output

    file.write_text(f'{FILE}[network]\nsubnets = ["{aws.subnets[0]}"]\n')
    assert "subnets" in regrow("create", "--yes", exit_code=1)
    file.write_text(FILE)
    plan = regrow("create", "--dry-run")
    assert "build an image for Kubernetes 1.36.3" in plan
    assert "unknown  control planes: 3 x t3.medium" in plan
    assert aws.machines.specs == {}

    leave_prepared(aws)
    image = with_images(cluster(), aws, print).cluster["ImageId"]
    assert f"use the image {image} again" in regrow("diff", exit_code=1)
    assert f"stays: the image {image}" in regrow("destroy", "--dry-run")
    assert "No such cluster exists here" in regrow("destroy", "--dry-run")

    deploy(aws, image)
    assert "No such cluster" not in regrow("destroy", "--dry-run")
    assert f"keep the image {image}" in regrow("create", "--dry-run")
    assert "build an image" in regrow("create", "--dry-run", "--new-image")
