"""Measure how long a volume stays attached to a dead machine without Regrow.

The results are compared with those of the drill in volume.py.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from lab.cluster import Cluster, wait_for
from lab.drills.helpers.actions import all_rules, rules_disabled, suspended
from lab.drills.helpers.volume_setup import VOLUME, Line, ledger, storage_driver, writer_of
from regrow.checks.witness import Witness

ATTACHED_WITHIN_S = 900.0
"""How long to wait for the volume on another machine, after the Node is deleted."""

_CHECK_EVERY_S = 0.5


@dataclass(frozen=True)
class Unhealed:
    """The times until the volume was attached again, in seconds since the kill.

    `lines` has everything that the pods have written to the volume.
    """

    victim: str
    node_deleted_s: float
    attached_elsewhere_s: float
    lines: tuple[Line, ...]

    @property
    def waited_s(self) -> float:
        """The seconds from the deletion of the Node until the volume was attached elsewhere."""
        return round(self.attached_elsewhere_s - self.node_deleted_s, 1)


def delete_the_node_first(cluster: Cluster, say: Callable[[str], None]) -> Unhealed:
    """Delete the Node and its pod at once, without waiting until the volume is detached.

    Regrow does this in the opposite order.
    """

    def forget(victim: str, _witness: Witness) -> None:
        """Delete the victim's Node, and then its pod by force."""
        cluster.kubectl("delete", "node", victim)
        cluster.kubectl("delete", "pod", VOLUME, "--force", "--grace-period=0")

    return without_regrow(cluster, forget, say)


def without_regrow(
    cluster: Cluster, forget: Callable[[str, Witness], None], say: Callable[[str], None]
) -> Unhealed:
    """Terminate the machine with the volume's pod while Regrow is switched off.

    `forget` then deletes Kubernetes objects of this machine, or waits until others have done so.
    The Node counts as deleted when `forget` returns.

    Raise WorldError if no other machine has the volume ATTACHED_WITHIN_S later.
    """
    witness = Witness(cluster.kubeconfig)
    witness.start()
    try:
        with regrow_away(cluster), storage_driver(cluster), ledger(cluster) as volume:
            _, victim = writer_of(cluster)
            wait_for("the attachment", lambda: _attached_to(witness) == {victim}, within_s=10)
            say(
                f"killing {victim} with Regrow switched off; its volume is expected to stay for "
                "six minutes"
            )
            started = time.monotonic()
            cluster.client("ec2").terminate_instances(InstanceIds=[victim], SkipOsShutdown=True)
            forget(victim, witness)
            node_deleted_s = time.monotonic() - started
            say(f"the Node is deleted after {node_deleted_s:.1f} s")
            wait_for(
                "the volume elsewhere",
                lambda: bool(_attached_to(witness) - {victim}),
                within_s=ATTACHED_WITHIN_S,
                every_s=_CHECK_EVERY_S,
            )
            attached_s = time.monotonic() - started
            machines = ", ".join(_attached_to(witness))
            say(f"the volume is attached to {machines} after {attached_s:.1f} s")
            count = len(volume.lines())
            wait_for("more lines in the volume", lambda: len(volume.lines()) > count, within_s=60)
            return Unhealed(victim, round(node_deleted_s, 1), round(attached_s, 1), volume.lines())
    finally:
        witness.stop()


@contextmanager
def regrow_away(cluster: Cluster) -> Iterator[None]:
    """Switch Regrow off while the block runs, by disabling all event rules and schedules.

    Launches are suspended too, because only Regrow lets new machines join.
    """
    with rules_disabled(cluster, all_rules(cluster)), suspended(cluster, "Launch"):
        yield


def _attached_to(witness: Witness) -> set[str]:
    """Return the machines to which the volume is attached."""
    return {
        attachment.node
        for attachment in witness.attachments.values()
        if attachment.volume == VOLUME and attachment.attached
    }
