"""Cordon, taint, restore and delete the Node of a machine."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from datetime import datetime, timedelta
from typing import Protocol

from functions.domain.machine.facts import Absent
from functions.domain.objects.resources import NOTICE_ANNOTATION, Node
from functions.errors import ConfigurationError, ConflictError, RetryableError
from functions.reconcile.plan import (
    AddFinalizer,
    Cordon,
    CordonUnreachable,
    DeleteNode,
    Fence,
    RecordRebalanceNotice,
    RemoveMarks,
)
from functions.reconcile.ports import Kubernetes, Ports
from functions.reconcile.steps.results import Failed, Unchanged

# The node lifecycle controller also writes to a dead Node, which changes its resourceVersion. Then
# the change must be tried again.
_ATTEMPTS = 3
# Without the finalizer, Kubernetes frees the volumes by itself within six minutes.
FINALIZER_HOLDS_FOR = timedelta(minutes=3)


class NodeStep(Protocol):
    @property
    def node_name(self) -> str: ...

    @property
    def node_uid(self) -> str: ...


def cordon(step: Cordon, kubernetes: Kubernetes, *, at: datetime) -> None:
    """Cordon the Node and record the notice on it, unless it has these marks already."""
    if step.before_reboot:
        change_node(
            kubernetes,
            step,
            lambda node: node.unschedulable and node.draining_for_reboot_since(at) is not None,
            lambda node: kubernetes.cordon_for_reboot(node, at=at),
        )
        return
    change_node(
        kubernetes,
        step,
        lambda node: node.is_marked_for(step.notice, drains=step.starts_drain, at=at),
        lambda node: kubernetes.cordon(node, step.notice, drains=step.starts_drain, at=at),
    )


def cordon_unreachable(step: CordonUnreachable, kubernetes: Kubernetes, *, at: datetime) -> None:
    change_node(
        kubernetes,
        step,
        lambda node: node.unreachable_since is not None,
        lambda node: kubernetes.cordon_unreachable(node, at=at),
    )


def record_notice(step: RecordRebalanceNotice, kubernetes: Kubernetes) -> None:
    """Write the notice on the Node, unless the Node has it already."""
    change_node(
        kubernetes,
        step,
        lambda node: node.notice == step.notice,
        lambda node: kubernetes.annotate(node, NOTICE_ANNOTATION, step.notice.to_json()),
    )


def fence(step: Fence, kubernetes: Kubernetes, *, at: datetime) -> None:
    """Cordon the Node and taint it out of service, unless both are done already."""
    change_node(
        kubernetes,
        step,
        lambda node: node.unschedulable and node.out_of_service,
        lambda node: kubernetes.fence(node, at=at),
    )


def add_finalizer(step: AddFinalizer, ports: Ports) -> Unchanged | None:
    try:
        change_node(
            ports.kubernetes,
            step,
            lambda node: node.has_volumes_finalizer or node.deleted_at is not None,
            ports.kubernetes.add_finalizer,
        )
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("finalizer_failed", node=step.node_name, reason=str(error))
        return Failed.of(error)
    return None


def remove_overdue_finalizers(nodes: Iterable[Node], ports: Ports, *, now: datetime) -> None:
    """Let deleted Nodes go that no clean-up has released, for example because of a pause."""
    for node in nodes:
        is_overdue = node.deleted_at and now - node.deleted_at >= FINALIZER_HOLDS_FOR
        if is_overdue and node.has_volumes_finalizer:
            try:
                ports.kubernetes.remove_finalizer(node)
            except (RetryableError, ConfigurationError) as error:
                ports.log.info("finalizer_failed", node=node.name, reason=str(error))
                return


def restore(step: RemoveMarks, kubernetes: Kubernetes) -> None:
    """Remove Regrow's marks from the Node, if it has any."""
    change_node(kubernetes, step, lambda node: not node.has_regrow_marks, kubernetes.remove_marks)


def delete_node(step: DeleteNode, kubernetes: Kubernetes) -> None:
    """Delete the Node. Raises ConflictError if another Node has the name by now."""
    kubernetes.delete_node(step.node_name, step.node_uid)
    if step.has_finalizer:
        change_node(
            kubernetes,
            step,
            lambda node: not node.has_volumes_finalizer,
            kubernetes.remove_finalizer,
        )


def change_node(
    kubernetes: Kubernetes,
    step: NodeStep,
    done: Callable[[Node], bool],
    change: Callable[[Node], None],
) -> None:
    """Change the Node that the plan was made for, unless it is already as wanted.

    Each attempt reads the Node again. `done` says whether it is as wanted, and `change` sends the
    patch. A Node that is gone is success.

    Raises ConflictError if another Node has the name by now, or if the Node changes during each
    attempt.
    """
    for attempt in range(_ATTEMPTS):
        node = kubernetes.node(step.node_name)
        if isinstance(node, Absent):
            return
        if node.uid != step.node_uid:
            raise ConflictError(
                f"Node {node.name} was replaced: its uid is {node.uid}, not {step.node_uid}"
            )
        if done(node):
            return
        try:
            change(node)
        except ConflictError:
            if attempt == _ATTEMPTS - 1:
                raise
        else:
            return
