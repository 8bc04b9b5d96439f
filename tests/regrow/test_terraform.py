"""OpenTofu with the real AWS provider applies the written module to the local AWS."""

from __future__ import annotations

import json
import logging
import os
import re
import subprocess
import zipfile
from base64 import b64encode
from dataclasses import replace
from hashlib import sha256

import pytest

from functions.domain.alerts.urgency import MINIMAL_ALARMS
from functions.domain.policy.repair_policy import RepairPolicy, repair_policy_of
from functions.domain.policy.stage_tags import tags_of, tags_to_heal
from lab.building import opentofu
from lab.building.checkouts import checkout_of, python_of
from lab.paths import WorldError
from lab.releases import RELEASE_0_4
from regrow.aws.kms_keys import is_readable, stored_secrets
from regrow.basics.errors import DeploymentError
from regrow.basics.version import VERSION_VARIABLE, is_older
from regrow.deploy.monitoring.limits import limits_with
from regrow.deploy.packaging.chalice_project import Network
from regrow.deploy.previous import read_previous
from regrow.existing.cluster import ApiServer, ExistingCluster
from regrow.existing.terraform import GroupVariables, Variables
from regrow.existing.terraform_owned import OWNER_TAG
from regrow.existing.written import write_files
from regrow.installation import Account
from regrow.settings.changing import plan_change
from tests.lab.cloud.advice.shell import follow
from tests.lab.cloud.machines.rig import aws, delays, eventually
from tests.model.builders import group
from tests.regrow.launching import an_image, own_script, start_group

__all__ = ["aws", "delays"]
pytestmark = pytest.mark.before_release
GROUP = "web (spot)"
TOKEN = "/regrow/prod/kubeconfig/remediate"
ALLOWED = {"Effect": "Allow", "Action": "*", "Resource": "*"}
WEBHOOK = "https://ops:PASSWORD@hooks.example.org/alerts"
PAGER = "https://pager.example.org/PASSWORD"
SOURCE = "./regrow/terraform-module"


@pytest.fixture
def tofu(aws, tmp_path, monkeypatch):
    """Return OpenTofu in a folder with the written files. The group has one machine."""
    environment = {
        "AWS_ENDPOINT_URL": aws.cloud.endpoint,
        "AWS_ACCESS_KEY_ID": "test",
        "AWS_SECRET_ACCESS_KEY": "test",
        "AWS_REGION": "us-east-1",
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
    }
    for name, value in environment.items():
        monkeypatch.setenv(name, value)
    ec2 = aws.client("ec2")
    data = own_script(an_image(ec2))
    ec2.create_launch_template(LaunchTemplateName="web", LaunchTemplateData=data)
    targets = aws.client("elbv2").create_target_group(
        Name="web", Protocol="TCP", Port=80, VpcId=aws.vpc
    )
    arns = [targets["TargetGroups"][0]["TargetGroupArn"]]
    subnets = ",".join(aws.subnets)
    start_group(
        aws.client("autoscaling"), GROUP, "1", VPCZoneIdentifier=subnets, TargetGroupARNs=arns
    )
    scale(aws, 1)
    aws.client("s3").create_bucket(Bucket="code")
    write(tmp_path)
    return opentofu.OpenTofu(opentofu.ensure(), tmp_path, {**environment, "HOME": str(tmp_path)})


def write(folder, variables=None):
    api = ApiServer("https://10.0.0.10:6443", "YQ==")
    groups = (replace(group(), name=GROUP),)
    cluster = ExistingCluster("prod", "v1.34.3", api, groups, (), Network())
    write_files(
        cluster, Account("us-east-1"), folder / "regrow", "ops@example.com", None, variables
    )


def described(aws):
    return aws.client("autoscaling").describe_auto_scaling_groups()["AutoScalingGroups"][0]


def scale(aws, size):
    aws.client("autoscaling").update_auto_scaling_group(
        AutoScalingGroupName=GROUP, MaxSize=size, DesiredCapacity=size
    )
    eventually(lambda: len(aws.machines.running()) == size)


def ours(described):
    tags = described.get("Tags", ())
    found = {tag["Key"]: tag["Value"] for tag in tags if tag["Key"].startswith("regrow:")}
    return {key: value for key, value in found.items() if key != OWNER_TAG}


def modes(aws):
    return [ours(aws.instance(one)).get("regrow:mode") for one in aws.machines.running()]


def hooks(aws):
    found = aws.client("autoscaling").describe_lifecycle_hooks(AutoScalingGroupName=GROUP)
    return sorted(hook["LifecycleHookName"] for hook in found["LifecycleHooks"])


def functions(aws):
    return aws.client("lambda").list_functions()["Functions"]


def settings(aws, name):
    return {function["Environment"]["Variables"].get(name) for function in functions(aws)}


def test_the_module_observes_heals_installs_a_new_version_and_leaves_nothing(aws, tofu):
    instructions = (tofu.folder / "regrow/README.md").read_text()
    (printed,) = re.findall(r'module "regrow".*?(?=```)', instructions, re.DOTALL)
    (tofu.folder / "main.tf").write_text(printed.replace("FOLDER", "./regrow"))
    tofu.configure(SOURCE, bucket="code", settings={"REGROW_ALERT_LEVEL": "all"})
    tofu.apply()
    assert ours(described(aws)) == tags_of("prod") | {"regrow:mode": "observe"}
    assert (modes(aws), hooks(aws)) == (["observe"], [])
    assert (settings(aws, "REGROW_MODE"), settings(aws, "REGROW_ALERT_LEVEL")) == (
        {"observe"},
        {"all"},
    )

    (marked,) = aws.machines.running()
    aws.client("ec2").terminate_instances(InstanceIds=[marked])
    eventually(lambda: aws.state(marked) == "terminated")
    scale(aws, 2)
    ssm = aws.client("ssm")
    (key,) = settings(aws, "REGROW_SECRETS_KEY")
    secret = {"Type": "SecureString", "KeyId": key, "Overwrite": True}
    ssm.put_parameter(Name=TOKEN, Value="a-secret-token", **secret)
    (token,) = (one for one in stored_secrets("prod", ssm) if one.name == TOKEN)
    assert not is_readable(token, ssm), "the module's placeholder is no secret"
    write(tofu.folder)
    assert tofu.planned() == []

    code = tofu.folder / "regrow/functions.zip"
    with zipfile.ZipFile(code, "a") as package:
        package.writestr("newer.py", "")
    healing = {"heal": True, "repair": True, "hold_launches": True}
    tofu.configure(SOURCE, bucket="code", groups={GROUP: healing})
    tofu.apply()
    digest = b64encode(sha256(code.read_bytes()).digest()).decode()
    assert [function["CodeSha256"] for function in functions(aws)] == [digest] * 8
    assert (settings(aws, "REGROW_MODE"), settings(aws, "REGROW_ALERT_LEVEL")) == (
        {"by-group"},
        {None},
    )
    assert ours(described(aws)) == tags_of("prod") | tags_to_heal(repair=True, hold_launches=True)
    assert (modes(aws), hooks(aws)) == (["heal", "heal"], ["regrow-launch", "regrow-terminate"])
    stored = ssm.get_parameter(Name=TOKEN, WithDecryption=True)["Parameter"]
    assert stored["Value"] == "a-secret-token"
    assert "a-secret-token" not in (tofu.folder / "terraform.tfstate").read_text()

    outputs = json.loads(tofu.run("output", "-json"))["regrow"]["value"]
    manifests = {tofu.folder / file for file in outputs["manifests"]}
    assert manifests == set((tofu.folder / "regrow").glob("*.yaml"))
    follow("\n".join(outputs["load_balancer_commands"]), aws)
    targets = aws.client("elbv2").describe_tags(ResourceArns=described(aws)["TargetGroupARNs"])
    assert ours(targets["TagDescriptions"][0]) == {"regrow:cluster": "prod"}

    tofu.run("destroy", "-auto-approve")
    assert (functions(aws), hooks(aws), ours(described(aws))) == ([], [], {})
    assert OWNER_TAG not in str(described(aws))
    assert [ours(aws.instance(one)) for one in aws.machines.running()] == [{}, {}]
    assert aws.client("cloudformation").describe_stacks()["Stacks"] == []
    assert ssm.describe_parameters()["Parameters"] == []
    assert aws.client("s3").list_objects_v2(Bucket="code")["KeyCount"] == 0


def test_variables_reach_the_stack_and_a_plan_names_wrong_ones(aws, tofu):
    wrong: dict[str, dict[str, object]] = {
        "hold_launches need heal": {"groups": {GROUP: {"repair": True}}},
        "joins must be": {"groups": {GROUP: {"heal": True, "joins": "by-hand"}}},
        "Machines that join through Regrow": {"groups": {GROUP: {"joins": "by-regrow"}}},
        "No such setting": {"groups": {}, "settings": {"REGROW_MODE": "heal"}},
        "delete_in_time.*it must be": {"settings": {"REGROW_DRAIN_OVERDUE": "delete_in_time"}},
    }
    for cause, variables in wrong.items():
        tofu.configure(SOURCE, bucket="code", **variables)
        with pytest.raises(WorldError, match=f"(?s){cause}"):
            tofu.run("plan")

    iam = aws.client("iam")
    everything = {"Version": "2012-10-17", "Statement": [ALLOWED]}
    policy = iam.create_policy(PolicyName="boundary", PolicyDocument=json.dumps(everything))
    boundary = policy["Policy"]["Arn"]
    tofu.configure(
        SOURCE,
        bucket="code",
        groups={GROUP: {"heal": True, "joins": "only-regrow"}},
        permissions_boundary=boundary,
        role_path="/platform/",
        tags={"team": "platform"},
        settings={"REGROW_MONITORING": "minimal", "REGROW_MARK_PODS": "no"},
        webhook_url=WEBHOOK,
        pager_url=PAGER,
    )
    assert "PASSWORD" not in tofu.run("plan")
    tofu.apply()
    assert tofu.planned() == []
    listed = aws.client("sns").list_subscriptions()["Subscriptions"]
    urls = {
        one["TopicArn"].split(":")[-1]: one["Endpoint"]
        for one in listed
        if one["Protocol"] == "https"
    }
    assert urls == {"regrow-prod-alarms": WEBHOOK, "regrow-prod-alarms-pager": PAGER}
    manifests = json.loads(tofu.run("output", "-json"))["regrow"]["value"]["manifests"]
    assert manifests == ["regrow/observe.yaml", "regrow/heal.yaml"]
    assert len(aws.client("cloudwatch").describe_alarms()["MetricAlarms"]) == len(MINIMAL_ALARMS)
    assert "regrow:joins" not in ours(described(aws))
    role = iam.get_role(RoleName="regrow-prod-remediate")["Role"]
    assert role["PermissionsBoundary"]["PermissionsBoundaryArn"] == boundary
    assert role["Path"] == "/platform/"
    (stack,) = aws.client("cloudformation").describe_stacks()["Stacks"]
    assert stack["Tags"] == [{"Key": "team", "Value": "platform"}]
    assert "PASSWORD" not in str(stack)

    elsewhere = replace(tofu, environment={**tofu.environment, "AWS_REGION": "eu-west-1"})
    with pytest.raises(WorldError, match="These files were written for the account"):
        elsewhere.run("plan")


def test_written_variables_count_until_the_caller_sets_its_own(aws, tofu):
    ec2 = aws.client("ec2")
    created = ec2.create_security_group(GroupName="f", Description="f", VpcId=aws.vpc)
    network = Network(tuple(aws.subnets), (created["GroupId"],))
    tags = {"regrow:repair-silent": "reboot", "regrow:condition:GpuReady": "after=0 replace"}
    changes = {"machine": {"DiskUsedPercent": {"above": 90}}, "cluster": {"PodsPending": None}}
    groups = {GROUP: GroupVariables("repair", tags)}
    chosen = {"REGROW_REBALANCE": "drain"}
    write(tofu.folder, Variables(groups, chosen, limits_with(changes), network=network))

    def installed():
        alarms = aws.client("cloudwatch").describe_alarms()["MetricAlarms"]
        bounds = {one["AlarmName"]: one["Threshold"] for one in alarms}
        return (
            bounds["regrow-prod-disk-used-percent"],
            bounds.get("regrow-prod-pods-pending"),
            *settings(aws, "REGROW_LIMITS_CHANGED"),
            *settings(aws, "REGROW_REBALANCE"),
            read_previous("prod", account.session).network,
        )

    account = Account("us-east-1")
    tofu.configure(SOURCE, bucket="code")
    tofu.apply()
    assert tofu.planned() == []
    assert ours(described(aws)) == tags_of("prod") | tags_to_heal(repair=True) | tags
    assert installed() == (90, None, "DiskUsedPercent", "drain", network)

    previous = read_previous("prod", account.session)
    for name, value, of, advice in (
        ("REGROW_REBALANCE", "ignore", None, 'REGROW_REBALANCE = "ignore" into .* settings'),
        ("DiskUsedPercent", None, None, "remove DiskUsedPercent from .* thresholds"),
        ("regrow:repair-impaired", "none", GROUP, r'"none" into .* groups\["web \(spot\)"\].tags'),
        ("regrow:condition:GpuReady", None, GROUP, 'remove "regrow:condition:GpuReady" from'),
        ("regrow:mode", "observe", GROUP, r"\].heal"),
    ):
        with pytest.raises(DeploymentError, match=advice):
            plan_change(previous, account, name, value, of)
    assert not plan_change(previous, account, "regrow:max-age", "30d", GROUP).is_empty

    outside = {"subnet_ids": [], "security_group_ids": []}
    own = {"groups": {GROUP: {}}, "settings": {}, "thresholds": {}, "network": outside}
    tofu.configure(SOURCE, bucket="code", **own)
    tofu.apply()
    assert installed() == (85, 0, None, None, Network())


WRITE_IN_RELEASE = f"""
import dataclasses, pathlib, sys
from regrow.deploy.packaging.chalice_project import Network
from regrow.existing.cluster import ApiServer, ExistingCluster
from regrow.existing.written import write_files
from regrow.installation import Account
from tests.model.builders import group

api = ApiServer("https://10.0.0.10:6443", "YQ==")
groups = (dataclasses.replace(group(), name={GROUP!r}),)
cluster = ExistingCluster("prod", "v1.34.3", api, groups, (), Network())
write_files(cluster, Account("us-east-1"), pathlib.Path(sys.argv[1], "regrow"), "ops@example.com")
"""


def write_with_release(folder):
    """The release builds its package for the Python that runs it, which must be one of its own."""
    release = checkout_of(RELEASE_0_4)
    subprocess.run([python_of(release), "-c", WRITE_IN_RELEASE, folder], cwd=release, check=True)


def is_ever_repaired(aws, tofu):
    """Apply, and replay the changes of the group's tags at their worst times.

    A change that may allow a repair counts from its start, and any other from its end. So it shows
    if one does not wait for the other.
    """
    tags, repaired = ours(described(aws)), False
    messages = [
        json.loads(line) for line in tofu.run("apply", "-auto-approve", "-json").splitlines()
    ]
    final = ours(described(aws))
    for message in messages:
        resource = message.get("hook", {}).get("resource", {})
        if resource.get("resource_type") != "aws_autoscaling_group_tag":
            continue
        key = resource["resource_key"].removeprefix(f"{GROUP} ")
        value = final.get(key)
        is_early = value == "heal" if key == "regrow:mode" else value != "none"
        if message["type"] == ("apply_start" if is_early else "apply_complete"):
            tags = {name: text for name, text in (tags | {key: value}).items() if text}
            policy = repair_policy_of(replace(group(), tags=tags), RepairPolicy())
            repaired |= tags.get("regrow:mode") == "heal" and bool(policy.silent or policy.impaired)
    assert tags == final
    return repaired


def test_a_group_with_repair_off_is_never_repaired_while_its_tags_change(aws, tofu):
    """It begins with the code and the state of the release."""
    write_with_release(tofu.folder)
    older = {"REGROW_TELL": "all", "REGROW_LADDER_SILENT": "reboot"}
    tofu.configure(SOURCE, bucket="code", groups={GROUP: {"heal": True}}, settings=older)
    tofu.apply()
    assert ours(described(aws))["regrow:ladder-silent"] == "none"
    account = Account("us-east-1")
    previous = read_previous("prod", account.session)
    with pytest.raises(DeploymentError, match="under its older name"):
        plan_change(previous, account, "regrow:repair-silent", "reboot", GROUP)
    (change,) = plan_change(previous, account, "regrow:max-age", "30d", GROUP).changes
    assert len(change.details) == 1, "it renames no tag of the release's module"
    write(tofu.folder)

    autoscaling = aws.client("autoscaling")
    own = {"ResourceId": GROUP, "ResourceType": "auto-scaling-group", "Key": "regrow:repair-silent"}
    autoscaling.create_or_update_tags(Tags=[own | {"Value": "reboot", "PropagateAtLaunch": False}])
    with pytest.raises(WorldError, match=r"would\s+overwrite"):
        tofu.run("plan")
    autoscaling.delete_tags(Tags=[own])

    assert not is_ever_repaired(aws, tofu)
    assert not is_ever_repaired(aws, tofu)
    assert ours(described(aws)) == tags_of("prod") | tags_to_heal(repair=False)
    assert (tofu.planned(), hooks(aws)) == ([], ["regrow-terminate"])
    chosen = read_previous("prod", account.session).settings
    assert (chosen["REGROW_ALERT_LEVEL"], chosen["REGROW_REPAIR_SILENT"]) == ("all", "reboot")

    for groups in ({GROUP: {}}, {}, {GROUP: {"heal": True}}):
        tofu.configure(SOURCE, bucket="code", groups=groups)
        assert not is_ever_repaired(aws, tofu)
    tofu.configure(SOURCE, bucket="code", groups={GROUP: {"heal": True, "repair": True}})
    assert is_ever_repaired(aws, tofu)


def test_a_plan_refuses_older_files_unless_a_downgrade_is_allowed(aws, tofu):
    def written_by(version):
        file = tofu.folder / "regrow/terraform-module/installation.json"
        file.write_text(json.dumps(json.loads(file.read_text()) | {"version": version}))
        template = json.loads((tofu.folder / "regrow/regrow.json").read_text())
        for resource in template["Resources"].values():
            if resource["Type"] == "AWS::Lambda::Function":
                resource["Properties"]["Environment"]["Variables"][VERSION_VARIABLE] = version
        (tofu.folder / "regrow/regrow.json").write_text(json.dumps(template))

    installed = "0.9.0+20300101000000.gabc"
    written_by(installed)
    tofu.configure(SOURCE, bucket="code", groups={})
    tofu.apply()
    for version in ("0.9.0+unknown", "0.9.0+20310101000000.gabc", "0.10.0"):
        written_by(version)
        assert not is_older(version, than=installed)
        tofu.run("plan")
    for version in ("0.9.0+20290101000000.gabc", "0.9.0", "0.8.10"):
        written_by(version)
        assert is_older(version, than=installed)
        with pytest.raises(WorldError, match=re.escape(f"prod has Regrow {installed},")):
            tofu.apply()
    assert settings(aws, VERSION_VARIABLE) == {installed}
    tofu.configure(SOURCE, bucket="code", groups={}, allow_downgrade=True)
    tofu.apply()
    assert settings(aws, VERSION_VARIABLE) == {"0.8.10"}

    written_by("0.1.0")
    tofu.configure(SOURCE, bucket="code", groups={})
    tofu.run("destroy", "-auto-approve")
    assert functions(aws) == []


def test_a_plan_needs_no_right_to_read_functions(aws, tofu, caplog):
    """The first version of the module read none."""
    tofu.configure(SOURCE, bucket="code", groups={})
    tofu.apply()
    with caplog.at_level(logging.DEBUG, logger="lab.cloud.server"):
        assert tofu.planned() == []
        assert "/2015-03-31/functions" not in caplog.text
        assert functions(aws)
        eventually(lambda: "/2015-03-31/functions" in caplog.text)
