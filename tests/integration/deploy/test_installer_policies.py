"""The commands work in the local AWS with exactly the policies that `regrow policy` prints."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import boto3
import pytest
from botocore.exceptions import ClientError
from moto.ec2.models import ec2_backends

from functions.domain.objects.resources import InstanceId
from lab.cloud.extension import ACCOUNT, REGION
from regrow.aws.account_rules import AccountRules
from regrow.aws.lookups import is_denied
from regrow.basics.errors import DeploymentError
from regrow.cluster.backup.choosing import backups_client, choose_backup, unused_backups
from regrow.cluster.file.builder import ImageSpec
from regrow.cluster.images.builder import PREPARED_TAG
from tests.integration.deploy.computer import Computer, copy_of_regrow
from tests.integration.deploy.installer import (
    BOUNDARY,
    Decisions,
    Installer,
    create_boundary,
    decisions,
    of_stacks,
)
from tests.integration.deploy.left_backups import LeftBackups
from tests.integration.deploy.recorded import Recorded, recorded
from tests.lab.cloud.machines.building import start

pytestmark = pytest.mark.before_release
RULES = f"--permissions-boundary {BOUNDARY} --role-path /platform/"
FILE = f"""
name = "mine"
kubernetes = "1.36.3"
back_up_authorities = true
[workers.a]
count = 1
[account]
permissions_boundary = "{BOUNDARY}"
"""


@dataclass(frozen=True)
class Scene:
    world: Recorded
    decided: Decisions
    folder: Path
    copy: Path

    def run(self, computer: Computer, line: str, exit_code: int | None = 0) -> None:
        """Run a command, none of whose calls IAM may refuse."""
        computer.run(line, exit_code)
        assert self.decided.new_refusals() == []


@pytest.fixture
def scene(tmp_path: Path) -> Iterator[Scene]:
    copy = copy_of_regrow(tmp_path / "regrow")
    with recorded(tmp_path) as world, decisions() as decided:
        create_boundary()
        yield Scene(world, decided, tmp_path, copy)


def is_refused(installer: Installer, service: str, operation: str, **given: object) -> bool:
    try:
        getattr(installer.session.client(service), operation)(**given)
    except ClientError as error:
        return is_denied(error)
    return False


def test_install_heal_and_uninstall_work_and_only_for_the_named_cluster(scene: Scene) -> None:
    installer = Installer("own", f"install -c released {RULES}", scene.folder)
    stranger = Installer("other", f"install -c other {RULES}", scene.folder)
    alerts = "--alarm-email ops@example.org --slack https://hooks.slack.com/services/T0/B0/x"
    with installer.at_computer(scene.copy, scene.world) as computer:
        scene.run(computer, "status")
        # Without --subnet-ids, it also checks the network.
        scene.run(computer, "install --dry-run", None)
        assert "ec2:DescribeRouteTables" in scene.decided.used()
        scene.run(computer, f"install --subnet-ids none {RULES} {alerts} --tag team=a --yes")
        scene.run(computer, "heal web --repair --hold-launches --zones --yes")
        assert scene.world.group_tags()["regrow:mode"] == "heal"
        assert installer.refused_to_cloudformation() == set()
        # A key has no ARN before it exists.
        assert {one.action for one in of_stacks() if stranger.may(one)} == {"kms:CreateKey"}

        tag = {"ResourceId": "web", "Key": "regrow:mode", "Value": "heal"}
        hook = {"AutoScalingGroupName": "web", "LifecycleHookName": "none"}
        for service, operation, given in (
            ("autoscaling", "create_or_update_tags", {"Tags": [tag | {"PropagateAtLaunch": True}]}),
            ("autoscaling", "delete_lifecycle_hook", hook),
            ("cloudformation", "get_template", {"StackName": "regrow-released-remediator"}),
            ("lambda", "get_function", {"FunctionName": "regrow-released-read"}),
            ("ssm", "get_parameters", {"Names": ["/regrow/released/kubeconfig/read"]}),
        ):
            assert is_refused(stranger, service, operation, **given), operation
            assert not is_refused(installer, service, operation, **given), operation
        assert len(scene.decided.new_refusals()) == 5

        before = {one["CodeSha256"] for one in scene.world.functions().values()}
        with (scene.copy / "app.py").open("a") as app:
            app.write("# A later version.\n")
        scene.run(computer, "install --tag team= --tag cost=1 --yes")
        assert before.isdisjoint(one["CodeSha256"] for one in scene.world.functions().values())
        # The exit code depends on how long the installation took.
        scene.run(computer, "status", None)
        kms = boto3.client("kms")
        key = kms.describe_key(KeyId="alias/regrow-released-secrets")["KeyMetadata"]["KeyId"]
        kms.schedule_key_deletion(KeyId=key)
        scene.run(computer, "install --yes")
        assert kms.describe_key(KeyId=key)["KeyMetadata"]["KeyState"] == "Enabled"
        scene.run(computer, "observe web --yes")
        scene.run(computer, "uninstall --yes")
    assert scene.world.left_in_aws() == []


def test_create_builds_an_image_and_destroy_removes_the_cluster(scene: Scene) -> None:
    file = scene.folder / "mine.toml"
    file.write_text(FILE)
    installer = Installer("own", f"create {file}", scene.folder)
    ec2_backends[ACCOUNT][REGION].images.publish_stock()
    # No program runs on this builder. So leave it as a run does that is killed after prepare.py.
    spec = ImageSpec("1.36.3", rules=AccountRules(BOUNDARY))
    builder = start(installer.session, spec)
    assert installer.refused_to_cloudformation() == set()
    prepared = {"Key": PREPARED_TAG, "Value": "v1.36.3"}
    builder.ec2.create_tags(Resources=[builder.instance_id], Tags=[prepared])
    boto3.client("ec2").stop_instances(InstanceIds=[builder.instance_id])

    with installer.at_computer(scene.copy, scene.world) as computer:
        scene.run(computer, f"create {file} --yes")
        assert "ec2:CreateImage" in scene.decided.used()
        assert installer.refused_to_cloudformation() == set()
        other = scene.folder / "other.toml"
        other.write_text(FILE.replace('"mine"', '"other"'))
        stranger = Installer("other", f"create {other}", scene.folder)
        # IAM cannot tell whose these are. Only the stack that has made one can delete it.
        assert {
            one.action for one in of_stacks() if stranger.may(one) and "Delete" in one.action
        } == {
            "ec2:DeleteLaunchTemplate",
            "ec2:DeleteVpcEndpoints",
            "elasticloadbalancing:DeleteListener",
        }
        file.write_text(FILE.replace("count = 1", "count = 2\n[workers.b]\ncount = 1"))
        scene.run(computer, f"create {file} --yes")
        scene.run(computer, f"diff {file}")
        scene.run(computer, f"destroy {file} --yes")
    stacks = boto3.client("cloudformation").describe_stacks()["Stacks"]
    assert [stack["StackName"] for stack in stacks] == ["regrow-mine-snapshots"]
    assert scene.world.functions() == {}


def test_only_the_policies_for_a_backup_let_their_holder_read_a_snapshot(scene: Scene) -> None:
    file = scene.folder / "mine.toml"
    file.write_text(FILE)
    ec2_backends[ACCOUNT][REGION].images.publish_stock()
    left = LeftBackups("mine", boto3.Session())
    key = left.add(datetime.now(UTC))
    usual = Installer("usual", f"create {file}", scene.folder)
    assert "--from-backup --at" in unused_backups("mine", usual.session)[0]
    assert scene.decided.new_refusals() == []
    with pytest.raises(DeploymentError, match="regrow policy create FILE --from-backup"):
        choose_backup("mine", None, usual.session, print)
    # It may neither tag the snapshot nor read it without a tag.
    assert len(scene.decided.new_refusals()) == 2
    iam = boto3.client("iam")
    # The policies of both roles have the same names.
    for policy in iam.list_attached_role_policies(RoleName="usual")["AttachedPolicies"]:
        iam.detach_role_policy(RoleName="usual", PolicyArn=policy["PolicyArn"])
        iam.delete_policy(PolicyArn=policy["PolicyArn"])

    installer = Installer("own", f"create {file} --from-backup", scene.folder)
    with installer.at_computer(scene.copy, scene.world) as computer:
        plan = computer.run(f"create {file} --from-backup --dry-run -o json")
        (etcd,) = (one for one in json.loads(plan.stdout) if one["stack"] == "etcd")
        assert key in etcd["changes"][0]
        assert "--from-backup --at" in computer.run(f"check {file}").stdout
    snapshot = choose_backup("mine", None, installer.session, print).snapshot
    backups = backups_client("mine", installer.session)
    backups.grant(snapshot, InstanceId("i-1"), authorities=True)
    backups.revoke(snapshot, authorities=True)
    assert scene.decided.new_refusals() == []
