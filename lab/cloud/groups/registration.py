"""Register a group's members in the group's target groups and classic load balancers."""

from __future__ import annotations

import logging

from moto.elb.models import ELBBackend
from moto.elbv2.exceptions import ELBClientError
from moto.elbv2.models import ELBv2Backend

from lab.cloud.groups.members import Member

log = logging.getLogger(__name__)


class Registration:
    """Registers a machine when it enters service, and deregisters it before the terminate hooks.

    Auto Scaling does the same. It also waits for the deregistration delay, which this class does
    not.
    """

    def __init__(self, elbv2: ELBv2Backend, elb: ELBBackend) -> None:
        self._elbv2 = elbv2
        self._elb = elb

    def register(self, member: Member) -> None:
        """Register the machine in all attached target groups and classic load balancers.

        It uses the port of each target group. A registration that fails is only logged. Do nothing
        while the group's process AddToLoadBalancer is suspended.
        """
        group = member.auto_scaling_group
        if group.suspended("AddToLoadBalancer"):
            return
        for arn in group.target_group_arns:
            try:
                port = self._elbv2.target_groups[arn].port
                target = {"Id": member.instance_id, "Port": port}
                self._elbv2.register_targets(arn, [target])
            except (ELBClientError, KeyError) as error:
                log.warning("%s was not registered with %s: %s", member.instance_id, arn, error)
        for name in group.load_balancer_names:
            if name in self._elb.load_balancers:
                self._elb.register_instances(name, [member.instance_id])
            else:
                log.warning(
                    "%s was not registered with %s: there is no such load balancer",
                    member.instance_id,
                    name,
                )

    def deregister(self, member: Member, arns: list[str] | None = None) -> None:
        """Deregister the machine from these target groups.

        Without `arns`, deregister it from all target groups and classic load balancers. It is not
        an error if the machine is not registered.
        """
        group = member.auto_scaling_group
        target_group_arns = group.target_group_arns if arns is None else arns
        for arn in target_group_arns:
            target_group = self._elbv2.target_groups.get(arn)
            if target_group is not None and member.instance_id in target_group.targets:
                self._elbv2.deregister_targets(arn, [{"Id": member.instance_id}])
        if arns is not None:
            return
        for name in group.load_balancer_names:
            if name in self._elb.load_balancers:
                self._elb.deregister_instances(name, [member.instance_id])
