"""The CloudFormation templates pass AWS's linter, and their resources match the contracts."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from regrow.aws.stack import ensure_stack, remove_stack
from regrow.aws.template_files import CLUSTER, NETWORK, REMEDIATOR, SNAPSHOTS, WORKERS
from regrow.cluster.images import builder
from regrow.deploy.monitoring.limits import read_limits
from regrow.deploy.monitoring.template import template as monitoring
from regrow.deploy.packaging.chalice_project import FUNCTIONS
from tests.integration.deploy.conftest import Site
from tests.unit.deploy.roles import ROLES, shared_policies

TEMPLATES = [NETWORK, SNAPSHOTS, CLUSTER, WORKERS, REMEDIATOR, builder.TEMPLATE]


def silent(_: str) -> None:
    """Discard a progress message."""


@pytest.fixture
def stack(site: Site) -> dict[str, str]:
    formation = site.client("cloudformation")
    parameters = {"ClusterName": "tried", "AlarmEmail": ""}
    return ensure_stack(
        formation, "regrow-tried-remediator", REMEDIATOR.read_text(), parameters, silent
    )


@pytest.mark.parametrize("template", TEMPLATES, ids=lambda path: path.parent.name)
def test_the_cloudformation_linter_finds_no_problem(template: Path) -> None:
    lint(template)


def test_the_cloudformation_linter_finds_no_problem_in_the_stack_of_alarms(tmp_path: Path) -> None:
    made = tmp_path / "template.json"
    made.write_text(
        monitoring(
            read_limits(), cluster="tried", topic_arn="arn:aws:sns:us-east-1:123456789012:alarms"
        )
    )
    lint(made)


def lint(template: Path) -> None:
    linter = Path(sys.executable).parent / "cfn-lint"
    done = subprocess.run([str(linter), str(template)], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout


def test_a_stack_without_changes_is_not_updated(site: Site, stack: dict[str, str]) -> None:
    said: list[str] = []
    formation = site.client("cloudformation")
    parameters = {"ClusterName": "tried", "AlarmEmail": ""}
    again = ensure_stack(
        formation, "regrow-tried-remediator", REMEDIATOR.read_text(), parameters, said.append
    )
    assert again == stack
    assert said == ["stack regrow-tried-remediator is up to date"]


def test_passes_are_processed_in_order_and_become_dead_letters_after_five_attempts(
    site: Site, stack: dict[str, str]
) -> None:
    sqs = site.client("sqs")
    found = sqs.get_queue_attributes(QueueUrl=stack["PassQueueUrl"], AttributeNames=["All"])[
        "Attributes"
    ]
    assert found["FifoQueue"] == "true"
    assert found["ContentBasedDeduplication"] == "false"
    assert found["VisibilityTimeout"] == "40"
    redrive = json.loads(found["RedrivePolicy"])
    assert redrive["deadLetterTargetArn"].endswith(":regrow-tried-pass-dead.fifo")
    assert int(redrive["maxReceiveCount"]) == 5


def test_the_inbox_accepts_messages_of_auto_scaling_and_keeps_failed_ones(
    site: Site, stack: dict[str, str]
) -> None:
    sqs = site.client("sqs")
    found = sqs.get_queue_attributes(QueueUrl=stack["InboxQueueUrl"], AttributeNames=["All"])[
        "Attributes"
    ]
    assert found["QueueArn"] == stack["InboxQueueArn"]
    # Auto Scaling cannot send to a FIFO queue.
    assert found.get("FifoQueue", "false") == "false"
    assert int(found["VisibilityTimeout"]) > next(
        one.timeout_s for one in FUNCTIONS if one.name == "intake"
    )
    assert json.loads(found["RedrivePolicy"])["deadLetterTargetArn"].endswith(
        ":regrow-tried-inbox-dead"
    )


def test_the_table_has_the_keys_that_records_use(site: Site, stack: dict[str, str]) -> None:
    keys = site.client("dynamodb").describe_table(TableName=stack["TableName"])["Table"][
        "KeySchema"
    ]
    assert [(key["AttributeName"], key["KeyType"]) for key in keys] == [
        ("pk", "HASH"),
        ("sk", "RANGE"),
    ]


def test_every_role_of_the_template_has_its_shared_policies(
    site: Site, stack: dict[str, str]
) -> None:
    iam = site.client("iam")
    for role in ROLES:
        name = stack[f"{role}Arn"].rpartition("/")[2]
        shared = {policy["PolicyName"] for policy in shared_policies(role)}
        assert shared <= set(iam.list_role_policies(RoleName=name)["PolicyNames"])


def test_a_removed_stack_leaves_no_queue_table_or_role(site: Site, stack: dict[str, str]) -> None:
    remove_stack(site.client("cloudformation"), "regrow-tried-remediator", silent)
    assert stack["TableName"] not in site.client("dynamodb").list_tables()["TableNames"]
    roles = {role["RoleName"] for role in site.client("iam").list_roles()["Roles"]}
    assert "regrow-tried-remediate" not in roles
    assert not site.client("sqs").list_queues(QueueNamePrefix="regrow-tried-").get("QueueUrls")


def test_a_stack_that_exists_only_as_a_reviewed_change_set_is_created(site: Site) -> None:
    formation, said = site.client("cloudformation"), list[str]()
    template = '{"Resources": {"Queue": {"Type": "AWS::SQS::Queue"}}}'
    review = {"ChangeSetName": "look", "ChangeSetType": "CREATE", "TemplateBody": template}
    formation.create_change_set(StackName="reviewed", **review)
    assert (
        formation.describe_stacks(StackName="reviewed")["Stacks"][0]["StackStatus"]
        == "REVIEW_IN_PROGRESS"
    )
    ensure_stack(formation, "reviewed", template, {}, said.append)
    assert said[0] == "deleting stack reviewed, because its creation has failed"
    assert said[-1] == "creating stack reviewed"
