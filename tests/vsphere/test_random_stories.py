"""Random faults, people, kills and a second copy, checked against the rules that always hold."""

import random

import pytest

from regrow.vsphere.facts import Mode
from tests.vsphere.scenes import POWER_ON, REBOOT, RESET, KilledError


@pytest.mark.parametrize("seed", range(5))
def test_regrow_touches_only_failed_workers_and_leaves_no_taint(cluster, rounds, seed):
    chance = random.Random(seed)  # noqa: S311
    turned_off: set[str] = set()
    allowed: dict[str, list[str]] = {name: [] for name in cluster.vms}
    seen = dict.fromkeys(cluster.vms, 0)

    def kill(_):
        if chance.random() < 0.003:
            raise KilledError

    def trouble(name):
        """Cause one fault or one recovery, and note which repairs it may lead to."""
        if name not in cluster.simulator.boots():
            turned_off.discard(name)
            cluster.turn_on(name)
        elif name in rounds.hung:
            rounds.hung.remove(name)
        elif (fault := chance.choice(["crash", "hang", "hang", "turn off"])) == "crash":
            cluster.simulator.crash(name)
            allowed[name] = [POWER_ON]
        elif fault == "hang":
            rounds.hung.add(name)
            allowed[name] = [REBOOT, RESET]
        else:
            cluster.turn_off(name)
            turned_off.add(name)

    rounds.before_call = rounds.after_call = kill
    healers = [rounds.healer(Mode.REPAIR), rounds.healer(Mode.REPAIR)]
    for _ in range(100):
        if chance.random() < 0.08:
            trouble(chance.choice(sorted(cluster.vms)))
        rounds.advance()
        running, tainted = cluster.simulator.boots(), cluster.tainted()
        for index, healer in enumerate(healers):
            try:
                healer.round()
            except KilledError:
                healers[index] = rounds.healer(Mode.REPAIR)
        assert (cluster.tainted() - tainted).isdisjoint([*running, "vm-0"])
        for name, boots in cluster.boots().items():
            for boot in (one for one in boots[seen[name] :] if one.startswith("regrow")):
                assert name not in {"vm-0", *turned_off}
                assert boot == POWER_ON or name in rounds.hung
                assert boot in allowed[name]
                allowed[name].remove(boot)
            seen[name] = len(boots)

    rounds.before_call = rounds.after_call = lambda _: None
    rounds.hung = set()
    for name in cluster.vms.keys() - cluster.simulator.boots().keys():
        cluster.turn_on(name)
    rounds.play(90, *healers)
    assert cluster.tainted() == set()
