"""`regrow uninstall` deletes nothing that machines still need."""

from __future__ import annotations

from base64 import b64encode
from dataclasses import replace

import pytest
from moto import mock_aws

from functions.domain.objects.resources import CLUSTER_TAG, JOINS_TAG, MODE_TAG
from regrow.errors import UserMustActError
from regrow.existing.cluster import ApiServer, ExistingCluster
from regrow.existing.stopping import refuse_if_machines_need_regrow
from regrow.existing.uninstalling import refuse_if_role_is_in_use
from regrow.installation import Account
from tests.model.builders import ONE, THREE, TWO, group, instance, member
from tests.regrow import launching
from tests.regrow.launching import own_script

PROFILE = "arn:aws:iam::123456789012:instance-profile/regrow-prod-worker"
ACCOUNT = Account("us-east-1")
HEALED = {CLUSTER_TAG: "prod", MODE_TAG: "heal", JOINS_TAG: "by-itself"}
GROUP = group(name="web", cluster="prod", tags=HEALED)
WANTED = {"UserData": b64encode(launching.WANTED.user_data("web").encode()).decode()}


def cluster(instances=()):
    api = ApiServer("https://10.0.0.10:6443", "YQ==")
    return ExistingCluster("prod", "v1.34.3", api, (GROUP,), instances, None)


@pytest.fixture
def ec2(monkeypatch):
    monkeypatch.setenv("MOTO_EC2_LOAD_DEFAULT_AMIS", "false")
    with mock_aws():
        yield ACCOUNT.client("ec2")


def start_group(ec2, *versions):
    """Start the group `web` without machines, with the last version of its template."""
    first, *others = versions
    ec2.create_launch_template(LaunchTemplateName="web", LaunchTemplateData=first)
    for data in others:
        ec2.create_launch_template_version(LaunchTemplateName="web", LaunchTemplateData=data)
    zones = ["us-east-1a"]
    launching.start_group(ACCOUNT.client("autoscaling"), "web", "$Latest", AvailabilityZones=zones)


def test_uninstall_is_refused_while_new_machines_would_wait_for_regrow(ec2):
    start_group(ec2, own_script("ami-1"), {**own_script("ami-1"), **WANTED})
    with pytest.raises(UserMustActError, match="Switch web back to version 1"):
        refuse_if_machines_need_regrow(GROUP, ACCOUNT)


def test_the_role_of_machines_stays_while_a_launch_template_names_it(ec2):
    with_profile = {**own_script("ami-1"), "IamInstanceProfile": {"Arn": PROFILE}}
    start_group(ec2, own_script("ami-1"), with_profile)
    refuse_if_machines_need_regrow(GROUP, ACCOUNT)
    with pytest.raises(UserMustActError, match="Switch web back to version 1"):
        refuse_if_role_is_in_use(GROUP, cluster(), ACCOUNT)


def test_the_role_of_machines_stays_while_one_of_them_has_it(ec2):
    start_group(ec2, own_script("ami-1"))
    web = replace(GROUP, members=(member(ONE), member(TWO)))
    instances = (instance(ONE, profile=PROFILE), instance(TWO), instance(THREE, profile=PROFILE))
    with pytest.raises(UserMustActError, match=f"regrow replace {ONE}$"):
        refuse_if_role_is_in_use(web, cluster(instances=instances), ACCOUNT)


def test_a_group_whose_launch_template_was_deleted_does_not_stop_the_removal(ec2):
    start_group(ec2, own_script("ami-1"))
    ec2.delete_launch_template(LaunchTemplateName="web")
    refuse_if_machines_need_regrow(GROUP, ACCOUNT)
    refuse_if_role_is_in_use(GROUP, cluster(), ACCOUNT)
