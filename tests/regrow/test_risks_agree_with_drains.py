"""The indexes of `regrow risks` give the answers that a drain finds by trying each Node."""

from collections import Counter
from random import Random

from functions.clients.kubernetes import pod_of
from functions.clients.kubernetes_api import node_of
from functions.domain.disruption.placement import Packing
from functions.domain.disruption.volumes import Volume
from functions.domain.objects.node_selectors import NodeSelector
from regrow.risks.facts import Facts
from regrow.risks.node_sets import Amounts
from regrow.risks.rescheduling import Cluster, Loss
from tests.regrow.workload_objects import HOST, REQUIRED, ZONE, apart, node, pod

VOLUMES = tuple(Volume(f"shop/{one}", NodeSelector.of_labels({ZONE: one})) for one in "abc")


def random_node(random, name):
    return node(
        name,
        cpu=random.choice(["1", "2", "3500m"]),
        labels=random.choice([{}, {"size": "1"}, {"size": "5"}]),
        ready=random.random() > 0.1,
        taints=random.choice([[], [], [{"key": "gpu", "effect": "NoSchedule"}]]),
    )


def random_pod(random, on):
    operator = random.choice(["In", "NotIn", "Exists", "DoesNotExist", "Gt", "Lt"])
    needs = {"key": "size", "operator": operator, "values": [random.choice("15")]}
    selector = {"nodeSelectorTerms": [{"matchExpressions": [needs]}]}
    rules = [
        {},
        {"ports": [random.choice([80, 443])]},
        {"claim": on[0]},
        {"affinity": {"nodeAffinity": {REQUIRED: selector}}},
        {"tolerations": [{"key": "gpu", "operator": "Exists"}]},
        apart(random.choice("wxyz"), random.choice([HOST, ZONE, "size"])),
    ]
    cpu = f"{random.choice([0, 100, 333, 700, 1500])}m"
    return pod(random.choice("wxyz"), on, cpu=cpu, **random.choice(rules) | random.choice(rules))


def test_each_pod_has_the_same_nodes_as_in_a_drain_also_after_others_are_placed():
    causes = Counter()
    for seed in range(60):
        random = Random(seed)  # noqa: S311
        names = [f"{random.choice('abc')}{number}" for number in range(random.randint(2, 7))]
        nodes = tuple(node_of(random_node(random, name)) for name in names)
        pods = tuple(pod_of(random_pod(random, name)) for name in names * 3)
        cluster, lost = Cluster(Facts(nodes, pods, volumes=VOLUMES)), nodes[0]
        attempt = next(cluster.attempts(Loss((lost,)), cluster.room.pods[lost.name]))
        drain = Packing(cluster.room, lost, frozenset())

        def places(one, cluster=cluster, drain=drain, lost=lost):
            others = (at for at in cluster.room.targets if at != lost)
            reached = (at for at in others if cluster.room.reaches(one, at))
            return [at for at in reached if not drain.obstacle(one, at)]

        for one, chosen in attempt.placed.items():
            assert chosen in places(one), seed
            drain.place(one, chosen)
        for one in cluster.room.pods[lost.name]:
            assert attempt.open_to(one) == cluster.sets.of(places(one)), seed
        for one in attempt.stuck:
            assert not places(one), seed
            # A drain blames the port even if a Node with room has it free.
            if not (one.host_ports and attempt.cause(one) == "anti-affinity"):
                assert attempt.lack(one).split(" on ")[0] == drain.lack(one).split(" on ")[0], seed
            causes[attempt.cause(one)] += 1
    assert causes.keys() == {"no-node", "volume", "room", "host-port", "anti-affinity"}


def test_amounts_compare_like_the_numbers_that_they_hold():
    random, amounts, numbers = Random(0), Amounts([]), [0] * 9  # noqa: S311
    for _ in range(500):
        at, new = random.randrange(9), random.randint(-5, 2 ** random.randrange(9))
        amounts.change(1 << at, numbers[at], new)
        numbers[at], need = new, random.randint(1, 2 ** random.randrange(10))
        assert amounts.at_least(need) == sum(1 << n for n in range(9) if numbers[n] >= need)
        most = max(0, *numbers)
        assert amounts.largest(511) == sum(1 << n for n in range(9) if max(0, numbers[n]) == most)
