"""Cordon, taint, restore and delete the Node of a machine."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime

from functions.domain.facts import Absent
from functions.domain.resources import Node
from functions.errors import ConflictError
from functions.reconcile.plan import (
    Cordon,
    DeleteNode,
    RecordRebalanceNotice,
    RemoveMarks,
    TaintOutOfService,
)
from functions.reconcile.ports import Kubernetes

# The node lifecycle controller also writes to a dead Node, which changes its resourceVersion. Then
# the change must be tried again.
_ATTEMPTS = 3


def cordon(step: Cordon, kubernetes: Kubernetes, *, at: datetime) -> None:
    """Cordon the Node and record the notice on it, unless it has these marks already."""
    _change(
        kubernetes,
        step,
        lambda node: node.is_marked_for(step.notice, drains=step.starts_drain, at=at),
        lambda node: kubernetes.cordon(node, step.notice, drains=step.starts_drain, at=at),
    )


def record_notice(step: RecordRebalanceNotice, kubernetes: Kubernetes) -> None:
    """Write the notice on the Node, unless the Node has it already."""
    _change(
        kubernetes,
        step,
        lambda node: node.notice == step.notice,
        lambda node: kubernetes.annotate_notice(node, step.notice),
    )


def fence(step: TaintOutOfService, kubernetes: Kubernetes, *, at: datetime) -> None:
    """Cordon the Node and taint it out of service, unless both are done already."""
    _change(
        kubernetes,
        step,
        lambda node: node.unschedulable and node.out_of_service,
        lambda node: kubernetes.fence(node, at=at),
    )


def restore(step: RemoveMarks, kubernetes: Kubernetes) -> None:
    """Remove Regrow's marks from the Node, if it has any."""
    _change(kubernetes, step, lambda node: not node.has_regrow_marks, kubernetes.remove_marks)


def delete_node(step: DeleteNode, kubernetes: Kubernetes) -> None:
    """Delete the Node. Raises ConflictError if another Node has the name by now."""
    kubernetes.delete_node(step.node_name, step.node_uid)


def _change(
    kubernetes: Kubernetes,
    step: Cordon | RecordRebalanceNotice | TaintOutOfService | RemoveMarks,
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
