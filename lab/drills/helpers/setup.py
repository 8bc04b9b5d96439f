"""Prepare a cluster for a drill, and restore it afterwards."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager

from lab.cluster import Cluster
from lab.drills.helpers.actions import await_whole, set_capacity, terminate_in_group
from lab.drills.helpers.aws_notices import spot_workers
from lab.drills.helpers.many_nodes import instances
from lab.drills.helpers.target_groups import DEFAULT_CHECKS, Targets, api_targets
from regrow.checks.witness import Witness

_DEFAULT_ATTRIBUTES = {
    "deregistration_delay.timeout_seconds": "300",
    "deregistration_delay.connection_termination.enabled": "false",
    "target_health_state.unhealthy.connection_termination.enabled": "true",
}

Groundwork = Callable[[Cluster, Witness], AbstractContextManager[None]]
"""Prepares the cluster, and restores it afterwards."""


@contextmanager
def as_it_is(_cluster: Cluster, _witness: Witness) -> Iterator[None]:
    """Use the cluster without changes."""
    yield


def two_more_workers(cluster: Cluster, witness: Witness) -> AbstractContextManager[None]:
    """With four workers, Regrow can drain two before a reboot. At least half must accept pods."""
    return _larger_by(2, cluster, witness)


def one_more_worker(cluster: Cluster, witness: Witness) -> AbstractContextManager[None]:
    return _larger_by(1, cluster, witness)


@contextmanager
def _larger_by(count: int, cluster: Cluster, witness: Witness) -> Iterator[None]:
    _, desired = cluster.members()
    try:
        set_capacity(cluster, desired + count)
        await_whole(cluster, witness)
        yield
    finally:
        set_capacity(cluster, desired)
        await_whole(cluster, witness)


@contextmanager
def one_spot_worker(cluster: Cluster, witness: Witness) -> Iterator[None]:
    """Replace one worker by a Spot instance. At the end, replace all Spot instances."""
    try:
        with spot_workers(cluster):
            workers, _ = cluster.members()
            replace(cluster, witness, min(workers))
        yield
    finally:
        for machine in spot_members(cluster):
            replace(cluster, witness, machine)


@contextmanager
def default_balancing(cluster: Cluster, _witness: Witness) -> Iterator[None]:
    """Use the default health checks for the API's target group while the block runs.

    So the benchmark can measure how much slower they are. The defaults are those in the user guide
    for Network Load Balancers. Only client IP preservation stays off, because a control plane could
    not reach itself with it.
    """
    targets = api_targets(cluster)
    elb = targets.client
    (group,) = elb.describe_target_groups(TargetGroupArns=[targets.arn])["TargetGroups"]
    checks = {name: group[name] for name in DEFAULT_CHECKS}
    described = elb.describe_target_group_attributes(TargetGroupArn=targets.arn)
    attributes = {
        attribute["Key"]: attribute["Value"]
        for attribute in described["Attributes"]
        if attribute["Key"] in _DEFAULT_ATTRIBUTES
    }
    _set_balancing(targets, DEFAULT_CHECKS, _DEFAULT_ATTRIBUTES)
    try:
        yield
    finally:
        _set_balancing(targets, checks, attributes)


def _set_balancing(
    targets: Targets, checks: Mapping[str, int], attributes: Mapping[str, str]
) -> None:
    """Set the health checks and the attributes of a target group, both by their API names."""
    targets.client.modify_target_group(TargetGroupArn=targets.arn, **checks)
    pairs = [{"Key": key, "Value": value} for key, value in attributes.items()]
    targets.client.modify_target_group_attributes(
        TargetGroupArn=targets.arn,
        Attributes=pairs,
    )


def replace(
    cluster: Cluster, witness: Witness, machine: str, *, within_s: float | None = None
) -> None:
    """Let the group replace this machine, and wait until the cluster is complete again."""
    terminate_in_group(cluster, machine)
    await_whole(cluster, witness, without=machine, within_s=within_s)


def spot_members(cluster: Cluster) -> list[str]:
    """Return the workers that are Spot instances."""
    members, _ = cluster.members()
    descriptions = instances(cluster, list(members))
    return sorted(
        instance["InstanceId"]
        for instance in descriptions
        if instance.get("InstanceLifecycle") == "spot"
    )
