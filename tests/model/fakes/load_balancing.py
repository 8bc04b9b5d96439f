"""The fake of Elastic Load Balancing."""

from __future__ import annotations

from collections.abc import Iterable

from functions.domain.objects.resources import (
    InstanceId,
    InstanceState,
    Target,
)
from tests.model.builders import CLUSTER
from tests.model.fakes.service import FakeService


class FakeLoadBalancing(FakeService):
    def targets(self, instance: InstanceId, load_balancers: Iterable[str]) -> tuple[Target, ...]:
        with self.call("targets") as world:
            draining = {
                of: ends > world.now
                for (id_, of), ends in world.requests_end.items()
                if id_ == instance
            }
            return tuple(
                Target(of, draining=(instance, of) not in world.targets)
                for of in load_balancers
                if (instance, of) in world.targets or draining.get(of)
            )

    def targets_in_vpc(self, instance, vpc, *, besides):
        with self.call("targets_in_vpc") as world:
            known = {of for _, of in (*world.targets, *world.requests_end)}
        yield from self.targets(instance, sorted(known - set(besides)))

    def seconds_until_unhealthy(self):
        with self.call("seconds_until_unhealthy") as world:
            return dict(world.health_checks_s)

    def tags(self, load_balancer):
        with self.call("tags") as world:
            return world.load_balancer_tags.get(load_balancer, {"regrow:cluster": CLUSTER})

    def register(self, instance: InstanceId, load_balancer: str) -> None:
        with self.call("register") as world:
            if (instance, load_balancer) not in world.targets:
                world.did("register", instance, machine=None)
                world.targets.add((instance, load_balancer))

    def deregister(self, instance: InstanceId, load_balancer: str) -> None:
        with self.call("deregister") as world:
            if (instance, load_balancer) in world.targets:
                world.did("deregister", instance, machine=None)
                world.targets.discard((instance, load_balancer))
                world.requests_end[instance, load_balancer] = world.now + world.requests_take

    def health(self, target_group: str) -> dict[InstanceId, str]:
        with self.call("health") as world:
            there = [one for one, target in world.targets if target == target_group]
            runs = {
                one.id for one in world.instances.values() if one.state is InstanceState.RUNNING
            }
            return {one: "healthy" if one in world.serving & runs else "unhealthy" for one in there}
