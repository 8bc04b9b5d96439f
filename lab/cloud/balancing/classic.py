"""Classic load balancers. As in moto, an instance is either registered or not."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from moto.core.responses import ActionResult
from moto.elb import models
from moto.elb.exceptions import LoadBalancerNotFoundError
from moto.elb.models import ELBBackend, LoadBalancer
from moto.elb.responses import ELBResponse

from lab.cloud.extension import replace, replace_backend


class ClassicELB(ELBBackend):
    """Classic load balancers where every caller can deregister an instance, as in AWS.

    In moto, only Auto Scaling can deregister the instances that it registered.
    """

    def register_instances(
        self,
        load_balancer_name: str,
        instance_ids: Iterable[str],
        from_autoscaling: bool = False,  # noqa: ARG002 - moto's
    ) -> LoadBalancer:
        """Register instances. It is not an error if an instance is already registered."""
        balancer = self._existing(load_balancer_name)
        registered = balancer.instance_sparse_ids
        new = [instance_id for instance_id in instance_ids if instance_id not in registered]
        balancer.instance_sparse_ids = [*registered, *new]
        return balancer

    def deregister_instances(
        self,
        load_balancer_name: str,
        instance_ids: Iterable[str],
        from_autoscaling: bool = False,  # noqa: ARG002 - moto's
    ) -> LoadBalancer:
        """Deregister instances. It is not an error if an instance is not registered."""
        balancer = self._existing(load_balancer_name)
        removed = set(instance_ids)
        balancer.instance_sparse_ids = [
            instance_id
            for instance_id in balancer.instance_sparse_ids
            if instance_id not in removed
        ]
        return balancer

    def describe_instance_health(
        self, lb_name: str, instances: list[dict[str, str]]
    ) -> list[dict[str, Any]]:
        """Return the state of each instance, including unregistered ones.

        Source: API reference, InstanceState.
        """
        balancer = self._existing(lb_name)
        registered = set(balancer.instance_sparse_ids)
        states = super().describe_instance_health(lb_name, instances)
        return [
            _described(health, registered=health["InstanceId"] in registered) for health in states
        ]

    def _existing(self, name: str) -> LoadBalancer:
        """Return the load balancer with this name, or raise LoadBalancerNotFoundError."""
        if name not in self.load_balancers:
            raise LoadBalancerNotFoundError(name)
        return self.load_balancers[name]


def _described(health: dict[str, Any], *, registered: bool) -> dict[str, Any]:
    """Add a reason and a description to moto's state of an instance.

    An instance that is not registered is always `OutOfService`.
    """
    if not registered:
        text = "Instance is not currently registered with the LoadBalancer."
        return health | {"State": "OutOfService", "ReasonCode": "Instance", "Description": text}
    if health["State"] == "OutOfService":
        return health | {"ReasonCode": "Instance", "Description": "Instance is in stopped state."}
    return health | {"ReasonCode": "N/A", "Description": "N/A"}


def _describe_instance_health(self: ELBResponse) -> ActionResult:
    """Answer with the descriptions too, which moto leaves out."""
    name = self._get_param("LoadBalancerName")
    instances = self._get_param("Instances", [])
    states = self.elb_backend.describe_instance_health(name, instances)
    return ActionResult({"InstanceStates": states})


def install() -> None:
    """Install these load balancers in moto. Call this before the first backend is created."""
    replace_backend(models.elb_backends, ClassicELB)
    replace(ELBResponse, "describe_instance_health", _describe_instance_health)
