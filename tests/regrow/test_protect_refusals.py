"""`regrow protect` says why it does not apply, and what each machine lacks."""

from __future__ import annotations

import json
from dataclasses import replace

import boto3
import pytest
from click.testing import CliRunner

from functions.domain.objects.resources import CLUSTER_TAG, ROLE_TAG
from regrow.errors import UserMustActError
from regrow.existing.control_plane_checks import checks, profiles_of, refuse_other_kinds
from regrow.existing.control_plane_programs import await_agents, program_removals
from regrow.existing.control_plane_roles import roles_of
from regrow.existing.eks import EksCluster
from tests.regrow.empty_account import REGION, account, install_functions, join_all
from tests.regrow.kubeadm_cluster import KUBEADM, connected
from tests.regrow.kubeadm_cluster import agents as agents
from tests.regrow.kubernetes_server import VERSION

__all__ = ["account"]


def configure(account, etcd="local: {}"):
    account.objects.replaced[KUBEADM] = {"data": {"ClusterConfiguration": f"etcd: {{{etcd}}}"}}


def refusal(account):
    result = account.run("protect", "--yes")
    assert result.exit_code == 3, result.output
    (sentence,) = result.output.splitlines()
    return sentence


@pytest.fixture(autouse=True)
def _kubeadm(account):
    join_all(account)
    configure(account)


def test_stacked_etcd_only_lacks_the_installation(account):
    assert refusal(account).endswith("Run first: regrow install --region us-east-1")


@pytest.mark.parametrize(("version", "name"), [("v1.34.1+k3s1", "k3s"), ("v1.34.1+rke2r1", "RKE2")])
def test_k3s_and_rke2_are_refused_in_one_sentence(account, version, name):
    for path in ("/version", "/version/"):
        account.objects.replaced[path] = VERSION | {"gitVersion": version}
    assert f"because {name} manages its datastore" in refusal(account)


def test_kops_is_refused_in_one_sentence(account):
    account.objects.nodes[0]["metadata"]["labels"]["kops.k8s.io/instancegroup"] = "nodes"
    assert "because kOps manages" in refusal(account)


def test_external_etcd_is_refused_in_one_sentence(account):
    configure(account, "external: {endpoints: ['https://10.0.0.5:2379']}")
    assert "because their etcd is external" in refusal(account)


def test_a_cluster_without_kubeadms_configuration_is_refused(account):
    account.objects.replaced[KUBEADM] = None
    assert "because kubeadm did not make them" in refusal(account)
    account.objects.replaced[KUBEADM] = {"data": {"ClusterConfiguration": "{"}}
    assert "no valid ClusterConfiguration" in refusal(account)


def test_eks_is_refused_in_one_sentence():
    cluster = connected()
    eks = EksCluster("prod", cluster.api.url, cluster.api.ca_data, "API")
    with pytest.raises(UserMustActError, match="because on EKS, AWS runs them"):
        refuse_other_kinds(replace(cluster, api=replace(cluster.api, eks=eks)))


def test_control_planes_that_join_through_regrow_are_left_as_they_are(account):
    install_functions("prod", REGROW_CLUSTER="prod")
    assert "saves and heals them already" in refusal(account)


def become_control_planes(account, machines):
    for node in account.objects.nodes:
        if node["spec"]["providerID"].rpartition("/")[2] in machines:
            node["metadata"]["labels"]["node-role.kubernetes.io/control-plane"] = ""


def test_control_planes_are_found_by_their_addresses(account):
    become_control_planes(account, account.groups["batch"])
    by_id = connected()
    for node in account.objects.nodes:
        node["spec"] = {}
    by_address = connected()
    assert [group.name for group in by_address.control_plane_groups] == ["batch"]
    assert len(by_address.control_plane_instances) == 3
    assert by_address.control_plane_instances == by_id.control_plane_instances


def test_a_joining_control_plane_does_not_make_its_group_one_of_workers(account):
    become_control_planes(account, account.groups["batch"][:1])
    of_group = {"ResourceId": "batch", "ResourceType": "auto-scaling-group"}
    tags = {CLUSTER_TAG: "prod", ROLE_TAG: "control-plane"}
    boto3.client("autoscaling", REGION).create_or_update_tags(
        Tags=[
            of_group | {"Key": key, "Value": value, "PropagateAtLaunch": True}
            for key, value in tags.items()
        ]
    )
    assert [group.name for group in connected().groups] == ["web"]


def found(result):
    cluster = connected()
    profiles = profiles_of(cluster)
    roles = roles_of(set().union(*profiles.values()), "prod", boto3.client("iam", REGION))
    return [
        f"{one.text}: {one.fix}" for one in checks(cluster, profiles, roles) if one.result == result
    ]


def give_role(*machines):
    iam = boto3.client("iam", REGION)
    iam.create_role(RoleName="nodes", AssumeRolePolicyDocument="{}")
    profile = iam.create_instance_profile(InstanceProfileName="nodes")["InstanceProfile"]
    iam.add_role_to_instance_profile(InstanceProfileName="nodes", RoleName="nodes")
    for machine in machines:
        boto3.client("ec2", REGION).associate_iam_instance_profile(
            InstanceId=machine, IamInstanceProfile={"Arn": profile["Arn"], "Name": "nodes"}
        )


@pytest.mark.slow
def test_each_lack_of_a_machine_is_named_with_its_fix(account, agents):
    (machine,) = (one.id for one in connected().control_plane_instances)
    (no_role,) = found("fail")
    assert f"aws ec2 associate-iam-instance-profile --instance-id {machine}" in no_role
    give_role(machine, account.groups["web"][0])
    assert found("fail") == []
    notes = "\n".join(found("note"))
    assert f"does not reach {machine}: The plan gives its role the permissions" in notes
    assert "up to half an hour" in notes
    assert "sudo systemctl restart '*amazon-ssm-agent.service'" in notes
    assert "workers have the role nodes too" in notes
    iam = boto3.client("iam", REGION)
    allowed = {"Effect": "Allow", "Action": "s3:PutObject", "Resource": "*"}
    document = json.dumps({"Version": "2012-10-17", "Statement": [allowed]})
    policy = iam.create_policy(PolicyName="regrow-prod-control-planes", PolicyDocument=document)
    iam.attach_role_policy(RoleName="nodes", PolicyArn=policy["Policy"]["Arn"])
    (no_agent,) = found("fail")
    assert f"does not reach {machine}: An SSM Agent that had no permissions" in no_agent
    assert "install it there and in the image" in no_agent
    agents.append(machine)
    assert found("fail") == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("is_asked", "answer", "wait"),
    [(True, "\n", "35 min"), (True, "n\n", "90 s"), (False, "", "90 s")],
)
def test_a_user_at_a_terminal_may_wait_until_a_sleeping_agent_wakes(agents, is_asked, answer, wait):
    (machine,) = (one.id for one in connected().control_plane_instances)
    ssm, said = boto3.client("ssm", REGION), list[str]()

    def say(text):
        said.append(text)
        if text.startswith("waiting"):
            agents.append(machine)

    with CliRunner().isolation(input=answer):
        assert await_agents([machine], ssm, say, asks=is_asked) == {machine}
        # Nobody is asked about an agent that is connected. The input has no second answer.
        assert await_agents([machine], ssm, say, asks=is_asked) == {machine}
    assert "systemctl restart" in said[0]
    assert said[1:] == [f"waiting up to {wait} for the SSM Agent of {machine}"]


@pytest.mark.usefixtures("agents")
def test_a_group_needs_a_role_for_new_machines_and_no_workers(account):
    become_control_planes(account, account.groups["batch"][:1])
    failed = "\n".join(found("fail"))
    assert "batch has both workers and control planes" in failed
    assert "new machines of batch get no IAM role" in failed
    become_control_planes(account, account.groups["batch"])
    assert "has both" not in "\n".join(found("fail"))


@pytest.mark.usefixtures("agents")
def test_a_removal_names_the_folders_on_a_machine_that_it_cannot_reach():
    (instance,) = connected().control_plane_instances
    (change,) = program_removals([instance], boto3.client("ssm", REGION))
    said: list[str] = []
    change.carry_out(said.append)
    assert f"does not reach {instance.id}. Delete /opt/regrow-etcd and " in said[-1]
