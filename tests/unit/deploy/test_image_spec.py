"""What a user may write about an image, and how Regrow waits for AWS during a build."""

from __future__ import annotations

import shlex
import subprocess
from pathlib import Path

import pytest
from botocore.exceptions import ClientError, EndpointConnectionError

from infra.node.base.failures import NodeError
from infra.node.image.prepare_image import own_sources, parse
from regrow.aws.waiting import wait_for
from regrow.basics.errors import DeploymentError
from regrow.cluster.file.builder import ImageSpec, read_builder
from regrow.cluster.images.scripts import preparing, pulling


@pytest.mark.parametrize(
    ("name", "wrong", "right"),
    [
        ("system", "debian-12", "amazon-linux-2023"),
        ("system", "ami-x", "ami-0123456789abcdef0"),
        ("instance_type", "small", "m7i-flex.large"),
        ("subnet", ["subnet-01234567"], "subnet-01234567"),
        ("kubernetes_source", "file:/a ./\nfile:/b ./", "file:/a ./"),
        ("etcd_source", "mirror.test/etcd", "https://mirror.test/etcd"),
    ],
)
def test_a_wrong_field_of_the_builder_is_named(name: str, wrong: object, right: str) -> None:
    with pytest.raises(DeploymentError, match=f"^builder.{name} is .*; it must be"):
        read_builder({name: wrong})
    assert getattr(read_builder({name: right}), name) == right


def test_an_unknown_field_is_refused_with_the_valid_ones() -> None:
    with pytest.raises(DeploymentError, match=r"builder\.os is not a known field; .* system, "):
        read_builder({"os": "ubuntu-24.04"})


@pytest.mark.parametrize(
    ("version", "words"),
    [("latest", "is not a version"), ("1.36.3-rc.1", "is not a version"), ("1.30", "too old")],
)
def test_a_version_that_no_builder_could_install_is_refused(version: str, words: str) -> None:
    with pytest.raises(DeploymentError, match=words):
        ImageSpec(version)
    assert ImageSpec("1.31").kubernetes == "1.31"


def test_prepare_py_receives_a_source_as_it_was_written() -> None:
    source = "https://mirror.test/$basearch/it's {{ here }} /"
    script = preparing(ImageSpec("1.36", builder=read_builder({"kubernetes_source": source})))
    (line,) = (line for line in script.splitlines() if "prepare.py" in line)
    options = parse(shlex.split(line)[2:])
    assert (options.kubernetes, options.kubernetes_source) == ("1.36", source)


@pytest.mark.parametrize("text", ["{", "[]", '{"etcd": "file:///a"}', '{"etcd_source": 1}'])
def test_a_wrong_file_of_mirrors_is_named(tmp_path: Path, text: str) -> None:
    file = tmp_path / "sources.json"
    file.write_text(text)
    with pytest.raises(NodeError, match=r"sources\.json"):
        own_sources(file)
    file.write_text('{"etcd_source": "file:///a"}')
    assert own_sources(file) == {"etcd_source": "file:///a"}


def test_a_wait_outlasts_an_outage_but_not_a_refusal() -> None:
    def error(code: str, status: int) -> ClientError:
        answer = {"Error": {"Code": code}, "ResponseMetadata": {"HTTPStatusCode": status}}
        return ClientError(answer, "GetCommandInvocation")

    errors = [
        EndpointConnectionError(endpoint_url="https://ssm.test"),
        error("InternalServerError", 500),
        error("ThrottlingException", 400),
        error("AccessDeniedException", 400),
    ]

    def read() -> None:
        raise errors.pop(0)

    said: list[str] = []
    with pytest.raises(ClientError, match="AccessDenied"):
        wait_for("the answer", read, said.append, 600)
    assert [line.startswith("no answer from AWS") for line in said] == [True] * 3
    with pytest.raises(DeploymentError, match="waiting for the answer"):
        wait_for("the answer", lambda: None, said.append, -1)


@pytest.mark.parametrize("wrong", [5, ["a b"], [["a"]], "--all", ""])
def test_container_images_must_be_names(wrong: object) -> None:
    with pytest.raises(DeploymentError, match=r"builder\.container_images has"):
        read_builder({"container_images": wrong})
    assert read_builder({"container_images": "a/b:1"}).container_images == ("a/b:1",)


@pytest.mark.parametrize(("images", "exit_code"), [([], 0), (["a", "b"], 0), (["gone", "z"], 1)])
def test_a_build_fails_if_a_container_image_is_missing(images: list[str], exit_code: int) -> None:
    builder = read_builder({"container_images": [*images, "present"]})
    script = pulling(ImageSpec("1.36", builder=builder))
    programs = 'crictl() { [ "$2" != gone ] && echo "$2" >&2; }; ctr() { echo present; }'
    done = subprocess.run(["sh", "-ec", f"{programs}\n{script}"], capture_output=True, text=True)
    assert (done.returncode, done.stderr.split()) == (exit_code, [] if exit_code else images)
    assert ("cannot pull gone" in done.stdout) == bool(exit_code)
