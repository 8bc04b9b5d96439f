"""`regrow check` warns of zones that hold the quorum or may be empty, and of the key for EBS."""

from __future__ import annotations

import re
import tomllib
from dataclasses import replace

import boto3
import pytest
from botocore.stub import Stubber

from lab.drills.installing.recipes import blocks
from regrow.cluster.add_ons.manifests import has_ebs_volumes, load
from regrow.cluster.create.checking import Checked
from regrow.cluster.create.warnings import ebs_key_warnings, warnings_about
from regrow.cluster.file.add_ons import read_add_ons
from regrow.cluster.file.cluster_spec import parse_spec
from regrow.cluster.file.workloads import PodRole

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
    warnings = warnings_about(
        spec, Checked(True, {}, {}, zones=tuple(zones), subnet_zones=tuple(zones))
    )
    assert [text.partition(".")[0] for text in warnings] == (
        [f"One zone holds {held}"] if held else []
    )


@pytest.mark.parametrize(("subnets", "warnings"), [(2, 1), (3, 0)])
def test_given_subnets_count_as_zones_for_the_default_of_three(subnets, warnings):
    given = [f"subnet-0123456789abcdef{number}" for number in range(subnets)]
    spec = parse_spec(FILE | {"network": {"subnets": given}})
    checked = Checked(True, {}, {}, subnet_zones=tuple("abc"[:subnets]))
    assert len(warnings_about(spec, checked)) == warnings


def about(workers, *, has_volumes=True, **more):
    spec = parse_spec(FILE | {"workers": workers} | more)
    checked = Checked(True, {}, {}, zones=tuple("abc"), subnet_zones=tuple("abc"))
    checked = replace(checked, group_zones=spec.group_zones, has_volumes=has_volumes)
    return warnings_about(spec, checked)


def in_each(zones, **fields):
    return {zone: {"zones": zone, "count": 1, **fields} for zone in zones}


@pytest.mark.parametrize(
    ("workers", "empty"),
    [
        ({"w": {}}, ["a or b or c"]),
        ({"w": {"count": 3}}, []),
        ({"w": {"count": 0}}, []),
        ({"w": {"zones": "a,b"}}, []),
        ({"w": {"zones": "a,b", "count": 1}}, ["a or b"]),
        ({"w": {}, **in_each("ab")}, ["c"]),
        ({"w": {}, **tomllib.loads(blocks("toml")[0])["workers"]}, []),
        ({"w": {}, **in_each("abc", count=0)}, ["a or b or c"]),
        ({"w": {}, **in_each("abc", count=0, autoscaler=True)}, []),
        ({"w": {"count": 3, "autoscaler": True}}, ["a or b or c"]),
        ({"w": {"count": 3, "minimum": 3, "autoscaler": True}}, []),
        ({"w": {}, **in_each("abc", taints="db=:NoSchedule")}, ["a or b or c"]),
        ({"w": {}, **in_each("abc", taints="db=:PreferNoSchedule")}, []),
        ({"w": {"taints": "db=:NoSchedule"}, **in_each("abc", taints="db=:NoSchedule")}, []),
    ],
)
def test_each_zone_that_may_lose_its_last_worker_is_named_if_there_are_volumes(workers, empty):
    assert re.findall("can leave (.*?) without a worker", str(about(workers))) == empty
    assert about(workers, has_volumes=False) == []


@pytest.mark.parametrize(
    ("fields", "has_volumes"),
    [
        ("kind: StorageClass, metadata: {name: a}, provisioner: ebs.csi.aws.com", True),
        ("kind: StorageClass, metadata: {name: a}, provisioner: efs.csi.aws.com", False),
        ("kind: CSIDriver, metadata: {name: ebs.csi.aws.com}", True),
        ("kind: ConfigMap, metadata: {name: a}, data: {help: see ebs.csi.aws.com}", False),
    ],
)
def test_a_manifest_shows_that_a_cluster_has_volumes(fields, has_volumes, tmp_path):
    (source,) = read_add_ons(
        [{"text": f"apiVersion: v1\n{fields.replace(', ', chr(10))}"}], tmp_path, []
    )
    assert has_ebs_volumes([load(source, print)], [PodRole("shop/api")]) is has_volumes
    assert has_ebs_volumes([], [PodRole("kube-system/ebs-csi-controller-sa")])


@pytest.mark.parametrize(
    ("workers", "warns"),
    [
        (in_each("abc"), True),
        ({"w": {"count": 0}, **in_each("abc")}, True),
        ({"w": {}, **in_each("abc")}, False),
        (in_each("a", autoscaler=True), True),
        (in_each("ab", autoscaler=True), False),
    ],
)
def test_survive_zones_needs_a_group_that_can_launch_in_another_zone(workers, warns):
    assert ("despite survive_zones" in str(about(workers))) is warns
    assert about(workers, survive_zones=False) == []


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
