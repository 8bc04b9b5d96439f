"""A cluster that 0.4.0 has created gets the new defaults by its upgrade."""

import json

import boto3
import pytest

from functions.domain.objects.resources import SURVIVE_ZONES_TAG
from lab.releases import RELEASE_0_4
from tests.integration.deploy.computer import computer, copy_of_regrow
from tests.integration.deploy.created import shortest_file
from tests.integration.deploy.installer import Installer, decisions
from tests.integration.deploy.recorded import recorded

pytestmark = pytest.mark.before_release
GROUPS = ["regrow-mine-control-plane", "regrow-mine-worker"]


def groups():
    found = boto3.client("autoscaling").describe_auto_scaling_groups(AutoScalingGroupNames=GROUPS)
    return sorted(found["AutoScalingGroups"], key=lambda one: one["AutoScalingGroupName"])


def policies_of(role):
    found = boto3.client("iam").list_attached_role_policies(RoleName=f"regrow-mine-{role}")
    return {one["PolicyName"].removeprefix("regrow-mine-") for one in found["AttachedPolicies"]}


def test_the_printed_policy_covers_the_new_defaults_and_no_machine_is_outdated(tmp_path):
    with recorded(tmp_path) as world, decisions() as decided:
        file, iam = shortest_file(tmp_path), boto3.client("iam")
        with computer(copy_of_regrow(tmp_path / "old", RELEASE_0_4), **world.of_functions) as old:
            old.run(f"create {file} --yes")
        templates = [group["LaunchTemplate"] for group in groups()]
        assert {"zones", "journals"}.isdisjoint(policies_of("remediate") | policies_of("worker"))

        installer = Installer("ci", f"create {file}", tmp_path)
        new_policies = [f"arn:aws:iam::*:policy/regrow-mine-{one}" for one in ("zones", "journals")]
        denial = {"Effect": "Deny", "Action": "iam:CreatePolicy", "Resource": new_policies}
        document = json.dumps({"Version": "2012-10-17", "Statement": [denial]})
        iam.put_role_policy(RoleName="ci", PolicyName="older", PolicyDocument=document)
        world.changed()
        with installer.at_computer(copy_of_regrow(tmp_path / "new"), world) as new:
            plan = new.run(f"create {file} --dry-run")
            for way_back in ("survive_zones = false", "REGROW_SAVE_JOURNALS no", "RESTORE ask"):
                assert way_back in plan.stdout + plan.stderr
            refusal = new.run(f"create {file} --yes", 1).stderr
            assert "regrow-mine-zones" in refusal
            assert "regrow-mine-journals" in refusal
            assert world.changed() == set()

            iam.delete_role_policy(RoleName="ci", PolicyName="older")
            new.run(f"create {file} --yes")
            assert installer.refused_to_cloudformation() == set()
            assert "zones" in policies_of("remediate")
            assert "journals" in policies_of("worker") & policies_of("control-plane")
            assert [group["LaunchTemplate"] for group in groups()] == templates
            for group in groups():
                assert group["AvailabilityZoneImpairmentPolicy"]["ZonalShiftEnabled"]
                assert SURVIVE_ZONES_TAG in {tag["Key"] for tag in group["Tags"]}
            new.run(f"diff {file}")

            new.run(f"destroy {file} --yes")
        assert decided.new_refusals() == []
        stacks = boto3.client("cloudformation").describe_stacks()["Stacks"]
        assert [stack["StackName"] for stack in stacks] == ["regrow-mine-snapshots"]
