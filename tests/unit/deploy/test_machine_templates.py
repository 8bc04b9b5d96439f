"""Tests of the machines' IAM permissions, Auto Scaling groups and commands in the templates."""

from __future__ import annotations

import re
from itertools import permutations
from pathlib import Path
from typing import Any

import pytest

from functions.domain.etcd.restore import Action
from infra.node.actions import ACTIONS
from infra.node.agent.main import NAMESPACE
from infra.node.base.service_restarts import IN_ORDER_S, ONCE_ENDED_S, UNITS
from infra.node.joining.roles import AS_UNIT
from lab.cloud.access.access import Access, context_of
from lab.cloud.access.policies import Decision, Policy, decide
from regrow.aws.template_files import CLUSTER, SNAPSHOTS, WORKERS, parameters
from tests.templates import plain_resources
from tests.unit.deploy.roles import named


def test_the_control_planes_group_is_protected_and_registers_nowhere_by_itself() -> None:
    group = plain_resources(CLUSTER)["ControlPlaneGroup"]["Properties"]
    assert group["NewInstancesProtectedFromScaleIn"] is True
    assert "TargetGroupARNs" not in group


def cluster_statements(role: str) -> list[dict[str, Any]]:
    made = plain_resources(CLUSTER)
    shared = [entry["Properties"] for entry in made.values() if entry["Type"] == "AWS::IAM::Policy"]
    policies = [
        *made[role]["Properties"]["Policies"],
        *(policy for policy in shared if role in policy["Roles"]),
    ]
    return [statement for policy in policies for statement in policy["PolicyDocument"]["Statement"]]


def of_agents() -> set[str]:
    """Return the actions that a machine's SSM Agent is allowed."""
    policy = plain_resources(CLUSTER)["RunCommand"]["Properties"]
    (statement,) = policy["PolicyDocument"]["Statement"]
    return named(statement, "Action")


def named_places(statement: dict[str, Any]) -> list[str]:
    given = statement["Resource"]
    return [given] if isinstance(given, str) else given


def test_a_worker_may_read_its_own_bundle_and_nothing_else() -> None:
    allowed = [s for s in cluster_statements("WorkerRole") if s["Effect"] == "Allow"]
    allowed = [s for s in allowed if named(s, "Action") != of_agents()]
    granted = {
        tuple(s["Action"]) if isinstance(s["Action"], list) else s["Action"]: s for s in allowed
    }
    metrics = granted.pop("cloudwatch:PutMetricData")
    assert metrics["Condition"] == {"StringEquals": {"cloudwatch:namespace": NAMESPACE}}
    assert set(granted) == {("ssm:GetParameter", "ssm:DeleteParameter"), "kms:Decrypt"}
    own = granted["ssm:GetParameter", "ssm:DeleteParameter"]
    assert own["Resource"].endswith(":parameter/regrow/${ClusterName}/join/*")
    assert own["Condition"] == {
        "StringEquals": {"aws:ResourceTag/InstanceArn": "${ec2:SourceInstanceARN}"}
    }


def test_no_other_policy_lets_a_worker_read_another_workers_bundle() -> None:
    (denied,) = [s for s in cluster_statements("WorkerRole") if s["Action"] == "ssm:GetParameter*"]
    assert denied["Effect"] == "Deny"
    assert denied["Resource"].endswith(":parameter/regrow/${ClusterName}/join/*")
    unless = {"aws:ResourceTag/InstanceArn": "${ec2:SourceInstanceARN, 'none'}"}
    assert denied["Condition"] == {"StringNotEquals": unless}


@pytest.mark.parametrize(
    ("action", "below"),
    [
        ("ssm:*", ["kubeconfig/*", "certificate-key/*", "authorities/*"]),
        ("ssm:AddTagsToResource", ["join/*"]),
        ("ssm:PutParameter", ["join/*"]),
    ],
)
def test_no_other_policy_gives_a_worker_access_to_parameters_of_others(
    action: str, below: list[str]
) -> None:
    refused = [
        s
        for s in cluster_statements("WorkerRole")
        if s["Effect"] == "Deny" and action in s["Action"]
    ]
    assert [
        [place.rpartition("${ClusterName}/")[2] for place in named_places(s)] for s in refused
    ] == [below]
    assert "Condition" not in refused[0]


@pytest.mark.parametrize("role", ["WorkerRole", "ControlPlaneRole"])
def test_no_machine_may_read_all_parameters_below_a_path(role: str) -> None:
    (refused,) = [s for s in cluster_statements(role) if s["Action"] == "ssm:GetParametersByPath"]
    assert refused["Effect"] == "Deny"
    assert [resource.rpartition(":")[2] for resource in refused["Resource"]] == [
        "parameter/",
        "parameter/regrow*",
    ]


@pytest.mark.parametrize("role", ["WorkerRole", "ControlPlaneRole"])
def test_a_machines_credentials_work_only_from_version_2_of_the_metadata_service(role: str) -> None:
    denied = [s for s in cluster_statements(role) if s["Effect"] == "Deny" and s["Action"] == "*"]
    assert [s["Condition"] for s in denied] == [{"NumericLessThan": {"ec2:RoleDelivery": "2.0"}}]


@pytest.mark.parametrize("role", ["WorkerRole", "ControlPlaneRole"])
def test_j11_only_ec2_can_assume_a_machines_role(role: str) -> None:
    """Any other principal could choose any session name, including that of another machine."""
    declared = plain_resources(CLUSTER)[role]["Properties"]
    (trusted,) = declared["AssumeRolePolicyDocument"]["Statement"]
    assert trusted == {
        "Effect": "Allow",
        "Principal": {"Service": "ec2.${AWS::URLSuffix}"},
        "Action": "sts:AssumeRole",
    }


PARAMETERS = (
    "arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter/regrow/${ClusterName}/"
)


def of_control_planes(policy: str) -> list[dict[str, Any]]:
    policies = plain_resources(CLUSTER)["ControlPlaneRole"]["Properties"]["Policies"]
    (found,) = [
        entry["PolicyDocument"]["Statement"] for entry in policies if entry["PolicyName"] == policy
    ]
    return list(found)


def test_a_control_plane_is_allowed_only_the_calls_that_its_program_makes() -> None:
    """The list has the calls of infra/node/base/aws.py and the KMS calls of SSM for them."""
    allowed = {
        action
        for s in cluster_statements("ControlPlaneRole")
        if s["Effect"] == "Allow"
        for action in named(s, "Action")
    }
    assert allowed - of_agents() == {
        *("ssm:GetParameter", "ssm:PutParameter", "ssm:DeleteParameter", "ssm:AddTagsToResource"),
        *("kms:Decrypt", "kms:Encrypt", "kms:GenerateDataKey"),
        *(
            "elasticloadbalancing:RegisterTargets",
            "autoscaling:CompleteLifecycleAction",
            "cloudwatch:PutMetricData",
        ),
        *("ec2:DescribeInstances", "s3:PutObject", "s3:GetObject"),
        *("dynamodb:Query", "dynamodb:PutItem"),
    }


def test_a_control_plane_may_publish_exactly_the_expected_parameters() -> None:
    granted = of_control_planes("publish")[0]
    published = [
        "kubeconfig/remediate",
        "kubeconfig/read",
        "kubeconfig/mint",
        "kubeconfig/approve",
        "initialised-by",
        "founder/*",
    ]
    assert granted["Resource"] == [PARAMETERS + parameter for parameter in published]
    assert set(granted["Action"]) == {"ssm:GetParameter", "ssm:PutParameter"}


def test_a_control_plane_reads_only_parameters_that_were_written_for_it() -> None:
    own, unless_own, unchanged, _ = of_control_planes("join")
    assert (
        own["Resource"]
        == unless_own["Resource"]
        == [f"{PARAMETERS}join/*", f"{PARAMETERS}certificate-key/*"]
    )
    assert own["Condition"] == {
        "StringEquals": {"aws:ResourceTag/InstanceArn": "${ec2:SourceInstanceARN}"}
    }
    assert (unless_own["Effect"], unless_own["Action"]) == ("Deny", "ssm:GetParameter*")
    unless = {"aws:ResourceTag/InstanceArn": "${ec2:SourceInstanceARN, 'none'}"}
    assert unless_own["Condition"] == {"StringNotEquals": unless}
    assert (unchanged["Effect"], unchanged["Resource"]) == ("Deny", f"{PARAMETERS}join/*")
    assert {"ssm:AddTagsToResource", "ssm:PutParameter"} <= set(unchanged["Action"])
    allowed = [s for s in cluster_statements("ControlPlaneRole") if s["Effect"] == "Allow"]
    readers = [s for s in allowed if "ssm:GetParameter" in named(s, "Action")]
    authorities = own | {"Action": "ssm:GetParameter", "Resource": f"{PARAMETERS}authorities/*"}
    published, key, *_ = of_control_planes("publish")
    assert key["Resource"] == f"{PARAMETERS}secrets-key"
    assert readers == [published, key, own, authorities]


@pytest.mark.parametrize("action", ["ssm:PutParameter", "ssm:AddTagsToResource"])
@pytest.mark.parametrize("held", [None, "next"], ids=["no tag yet", "the tags that it is to have"])
def test_a_certificate_key_can_be_stored_whichever_tags_aws_reports_for_a_new_parameter(
    action: str, held: str | None
) -> None:
    assert decided_about_a_certificate_key(action, held=held, wanted="next") is Decision.ALLOWED


def test_no_machine_can_take_over_the_certificate_key_of_another_machine() -> None:
    assert (
        decided_about_a_certificate_key("ssm:AddTagsToResource", held="next", wanted="mine")
        is Decision.DENIED
    )
    assert decided_about_a_certificate_key("ssm:AddTagsToResource", held="next") is Decision.DENIED
    assert (
        decided_about_a_certificate_key("ssm:RemoveTagsFromResource", held="next")
        is Decision.DENIED
    )
    overwritten = {"ssm:Overwrite": "true"}
    assert (
        decided_about_a_certificate_key("ssm:PutParameter", held="next", given=overwritten)
        is Decision.DENIED
    )


def decided_about_a_certificate_key(
    action: str, *, held: str | None, wanted: str | None = None, given: dict[str, str] | None = None
) -> Decision:
    """Return the decision of the certificate key policy about an action.

    `held` is the tag InstanceArn of the existing key. `wanted` is the value that the request sets.
    """
    statements = [{**one, "Resource": "*"} for one in of_control_planes("certificate-key")]
    policy = Policy.parse("certificate-key", {"Version": "2012-10-17", "Statement": statements})
    tags = {"aws:ResourceTag/InstanceArn": held, "aws:RequestTag/InstanceArn": wanted}
    return decide([policy], Access(action), context_of(tags, given or {}))


def test_the_timeout_of_a_health_check_is_shorter_than_its_interval() -> None:
    """Elastic Load Balancing refuses other values.

    Its error is "Health check interval must be greater than the timeout".
    """
    checks = plain_resources(CLUSTER)["ApiTargetGroup"]["Properties"]
    assert (
        checks["HealthCheckTimeoutSeconds"]
        < parameters(CLUSTER)["HealthCheckIntervalSeconds"]["MinValue"]
    )


def test_a_control_plane_writes_snapshots_and_reads_only_one_with_its_tag() -> None:
    granted, lent = [s for s in cluster_statements("ControlPlaneRole") if "s3:" in str(s["Action"])]
    bucket = plain_resources(SNAPSHOTS)["SnapshotBucket"]["Properties"]["BucketName"]
    assert (granted["Action"], granted["Resource"]) == (
        "s3:PutObject",
        f"arn:${{AWS::Partition}}:s3:::{bucket}/etcd/*",
    )
    assert granted["Condition"] == {"StringEquals": {"aws:ResourceAccount": "AWS::AccountId"}}
    manifests = granted["Resource"].replace("/etcd/", "/manifests/")
    assert (lent["Action"], lent["Resource"]) == ("s3:GetObject", [granted["Resource"], manifests])
    assert lent["Condition"]["StringEquals"] == {
        "aws:ResourceAccount": "AWS::AccountId",
        "s3:ExistingObjectTag/InstanceArn": "${ec2:SourceInstanceARN}",
    }


def test_a_founder_completes_launches_of_its_own_group_alone() -> None:
    (granted,) = of_control_planes("group")
    assert granted["Action"] == "autoscaling:CompleteLifecycleAction"
    assert granted["Resource"].endswith(":autoScalingGroupName/regrow-${ClusterName}-control-plane")


def test_cloudformation_does_not_wait_for_machines_that_regrow_admits() -> None:
    """CloudFormation waits for a group's desired capacity, which defaults to its minimum size."""
    groups = (
        plain_resources(CLUSTER)["ControlPlaneGroup"]["Properties"],
        plain_resources(WORKERS)["Group"]["Properties"],
    )
    assert [group["MinSize"] for group in groups] == [1, 0]
    assert not [group for group in groups if "DesiredCapacity" in group]


@pytest.mark.parametrize(
    ("template", "name"), [(CLUSTER, "ControlPlaneTemplate"), (WORKERS, "Template")]
)
def test_the_first_boot_runs_in_the_same_systemd_unit_as_later_boots(
    template: Path, name: str
) -> None:
    """cloud-init waits for its own scripts and may kill them. It leaves this unit alone."""
    launched = plain_resources(template)[name]["Properties"]["LaunchTemplateData"]
    script, _ = launched["UserData"]
    assert f"\nexec {' '.join(AS_UNIT)} python3 /opt/regrow/node/boot.py " in script
    assert "--no-block" in AS_UNIT


def test_no_scaling_policy_changes_the_number_of_control_planes() -> None:
    group = plain_resources(CLUSTER)["ControlPlaneGroup"]["Properties"]
    assert group["MaxSize"] == "ControlPlaneCount"
    assert group["NewInstancesProtectedFromScaleIn"] is True
    assert "TargetGroupARNs" not in group


def test_lifecycle_hooks_hold_a_control_plane_at_launch_and_termination() -> None:
    made = plain_resources(CLUSTER)
    group, leaving = made["ControlPlaneGroup"]["Properties"], made["ControlPlaneHook"]["Properties"]
    (launching,) = group["LifecycleHookSpecificationList"]
    assert (launching["LifecycleHookName"], launching["DefaultResult"]) == (
        "regrow-launch",
        "ABANDON",
    )
    assert (leaving["LifecycleHookName"], leaving["DefaultResult"]) == (
        "regrow-terminate",
        "ABANDON",
    )
    assert group["InstanceLifecyclePolicy"] == {
        "RetentionTriggers": {"TerminateHookAbandon": "retain"}
    }


def content_of(document: str) -> Any:
    return plain_resources(CLUSTER)[document]["Properties"]["Content"]


def test_each_action_that_changes_a_control_plane_is_in_one_document() -> None:
    usual, restoring = (
        content_of(document)["parameters"]["action"]["allowedValues"]
        for document in ("ControlPlaneDocument", "RestoreDocument")
    )
    rehearsing = {"rehearse", "rehearse-snapshot", "stop-rehearsal"}
    assert set(restoring) == {action.value for action in Action} | rehearsing
    of_systemd_units = {"continue-restore", "continue-rehearsal"}
    assert set(usual) == set(ACTIONS) - {"members", "inspect", *of_systemd_units, *restoring}


@pytest.mark.parametrize(
    ("document", "arguments"),
    [
        (
            "ControlPlaneDocument",
            {
                "first": "arn:aws:ec2:us-east-1:123456789012:instance/i-0123456789abcdef0",
                "second": "https://10.77.1.12:2380",
            },
        ),
        ("RestoreDocument", {"number": "12", "bucket": "regrow-a-1-snapshots", "key": "etcd/a.db"}),
    ],
)
def test_a_command_to_a_control_plane_allows_no_shell_characters(
    document: str, arguments: dict[str, str]
) -> None:
    content = content_of(document)
    for name, valid in arguments.items():
        form = content["parameters"][name]["allowedPattern"]
        assert re.fullmatch(form, valid)
        signs = " '\"`$;|&<>()\\\n{}*?!~#=%@,"
        assert not [sign for sign in signs if re.fullmatch(form, valid[:-1] + sign + valid[-1])]
    (step,) = content["mainSteps"]
    (command,) = step["inputs"]["runCommand"]
    quoted = " ".join(f"'{{{{ {name} }}}}'" for name in ("action", *arguments))
    assert command.endswith(f"/etcd.py {quoted}")


@pytest.mark.parametrize("role", ["WorkerRole", "ControlPlaneRole"])
def test_a_machines_agent_takes_commands_and_reads_no_parameter(role: str) -> None:
    (granted,) = [s for s in cluster_statements(role) if named(s, "Action") == of_agents()]
    assert granted["Effect"] == "Allow"
    assert not [
        action
        for action in of_agents()
        if "Parameter" in action or "*" in action or "SendCommand" in action
    ]


def test_the_first_agent_has_its_rights_when_it_starts() -> None:
    """An SSM Agent whose first request is denied tries again only much later."""
    assert "RunCommand" in plain_resources(CLUSTER)["ControlPlaneGroup"]["DependsOn"]


def test_a_command_to_any_machine_restarts_one_of_two_services_and_takes_no_argument() -> None:
    content = plain_resources(CLUSTER)["MachineDocument"]["Properties"]["Content"]
    assert set(content["parameters"]) == {"action"}
    assert set(content["parameters"]["action"]["allowedValues"]) == set(UNITS)
    (step,) = content["mainSteps"]
    (command,) = step["inputs"]["runCommand"]
    assert command.endswith("/services.py '{{ action }}'")
    assert float(step["inputs"]["timeoutSeconds"]) > 2 * IN_ORDER_S + ONCE_ENDED_S


@pytest.mark.parametrize(
    ("document", "action"), [("EtcdMembersDocument", "members"), ("InspectDocument", "inspect")]
)
def test_a_command_that_only_reads_takes_no_parameters(document: str, action: str) -> None:
    content = content_of(document)
    (step,) = content["mainSteps"]
    assert step["inputs"]["runCommand"] == [f"exec python3 /opt/regrow/node/etcd.py {action}"]
    assert "parameters" not in content


def test_snapshots_are_encrypted_kept_for_a_month_and_never_public() -> None:
    made = plain_resources(SNAPSHOTS)
    bucket = made["SnapshotBucket"]["Properties"]
    (encryption,) = bucket["BucketEncryption"]["ServerSideEncryptionConfiguration"]
    assert encryption["ServerSideEncryptionByDefault"] == {"SSEAlgorithm": "AES256"}
    assert set(bucket["PublicAccessBlockConfiguration"].values()) == {True}
    rules = {rule.get("Prefix"): rule for rule in bucket["LifecycleConfiguration"]["Rules"]}
    assert rules["etcd/2"]["ExpirationInDays"] == 30
    assert rules["etcd/lasting/"]["NoncurrentVersionExpiration"] == {"NoncurrentDays": 30}
    assert "ExpirationInDays" not in rules["etcd/lasting/"]
    assert not [(one, other) for one, other in permutations(rules, 2) if one.startswith(other)]
    refused = made["SnapshotBucketPolicy"]["Properties"]["PolicyDocument"]["Statement"][0]
    assert (refused["Effect"], refused["Condition"]) == (
        "Deny",
        {"Bool": {"aws:SecureTransport": "false"}},
    )
