"""Tests of each function's IAM permissions, as the remediator's template defines them."""

from __future__ import annotations

from fnmatch import fnmatchcase

import pytest

from regrow.aws.template_files import REMEDIATOR
from tests.templates import plain_resources
from tests.unit.deploy.roles import (
    OF_LAMBDA,
    ROLES,
    actions,
    named,
    statements,
    who_may,
)


def arn_of(service: str) -> str:
    """Return the ARN prefix of a service in the form that the templates use."""
    return f"arn:${{AWS::Partition}}:{service}:${{AWS::Region}}:${{AWS::AccountId}}"


def test_topics_and_rules_of_this_account_may_send_to_the_inbox() -> None:
    policy = plain_resources(REMEDIATOR)["InboxPolicy"]["Properties"]
    assert policy["Queues"] == ["InboxQueue"]
    (allowed,) = (one for one in policy["PolicyDocument"]["Statement"] if one["Effect"] == "Allow")
    assert allowed["Action"] == "sqs:SendMessage"
    assert allowed["Resource"] == "InboxQueue.Arn"
    assert allowed["Principal"] == {"Service": ["sns.amazonaws.com", "events.amazonaws.com"]}
    here = "${AWS::Region}:${AWS::AccountId}"
    senders = [
        f"arn:${{AWS::Partition}}:sns:{here}:*",
        f"arn:${{AWS::Partition}}:events:{here}:rule/*",
    ]
    assert allowed["Condition"] == {"ArnLike": {"aws:SourceArn": senders}}


def test_auto_scaling_may_send_to_the_inbox_and_do_nothing_else() -> None:
    role = plain_resources(REMEDIATOR)["InboxSenderRole"]["Properties"]
    (trusted,) = role["AssumeRolePolicyDocument"]["Statement"]
    assert trusted["Principal"] == {"Service": "autoscaling.amazonaws.com"}
    (granted,) = [
        statement
        for policy in role["Policies"]
        for statement in policy["PolicyDocument"]["Statement"]
    ]
    assert set(granted["Action"]) == {"sqs:SendMessage", "sqs:GetQueueUrl"}
    assert granted["Resource"] == "InboxQueue.Arn"


def test_only_drill_and_remediate_may_terminate_and_only_workers_of_their_cluster() -> None:
    workers = {
        "StringEquals": {
            "ec2:ResourceTag/regrow:cluster": "ClusterName",
            "ec2:ResourceTag/regrow:role": "worker",
        }
    }
    in_a_group = {"Null": {"ec2:ResourceTag/aws:autoscaling:groupName": "false"}}
    conditions = {
        role: [s["Condition"] for s in statements(role) if s["Action"] == "ec2:TerminateInstances"]
        for role in who_may("ec2:TerminateInstances")
    }
    assert conditions == {"DrillRole": [workers], "RemediateRole": [workers | in_a_group]}


def test_remediate_may_not_terminate_while_regrow_only_observes() -> None:
    policy = plain_resources(REMEDIATOR)["ObserveOnly"]
    denial, _ = policy["Properties"]["PolicyDocument"]["Statement"]

    def is_denied(action: str) -> bool:
        return not any(fnmatchcase(action, pattern) for pattern in denial["NotAction"])

    assert (policy["Condition"], denial["Effect"]) == ("OnlyObserves", "Deny")
    assert "RemediateRole" in policy["Properties"]["Roles"]
    assert is_denied("ec2:TerminateInstances")
    assert not is_denied("ec2:DescribeInstances")


@pytest.mark.parametrize(
    ("action", "roles"),
    [
        ("autoscaling:CompleteLifecycleAction", {"RemediateRole"}),
        ("autoscaling:RecordLifecycleActionHeartbeat", {"RemediateRole"}),
        ("autoscaling:SuspendProcesses", {"RemediateRole"}),
        ("autoscaling:ResumeProcesses", {"SweepRole", "RemediateRole"}),
        ("autoscaling:CreateOrUpdateTags", {"RemediateRole"}),
        ("autoscaling:TerminateInstanceInAutoScalingGroup", {"RemediateRole", "DrillRole"}),
        ("ec2:RebootInstances", {"RemediateRole"}),
        ("ssm:SendCommand", {"RemediateRole", "DrillRole", "ReadRole"}),
        ("autoscaling:DeleteTags", {"SweepRole"}),
        ("elasticloadbalancing:DeregisterTargets", {"RemediateRole"}),
        ("ec2:GetConsoleOutput", {"RemediateRole"}),
        ("ec2:DescribeImages", {"MintRole", "RemediateRole", "SweepRole", "DrillRole", "ReadRole"}),
        ("autoscaling:StartInstanceRefresh", {"RemediateRole"}),
        ("autoscaling:CancelInstanceRefresh", {"RemediateRole"}),
        ("autoscaling:SetInstanceProtection", {"RemediateRole"}),
        ("ec2:RunInstances", set()),
        ("ssm:PutParameter", {"MintRole"}),
        ("ssm:DeleteParameter", {"MintRole"}),
        ("kms:Encrypt", {"MintRole"}),
        ("sns:Publish", {"IntakeRole", "RemediateRole", "SweepRole"}),
        ("lambda:InvokeFunction", {"IntakeRole", "RemediateRole", "SweepRole"}),
    ],
)
def test_only_the_listed_roles_may_take_actions_that_change_something(
    action: str, roles: set[str]
) -> None:
    assert who_may(action) == roles


def partitions(role: str, *, writing: bool) -> set[str]:
    """Return the partition keys of the table that a role may write or read.

    The result contains `*` if a statement has no limit.
    """
    changes = {"dynamodb:PutItem", "dynamodb:UpdateItem", "dynamodb:DeleteItem"}
    found: set[str] = set()
    for statement in statements(role):
        wanted = changes if writing else {"dynamodb:GetItem", "dynamodb:Query"}
        if statement["Effect"] == "Allow" and named(statement, "Action") & wanted:
            conditions = statement.get("Condition", {}).values()
            found |= {
                key for condition in conditions for key in condition["dynamodb:LeadingKeys"]
            } or {"*"}
    return found


@pytest.mark.parametrize(
    ("role", "may_write", "may_read"),
    [
        ("IntakeRole", set(), set()),
        (
            "RemediateRole",
            {
                "case",
                "flight",
                "machine",
                "ended",
                "said",
                "aside",
                "abandoned",
                "admission",
                "control-plane",
                "doubt",
                "observed",
                "restore",
                "restore-request",
                "renewal",
                "evicted",
                "brake",
                "saved-volumes",
                "open-incident",
                "history#*",
            },
            {"*"},
        ),
        (
            "SweepRole",
            {
                "machine",
                "said",
                "aside",
                "abandoned",
                "brake",
                "observed",
                "snapshot-timer",
                "saved-volumes",
                "open-incident",
                "incident",
                "history#cluster",
            },
            {"*"},
        ),
        (
            "DrillRole",
            {"pause", "invitation", "restore-request", "renewal-request", "history#i-*"},
            {"*"},
        ),
        ("ReadRole", set(), {"*"}),
        (
            "MintRole",
            {"join"},
            {"join", "approval", "admission", "control-plane", "invitation", "restore"},
        ),
        (
            "ApproveRole",
            {"approval", "key"},
            {"join", "approval", "key", "machine", "invitation"},
        ),
    ],
)
def test_each_role_reads_and_writes_only_its_own_partitions_of_the_table(
    role: str, may_write: set[str], may_read: set[str]
) -> None:
    assert partitions(role, writing=True) == may_write
    assert partitions(role, writing=False) == may_read


def resources_of(role: str, action: str) -> list[str]:
    """Return the resources on which a role may perform the action."""
    found: list[str] = []
    for statement in statements(role):
        on = statement["Resource"]
        if action in named(statement, "Action"):
            found += [on] if isinstance(on, str) else on
    return found


@pytest.mark.parametrize(
    ("role", "parameters"),
    [
        ("RemediateRole", ["kubeconfig/remediate"]),
        ("SweepRole", ["kubeconfig/remediate"]),
        ("DrillRole", ["kubeconfig/remediate"]),
        ("ReadRole", ["kubeconfig/read"]),
        ("MintRole", ["kubeconfig/mint"]),
        ("ApproveRole", ["initialised-by", "kubeconfig/approve"]),
        ("WebhookRole", ["slack-webhook"]),
    ],
)
def test_each_function_reads_its_own_identity_and_no_bundle(
    role: str, parameters: list[str]
) -> None:
    begin = f"{arn_of('ssm')}:parameter/regrow/${{ClusterName}}/"
    assert resources_of(role, "ssm:GetParameter") == [begin + parameter for parameter in parameters]


def test_the_drill_function_may_list_etcd_members_but_not_change_them() -> None:
    begin = (
        "arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:document/regrow-${ClusterName}-"
    )
    machines = "arn:${AWS::Partition}:ec2:${AWS::Region}:${AWS::AccountId}:instance/*"
    assert resources_of("DrillRole", "ssm:SendCommand") == [f"{begin}etcd-members", machines]
    assert resources_of("RemediateRole", "ssm:SendCommand") == [
        f"{begin}control-plane", f"{begin}etcd-members", f"{begin}journals", f"{begin}machine",
        f"{begin}upkeep", machines,
    ]  # fmt: skip


def test_the_drill_function_receives_messages_only_from_dead_letter_queues() -> None:
    for action in ("sqs:ReceiveMessage", "sqs:DeleteMessage", "sqs:ChangeMessageVisibility"):
        assert resources_of("DrillRole", action) == ["PassDeadQueue.Arn", "InboxDeadQueue.Arn"]
    assert resources_of("DrillRole", "sqs:SendMessage") == ["PassQueue.Arn", "InboxQueue.Arn"]


def test_passes_call_the_minter_and_the_approver_and_the_sweep_the_approver_alone() -> None:
    begin = f"{arn_of('lambda')}:function:regrow-${{ClusterName}}-"
    assert resources_of("RemediateRole", "lambda:InvokeFunction") == [
        f"{begin}mint",
        f"{begin}approve",
    ]
    assert resources_of("SweepRole", "lambda:InvokeFunction") == [f"{begin}approve"]


def test_the_minter_leaves_a_bundle_only_with_the_tags_that_bind_it_to_an_instance() -> None:
    (granted,) = [s for s in statements("MintRole") if "ssm:PutParameter" in s["Action"]]
    assert "ssm:AddTagsToResource" in granted["Action"]
    assert granted["Resource"].endswith(":parameter/regrow/${ClusterName}/join/*")
    assert granted["Condition"]["StringEquals"] == {"aws:RequestTag/regrow:cluster": "ClusterName"}
    assert granted["Condition"]["StringLike"]["aws:RequestTag/InstanceArn"].endswith(
        ":instance/i-*"
    )


@pytest.mark.parametrize("action", ["autoscaling:CreateOrUpdateTags", "autoscaling:DeleteTags"])
def test_roles_may_change_only_suspension_tags_and_only_on_groups_of_the_cluster(
    action: str,
) -> None:
    for role in who_may(action):
        (granted,) = [s for s in statements(role) if s["Action"] == action]
        assert granted["Condition"] == {
            "StringEquals": {"aws:ResourceTag/regrow:cluster": "ClusterName"},
            "ForAllValues:StringEquals": {
                "aws:TagKeys": ["regrow:launch-suspended-until", "regrow:launch-suspended-because"]
            },
        }


@pytest.mark.parametrize("role", sorted(ROLES - {"IntakeRole", "WebhookRole"}))
def test_function_code_may_not_use_lambdas_rights_for_network_interfaces(role: str) -> None:
    (refused,) = [statement for statement in statements(role) if statement["Effect"] == "Deny"]
    assert refused["Resource"] == "*"
    interfaces = {action for action in actions(role) & OF_LAMBDA if action.startswith("ec2:")}
    assert interfaces
    assert [
        one for one in interfaces if not any(fnmatchcase(one, ruled) for ruled in refused["Action"])
    ] == []
    ((operator, condition),) = refused["Condition"].items()
    assert operator == "ArnLike"
    function = f"{arn_of('lambda')}:function:regrow-${{ClusterName}}-{role_to_function(role)}"
    assert fnmatchcase(function, condition["lambda:SourceFunctionArn"])


def role_to_function(role: str) -> str:
    return role.removesuffix("Role").lower()


@pytest.mark.parametrize("role", sorted(ROLES))
def test_no_function_has_a_wildcard_action(role: str) -> None:
    assert not [action for action in actions(role) if "*" in action]


@pytest.mark.parametrize("role", sorted(ROLES))
def test_j11_only_lambda_can_assume_a_functions_role(role: str) -> None:
    declared = plain_resources(REMEDIATOR)[role]["Properties"]
    (trusted,) = declared["AssumeRolePolicyDocument"]["Statement"]
    assert trusted == {
        "Effect": "Allow",
        "Principal": {"Service": "lambda.amazonaws.com"},
        "Action": "sts:AssumeRole",
    }


def test_unhealthy_machines_may_be_rebooted_or_replaced_only_in_their_own_cluster() -> None:
    (rebooted,) = [
        s for s in statements("RemediateRole") if "ec2:RebootInstances" in named(s, "Action")
    ]
    assert rebooted["Condition"] == {
        "StringEquals": {"aws:ResourceTag/regrow:cluster": "ClusterName"}
    }
    ended = "autoscaling:TerminateInstanceInAutoScalingGroup"
    for role, prefix in (("RemediateRole", "aws"), ("DrillRole", "autoscaling")):
        (replaced,) = [s for s in statements(role) if ended in named(s, "Action")]
        assert replaced["Condition"] == {
            "StringEquals": {f"{prefix}:ResourceTag/regrow:cluster": "ClusterName"}
        }
    documents, machines = [
        s for s in statements("RemediateRole") if "ssm:SendCommand" in named(s, "Action")
    ]
    begin = (
        "arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:document/regrow-${ClusterName}-"
    )
    assert documents["Resource"] == [
        f"{begin}control-plane",
        f"{begin}etcd-members",
        f"{begin}journals",
        f"{begin}machine",
        f"{begin}upkeep",
    ]
    assert machines["Condition"] == {
        "StringEquals": {"ssm:resourceTag/regrow:cluster": "ClusterName"}
    }
