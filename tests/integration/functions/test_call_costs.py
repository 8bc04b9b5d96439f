"""The model counts the requests that the real clients make."""

from __future__ import annotations

from functions.clients.ec2 import Ec2Client
from tests.faults.helpers.call_costs import cost_of
from tests.integration.functions.surroundings import Clients
from tests.model.builders import CLUSTER, NOW, ONE, machine
from tests.model.fakes.ec2 import FakeEc2
from tests.model.worlds import a_cluster

READS = {
    "one instance": lambda ec2: ec2.instance(ONE),
    "all instances": lambda ec2: ec2.instances(CLUSTER),
    "200 instances": lambda ec2: ec2.listed([machine(number) for number in range(200)]),
    "201 instances": lambda ec2: ec2.listed([machine(number) for number in range(201)]),
    "an address": lambda ec2: ec2.at_addresses(["10.0.0.1"]),
    "scheduled events": lambda ec2: ec2.scheduled_events(ONE),
    "Spot interruptions": lambda ec2: ec2.spot_interruptions(now=NOW),
}


def test_the_model_counts_the_requests_of_the_real_ec2_client(clients: Clients) -> None:
    sent: list[str] = []
    client = clients("ec2")
    client.meta.events.register("before-call.ec2", lambda model, **_: sent.append(model.name))
    for name, read in READS.items():
        world = a_cluster()
        sent.clear()
        read(Ec2Client(client))
        read(FakeEc2(world, "ec2"))
        assert [action for call in world.calls for action in cost_of(call, world).ec2] == sent, name
