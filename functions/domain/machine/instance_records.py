"""Decide when a machine gets the record that ties it to its Node. Pure."""

from __future__ import annotations

from datetime import datetime

from functions.domain.machine.assess import Verdict, VerdictKind, claimed_roles
from functions.domain.machine.facts import Facts, InstanceRecord, StoredState
from functions.domain.objects.resources import STANDALONE, Node, Role

# A record says that the machine has joined, so it would lift the deadline of a join.
_NOT_JOINED = (VerdictKind.JOINING, VerdictKind.UNDECIDED, VerdictKind.UNMANAGED)


def depends_on_record(facts: Facts, verdict: Verdict) -> bool:
    """Return whether only its address ties a worker to its Node. A terminated one has no address.

    Such a worker may never be seen healthy, so it is recorded in any state.
    """
    return (
        isinstance(facts.node, Node)
        and facts.node.instance != facts.instance_id
        and isinstance(facts.stored, StoredState)
        and verdict.kind not in _NOT_JOINED
        and not verdict.terminated
        and not (verdict.kind is VerdictKind.STANDBY and _is_in_warm_pool(verdict))
        and claimed_roles(facts, verdict.group) == {Role.WORKER}
    )


def _is_in_warm_pool(verdict: Verdict) -> bool:
    return verdict.member is not None and verdict.member.in_warm_pool


def new_record(facts: Facts, verdict: Verdict, role: Role, now: datetime) -> InstanceRecord | None:
    """Return a record if the machine has none, or if a new Node has the recorded name.

    A machine that is neither in a group nor started by the operator gets no record. A renewed
    record keeps its `first_seen`.
    """
    node, record = facts.node, facts.record
    if not isinstance(node, Node) or not (verdict.group or facts.is_user_provisioned):
        return None
    if record and (record.node_name != node.name or record.node_uid == node.uid):
        return None
    group = verdict.group.name if verdict.group else STANDALONE
    first_seen = record.first_seen if record else now
    return InstanceRecord(facts.instance_id, group, role, node.name, node.uid, first_seen)
