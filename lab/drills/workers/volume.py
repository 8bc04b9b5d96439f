"""A drill that terminates the machine with a StatefulSet's volume.

Another machine must get the volume within seconds. Two pods must never write at the same time.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import groupby, pairwise

from lab.drills.context import DrillContext, DrillResult
from lab.drills.helpers.actions import invoke_drill
from lab.drills.helpers.host_faults import host_ends_slowly
from lab.drills.helpers.volume_setup import APP, VOLUME, Line, ledger, storage_driver, writer_of
from regrow.checks.findings import Before, Finding, before_kill, judge_none
from regrow.checks.timeline import Timeline
from regrow.checks.witness import Change, SeenAttachment, SeenNode


@dataclass
class VolumeMoves:
    """Follows the volume and the Node of the terminated machine.

    It keeps the resource versions of their changes, which show the order of these changes.

    - `detached` is the resource version at which the victim's VolumeAttachment was deleted.
    - `node_gone` is the resource version at which the victim's Node was deleted.

    Each is None until then. It also stays None if the witness found the deletion only in a list.
    """

    timeline: Timeline
    before: Before
    attached: set[str]
    """The machines to which the volume is attached, according to the API server."""
    twice: list[str] = field(default_factory=list)
    """The machines that got the volume while another machine still had it."""
    detached: int | None = None
    node_gone: int | None = None

    def on_change(self, change: Change) -> None:
        """Record a change of the volume's attachments, or the deletion of the victim's Node."""
        changed = change.of
        if isinstance(changed, SeenAttachment) and changed.volume == VOLUME:
            if change.after is None:
                self._detached(change, changed.node)
            elif changed.attached and changed.node not in self.attached:
                self._attached(change, changed.node)
        of_victim = isinstance(changed, SeenNode) and changed.uid == self.before.node_uid
        if of_victim and change.after is None:
            self.node_gone = change.revision

    def _detached(self, change: Change, machine: str) -> None:
        """Record that the volume has left this machine. Only the victim reaches the milestone."""
        self.attached.discard(machine)
        milestone = None
        if machine == self.before.victim:
            self.detached = change.revision
            milestone = "detached"
        what = f"{VOLUME} is detached from {machine}"
        self.timeline.add(change.at, "volume", what, milestone=milestone)

    def _attached(self, change: Change, machine: str) -> None:
        """Record that this machine has got the volume, and whether another machine still had it."""
        if self.attached:
            self.twice.append(machine)
        self.attached.add(machine)
        what = f"{VOLUME} is attached to {machine}"
        self.timeline.add(change.at, "volume", what, milestone="attached_elsewhere")


def lose_a_volumes_machine(drill: DrillContext, *, shutting_down_s: float = 0.0) -> DrillResult:
    """Terminate the machine on which the pod with the volume runs.

    The drill installs the storage driver and the StatefulSet, and removes both at the end. It waits
    until the cluster has healed and a new pod continues to write to the volume.

    The machine dies at once, but EC2 says `terminated` only after `shutting_down_s` or later.
    """
    cluster = drill.cluster
    with storage_driver(cluster), ledger(cluster) as volume:
        writer, victim = writer_of(cluster)
        before = before_kill(drill.witness, victim)
        moves = VolumeMoves(drill.timeline, before, attached={victim})
        drill.news.about(before)
        drill.news.listeners.append(moves.on_change)
        line_count = len(volume.lines())
        drill.show(
            f"killing {victim}, whose pod {VOLUME} has written {line_count} lines into its volume"
        )
        host_ends_slowly(cluster, victim, shutting_down_s)
        invoke_drill(cluster, {"do": "drill", "machine": victim})

        def judge_all() -> tuple[Finding, ...]:
            """Check the healing of the cluster, the move of the volume and the lines in it."""
            new_writer = ready_writer(drill)
            has_new_uid = new_writer not in (None, writer)
            return (
                *drill.judge_healed(before),
                drill.reached("detached", "its volume was detached from it"),
                drill.reached("attached_elsewhere", "the volume was attached elsewhere"),
                judge_order(moves.detached, moves.node_gone),
                judge_none("one machine at a time had it", moves.twice, "always"),
                Finding(
                    "its pod is Ready under a new uid",
                    has_new_uid,
                    new_writer or "no pod is Ready",
                ),
                *judge_lines(volume.lines(), first=writer, second=new_writer),
                drill.reached("closed", "its case is closed"),
                *drill.judge_join(),
            )

        findings = drill.until(judge_all, within_s=drill.healed_within_s)
        lines = volume.lines()
    return DrillResult(victim, findings, _figures(drill.timeline, lines))


def _figures(timeline: Timeline, lines: Sequence[Line]) -> dict[str, float | None]:
    """Return how long the move of the volume took, for the record of the drill.

    `not_written_s` is the outage that the application had: the longest pause between two lines.
    The other figures come from the timeline, and are None if a milestone was not reached.
    """
    reached = timeline.milestone_seconds()
    return {
        "dead_to_attached_elsewhere_s": reached.get("attached_elsewhere"),
        "terminated_to_attached_elsewhere_s": timeline.between("terminated", "attached_elsewhere"),
        "detached_to_attached_elsewhere_s": timeline.between("detached", "attached_elsewhere"),
        "not_written_s": silence_s(lines),
        "killed_to_closed_s": reached.get("closed"),
    }


def ready_writer(drill: DrillContext) -> str | None:
    """Return the uid of the Ready pod that writes to the volume, or None."""
    pods = drill.witness.pods.values()
    for pod in pods:
        if pod.app == APP and pod.ready:
            return pod.uid
    return None


def judge_order(detached: int | None, node_gone: int | None) -> Finding:
    """Return a finding that the Node was deleted only after the volume was detached.

    The resource versions of both changes show their order. None means that a change was not seen,
    so the promise is not kept.
    """
    promise = "its Node went only after the volume was detached"
    if detached is None or node_gone is None or detached >= node_gone:
        return Finding(promise, False, f"detached {detached}, Node gone {node_gone}")
    return Finding(promise, True, f"revision {detached} before {node_gone}")


def judge_lines(lines: Sequence[Line], *, first: str, second: str | None) -> tuple[Finding, ...]:
    """Return findings that only one pod wrote at a time and that no data was lost.

    Each pod writes numbered lines and continues from the last number in the file. After a loss of
    data, the numbers would begin at 1 again. Two pods at the same time would repeat numbers.

    `first` is the uid of the old pod. `second` is the uid of the new pod, or None if no pod is
    Ready. They must be the last two writers.
    """
    writers = [line.writer for line in lines]
    turns = [writer for writer, _ in groupby(writers)]
    in_sequence = _is_in_sequence(lines)
    no_writer_returned = len(turns) == len(set(turns))
    in_turn = in_sequence and no_writer_returned
    if in_turn:
        writer_count = len(turns)
        seen = f"{len(lines)} lines, {writer_count} writers one after the other"
    else:
        seen = f"turns {turns}"
    last_two_writers = turns[-2:]
    continued = second is not None and last_two_writers == [first, second]
    return (
        Finding("no two pods wrote into it at once", in_turn and bool(lines), seen),
        Finding(
            "the new pod wrote on where the old one stopped",
            in_turn and continued,
            f"{len(turns)} writers",
        ),
    )


def judge_one_writer(lines: Sequence[Line]) -> Finding:
    is_kept = bool(lines) and _is_in_sequence(lines)
    return Finding("no two pods wrote into the volume at once", is_kept, f"{len(lines)} lines")


def _is_in_sequence(lines: Sequence[Line]) -> bool:
    """Return whether the lines have the numbers 1, 2, 3 and so on, and time never goes back."""
    for expected_number, line in enumerate(lines, start=1):
        if line.number != expected_number:
            return False
    times = [line.at_ns for line in lines]
    return times == sorted(times)


def silence_s(lines: Sequence[Line]) -> float | None:
    """Return the longest time between two lines in seconds, or None if there are fewer than two."""
    pauses_ns = [later.at_ns - earlier.at_ns for earlier, later in pairwise(lines)]
    if not pauses_ns:
        return None
    longest_s = max(pauses_ns) / 1e9
    return round(longest_s, 2)
