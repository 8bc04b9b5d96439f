"""Only a change of a group's options outdates its machines."""

import subprocess
import sys

from infra.cluster.cluster_spec import parse_spec
from infra.create import make_stacks
from lab.building.checkouts import checkout_of
from tests.integration.deploy.test_add_ons import tag_as_new

RELEASED = checkout_of("80c4c5e1")
MAKE = """import boto3
from infra.cluster.cluster_spec import parse_spec
from infra.create import make_stacks
make_stacks(parse_spec({}), boto3.Session(), print)"""


def test_an_upgrade_outdates_no_machine_and_an_option_only_its_own_group(world, monkeypatch):
    site = world.site
    file = {"name": "aged", "image": site.image(), "workers": {"worker": {}}}
    monkeypatch.delenv("PYTHONPATH", raising=False)
    subprocess.run([sys.executable, "-c", MAKE.format(file)], cwd=RELEASED, check=True)

    def versions_with(**worker):
        make_stacks(parse_spec(file | {"workers": {"worker": worker}}), site.session, print)
        groups = site.client("autoscaling").describe_auto_scaling_groups()["AutoScalingGroups"]
        return [group["LaunchTemplate"]["Version"] for group in groups]

    assert versions_with() == ["1", "1"]
    tag_as_new(site)
    assert versions_with(kubelet={"maxPods": 50}) == ["1", "2"]
    assert versions_with(kubelet={"maxPods": 60}) == ["1", "3"]
    assert versions_with(kubelet={"maxPods": 60}) == ["1", "3"]
