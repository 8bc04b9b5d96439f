"""Drills with a real scheduler and Regrow's default waits: `make drill DRILL=renew-tainted`."""

import json
import time

import pytest

from lab.drills.operating import host_is_mended, network_fails, order
from lab.light.cluster import WORKERS, user_data
from lab.light.volumes import ZONE
from lab.paths import CHECKOUT
from regrow.checks.alerts import Subscriber
from tests.light.looking import objects, ready, until

TAINT = "ebs.csi.aws.com/agent-not-ready:NoExecute"
DATABASES = """
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 3
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      topologySpreadConstraints:
        - {maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: ScheduleAnyway,
           labelSelector: {matchLabels: {app: db}}}
      containers: [{name: db, image: db, volumeMounts: [{name: data, mountPath: /data}]}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
"""
WEB = (CHECKOUT / "lab" / "drills" / "workload.yaml").read_text()


def healed(cluster, *options, workers, manifest, pods, groups=(WORKERS,)):
    """Start the workload, let Regrow heal the groups, and return a receiver of its alerts."""
    until(lambda: len(ready(cluster, "nodes")) == workers)
    cluster.kubectl("apply", "-f", "-", manifest=manifest)
    cluster.regrow("install", "--yes")
    for group in groups:
        cluster.regrow("heal", group, *options, "--yes")
    until(lambda: len(ready(cluster, "pods")) == pods)
    return Subscriber(cluster.session, cluster.topic_arn(), region=cluster.session.region_name)


def renew(cluster, *groups, kubelet=""):
    """Give the groups a new launch template, renew them, and return the renewals' last stages."""
    for group in groups:
        cluster.client("ec2").create_launch_template_version(
            LaunchTemplateName=group,
            SourceVersion="1",
            LaunchTemplateData={"UserData": user_data(f"{kubelet} --node-labels=new=yes")},
        )
    cluster.regrow("renew", "--yes")

    def stages():
        records = [json.loads(item["record"]["S"]) for item in cluster.query("renewal")]
        ended = [one for one in records if one["stage"] not in ("waiting", "running")]
        is_over = len(ended) == len(groups) and not any(one["attempt"] for one in ended)
        return is_over and not cluster.query("case") and [one["stage"] for one in ended]

    return until(stages, within_s=1200, every_s=3)


def zones(cluster):
    return {
        name: one["metadata"]["labels"][ZONE] for name, one in objects(cluster, "nodes").items()
    }


def test_renew_tainted(cluster):
    cluster.add_workers(4)
    alerts = healed(cluster, "--hold-launches", workers=4, manifest=WEB, pods=20)
    old, pods = cluster.members(), ready(cluster, "pods").keys()

    assert renew(cluster, WORKERS, kubelet=f"--register-with-taints={TAINT}") == ["failed"]
    until(lambda: cluster.members() == old)
    assert ready(cluster, "pods").keys() == pods
    (alert,) = alerts.heard()
    assert (alert.name, TAINT in alert.text) == ("renewal-failed", True)


def test_renew_volumes(cluster):
    """As in the recipe for EBS, each zone has a group of its own."""
    groups = [f"in-{zone}" for zone in "abc"]
    for group in groups:
        cluster.add_workers(1, group=group, zones=group[-1])
    options = {"workers": 3, "manifest": DATABASES, "pods": 3, "groups": groups}
    alerts = healed(cluster, "--hold-launches", **options)
    old = zones(cluster)
    assert {pod["spec"]["nodeName"] for pod in ready(cluster, "pods").values()} == old.keys()

    assert renew(cluster, *groups) == ["finished"] * 3
    new = zones(cluster)
    assert new.keys().isdisjoint(old)
    assert {pod["spec"]["nodeName"] for pod in ready(cluster, "pods").values()} == new.keys()
    assert alerts.heard() == []


def test_a_renewal_strands_no_volume_of_a_group_with_more_zones_than_workers(cluster):
    cluster.add_workers(2)
    alerts = healed(cluster, "--hold-launches", workers=2, manifest=DATABASES, pods=3)
    old = zones(cluster)

    assert renew(cluster, WORKERS) == ["failed"]
    until(lambda: zones(cluster) == old)
    assert len(ready(cluster, "pods")) == 3
    assert not any(one["ProtectedFromScaleIn"] for one in cluster.group()["Instances"])
    (alert,) = alerts.heard()
    assert any(f"last worker in {zone}" in alert.text for zone in old.values())


@pytest.mark.skipif("sys.platform != 'linux'", reason="only there can a played host be silent")
def test_zone_autoscaler(cluster):
    """The autoscaler is played: each ten seconds, it puts the group back to its maximum."""
    cluster.add_workers(6)
    autoscaling = cluster.client("autoscaling")
    autoscaling.update_auto_scaling_group(AutoScalingGroupName=WORKERS, MaxSize=6)
    healed(cluster, "--zones", workers=6, manifest=WEB, pods=20)
    dark = [name for name, zone in zones(cluster).items() if zone == "us-east-1a"]
    order(cluster, "/hosts", {"do": "darken", "zone": "us-east-1a"})
    for machine in dark:
        network_fails(cluster, machine)

    def states():
        return sorted(cluster.members()[0].values())

    until(lambda: states() == ["InService"] * 6 + ["Standby"] * 2, within_s=400, every_s=3)
    order(cluster, "/hosts", {"do": "lighten", "zone": "us-east-1a"})
    for machine in dark:
        host_is_mended(cluster, machine)

    def is_back():
        autoscaling.set_desired_capacity(AutoScalingGroupName=WORKERS, DesiredCapacity=6)
        return states() == ["InService"] * 6 and not cluster.group()["SuspendedProcesses"]

    began = time.monotonic()
    until(is_back, within_s=1200, every_s=10)
    print(f"the group is at rest {time.monotonic() - began:.0f} s after the zone's return")
    terminated = [{"Name": "instance-state-name", "Values": ["shutting-down", "terminated"]}]
    ended = cluster.client("ec2").describe_instances(Filters=terminated)["Reservations"]
    assert sum(len(one["Instances"]) for one in ended) <= len(dark)
    assert cluster.members()[0].keys() >= set(dark)
    until(lambda: len(ready(cluster, "pods")) == 20)
