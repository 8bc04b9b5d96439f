"""What `regrow certificates --recover` decides and says. The drills show its work on machines."""

from datetime import timedelta

import boto3
import pytest
from click.testing import CliRunner
from moto import mock_aws

from functions.clients.table.state_store import StateStore
from functions.domain.etcd.upkeep import YEAR, Certificate, Report, Task, Upkeep
from regrow.aws.template_files import REMEDIATOR, resources
from regrow.cli import main
from regrow.cluster.create.warnings import expiry_warnings
from regrow.operations.certificate_recovery import Found
from regrow.texts import certificates_text
from tests.model.builders import NOW, ONE


def left(days):
    end = NOW + timedelta(days=days)
    return Certificate("ca.crt", end - YEAR, end)


def found(**reports):
    return Found(NOW, reports, (), {})


@pytest.mark.parametrize(
    ("last", "renewed"),
    [
        (Report(left(0)), ["c", "a"]),
        (Report(left(300), kubelet=left(-1)), ["c", "a"]),
        (Report(left(1), kubelet=left(1)), []),
    ],
)
def test_nothing_restarts_unless_something_has_expired(last, renewed):
    assert found(a=Report(left(59)), b=Report(left(61)), c=last).to_renew == renewed


def test_an_expired_authority_and_a_running_task_are_refused():
    assert "would not help" in str(found(a=Report(left(-1), authority=left(0))).refusal)
    assert "Try again" in str(found(a=Report(works_on=Task.DEFRAGMENT)).refusal)
    assert "a: no agent" in str(Found(NOW, {}, (), {"a": "no agent"}).refusal)
    assert found(a=Report(left(-1), authority=left(1))).refusal is None


@pytest.mark.parametrize("replaces", [False, True])
def test_expired_workers_are_terminated_only_on_request(replaces):
    answer = {"cluster": "prod", "renewed": ["a"], "expired_workers": ["w"], "unreached": {}}
    assert ("Terminate" in certificates_text.plan(answer, replaces=replaces)) is replaces
    result = certificates_text.result(answer | {"replaced_workers": ["w"] * replaces})
    assert ("--replace-workers" in result) is not replaces


@pytest.mark.parametrize(("leaf", "authority", "count"), [(61, 366, 0), (59, 366, 1), (99, 364, 1)])
def test_check_and_diff_warn_of_what_ends_soon(leaf, authority, count):
    with mock_aws():
        dynamodb = boto3.client("dynamodb", region_name="us-east-1")
        assert "not read" in expiry_warnings("prod", dynamodb, NOW)[0]
        declared = resources(REMEDIATOR)["Table"]["Properties"]
        keys = {name: declared[name] for name in ("KeySchema", "AttributeDefinitions")}
        dynamodb.create_table(TableName="regrow-prod", BillingMode="PAY_PER_REQUEST", **keys)
        upkeep = Upkeep(NOW, NOW, NOW, {ONE: Report(left(leaf), left(authority))})
        StateStore(dynamodb, table="regrow-prod").save_upkeep(upkeep)
        assert len(expiry_warnings("prod", dynamodb, NOW)) == count


def test_workers_are_replaced_only_in_a_recovery():
    result = CliRunner().invoke(main, ["certificates", "--replace-workers"])
    assert (result.exit_code, "needs --recover" in result.output) == (2, True)
