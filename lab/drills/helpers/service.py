"""A Service with pods on all workers, and a Network Load Balancer in front of it.

The cluster must have real Services (`lab.cluster.up` with `services`).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path

from lab.cluster import COMES_WITHIN_S, Cluster, wait_for
from lab.drills.helpers.target_groups import DEFAULT_CHECKS, Targets, target_group
from lab.paths import WorldError
from regrow.checks.findings import Finding

MANIFEST = Path(__file__).with_name("service.yaml")
PORT = 80
_NAME = "shop"


@contextmanager
def service(cluster: Cluster) -> Iterator[None]:
    """Run the Service `shop` while the block runs. Each answer names the Node that gave it."""
    cluster.kubectl("apply", "-f", str(MANIFEST))
    try:
        timeout = f"--timeout={COMES_WITHIN_S:.0f}s"
        cluster.kubectl("rollout", "status", f"deployment/{_NAME}", timeout)
        yield
    finally:
        cluster.kubectl("delete", "--wait=false", "-f", str(MANIFEST))


def call_by_name(cluster: Cluster) -> Finding:
    """Let a pod of `service` call the Service by its name, until a pod on another Node answers.

    The calls are repeated, because the Service may choose a pod on the caller's own Node.
    """
    promise = "a pod reaches a Service on another Node by its name"
    first = "jsonpath={.items[0].metadata.name} {.items[0].spec.nodeName}"
    pod, node = cluster.kubectl("get", "pods", "-l", f"service={_NAME}", "-o", first).split()
    seen = ""
    for _ in range(30):
        try:
            answer = cluster.kubectl("exec", pod, "--", "/web", "get", f"http://{_NAME}").strip()
        except WorldError as error:
            seen = str(error)
            continue
        seen = f"called on {node}, answered on {answer}"
        if answer != node:
            return Finding(promise, True, seen)
    return Finding(promise, False, seen)


@contextmanager
def load_balancer(
    cluster: Cluster, group: str, checks: Mapping[str, int] = DEFAULT_CHECKS
) -> Iterator[tuple[str, Targets]]:
    """Put a load balancer in front of the Service's node port, and yield its address and targets.

    Its targets are the machines of the Auto Scaling group `group`. The block begins when all of
    them are healthy.
    """
    elb = cluster.client("elbv2")
    with ExitStack() as made:
        targets = made.enter_context(target_group(cluster, _NAME, group))
        elb.modify_target_group(TargetGroupArn=targets.arn, **checks)
        (balancer,) = elb.create_load_balancer(
            Name=f"{cluster.name}-{_NAME}",
            Type="network",
            Scheme="internal",
            Subnets=cluster.group(group)["VPCZoneIdentifier"].split(","),
        )["LoadBalancers"]
        arn = balancer["LoadBalancerArn"]
        made.callback(elb.delete_load_balancer, LoadBalancerArn=arn)
        forward = {"Type": "forward", "TargetGroupArn": targets.arn}
        elb.create_listener(
            LoadBalancerArn=arn, Protocol="TCP", Port=PORT, DefaultActions=[forward]
        )
        await_healthy(cluster, group, targets)
        (address,) = balancer["AvailabilityZones"][0]["LoadBalancerAddresses"]
        yield address["PrivateIPv4Address"], targets


def await_healthy(cluster: Cluster, group: str, targets: Targets) -> None:
    def are_healthy() -> bool:
        return targets.states() == dict.fromkeys(cluster.members(group)[0], "healthy")

    wait_for("healthy targets", are_healthy, every_s=1)
