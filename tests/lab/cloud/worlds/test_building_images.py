"""Images are built on a machine that really boots, by the real prepare.py, apt and dpkg."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from lab.paths import CHECKOUT
from regrow.aws.shell import Job, ScriptError, Shell
from regrow.basics.errors import DeploymentError
from regrow.cluster.file.builder import BuilderSpec, ImageSpec
from regrow.cluster.images import building
from regrow.cluster.images.builder import Builder, stack_name, stack_parameters
from tests.lab.cloud.machines.building import ensure_image
from tests.lab.cloud.worlds.conftest import Session, Site

SPEC = ImageSpec("1.34")
IMAGE = [sys.executable, "-m", "regrow", "image", "--yes"]


class Killed(BaseException):
    pass


class DyingSession(Session):
    """After the call that has `words` in its name or arguments, no call reaches AWS any more."""

    def __init__(self, words: str) -> None:
        self.words = words
        self.is_dead = False

    def client(self, service: str, **options: Any) -> Any:
        client = super().client(service, **options)
        client.meta.events.register("before-parameter-build", self.before_call)
        return client

    def before_call(self, model: Any, params: Any, **_: Any) -> None:
        if self.is_dead:
            raise Killed
        self.is_dead = self.words in f"{model.name} {params}"


def inventory(site: Site) -> dict[str, Any]:
    """Return all that a builder consists of."""

    def read() -> dict[str, Any]:
        ec2, iam, formation = map(site.cluster.client, ("ec2", "iam", "cloudformation"))
        instances = [one["Instances"][0] for one in ec2.describe_instances()["Reservations"]]
        stacks = formation.describe_stacks()["Stacks"]
        return {
            "instances": [one for one in instances if one["State"]["Name"] != "terminated"],
            "stacks": [one for one in stacks if one["StackStatus"] != "DELETE_COMPLETE"],
            "roles": iam.list_roles()["Roles"],
            "profiles": iam.list_instance_profiles()["InstanceProfiles"],
            "vpcs": ec2.describe_vpcs()["Vpcs"],
            "gateways": ec2.describe_internet_gateways()["InternetGateways"],
            "groups": ec2.describe_security_groups()["SecurityGroups"],
        }

    return site.inside(read)


def built_images(site: Site) -> list[dict[str, Any]]:
    built = [{"Name": "tag-key", "Values": [building.FINGERPRINT_TAG]}]
    return list(site.ec2("describe_images", Owners=["self"], Filters=built)["Images"])


@pytest.fixture(autouse=True)
def no_builder_is_left(site: Site) -> Iterator[None]:
    before = inventory(site)
    yield
    for image in built_images(site):
        site.ec2("deregister_image", ImageId=image["ImageId"])
    assert inventory(site) == before


def ensure(site: Site, spec: ImageSpec = SPEC, say: Callable[[str], None] = print) -> str:
    return site.inside(ensure_image, spec, Session(), say)


def command(site: Site, *options: str) -> subprocess.Popen[str]:
    return site.inside(
        lambda: subprocess.Popen(
            [*IMAGE, *options],
            env=site.cluster.world.environment(),
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            preexec_fn=lambda: signal.signal(signal.SIGINT, signal.default_int_handler),
        )
    )


def start_builder(site: Site, fingerprint: str) -> Builder:
    def start() -> Builder:
        session = Session()
        stock = building.plan_image(SPEC, session).stock
        parameters = stack_parameters(SPEC, stock, session.client("ec2"), print)
        return Builder.start(fingerprint, parameters, {}, session, print)

    return site.inside(start)


def test_the_command_builds_an_image_once_whose_machines_have_regrows_files(site: Site) -> None:
    options = ("--kubernetes", "1.34", "--tag", "team=platform", "-o", "json")
    output, progress = command(site, *options).communicate()
    assert "mended  packages: containerd.io is not installed" in progress
    assert "mended  /opt/regrow" in progress
    result = json.loads(output)
    (image,) = built_images(site)
    assert (result["image"], result["built"]) == (image["ImageId"], True)
    tags = {tag["Key"]: tag["Value"] for tag in image["Tags"]}
    assert (tags["regrow:kubernetes-version"], tags["team"]) == ("v1.34.3", "platform")
    snapshot = image["BlockDeviceMappings"][0]["Ebs"]["SnapshotId"]
    assert site.ec2("describe_snapshots", SnapshotIds=[snapshot])["Snapshots"][0]["Tags"]

    disk = site.cluster.world.place.directory / "images" / image["ImageId"]
    assert (disk / "etc/machine-id").read_text() == ""
    assert not list(disk.glob("var/lib/amazon/ssm/*")) + list(disk.glob("var/lib/cloud/*"))
    machine = site.run("echo armed", ImageId=image["ImageId"])
    boot = site.execute(machine, "cat", "/opt/regrow/node/boot.py")
    assert boot == (CHECKOUT / "infra/node/boot.py").read_text()
    assert "/opt/regrow/node" not in site.execute(machine, "cat", "/proc/mounts")
    assert "kubelet" in site.execute(machine, "apt-mark", "showhold")
    site.ec2("terminate_instances", InstanceIds=[machine])
    site.until(machine, "terminated")

    output, progress = command(site, *options).communicate()
    assert json.loads(output) == {**result, "built": False}
    assert "creating stack" not in progress


@pytest.mark.parametrize(
    "step",
    [
        "CreateStack",
        "part-000000000",
        "start.sh",
        "tail -c",
        "CreateTags",
        "poweroff",
        "CreateImage",
        "DeleteStack",
    ],
)
def test_a_second_run_finishes_what_a_killed_one_began(site: Site, step: str) -> None:
    first: list[str] = []
    second: list[str] = []
    with pytest.raises(Killed):
        site.inside(ensure_image, SPEC, DyingSession(step), first.append)
    image_id = ensure(site, say=second.append)
    assert [(one["ImageId"], one["State"]) for one in built_images(site)] == [
        (image_id, "available")
    ]
    assert sum(line.startswith("creating stack") for line in first + second) == 1


def test_ctrl_c_removes_the_builder(site: Site) -> None:
    process = command(site, "--kubernetes", "1.34.3")
    assert process.stderr
    next(line for line in process.stderr if "sending prepare.py" in line)
    process.send_signal(signal.SIGINT)
    assert "deleting stack regrow-builder-" in process.stderr.read()
    assert process.wait() == 130
    assert not built_images(site)


def test_an_unknown_version_is_refused_with_those_that_exist(site: Site) -> None:
    process = command(site, "--kubernetes", "1.34.99")
    output, progress = process.communicate()
    error = progress.partition("Error: ")[2]
    assert (process.returncode, output) == (1, "")
    assert error.startswith("prepare.py could not install Kubernetes 1.34.99")
    assert "no source of apt has kubelet 1.34.99: there are 1.37.3" in error
    assert not built_images(site)


def test_a_failing_prepare_py_shows_its_reason(site: Site) -> None:
    spec = ImageSpec("1.34", builder=BuilderSpec(containerd_source="file:/no-mirror ./"))
    with pytest.raises(DeploymentError, match=r"(?s)packages: apt-get .*/no-mirror"):
        ensure(site, spec)
    assert not built_images(site)


def test_two_runs_at_once_end_with_one_image(site: Site) -> None:
    first = command(site, "--kubernetes", "1.34")
    assert first.stderr
    next(line for line in first.stderr if "sending prepare.py" in line)
    image_id = ensure(site)
    assert (first.communicate()[0], first.returncode) == (f"{image_id}\n", 0)
    assert len(built_images(site)) == 1


def test_a_builder_that_was_stopped_before_it_was_prepared_gives_no_image(site: Site) -> None:
    fingerprint = site.inside(building.plan_image, SPEC, Session()).fingerprint
    unprepared = start_builder(site, fingerprint).instance_id
    site.ec2("stop_instances", InstanceIds=[unprepared])
    site.until(unprepared, "stopped")
    ensure(site)
    assert built_images(site)[0]["SourceInstanceId"] != unprepared


def test_a_job_shows_all_its_output_and_runs_again_only_after_a_failure(site: Site) -> None:
    name = stack_name("1" * 16)
    builder = start_builder(site, "1" * 16)
    site.inside(builder.wait_for_agent)
    said: list[str] = []
    shell = Shell(builder.ssm, builder.instance_id, said.append)
    job = Job("echo >> /run/runs; seq 9000; printf 'ä\\033[2J'; test -e /run/may-pass", {})
    with pytest.raises(ScriptError, match=r"(?s)counting exited with status 1 .*9000"):
        site.inside(shell.run_job, job, "counting")
    assert said[1:-1] == [f"  {number}" for number in range(1, 9001)]
    assert said[-1].startswith("  ä")
    assert "\033" not in said[-1]

    site.inside(shell.run, "touch /run/may-pass")
    for _ in range(2):
        assert site.inside(shell.run_job, job, "counting").startswith("1\n2\n")
    assert site.inside(shell.run, "wc -l < /run/runs") == "2\n"
    site.inside(lambda: site.cluster.client("cloudformation").delete_stack(StackName=name))


@pytest.mark.parametrize(("behavior", "end"), [("stop", "stopped"), ("terminate", "terminated")])
def test_an_instance_that_switches_itself_off_follows_its_shutdown_behavior(
    site: Site, behavior: str, end: str
) -> None:
    script = "echo armed; until [ -e /run/end ]; do sleep 0.1; done; systemctl poweroff"
    machine = site.run(script, InstanceInitiatedShutdownBehavior=behavior)
    subprocess.run(site.cluster.world.machine_command(machine, ["touch", "/run/end"]), check=False)
    site.until(machine, end)
    assert site.instance(machine)["StateReason"]["Code"] == "Client.InstanceInitiatedShutdown"
    site.ec2("terminate_instances", InstanceIds=[machine])
    site.until(machine, "terminated")
