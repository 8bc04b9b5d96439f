"""Plan to mark the pods of a silent host as not Ready, and to take the marks back."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta
from itertools import takewhile

from functions.domain.machine.assess import Verdict
from functions.domain.machine.facts import Facts, Unknown
from functions.domain.machine.pod_marks import PodMarks, Sibling, may_mark
from functions.domain.machine.restrictions import Restrictions
from functions.domain.machine.silent_hosts import moves_pods
from functions.domain.objects.resources import Node, Pod
from functions.domain.policy.policy import Policy
from functions.reconcile.plan import (
    SOON,
    MarkPods,
    NoteKubeletReturn,
    Requeue,
    Step,
    UnmarkPods,
)
from functions.reconcile.plans.unreachable import has_two_witnesses

_PROBES_HOLD = timedelta(seconds=10)
# A kubelet compares the status of its pods with the API's every ten seconds.
_KUBELET_UNDOES_WITHIN = timedelta(seconds=12)
# Kubernetes itself marks the pods of a host that is silent for longer. Then the sweep watches it.
_WATCHED_FOR = timedelta(seconds=50)
_AGAIN = Requeue(SOON, "its pods are marked as not Ready until its kubelet is back")


def with_marks(
    steps: tuple[Step, ...], verdict: Verdict, facts: Facts, policy: Policy
) -> tuple[Step, ...]:
    """Add the steps about marks to the plan of a running worker.

    New marks come last, so that a call that times out delays no other step.
    A pause leaves the marks out instead of refusing them, so that a short silence sends no alert.
    """
    node, renewed_at, now = facts.node, facts.lease_renewed_at, facts.observed_at
    if not isinstance(node, Node) or not isinstance(renewed_at, datetime) or not verdict.group:
        return steps
    if _move_comes_first(facts):
        return steps
    marks = PodMarks.of(node, now)
    # The probes may have begun before Regrow saw that the last marks were wrong.
    is_spared = marks and marks.returned_at and not has_two_witnesses(facts)
    pods = () if is_spared else _pods_to_mark(verdict, facts, policy)
    if not (marks or pods):
        return steps
    if Restrictions.of_machine(facts, policy).paused(facts.instance_id, verdict.group.name):
        return steps
    if marks and marks.returned_at is None and marks.renewed_at != renewed_at:
        noted = replace(marks, renewed_at=renewed_at, returned_at=now)
        was_wrong = marks.boot_id == node.boot_id and now - marks.at < _WATCHED_FOR
        reason = "its Lease has changed"
        return (NoteKubeletReturn(node.name, node.uid, reason, noted, was_wrong), *steps, _AGAIN)
    if marks and not pods:
        return _after_marking(steps, marks, node, facts)
    if marks is None or marks.returned_at:
        # Marks from before a reboot may be left, so the earlier boot id stays.
        marks = PodMarks(now, renewed_at, marks.boot_id if marks else node.boot_id)
    reason = "its host answers no probe, and its Lease has not changed"
    first = tuple(takewhile(lambda step: not isinstance(step, Requeue), steps))
    mark = MarkPods(node.name, node.uid, pods, reason, marks)
    return (*first, mark, *steps[len(first) :], _AGAIN)


def _move_comes_first(facts: Facts) -> bool:
    """Return whether this pass cordons the Node. It then reads nothing for marks; the next does."""
    node = facts.node
    return has_two_witnesses(facts) and isinstance(node, Node) and node.unreachable_since is None


def _after_marking(
    steps: tuple[Step, ...], marks: PodMarks, node: Node, facts: Facts
) -> tuple[Step, ...]:
    """Remove the marks that a kubelet has not undone after its return.

    A dying host may get one more renewal through. So only a second one shows that it is back. After
    a reboot, the containers' status may be that of the old boot. So only the annotation goes.
    """
    waited = facts.observed_at - (marks.returned_at or marks.at)
    if marks.renewed_at == facts.lease_renewed_at or waited < _KUBELET_UNDOES_WITHIN:
        return (*steps, _AGAIN) if waited < _WATCHED_FOR else steps
    if not node.ready or facts.marks_unread or isinstance(facts.pods, Unknown):
        return steps
    marked = tuple(pod for pod in facts.known_pods if pod.is_marked and pod.containers_ready)
    pods = marked if marks.boot_id == node.boot_id else ()
    return (UnmarkPods(node.name, node.uid, pods, "its kubelet is back"), *steps)


def is_silent_by_probes(facts: Facts) -> bool:
    found, node = facts.silent_hosts, facts.node
    if found is None or not isinstance(node, Node) or facts.observed_at - found.at > _PROBES_HOLD:
        return False
    return node.name in found.to_mark and found.to_mark[node.name] == facts.lease_renewed_at


def markable_pods(facts: Facts, policy: Policy) -> dict[Pod, Sibling]:
    """Return the pods that may be marked, each with the sibling that must be Ready elsewhere."""
    is_certain = has_two_witnesses(facts)
    is_silent = is_certain or is_silent_by_probes(facts)
    if not policy.marks_pods or not is_silent or _move_comes_first(facts):
        return {}
    return {
        pod: Sibling.of(pod, has_two_witnesses=is_certain)
        for pod in facts.known_pods
        if may_mark(pod, policy.drain, has_two_witnesses=is_certain)
    }


def _pods_to_mark(verdict: Verdict, facts: Facts, policy: Policy) -> tuple[Pod, ...]:
    if verdict.is_control_plane or not (verdict.group and moves_pods(verdict.group)):
        return ()
    markable = markable_pods(facts, policy)
    return tuple(pod for pod, sibling in markable.items() if sibling in facts.ready_elsewhere)
