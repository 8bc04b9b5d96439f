"""Find out which Node belongs to which machine. Pure functions.

A Node that is named after an instance belongs to it, because its certificate has that name.

Any other Node may have been taken over by a new machine. EC2 gives the address of a terminated
instance to a new one. If the host name depends on the address, the new kubelet continues to use the
old Node. The Node then keeps its uid, its creation time and its providerID (kubelet,
`tryRegisterWithAPIServer`). So the address decides first, then Regrow's record, then the
providerID. `assess.find_conflict` checks the result again.

Root on a machine can make its Node report any address. So an address does not count if the Node has
another instance's host name, or if the instance at that address has a Node of its own.

A Node may list only a secondary address. That proves less, because the VPC CNI gives such addresses
to pods and moves them between instances. So the Node must also have the instance's host name. For a
Node with a custom name, `_by_secondary_address` comes after all other rules.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime, timedelta

from functions.domain.machine.facts import Absent, InstanceRecord, Unknown
from functions.domain.objects.resources import (
    Instance,
    InstanceId,
    InstanceState,
    Node,
    Role,
    instance_id,
    instance_of_provider_id,
)

# The controller manager notices a silent kubelet within this time, also after its own restart.
_SILENCE_NOTICED_WITHIN = timedelta(minutes=5)
_DEFAULT_NAME = re.compile(r"ip-(\d+-\d+-\d+-\d+)(?:\.|$)")


def match_nodes(
    nodes: Iterable[Node],
    instances: Iterable[Instance],
    records: Iterable[InstanceRecord],
    renewals: Mapping[str, datetime] | Unknown,
) -> Mapping[InstanceId, Node]:
    """Return the Node of each machine that has one.

    `renewals` says when each Node's Lease was last renewed, by the name of the Node. If several
    Nodes match one machine, the Node that is named after the instance wins. Otherwise a Ready
    Node with the instance's host name does, then the recorded one if it is Ready, then the first.
    """
    oldest_first = sorted(records, key=lambda record: record.first_seen)
    recorded = {(record.node_name, record.node_uid): record.instance for record in oldest_first}
    nodes, instances = tuple(nodes), tuple(instances)
    node_names = {node.name for node in nodes}
    by_address: dict[str, list[Instance]] = {}
    for instance in instances:
        if instance.id not in node_names:
            for address in instance.node_addresses:
                by_address.setdefault(address, []).append(instance)
    if isinstance(renewals, Unknown):
        renewals = {}
    existing = {one.id: one for one in instances if one.state is not InstanceState.TERMINATED}
    # A Node may keep the host name of an address that another machine, with its own Node, has now.
    reporters = {address: node.name for node in nodes for address in node.addresses}
    host_names = {
        _host_name(one)
        for one in existing.values()
        if one.address
        if reporters.get(one.address, "ip-").startswith("ip-")
    }
    own = _own_nodes(nodes, existing, recorded)
    matched: dict[InstanceId, Node] = {}
    ranks: dict[InstanceId, tuple[bool, ...]] = {}
    unclaimed: list[Node] = []
    for node in nodes:
        has_own_name = False
        in_record = recorded.get((node.name, node.uid))
        claimed = in_record or node.instance
        at_address = _instance_at_address(node, by_address, renewals.get(node.name, Absent()))
        if at_address in existing:
            is_of_other = node.name.partition(".")[0] in host_names and (
                is_named_after_other_address(node, existing[at_address])
            )
            # Without a claim, this may be the Node under whose name the machine has joined again.
            is_taken = at_address in own and (claimed or own[at_address].ready)
            has_own_name = node.ready and node.name.partition(".")[0] == _host_name(
                existing[at_address]
            )
            if is_of_other or (is_taken and not has_own_name):
                at_address = None
        machine = instance_id(node.name) or at_address or claimed
        if not machine:
            unclaimed.append(node)
            continue
        rank = (node.name == machine, has_own_name, in_record == machine and node.ready)
        if machine not in matched or rank > ranks[machine]:
            matched[machine], ranks[machine] = node, rank
    return {**_by_secondary_address(unclaimed, existing.values()), **matched}


def _by_secondary_address(
    nodes: Sequence[Node], instances: Iterable[Instance]
) -> dict[InstanceId, Node]:
    """Pair each Node with an instance if neither shares an address with any other one.

    `nodes` are those that no other rule ties to a machine.
    """
    if not nodes:
        return {}
    holders: dict[str, list[Instance]] = {}
    for instance in instances:
        for address in {*instance.node_addresses, *instance.private_addresses}:
            holders.setdefault(address, []).append(instance)
    pairs = []
    nodes_at: Counter[InstanceId] = Counter()
    for node in nodes:
        found = {one.id: one for address in node.addresses for one in holders.get(address, ())}
        # An older Node has kept the address of an earlier machine.
        nodes_at.update(one.id for one in found.values() if _is_newer(node, one))
        if len(found) == 1:
            pairs += [(one.id, node) for one in found.values() if serves_at_secondary(one, node)]
    return {machine: node for machine, node in pairs if nodes_at[machine] == 1}


def serves_at_secondary(instance: Instance, node: Node) -> bool:
    """Return whether a worker's Node that only its address can place is live at a secondary one.

    The Node must be Ready, because the address of a dead machine may be a pod's by now. It must be
    newer than the launch, because a network interface may have moved here from its machine.
    """
    return (
        has_only_addresses(node)
        and bool(secondary_address(instance, node))
        and node.ready
        and _is_newer(node, instance)
        and instance.state is InstanceState.RUNNING
        and not (node.is_server or instance.role is Role.CONTROL_PLANE)
    )


def has_only_addresses(node: Node) -> bool:
    """Return whether neither a providerID nor the Node's name says anything about its instance."""
    return not (node.provider_id or instance_id(node.name) or address_in_name(node))


def secondary_address(instance: Instance, node: Node) -> str | None:
    """Return a secondary address of the instance that the Node lists, None if there is none."""
    listed = (one for one in instance.private_addresses if one in node.addresses)
    return next((one for one in listed if one != instance.address), None)


def address_in_name(node: Node) -> str | None:
    """Return the address from which EC2 has derived the Node's name, None for any other name."""
    found = _DEFAULT_NAME.match(node.name)
    return found[1].replace("-", ".") if found else None


def shares_address(instance: Instance, node: Node) -> bool:
    """Return whether the Node has the instance's address, or its host name and a secondary one."""
    if not instance.node_addresses.isdisjoint(node.addresses):
        return True
    return bool(secondary_address(instance, node)) and address_in_name(node) == instance.address


def possible_node(instance: Instance, nodes: Iterable[Node]) -> str | None:
    """Say which Node may be that of an instance for which no rule has found one."""
    for node in nodes if len(instance.private_addresses) > 1 else ():
        if not node.instance and (address := secondary_address(instance, node)):
            return (
                f"the Node {node.name} lists {address}, which is a secondary address of "
                f"{instance.id}, and has no providerID. Regrow cannot be sure that they are one "
                "machine, so it does not drain or repair it. If they are, start the kubelet with "
                f"--node-ip={instance.address}"
            )
    return None


def _is_newer(node: Node, instance: Instance) -> bool:
    return node.created_at is not None and node.created_at >= instance.launched_at


def is_named_after_other_address(node: Node, instance: Instance) -> bool:
    """Return whether the Node has a default host name of EC2, but not that of this instance."""
    return node.name.startswith("ip-") and node.name.partition(".")[0] != _host_name(instance)


def writes(instance: Instance, node: Node, renewed_at: datetime | Absent | Unknown) -> bool:
    """Return whether this instance's kubelet writes a Node that is not named after an instance.

    They must share an address. The Node must have been created after the launch, or its Lease must
    have been renewed after it.
    """
    if instance_id(node.name):
        return False
    if not shares_address(instance, node):
        return False
    if node.provider_id and not instance_of_provider_id(node.provider_id):
        return False
    times = (node.created_at, renewed_at)
    written_at = [at for at in times if isinstance(at, datetime)]
    return any(at >= instance.launched_at for at in written_at)


def may_hide(node: Node, instance: Instance) -> bool:
    """Return whether a Node has the instance's address, and a providerID that names no instance."""
    is_unreadable = bool(node.provider_id) and node.instance is None
    return is_unreadable and not instance.node_addresses.isdisjoint(node.addresses)


def was_updated_since(node: Node, launched_at: datetime) -> bool:
    """Return whether a kubelet has updated the Node since this launch, even if its clock is wrong.

    The controller manager measures by its own clock for how long a kubelet is silent. It then sets
    the condition Ready to Unknown.
    """
    ready = node.readiness
    if node.ready or ready is None or ready.since is None:
        return node.ready
    is_silent = ready.status == "Unknown"
    return not is_silent or ready.since - launched_at > _SILENCE_NOTICED_WITHIN


def _instance_at_address(
    node: Node, by_address: Mapping[str, list[Instance]], renewed_at: datetime | Absent
) -> InstanceId | None:
    """Return the instance that has the Node's address and writes the Node, None if unclear.

    If two instances have the address, a terminated one does not count. `by_address` has only the
    instances that no Node is named after.
    """
    found = {
        instance.id: instance
        for address in (*node.addresses, address_in_name(node) or "")
        for instance in by_address.get(address, ())
        if shares_address(instance, node)
    }
    existing = [
        instance for instance in found.values() if instance.state is not InstanceState.TERMINATED
    ]
    candidates = existing or list(found.values())
    if len(candidates) != 1:
        return None
    (instance,) = candidates
    return instance.id if writes(instance, node, renewed_at) else None


def _host_name(instance: Instance) -> str:
    """Return the host name that EC2 derives from the address (EC2 user guide, "IP name")."""
    return f"ip-{(instance.address or '').replace('.', '-')}"


def _own_nodes(
    nodes: Iterable[Node],
    instances: Mapping[InstanceId, Instance],
    recorded: Mapping[tuple[str, str], InstanceId],
) -> dict[InstanceId, Node]:
    """Return each instance's Node by Regrow's record, or else by both providerID and address."""
    own = {}
    for node in nodes:
        named = instances.get(node.instance) if node.instance else None
        if machine := recorded.get((node.name, node.uid)):
            own[machine] = node
        elif (
            named and shares_address(named, node) and not is_named_after_other_address(node, named)
        ):
            own.setdefault(named.id, node)
    return own
