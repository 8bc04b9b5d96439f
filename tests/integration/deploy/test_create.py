"""Test `regrow create` in an account: create a cluster, run again, and remove it."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import pytest
from botocore.exceptions import ClientError

from functions.clients.autoscaling import AutoScalingClient
from functions.domain.objects.resources import InstanceId, Transition
from regrow.aws.emptying import release_machines
from regrow.aws.instance_types import refuse_unfit_types
from regrow.aws.lookups import if_allowed
from regrow.aws.stack import ensure_stack
from regrow.aws.template_files import NETWORK, WORKERS
from regrow.aws.zones import choose_zones
from regrow.basics.changes import NOTHING_TO_CHANGE
from regrow.basics.errors import DeploymentError
from regrow.cluster.create.checking import check
from regrow.cluster.create.creating import make_stacks, table
from regrow.cluster.create.given_subnets import vpc_of
from regrow.cluster.create.planned_stacks import network_stack
from regrow.cluster.create.previewing import Preview, as_text
from regrow.cluster.create.removing import remove
from regrow.cluster.file.cluster_spec import ClusterSpec
from regrow.cluster.images.checks import image_of
from tests.integration.deploy.comparing import compared
from tests.integration.deploy.conftest import Site, World
from tests.integration.deploy.created import (
    SPOT,
    Told,
    capacity,
    described,
    functions,
    made,
    stacks,
)
from tests.lab.cloud.machines.rig import eventually


class Watching(Told):
    """Records the groups' desired capacities when the creation of the functions' stack begins."""

    def __init__(self, site: Site, *groups: str) -> None:
        super().__init__()
        self.site, self.groups, self.wanted = site, groups, list[int]()

    def say(self, text: str) -> None:
        super().say(text)
        if text.startswith("creating stack") and text.endswith("-remediator"):
            self.wanted = [capacity(self.site, group) for group in self.groups]


def test_groups_launch_only_the_first_control_plane_until_the_functions_are_deployed(
    world: World,
) -> None:
    site, groups = world.site, ("regrow-early-control-plane", "regrow-early-worker")
    watching = Watching(site, *groups)
    least = {"worker": {"count": 3, "minimum": 2}}
    made(site, described(site, "early", control_planes={"count": 3}, workers=least), watching)
    assert watching.wanted == [1, 0]
    assert [capacity(site, group) for group in groups] == [3, 3]

    made(
        site,
        described(
            site,
            "early",
            control_planes={"count": 3},
            workers={"worker": {"count": 4, "minimum": 4}},
        ),
    )
    assert capacity(site, "regrow-early-worker") == 4


def test_parameters_of_a_failed_creation_are_deleted_but_a_running_cluster_is_kept(
    world: World,
) -> None:
    site = world.site
    ssm = site.client("ssm")
    ssm.put_parameter(Name="/regrow/again/initialised-by", Value="i-0abc", Type="String")
    make_stacks(described(site, "again"), site.session, lambda _: None)
    assert ssm.get_parameters_by_path(Path="/regrow/again", Recursive=True)["Parameters"] == []

    ssm.put_parameter(Name="/regrow/lives/initialised-by", Value="i-0abc", Type="String")
    tags = [{"ResourceType": "instance", "Tags": [{"Key": "regrow:cluster", "Value": "lives"}]}]
    site.client("ec2").run_instances(
        ImageId=site.image(), MinCount=1, MaxCount=1, TagSpecifications=tags
    )
    with pytest.raises(DeploymentError, match="a cluster lives already exists, with i-") as refused:
        made(site, described(site, "lives", control_planes={"instance_type": "m99.large"}))
    assert "m99.large" in str(refused.value), "all problems are reported together"
    assert len(ssm.get_parameters_by_path(Path="/regrow/lives", Recursive=True)["Parameters"]) == 1
    assert stacks(site, "lives") == {}


def test_create_is_repeatable_and_an_upgrade_keeps_open_cases(
    world: World,
) -> None:
    site = world.site
    created = made(site, described(site, "whole", control_planes={"count": 3}))
    assert created.groups == (
        "regrow-whole-control-plane",
        "regrow-whole-worker",
        "regrow-whole-batch",
    )
    assert "alerts have no receiver. To subscribe" in table(created)
    groups = site.client("autoscaling").describe_auto_scaling_groups(
        AutoScalingGroupNames=list(created.groups)
    )
    described_groups = {one["AutoScalingGroupName"]: one for one in groups["AutoScalingGroups"]}
    assert [described_groups[name]["DesiredCapacity"] for name in created.groups] == [3, 2, 1]
    assert len(described_groups["regrow-whole-control-plane"]["AvailabilityZones"]) == 3
    plain = described_groups["regrow-whole-worker"]
    assert "LaunchTemplate" in plain, plain
    assert not plain.get("MixedInstancesPolicy"), plain["MixedInstancesPolicy"]
    batch = described_groups["regrow-whole-batch"]["MixedInstancesPolicy"]
    assert [one["InstanceType"] for one in batch["LaunchTemplate"]["Overrides"]] == [
        "m5.large",
        "m5a.large",
    ]
    assert batch["InstancesDistribution"]["OnDemandPercentageAboveBaseCapacity"] == 0
    found = functions(site, "whole")
    inside = {
        name.rpartition("-")[2]
        for name, one in found.items()
        if len(one["VpcConfig"].get("SubnetIds", [])) == 3
    }
    assert inside == {"remediate", "sweep", "drill", "read", "mint", "approve"}

    site.client("autoscaling").set_desired_capacity(
        AutoScalingGroupName="regrow-whole-worker", DesiredCapacity=5
    )
    told = Told()
    made(site, described(site, "whole", control_planes={"count": 3}), told)
    # A second run keeps the capacity to which the group was scaled.
    assert capacity(site, "regrow-whole-worker") == 5
    fitting = {
        line.split()[1].removeprefix("regrow-whole-")
        for line in told.lines
        if line.startswith("stack ") and line.endswith(" is up to date")
    }
    assert fitting == set(stacks(site, "whole")) - {"monitoring", "secrets", "upkeep", "zones"}
    assert fitting > {"network", "snapshots", "cluster", "workers-worker"}
    assert NOTHING_TO_CHANGE in told.lines
    assert functions(site, "whole") == found

    cases = {"TableName": "regrow-whole"}
    case = {"pk": {"S": "case"}, "sk": {"S": "i-0123456789abcdef0"}}
    site.client("dynamodb").put_item(**cases, Item=case)
    (site.checkout / "functions" / "answer.py").write_text("ANSWER = 2\n")
    made(
        site,
        described(site, "whole", control_planes={"count": 5}, settings={"REGROW_MAX_IN_FLIGHT": 3}),
    )
    assert site.client("dynamodb").get_item(**cases, Key=case)["Item"] == case
    upgraded = functions(site, "whole")
    assert {name: one["FunctionArn"] for name, one in upgraded.items()} == {
        name: one["FunctionArn"] for name, one in found.items()
    }
    assert not {one["CodeSha256"] for one in upgraded.values()} & {
        one["CodeSha256"] for one in found.values()
    }


@pytest.mark.every_change
def test_a_removal_keeps_the_snapshots_and_does_not_touch_a_cluster_with_a_similar_name(
    world: World,
) -> None:
    site = world.site
    for name in ("gone", "gone-not"):
        made(site, described(site, name))
        site.client("ssm").put_parameter(
            Name=f"/regrow/{name}/initialised-by", Value="i-0abc", Type="String"
        )
    others = stacks(site, "gone-not"), functions(site, "gone-not")
    told = Told()
    remove("gone", session=site.session, build=site.build / "gone", progress=told)
    left = {name for name in stacks(site, "gone") if not name.startswith("not-")}
    assert left == {"snapshots"}
    assert set(functions(site, "gone")) == set(functions(site, "gone-not"))
    names = [one["Name"] for one in site.client("ssm").describe_parameters()["Parameters"]]
    assert {name for name in names if name.startswith("/regrow/gone")} == {
        "/regrow/gone-not/initialised-by",
        "/regrow/gone-not/secrets-key",
    }
    of_it = [{"Name": "tag:regrow:cluster", "Values": ["gone"]}]
    assert site.client("ec2").describe_vpcs(Filters=of_it)["Vpcs"] == []
    assert "kept: regrow-gone-123456789012-snapshots" in "\n".join(told.lines)
    assert (stacks(site, "gone-not"), functions(site, "gone-not")) == others
    assert (
        made(site, described(site, "gone")).snapshot_bucket == "regrow-gone-123456789012-snapshots"
    )


def test_a_removal_keeps_the_hooks_of_a_cluster_with_the_same_words_in_its_name(world):
    site = world.site
    for name in ("workers-a", "a-workers"):
        make_stacks(described(site, name, workers={"worker": {}}), site.session, lambda _: None)
    autoscaling = site.client("autoscaling")

    def hooks_of_the_other():
        found = autoscaling.describe_lifecycle_hooks(AutoScalingGroupName="regrow-a-workers-worker")
        return {hook["LifecycleHookName"] for hook in found["LifecycleHooks"]}

    assert "regrow-launch" in hooks_of_the_other()
    remove("workers-a", session=site.session, build=site.build / "workers-a", progress=Told())
    assert set(stacks(site, "workers-a")) == {"snapshots"}
    assert "regrow-launch" in hooks_of_the_other()


@pytest.mark.parametrize(
    ("networks", "said"),
    [
        ({"10.1.0.0/16": "us-east-1a", "10.2.0.0/16": "us-east-1b"}, "are in 2 VPCs"),
        ({"10.3.0.0/16": "us-east-1a"}, "are all in us-east-1a; use subnets in two zones or more"),
        (
            {"10.100.1.0/24": "us-east-1a", "10.100.2.0/24": "us-east-1b"},
            "kubeadm's network for Services",
        ),
        (
            {
                "10.4.0.0/18": "us-east-1a",
                "10.4.64.0/18": "us-east-1a",
                "10.4.128.0/18": "us-east-1b",
            },
            "several subnets in one",
        ),
    ],
)
def test_unsuitable_subnets_are_refused(site: Site, networks: dict[str, str], said: str) -> None:
    ec2, subnets, vpcs = site.client("ec2"), [], dict[str, str]()
    for network, zone in networks.items():
        block = f"{network.rsplit('.', 2)[0]}.0.0/16"
        vpc = vpcs.get(block) or ec2.create_vpc(CidrBlock=block)["Vpc"]["VpcId"]
        vpcs[block] = vpc
        subnet = ec2.create_subnet(VpcId=vpc, CidrBlock=network, AvailabilityZone=zone)["Subnet"]
        subnets.append(subnet["SubnetId"])
    with pytest.raises(DeploymentError, match=said):
        vpc_of(subnets, ec2)


def test_a_check_without_the_necessary_right_is_skipped_and_reported():
    said = list[str]()
    with if_allowed(said.append):
        raise ClientError(
            {"Error": {"Code": "UnauthorizedOperation", "Message": "no"}}, "DescribeInstanceTypes"
        )
    assert "DescribeInstanceTypes" in said[0]
    with pytest.raises(ClientError, match="RequestLimitExceeded"), if_allowed(said.append):
        raise ClientError(
            {"Error": {"Code": "RequestLimitExceeded", "Message": "slow"}}, "DescribeInstanceTypes"
        )


@pytest.mark.parametrize(
    ("images", "said"),
    [
        ([], "does not exist"),
        ([{"RootDeviceName": "/dev/sda1"}], "has no tag regrow:kubernetes-version"),
        (
            [
                {
                    "RootDeviceName": "/dev/sda1",
                    "BlockDeviceMappings": [{"DeviceName": "/dev/sda1", "Ebs": {"VolumeSize": 50}}],
                    "Tags": [{"Key": "regrow:kubernetes-version", "Value": "v1.36.3"}],
                }
            ],
            "has a disk of 50 GiB, and disk_gib is 30",
        ),
        (
            [{"Tags": [{"Key": "regrow:kubernetes-version", "Value": "v1.33.5"}]}],
            "has Kubernetes v1.33.5; control planes need 1.34 or newer",
        ),
    ],
)
def test_an_unsuitable_image_is_refused(
    site: Site, images: list[dict[str, Any]], said: str
) -> None:
    class Account:
        """A fake EC2 that has these images and all instance types."""

        def describe_images(self, **_: Any) -> dict[str, Any]:
            return {
                "Images": [
                    {"ImageId": "ami-1", "Architecture": "x86_64", **image} for image in images
                ]
            }

        def get_paginator(self, operation: str) -> Any:
            return site.client("ec2").get_paginator(operation)

        def run_instances(self, **_: Any) -> None:
            raise ClientError(
                {"Error": {"Code": "DryRunOperation", "Message": "would have"}}, "RunInstances"
            )

    with pytest.raises(DeploymentError, match=f"image ami-1 {said}"):
        image_of(WORKERS, {"ImageId": "ami-1"}, Account(), print, controls=True)


def test_a_missing_image_is_named(site):
    with pytest.raises(DeploymentError, match="image ami-0123456789abcdef0 does not exist"):
        image_of(WORKERS, {"ImageId": "ami-0123456789abcdef0"}, site.client("ec2"), print)


def test_a_network_uses_zones_that_offer_all_instance_types_and_keeps_them():
    class Region:
        """A fake region whose first zone lacks the instance type.

        It asserts that the caller never asks for Local Zones.
        """

        def describe_availability_zones(self, Filters: Any) -> Any:  # noqa: N803 - EC2's names
            assert {"Name": "zone-type", "Values": ["availability-zone"]} in Filters
            return {"AvailabilityZones": [{"ZoneName": f"us-west-1{letter}"} for letter in "abc"]}

        def get_paginator(self, _: str) -> Any:
            return self

        def paginate(self, **_: Any) -> Any:
            return [
                {
                    "InstanceTypeOfferings": [
                        {"Location": f"us-west-1{x}", "InstanceType": "t3.medium"} for x in "bc"
                    ]
                }
            ]

    types = ["t3.medium"]
    assert choose_zones((), types, None, Region()) == ("us-west-1b", "us-west-1c")
    assert choose_zones(("us-west-1a", "us-west-1c"), types, 3, Region()) == (
        "us-west-1a",
        "us-west-1c",
        "us-west-1b",
    )
    assert choose_zones(("us-west-1a", "us-west-1c"), types, 2, Region()) == (
        "us-west-1a",
        "us-west-1c",
    )
    with pytest.raises(DeploymentError, match=r"t3\.medium are offered together in us-west-1b"):
        choose_zones((), types, 3, Region())


def test_a_network_with_zones_that_aws_chose_keeps_them(site):
    chosen_by_aws = {"ClusterName": "older", "ZoneNames": ""}
    formation = site.client("cloudformation")
    ensure_stack(formation, "regrow-older-network", NETWORK.read_text(), chosen_by_aws, print)

    # The network's first zone does not offer this type, so a new network would use other zones.
    workers = {"worker": {"instance_types": ["trn1.32xlarge"]}}
    description = described(site, "older", workers=workers)
    update = network_stack(description, check(description, site.session, print))
    assert update.parameters["ZoneNames"] == "us-east-1a,us-east-1b,us-east-1c"


def test_an_update_resumes_launches_that_regrow_suspended_but_not_those_of_the_operator(world):
    site = world.site
    description = described(site, "held")
    make_stacks(description, site.session, lambda _: None)
    autoscaling, said = site.client("autoscaling"), list[str]()
    ours, theirs = "regrow-held-worker", "regrow-held-batch"
    AutoScalingClient(autoscaling).suspend_launch(
        ours, "3 launches in a row", until=datetime(2030, 1, 1, tzinfo=UTC)
    )
    autoscaling.suspend_processes(AutoScalingGroupName=theirs, ScalingProcesses=["Launch"])
    make_stacks(description, site.session, said.append)
    groups = autoscaling.describe_auto_scaling_groups(AutoScalingGroupNames=[ours, theirs])[
        "AutoScalingGroups"
    ]
    suspended = {one["AutoScalingGroupName"] for one in groups if one["SuspendedProcesses"]}
    assert suspended == {theirs}
    assert [line.split()[1] for line in said if line.startswith("group ")] == [f"{ours}:"]
    assert not any(
        tag["Key"].startswith("regrow:launch-suspended") for one in groups for tag in one["Tags"]
    )


def test_a_group_with_a_machine_in_standby_can_be_removed(world):
    site = world.site
    make_stacks(described(site, "rests"), site.session, lambda _: None)
    autoscaling, group = site.client("autoscaling"), "regrow-rests-control-plane"
    (found,) = autoscaling.describe_auto_scaling_groups(AutoScalingGroupNames=[group])[
        "AutoScalingGroups"
    ]
    machine = found["Instances"][0]["InstanceId"]

    def state() -> str:
        (found,) = autoscaling.describe_auto_scaling_instances(InstanceIds=[machine])[
            "AutoScalingInstances"
        ]
        return str(found["LifecycleState"])

    if eventually(lambda: state() != "Pending" and state()) == "Pending:Wait":
        AutoScalingClient(autoscaling).complete_hooks(
            InstanceId(machine), group, Transition.LAUNCHING
        )
    eventually(lambda: state() == "InService")
    autoscaling.enter_standby(
        AutoScalingGroupName=group, InstanceIds=[machine], ShouldDecrementDesiredCapacity=False
    )
    assert state() == "Standby"
    release_machines(group, autoscaling)
    eventually(
        lambda: (
            not autoscaling.describe_auto_scaling_instances(InstanceIds=[machine])[
                "AutoScalingInstances"
            ]
        )
    )


def test_a_group_that_is_released_launches_nothing_and_holds_nothing(world):
    site = world.site
    make_stacks(described(site, "joins"), site.session, lambda _: None)
    autoscaling, name = site.client("autoscaling"), "regrow-joins-control-plane"

    def group():
        return autoscaling.describe_auto_scaling_groups(AutoScalingGroupNames=[name])[
            "AutoScalingGroups"
        ][0]

    assert group()["NewInstancesProtectedFromScaleIn"]
    release_machines(name, autoscaling)
    assert "Launch" in [one["ProcessName"] for one in group()["SuspendedProcesses"]]
    assert not group()["NewInstancesProtectedFromScaleIn"]
    assert not autoscaling.describe_lifecycle_hooks(AutoScalingGroupName=name)["LifecycleHooks"]


@pytest.mark.parametrize(
    ("instance_type", "said"),
    [
        ("t4g.medium", "is for x86_64, but t4g.medium runs arm64"),
        ("m99.large", "instance_types: .*m99.large"),
    ],
)
def test_instance_types_that_do_not_run_the_image_are_refused(site, instance_type, said):
    image = {"ImageId": "ami-1", "Architecture": "x86_64"}
    refuse_unfit_types(image, ["t3.medium", "m5.large"], site.client("ec2"))
    with pytest.raises(DeploymentError, match=said):
        refuse_unfit_types(image, ["t3.medium", instance_type], site.client("ec2"))


def test_missing_rights_in_the_cluster_are_reported_after_everything_else_is_deployed(
    world: World,
) -> None:
    site = world.site
    assert made(site, described(site, "alone")).deployment
    site.client("ssm").put_parameter(
        Name="/regrow/alone/initialised-by", Value="i-0abc", Type="String"
    )
    with pytest.raises(
        DeploymentError, match=r"the functions are deployed, but .*: i-0abc: .*; run this again"
    ):
        made(site, described(site, "alone", workers={"worker": {"count": 4, "minimum": 3}}))
    # The group must be scaled already, because an operator who applies the rights by hand does not
    # run the command again.
    assert capacity(site, "regrow-alone-worker") == 4
    assert len(functions(site, "alone")) == 8
    assert "monitoring" in stacks(site, "alone")


def test_without_a_count_the_current_number_of_control_planes_is_kept(world: World) -> None:
    site = world.site
    made(site, described(site, "kept", control_planes={"count": 1}))
    made(site, described(site, "kept"))
    assert capacity(site, "regrow-kept-control-plane") == 1


def test_an_existing_cluster_keeps_its_network_and_control_planes(world: World) -> None:
    site = world.site
    made(site, described(site, "stands", control_planes={"count": 3}))
    for change, said in (
        ({"network": {"zones": 2}}, r"network is 10\.60\.0\.0/16 in 3 zones"),
        ({"network": {"cidr": "10.61.0.0/16"}}, "You can only add zones"),
        ({"control_planes": {"count": 1}}, "control_planes.count is 1, and there are 3"),
        ({"api_address": "10.60.0.9"}, "api_address is 'not given' in the existing cluster"),
    ):
        with pytest.raises(DeploymentError, match=said):
            made(site, described(site, "stands", **{"control_planes": {"count": 3}} | change))


def test_planned_changes_are_listed_and_nothing_is_changed(world: World) -> None:
    site = world.site

    def entries(description: ClusterSpec) -> dict[str, tuple[str, list[str]]]:
        found = (one for one in compared(description, site.session) if " " not in one.stack)
        return {one.stack.removeprefix("regrow-known-"): (one.action, one.changes) for one in found}

    first = described(site, "known")
    parts = ["network", "snapshots", "cluster", "workers-worker", "workers-batch"]
    planned = entries(first)
    assert "alias/regrow-known-backups" in planned["snapshots"][1][0]
    assert planned | {"snapshots": ("create", [])} == {part: ("create", []) for part in parts}
    assert stacks(site, "known") == {}
    make_stacks(first, site.session, lambda _: None)
    assert entries(first) == {part: ("keep", []) for part in parts}
    larger = described(site, "known", workers={"worker": {"disk_gib": 50}, "batch": SPOT})
    assert entries(larger)["workers-worker"] == ("update", ["VolumeSizeGiB: 30 -> 50"])


def test_a_login_that_may_not_read_functions_still_gets_a_diff_of_the_stacks(world):
    site = world.site
    spec = described(site, "reader", workers={"worker": {}})
    made(site, spec)

    def refuse(**_):
        raise ClientError({"Error": {"Code": "AccessDeniedException"}}, "GetFunctionConfiguration")

    site.session.events.register("before-call.lambda", refuse)
    entries = Preview(spec, site.session).entries()
    assert {one.action for one in entries} == {"keep"}
    assert "settings and limits were not compared" in as_text(entries)


def test_only_check_and_diff_warn_that_create_would_refuse_a_downgrade(world):
    site, functions = world.site, world.site.client("lambda")
    made(site, spec := described(site, "newer", workers={"worker": {}}))
    preview = Preview(spec, site.session)
    preview.creation.source = site.checkout
    assert preview.refusals() == []
    newer = {"Variables": {"REGROW_VERSION": "9.0.0+20400101120000.gabcdef1"}}
    functions.update_function_configuration(
        FunctionName="regrow-newer-remediate", Environment=newer
    )
    assert "which is newer" in preview.refusals()[0]
    assert "would refuse" not in preview.remarks()


def test_a_login_that_may_not_read_subscriptions_still_gets_a_diff_of_the_settings(world):
    site = world.site
    made(site, described(site, "reader", workers={"worker": {}}))

    def refuse(**_):
        raise ClientError({"Error": {"Code": "AuthorizationError"}}, "ListSubscriptionsByTopic")

    def changes(**more):
        preview = Preview(described(site, "reader", workers={"worker": {}}, **more), site.session)
        preview.creation.source = site.checkout
        return as_text(one for one in preview.entries() if one.action != "keep")

    site.session.events.register("before-call.sns.ListSubscriptionsByTopic", refuse)
    assert changes() == ""
    assert "REGROW_MODE: not set -> observe" in changes(settings={"REGROW_MODE": "observe"})
