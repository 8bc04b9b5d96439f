"""Backups and launches break unnoticed, and Regrow's word about a restore is put to the test."""

from __future__ import annotations

from functions.domain.machine.facts import Absent
from tests.faults.helpers.renewals import IMAGE
from tests.faults.helpers.restores import MINUTE
from tests.faults.state_machine import etcd_faults, people
from tests.faults.state_machine.cluster import Cluster, NoChoiceError
from tests.faults.state_machine.rules import require
from tests.model.worlds import CONTROL_PLANES


def rehearse(cluster: Cluster) -> None:
    people.command(cluster, do="restore", rehearse=True)


def damage_the_newest_snapshot(cluster: Cluster) -> None:
    """One other stays, because no restore could do without."""
    intact = [one for one in cluster.world.disks.bucket.values() if not one.is_damaged]
    if len(intact) < 2:
        raise NoChoiceError
    max(intact, key=lambda one: one.at).is_damaged = True


def disable_the_key(cluster: Cluster) -> None:
    cluster.world.disks.key_state = "Disabled"


def delete_the_image(cluster: Cluster) -> None:
    cluster.world.image_tags[IMAGE] = Absent()


def mend(cluster: Cluster) -> None:
    cluster.world.disks.key_state = "Enabled"
    cluster.world.image_tags.pop(IMAGE, None)


def lose_all_after_a_promise(cluster: Cluster) -> None:
    """If Regrow calls a restore possible, and nothing else fails, the API comes back.

    The manual says what no reading can show: capacity, a boot, and a machine's own disk.
    """
    world, disks = cluster.world, cluster.world.disks
    fails_later = (
        cluster.calls_fail or +disks.failing or world.sold_out or cluster.joins != "work"
    ) or not disks.image_has_timer
    if fails_later or not disks.api_answers or not all(map(cluster.runs, cluster.members())):
        raise NoChoiceError
    ready = people.command(cluster, do="restore", dry_run=True).get("readiness")
    if not ready or ready["against_snapshot"]:
        raise NoChoiceError
    cluster.tell("Regrow says that a restore is possible")
    etcd_faults.lose_all_control_planes(cluster)
    cluster.tell("all control planes are lost")
    world.mend()
    # Each damaged snapshot costs one attempt.
    for _ in range(3 + sum(one.is_damaged for one in disks.bucket.values())):
        cluster.run(20 * MINUTE, until=lambda: disks.api_answers)
        if disks.api_answers:
            return
        people.restore(cluster)
        cluster.tell("restore")
    require(False, "a promised restore brings no API", world.groups[CONTROL_PLANES])


STEPS = (
    rehearse, rehearse, damage_the_newest_snapshot, disable_the_key, delete_the_image, mend,
    people.suspend_a_process, lose_all_after_a_promise, lose_all_after_a_promise,
)  # fmt: skip
