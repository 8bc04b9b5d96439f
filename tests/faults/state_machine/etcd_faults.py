"""What happens to control planes and their restores. These faults spare no quorum."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

from functions.domain.objects.resources import GROUP_TAG, InstanceState
from infra.node.etcd_data.restore_record import WHEN_DONE
from tests.faults.state_machine.cluster import Cluster


def lose_the_quorum(cluster: Cluster) -> None:
    world, voters = cluster.world, cluster.voters()
    running = list(filter(cluster.runs, voters))
    cluster.luck.shuffle(running)
    # A member that is behind makes the worst survivor.
    running.sort(key=voters.__getitem__)
    for one in running:
        world.disks.of[one].lag = cluster.luck.choice([0, 0, 5, 500])
    world.now += timedelta(seconds=1)
    world.mend()
    how = cluster.pick(
        ["terminated", "terminated", "terminated", "stopped", "broken host", "cut off"]
    )
    for one in running[min(cluster.luck.choice([0, 1, 1, 2, 2]), len(voters) // 2) :]:
        cluster.choices.append(one)
        if how == "broken host":
            world.disks.broken_hosts.add(one)
            world.impaired[one] = world.silent[one] = world.now
        elif how == "cut off":
            world.disks.cut_off.add(one)
        else:
            cluster.set_state(one, InstanceState(how))
            cluster.auto_scaling.let_go(one)


def terminate_a_control_plane(cluster: Cluster) -> None:
    one = cluster.pick(cluster.control_planes())
    cluster.set_state(one, InstanceState.TERMINATED)
    cluster.auto_scaling.let_go(one)


def lose_all_control_planes(cluster: Cluster) -> None:
    cluster.world.now += timedelta(seconds=1)
    cluster.world.mend()
    for one in cluster.control_planes():
        cluster.set_state(one, InstanceState.TERMINATED)
        cluster.auto_scaling.let_go(one)


def launches_fail_for_a_while(cluster: Cluster) -> None:
    """A control plane ends, and nobody mends the joins before Regrow has given up three."""
    world, enough = cluster.world, len(cluster.world.abandoned) + 3
    terminate_a_control_plane(cluster)
    cluster.joins = "never begin"
    cluster.tell("a control plane is terminated, and joins never begin")
    cluster.run(timedelta(hours=1), until=lambda: len(world.abandoned) >= enough)
    cluster.run(timedelta(minutes=1))
    cluster.joins = "work"


def reboot(cluster: Cluster) -> None:
    cluster.world.disks.reboot(cluster.world, cluster.pick(cluster.control_planes()))


def cut_off(cluster: Cluster) -> None:
    cluster.world.disks.cut_off.add(cluster.pick(cluster.control_planes()))


def a_member_goes_stale(cluster: Cluster) -> None:
    disks = cluster.world.disks
    live = [one for one, responds in cluster.voters().items() if responds]
    one = cluster.pick(one for one in live if disks.of[one].joined and not disks.is_frozen(one))
    disks.of[one].runs_etcd = False
    cluster.stale.add(one)


def lose_tags(cluster: Cluster) -> None:
    """Nobody can remove the tag that Auto Scaling sets."""
    instances, one = cluster.world.instances, cluster.pick(cluster.control_planes())
    tags = cluster.lost_tags.setdefault(one, dict(instances[one].tags))
    instances[one] = replace(instances[one], tags={GROUP_TAG: tags[GROUP_TAG]})


def mend_members(cluster: Cluster) -> None:
    world, disks = cluster.world, cluster.world.disks
    disks.cut_off.clear()
    for one in cluster.stale & cluster.voters().keys():
        disks.of[one].runs_etcd |= not disks.is_frozen(one)
    cluster.stale.clear()
    while cluster.lost_tags:
        one, tags = cluster.lost_tags.popitem()
        world.instances[one] = replace(world.instances[one], tags=tags)


def a_phase_fails(cluster: Cluster) -> None:
    cluster.world.disks.failing[cluster.pick(sorted(WHEN_DONE))] += cluster.pick([1, 2, 3], "times")


def commands_arrive_late(cluster: Cluster) -> None:
    disks = cluster.world.disks
    count = cluster.pick(range(1, 1 + min(len(disks.sent), 4)))
    for command in cluster.luck.sample(disks.sent, count):
        cluster.data_rules.before_call()
        disks.deliver_late(cluster.world, [command])
        cluster.data_rules.after_call()


STEPS = (
    lose_the_quorum, lose_the_quorum, a_member_goes_stale, terminate_a_control_plane, reboot,
    cut_off, a_member_goes_stale, lose_tags, lose_all_control_planes, launches_fail_for_a_while,
    mend_members, a_phase_fails, commands_arrive_late,
)  # fmt: skip
