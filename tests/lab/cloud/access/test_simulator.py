"""The local IAM answers the question with which `regrow install` checks the user's rights."""

from regrow.existing.aws_rights import denied_actions


def test_the_administrator_may_install(account):
    assert denied_actions(account.client("sts"), account.client("iam")) == []


def test_a_role_may_do_only_what_its_policies_allow(account):
    answer = account.client("iam").simulate_principal_policy(
        PolicySourceArn=account.outputs["RemediateRoleArn"],
        ActionNames=["ec2:DescribeInstances", "iam:CreateRole"],
    )
    decisions = [result["EvalDecision"] for result in answer["EvaluationResults"]]
    assert decisions == ["allowed", "implicitDeny"]
