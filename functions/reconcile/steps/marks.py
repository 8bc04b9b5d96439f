"""Mark pods as not Ready, and take the marks back. A failure here stops no other step."""

from __future__ import annotations

from datetime import datetime, timedelta

from functions.domain.alerts.alert_texts import DAY, HOUR, sentence
from functions.domain.alerts.messages import THE_CLUSTER, WARNING, AlertMessage, Recurrence
from functions.domain.machine.pod_marks import MARKS_ANNOTATION, MOST_UNDONE, PodMarks
from functions.domain.objects.printable import names
from functions.domain.objects.resources import InstanceId
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.notify import notify
from functions.reconcile.plan import MarkPods, NoteKubeletReturn, UnmarkPods
from functions.reconcile.ports import Kubernetes, Ports
from functions.reconcile.steps.node import NodeStep, change_node
from functions.reconcile.steps.results import Failed, Unchanged

MarkStep = MarkPods | NoteKubeletReturn | UnmarkPods
_AS_BEFORE = "It still moves the pods of a host whose Lease is silent."


def run(step: MarkStep, machine: InstanceId, ports: Ports, *, at: datetime) -> Unchanged | None:
    try:
        match step:
            case MarkPods():
                _mark(step, ports, at=at)
            case NoteKubeletReturn():
                if step.was_wrong:
                    _count_undone(machine, step.marks.at, ports, now=at)
                set_marks_annotation(step, step.marks, ports.kubernetes)
            case UnmarkPods():
                ports.kubernetes.set_pods_ready(step.pods, ready=True, at=at)
                set_marks_annotation(step, None, ports.kubernetes)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("mark_failed", machine=machine, step=step.NAME, reason=str(error))
        if error.kind.is_refusal_of_kubernetes:
            notify(ports, _refused(str(error)), now=at)
        return Failed.of(error)
    return None


def _mark(step: MarkPods, ports: Ports, *, at: datetime) -> None:
    set_marks_annotation(step, step.marks, ports.kubernetes)
    try:
        ports.kubernetes.set_pods_ready(step.pods, ready=False, at=at)
    except RetryableError as error:
        # No pod is marked then, so the host's return must not count as a wrong mark.
        if error.kind.is_refusal_of_kubernetes:
            set_marks_annotation(step, None, ports.kubernetes)
        raise


def set_marks_annotation(step: NodeStep, marks: PodMarks | None, kubernetes: Kubernetes) -> None:
    text = marks.to_json() if marks else None
    change_node(
        kubernetes,
        step,
        lambda node: node.annotations.get(MARKS_ANNOTATION) == text,
        lambda node: kubernetes.annotate(node, MARKS_ANNOTATION, text),
    )


def _count_undone(machine: InstanceId, marked_at: datetime, ports: Ports, *, now: datetime) -> None:
    ports.store.save_undone_mark(machine, marked_at)
    undone = ports.store.undone_marks(now=now)
    if len(undone) >= MOST_UNDONE:
        last = sorted(at for _, at in undone)[-MOST_UNDONE]
        machines = sorted({one for one, _ in undone})[:10]
        notify(ports, _stopped(machines, last + HOUR - now), now=now)


def _stopped(machines: list[InstanceId], lasting: timedelta) -> AlertMessage:
    text = (
        f"{MOST_UNDONE} times or more within an hour, Regrow has marked pods as not Ready, and "
        f"their kubelet was back soon without a reboot: {names(machines)}. So Regrow marks no pods "
        f"on probes alone for up to an hour. {_AS_BEFORE} Check why these hosts lose packets from "
        "the functions to port 10250."
    )
    subject = "Regrow has stopped marking pods quickly"
    return AlertMessage(
        "marks-stopped", subject, text, HOUR, WARNING, Recurrence(THE_CLUSTER, lasting)
    )


def _refused(error: str) -> AlertMessage:
    text = (
        f"Regrow cannot change the readiness of pods on a silent host: {sentence(error)}"
        f"{_AS_BEFORE} To grant the permission, run `regrow heal GROUP`, or `regrow create FILE` "
        "if Regrow has created the cluster. With Terraform or written files, apply mark-pods.yaml. "
        "To do without marks, set REGROW_MARK_PODS to no."
    )
    subject = "Regrow may not mark pods"
    return AlertMessage("marks-refused", subject, text, DAY, WARNING, Recurrence(THE_CLUSTER, HOUR))
