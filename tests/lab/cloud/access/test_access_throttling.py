"""The local EC2 refuses the functions' calls beyond its rate limits."""

from __future__ import annotations

import json
from collections import Counter
from dataclasses import replace
from urllib.request import urlopen

import pytest

from functions.clients.ec2 import Ec2Client
from functions.domain.objects.resources import InstanceId
from functions.errors import RetryableError
from lab.cloud.access.gate import THROTTLING_PATH
from lab.cloud.delays import Delays
from tests.lab.cloud.access.account import Account, outcome
from tests.lab.cloud.access.client_calls import MASTERS
from tests.lab.cloud.access.conftest import MACHINES_STAY


@pytest.fixture(scope="module")
def delays() -> Delays:
    return replace(MACHINES_STAY, refill_second_s=1e9)


def test_functions_share_a_bucket_that_others_do_not_use(account: Account) -> None:
    master = account.members(MASTERS)[0]
    functions = [account.client("ec2", account.function(name)) for name in ("sweep", "remediate")]

    outcomes = Counter(outcome(ec2, "describe_instances") for ec2 in functions * 26)

    assert outcomes == {"ok": 50, "RequestLimitExceeded": 2}
    assert outcome(functions[0], "describe_instances", InstanceIds=[master]) == "ok"
    assert outcome(account.client("ec2"), "describe_instances") == "ok"
    assert outcome(account.client("ec2", account.machine(master)), "describe_instances") == "ok"
    with urlopen(account.cloud.endpoint + THROTTLING_PATH) as answer:  # noqa: S310
        counts = json.load(answer)
    assert counts["calls"]["DescribeInstances"] == 53
    assert counts["throttled"]["DescribeInstances"] == 2


def test_a_throttled_read_is_an_error_that_a_retry_may_mend(account: Account) -> None:
    master = InstanceId(account.members(MASTERS)[0])
    ec2 = Ec2Client(account.client("ec2", account.function("remediate")))
    for _ in range(100):
        assert ec2.failed_status_checks([master]) == {}

    with pytest.raises(RetryableError, match="RequestLimitExceeded"):
        ec2.failed_status_checks([master])
