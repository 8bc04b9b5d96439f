"""`regrow check` warns of a zone that holds the quorum, and of the account's key for EBS."""

from __future__ import annotations

import re

import boto3
import pytest
from botocore.stub import Stubber

from infra.cluster.checking import Checked
from infra.cluster.cluster_spec import parse_spec
from infra.cluster.warnings import ebs_key_warnings, warnings_about

FILE = {"name": "mine", "image": "ami-0123456789abcdef0", "workers": {"worker": {}}}


@pytest.mark.parametrize(
    ("count", "zones", "held"),
    [
        (1, "abc", "the only control plane"),
        (3, "ab", "2 of 3 control planes"),
        (5, "ab", "3 of 5 control planes"),
        (3, "abc", None),
        (5, "abc", None),
        (7, "abc", None),
    ],
)
def test_a_zone_with_a_majority_gets_a_warning(count, zones, held):
    spec = parse_spec(FILE | {"control_planes": {"count": count}})
    warnings = warnings_about(spec, Checked(True, {}, {}, zones=tuple(zones)))
    assert [text.partition(".")[0] for text in warnings] == (
        [f"One zone holds {held}"] if held else []
    )


@pytest.mark.parametrize(("subnets", "warnings"), [(2, 1), (3, 0)])
def test_given_subnets_count_as_zones_for_the_default_of_three(subnets, warnings):
    given = [f"subnet-0123456789abcdef{number}" for number in range(subnets)]
    spec = parse_spec(FILE | {"network": {"subnets": given}})
    assert len(warnings_about(spec, Checked(True, {}, {}))) == warnings


@pytest.mark.parametrize(
    ("manager", "said"),
    [
        ("AWS", []),
        ("CUSTOMER", ["EBS encrypts with your own key alias/disks"]),
        (None, ["The default key of EBS was not checked"]),
    ],
)
def test_a_customer_key_as_the_default_of_ebs_gets_a_warning(manager, said):
    session = boto3.Session("test", "test", region_name="us-east-1")
    ec2, kms = session.client("ec2"), session.client("kms")
    with Stubber(ec2) as of_ec2, Stubber(kms) as of_kms:
        of_ec2.add_response("get_ebs_encryption_by_default", {"EbsEncryptionByDefault": True})
        of_ec2.add_response("get_ebs_default_kms_key_id", {"KmsKeyId": "alias/disks"})
        if manager:
            key = {"KeyMetadata": {"KeyId": "1", "KeyManager": manager}}
            of_kms.add_response("describe_key", key, {"KeyId": "alias/disks"})
        else:
            of_kms.add_client_error("describe_key", "AccessDeniedException")
        assert [re.split("[.:]", text)[0] for text in ebs_key_warnings(ec2, kms)] == said
