"""Read the current facts about one machine. Nothing is decided here.

If a read fails, the fact becomes Unknown, with the reason.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from concurrent.futures import Executor, Future
from dataclasses import replace
from datetime import datetime, timedelta
from itertools import product

from functions.domain.machine.assess import missing_capacity
from functions.domain.machine.facts import (
    Absent,
    Facts,
    InstanceRecord,
    ManagedGroups,
    Phase,
    StoredState,
    Unknown,
    is_right_region,
    read_or_unknown,
)
from functions.domain.machine.health import find_problem
from functions.domain.machine.interruptions import (
    open_unmanaged_nodes,
    workers_that_can_take_pods,
)
from functions.domain.machine.node_matching import (
    address_in_name,
    has_only_addresses,
    is_named_after_other_address,
    match_nodes,
    may_hide,
    secondary_address,
    serves_at_secondary,
    shares_address,
    was_updated_since,
)
from functions.domain.machine.pause_settings import annotation_pause_key
from functions.domain.machine.restrictions import Restrictions
from functions.domain.objects.leases import SILENT_AFTER, unreachable_key
from functions.domain.objects.notice import Cause, Notice, ScheduledEvent
from functions.domain.objects.resources import (
    NEEDS_CONFIRMATION,
    PAUSE_ANNOTATION,
    Group,
    Instance,
    InstanceId,
    InstanceState,
    Node,
    Pod,
    Role,
    Target,
    instance_id,
    instance_of_provider_id,
)
from functions.domain.policy.condition_rules import may_have_rule
from functions.domain.policy.renewal import Renewal
from functions.reconcile.ports import Ports
from functions.settings import Settings

_TERMINATED = InstanceState.TERMINATED
_ENDED = frozenset({_TERMINATED, InstanceState.STOPPED})
# A machine that has no Node this long after its launch will not join.
_JOINS_WITHIN = timedelta(minutes=30)
# In the first minutes of a drain, passes come every second or two. So they read less.
_DRAIN_IS_YOUNG = timedelta(minutes=2)
# Within this time, an autoscaler has raised the size of a group or has made a Node.
_AUTOSCALER_REACTS_WITHIN = timedelta(minutes=5)


def read_facts(
    machine: InstanceId,
    cluster: str,
    ports: Ports,
    *,
    now: datetime,
    notice: Notice | None = None,
    queue: Role = Role.WORKER,
) -> Facts:
    """Read the facts about one machine. `notice` is what AWS has just announced.

    Most events of an account are about machines outside the cluster, so Kubernetes is not asked
    about those. In the `queue` of workers, it is not asked about control planes either. Some facts
    are read only if they matter:

    - pods: when the machine is drained or has ended
    - volumes: when it has ended
    - load balancers: when it leaves
    - scheduled events: after a notice of maintenance
    - EC2's status checks: when its kubelet is unhealthy
    """
    with ports.thread_pool(3) as pool:
        instance = pool.submit(read_or_unknown, lambda: ports.ec2.instance(machine))
        fleet = pool.submit(read_or_unknown, lambda: observe_fleet(cluster, ports, instance))
        stored = pool.submit(
            read_or_unknown, lambda: ports.store.load_instance_state(machine, now=now)
        )
        facts = Facts(
            cluster,
            machine,
            now,
            instance.result(),
            fleet.result(),
            stored.result(),
            announced=notice,
        )
        if facts.is_user_provisioned:
            invitation = read_or_unknown(lambda: ports.store.invitation(machine))
            facts = replace(facts, invitation=invitation)
        if not _belongs_to_cluster(facts):
            return facts
        if queue is Role.WORKER and _is_control_plane(facts):
            return facts
        facts = _add_renewal(_add_conditions(_add_node(facts, ports), ports), ports)
        facts = _add_workload(facts, ports, pool)
    return _add_health(_add_unreachable(facts, ports), ports)


def _add_node(facts: Facts, ports: Ports) -> Facts:
    """Read the machine's Node, and what its annotations refer to."""
    machine = facts.instance_id
    node = read_or_unknown(lambda: find_node(ports, machine, facts))
    facts = replace(facts, node=node)
    if _has_ended(facts):
        own_node = read_or_unknown(lambda: _own_node(facts, ports))
        facts = replace(facts, node=own_node)
    events = _scheduled_events(facts, ports)
    facts = replace(facts, scheduled_events=events)
    if isinstance(facts.node, Node) and PAUSE_ANNOTATION in facts.node.annotations:
        key = annotation_pause_key(machine)
        paused_since = read_or_unknown(lambda: ports.store.flag_set_at(key, now=facts.observed_at))
        facts = replace(facts, annotation_pause_since=paused_since)
    return facts


def _add_conditions(facts: Facts, ports: Ports) -> Facts:
    """Add what the sweep has found about the Node's conditions, if a rule may depend on that."""
    node, membership = facts.node, facts.membership
    if not isinstance(node, Node) or not membership or not membership[1].in_service:
        return facts
    group = membership[0]
    if _has_ended(facts) or not any(may_have_rule(one, group) for one in NEEDS_CONFIRMATION):
        return facts
    record = read_or_unknown(ports.store.condition_record)
    if isinstance(record, Unknown):
        return replace(facts, stored=record)
    return replace(facts, node=record.applied_to(facts.instance_id, node, facts.observed_at))


def _add_renewal(facts: Facts, ports: Ports) -> Facts:
    """A launch that its group needs never waits for a renewal, so it costs no call here."""
    if facts.membership is None:
        return facts
    group, _ = facts.membership
    if facts.is_extra_worker:
        renewal = read_or_unknown(lambda: ports.store.renewal(group.name))
        is_over = isinstance(renewal, Renewal) and renewal.attempt is None
        return facts if is_over else replace(facts, renewal=renewal)
    since = facts.draining_since
    if facts.is_held_as_long_as_possible and since and facts.observed_at - since >= _DRAIN_IS_YOUNG:
        # Without an answer, the drain counts on the longest time that a hook can have.
        hooks = read_or_unknown(lambda: ports.autoscaling.own_hooks(group.name))
        return facts if isinstance(hooks, Unknown) else replace(facts, hooks=hooks)
    return facts


def read_restrictions(
    groups: Collection[Group],
    instances: Iterable[Instance],
    ports: Ports,
    settings: Settings,
    *,
    now: datetime,
) -> Restrictions:
    """Raises RetryableError if the table does not answer, because that may hide a pause."""
    pauses = ports.store.pauses()
    return Restrictions.of(settings.cluster, settings.policy, groups, instances, pauses, now)


def _add_workload(facts: Facts, ports: Ports, pool: Executor) -> Facts:
    """Read at the same time what the machine still serves, and what its kubelet and AWS report.

    These are its pods, its VolumeAttachments, its targets at load balancers, its Lease and the
    latest notice. A fact that is not read keeps its earlier value.
    """
    targets = pool.submit(read_or_unknown, lambda: _targets(facts, ports))
    lease_renewed_at = pool.submit(_lease_renewed_at, facts, ports)
    latest_notice = pool.submit(_latest_notice, facts, ports)
    pods = facts.pods
    attachments = facts.attachments
    has_ended = _has_ended(facts)
    # Before the drain has begun, the pods do not matter. The next pass reads them.
    is_drained = facts.is_drained_in_service or (
        (_may_be_leaving(facts) or facts.renewal) and facts.draining_since
    )
    # The history says whether another tool drains the Node.
    is_cordoned = isinstance(facts.node, Node) and facts.node.cordoned_by_others
    may_be_drained = is_drained or (is_cordoned and _may_be_leaving(facts))
    if isinstance(facts.node, Node) and (has_ended or may_be_drained):
        name = facts.node.name
        reading_pods = pool.submit(read_or_unknown, lambda: ports.kubernetes.pods_on(name))
        if has_ended:
            attachments = read_or_unknown(lambda: ports.kubernetes.attachments_of(name))
        pods = reading_pods.result()
        if isinstance(pods, tuple) and _may_be_rebooted(facts):
            pods = _with_budgets(pods, ports)
    return replace(
        facts,
        pods=pods,
        attachments=attachments,
        targets=targets.result(),
        lease_renewed_at=lease_renewed_at.result(),
        announced=latest_notice.result(),
    )


def _may_be_rebooted(facts: Facts) -> bool:
    """Return whether it is drained for a reboot, and nothing has begun to terminate it."""
    is_terminated = facts.membership is not None and facts.membership[1].terminating
    if is_terminated or facts.is_stopping or _has_ended(facts):
        return False
    notice = facts.announced or _notice_on_node(facts)
    return notice.runs_on if notice else facts.draining_for_reboot_since is not None


def _with_budgets(pods: tuple[Pod, ...], ports: Ports) -> tuple[Pod, ...]:
    """Add which pods a PDB selects, if that decides whether an emptyDir stays for the reboot."""
    asked = [pod for pod in pods if pod.local_data and pod.blocks_drain]
    selected = read_or_unknown(lambda: ports.kubernetes.with_budget(asked)) if asked else None
    if not isinstance(selected, frozenset):
        # Without an answer, these pods stay. The others still move.
        return pods
    return tuple(replace(pod, has_budget=pod.uid in selected) for pod in pods)


def _add_unreachable(facts: Facts, ports: Ports) -> Facts:
    """If the Lease is not fresh, read what the probes have found, and the pods that may move."""
    node, renewed_at, now = facts.node, facts.lease_renewed_at, facts.observed_at
    if not isinstance(node, Node) or isinstance(renewed_at, Absent):
        return facts
    if isinstance(renewed_at, Unknown):
        return replace(facts, unreachable_at=renewed_at)
    if abs(now - renewed_at) < SILENT_AFTER / 2 and not node.unreachable_since:
        return facts
    key = unreachable_key(facts.instance_id, renewed_at)
    found_at = read_or_unknown(lambda: ports.store.flag_set_at(key, now=now))
    facts = replace(facts, unreachable_at=found_at)
    if not isinstance(found_at, datetime):
        return facts
    facts = replace(facts, pods=read_or_unknown(lambda: ports.kubernetes.pods_on(node.name)))
    claims = {claim for pod in facts.known_pods if pod.is_replica for claim in pod.claims}
    # Without an answer, the pods with claims stay. The others still move.
    shared = read_or_unknown(lambda: ports.kubernetes.shared_claims(claims)) if claims else None
    if isinstance(shared, Unknown):
        ports.log.info("claims_unread", machine=facts.instance_id, reason=shared.reason)
    return replace(facts, shared_claims=shared) if isinstance(shared, frozenset) else facts


def _add_health(facts: Facts, ports: Ports) -> Facts:
    """Read EC2's status checks and the state of the other machines, but only if they matter.

    - The status checks matter if the machine has a problem.
    - The other workers matter before maintenance, and after a rebalance recommendation.
    - The remaining Nodes matter for the drain of the last worker.
    - The readiness of all Nodes matters if a case waits for a group that may be complete.
    """
    machine = facts.instance_id
    if find_problem(facts):
        failed = read_or_unknown(lambda: ports.ec2.failed_status_checks((machine,)))
        checks = failed if isinstance(failed, Unknown) else failed.get(machine, ())
        facts = replace(facts, failed_status_checks=checks)
    if _has_upcoming_maintenance(facts) or _rebalance_depends_on_others(facts):
        other_workers = read_or_unknown(lambda: _other_workers(facts, ports))
        facts = replace(facts, other_workers=other_workers)
    if _no_worker_will_come(facts):
        nodes = read_or_unknown(ports.kubernetes.nodes)
        facts = replace(facts, remaining_nodes=nodes)
    if _group_may_be_complete(facts):
        nodes_ready = read_or_unknown(
            lambda: readiness(ports.kubernetes.nodes(), ports.store.records())
        )
        facts = replace(facts, nodes_ready=nodes_ready)
    return facts


def observe_fleet(
    cluster: str, ports: Ports, instance: Future[Instance | Absent | Unknown]
) -> ManagedGroups:
    """Read the cluster's groups, while EC2 is still being asked for the instance.

    Only if EC2 does not know this instance, check whether it knows others. If not, the region or
    the account may be wrong.
    """
    groups = ports.autoscaling.groups(cluster)
    if not isinstance(instance.result(), Absent):
        return ManagedGroups(groups, ec2_knows_others=True)
    instances = ports.ec2.instances(cluster)
    return ManagedGroups(groups, ec2_knows_others=is_right_region(groups, instances))


def find_node(ports: Ports, machine: InstanceId, facts: Facts) -> Node | Absent:
    """Return the machine's Node.

    First try the names on record and the instance id, each with one GET. Otherwise search all
    Nodes. That list needs whole Nodes, because providerID and addresses are not part of the
    metadata.
    """
    record = facts.record
    case = facts.case
    recorded_name = record.node_name if record else None
    name_in_case = case.node_name if case else None
    names = [name for name in (recorded_name, name_in_case, machine) if name]
    for name in dict.fromkeys(names):
        node = ports.kubernetes.node(name)
        if isinstance(node, Node) and not _names_successor(node, machine, record):
            return node
    # The machine may have joined again under another name. Then only a Node that names this
    # instance is its own.
    if record and not case:
        own_nodes = (node for node in ports.kubernetes.nodes() if node.instance == machine)
        return next(own_nodes, Absent())
    # The name of its Node is known, so the list could only have the Node of another machine.
    if case or facts.join_records:
        return Absent()
    return _search_nodes(ports, machine, facts.instance)


def _search_nodes(
    ports: Ports,
    machine: InstanceId,
    instance: Instance | Absent | Unknown,
) -> Node | Absent:
    """Search all Nodes for the one that names this instance, or that its kubelet updates.

    For the second kind, this reads the Lease of each Node that shares an address with the instance.
    Nodes that are named after an instance need no such check. If such a Node may have the host name
    of another machine, this also reads the cluster's instances. If it lists only a secondary
    address, this reads them and the records.
    """
    nodes = ports.kubernetes.nodes()
    instances = [instance] if isinstance(instance, Instance) else []
    renewals: dict[str, datetime] = {}
    neighbours: tuple[Instance, ...] = ()
    records: tuple[InstanceRecord, ...] = ()
    for node, one in product(nodes, instances):
        is_at_secondary = serves_at_secondary(one, node)
        if instance_id(node.name) is None and (is_at_secondary or shares_address(one, node)):
            renewed_at = ports.kubernetes.lease_renewed_at(node.name)
            if isinstance(renewed_at, datetime):
                renewals[node.name] = renewed_at
            if one.cluster and (is_at_secondary or is_named_after_other_address(node, one)):
                neighbours = neighbours or ports.ec2.instances(one.cluster)
            if is_at_secondary:
                records = records or ports.store.records()
    matched = match_nodes(nodes, (*neighbours, *instances), records, renewals)
    if machine in matched:
        return matched[machine]
    # Such a Node may be the machine's own. `assess` reports the conflict.
    unreadable = (node for node in nodes if any(may_hide(node, one) for one in instances))
    return next(unreadable, Absent())


def _names_successor(node: Node, machine: InstanceId, record: InstanceRecord | None) -> bool:
    """Return whether another machine has taken over the Node's name.

    The Node then names that machine, and is not the recorded one.
    """
    is_recorded = record is not None and record.node_uid == node.uid
    return node.instance not in (None, machine) and not is_recorded


def _own_node(facts: Facts, ports: Ports) -> Node | Absent | Unknown:
    """Return the Node of an ended machine, or Absent if another machine's kubelet updates it now.

    EC2 may give the old address to a new machine. Until that machine has joined, it may still take
    over the Node. The result is then Unknown. A machine without a Node long after its launch, such
    as a database server, will not join.

    A kubelet renews its Lease by the clock of its machine. If the clock of the new machine is
    behind, the machine seems to have no Node. So the result is also Unknown if the controller
    manager has noticed updates of the Node since that machine's launch. During an outage, it
    notices the silence of the dead machine late. So a machine without the cluster's tag counts only
    while the Node is updated. Otherwise a database server could keep the Node for years.

    A new control plane does not take over the Node. It can join only after the dead one's etcd
    member is removed, so waiting for it would never end. A Node that is being deleted is of no use
    to a new machine, and must be gone before that joins.
    """
    node = facts.node
    if not isinstance(node, Node) or instance_id(node.name):
        return node
    # A Node that lists only a secondary address is taken over by the next owner of its host name.
    in_name = address_in_name(node)
    addresses = dict.fromkeys((*node.addresses, *([in_name] if in_name else ())))
    at_same_address = ports.ec2.at_addresses(tuple(addresses))
    if has_only_addresses(node):
        # Other clusters' pods may have the address too, so only this cluster's instances count.
        own = ports.ec2.instances(facts.cluster)
        at_same_address += tuple(one for one in own if secondary_address(one, node))
    # EC2 may still list an address of a terminated instance, so leave such instances out.
    others = [
        instance
        for instance in at_same_address
        if instance.id != facts.instance_id and instance.state is not _TERMINATED
    ]
    if not others:
        return node
    # Other VPCs may use the same addresses.
    cluster_instances = ports.ec2.instances(facts.cluster)
    vpcs = {instance.vpc for instance in cluster_instances}
    for other in others:
        if other.vpc not in vpcs:
            continue
        node_of_other = _search_nodes(ports, other.id, other)
        if isinstance(node_of_other, Node) and node_of_other.uid == node.uid:
            return Absent()
        is_new = facts.observed_at - other.launched_at < _JOINS_WITHIN
        is_tagged = other.cluster == facts.cluster
        updated_since = other.launched_at if is_tagged else facts.observed_at
        may_use_node = is_new or was_updated_since(node, updated_since)
        if (
            isinstance(node_of_other, Absent)
            and may_use_node
            and other.role is not Role.CONTROL_PLANE
            and not node.deleted_at
        ):
            return Unknown(
                f"Node {node.name} belonged to {facts.instance_id}, but {other.id} has its address "
                "now. Regrow leaves the Node alone until it knows which of them uses it. This "
                f"normally ends when {other.id} joins. If it has already joined, check its clock"
            )
    return node


def readiness(
    nodes: Iterable[Node], records: Iterable[InstanceRecord]
) -> Mapping[InstanceId, bool]:
    """Return for each instance whether its Node is Ready. Cordoned Nodes count too.

    Nodes that may belong to another instance are left out.

    A Node with the out-of-service taint does not count as Ready. Instances without a Node have no
    entry.
    """
    ready: dict[InstanceId, bool] = {}
    matched = match_nodes(nodes, (), records, {})
    for machine, node in matched.items():
        named = instance_of_provider_id(node.provider_id)
        if node.instance is None or node.instance == named:
            ready[machine] = node.ready and not node.out_of_service
    return ready


def _belongs_to_cluster(facts: Facts) -> bool:
    """Return whether to ask Kubernetes about the machine.

    If EC2 does not know the instance, only a Node can show that it belonged to the cluster.
    """
    if isinstance(facts.instance, Instance) and facts.instance.cluster == facts.cluster:
        return True
    if isinstance(facts.instance, Absent) or facts.membership:
        return True
    return isinstance(facts.stored, StoredState) and facts.stored.proves_membership


def _is_control_plane(facts: Facts) -> bool:
    """Return whether AWS alone shows that this is a control plane.

    The API server is not asked, because it may be unreachable just because of this machine.
    """
    if isinstance(facts.instance, Instance) and facts.instance.role is Role.CONTROL_PLANE:
        return True
    if facts.membership is None:
        return False
    group, _ = facts.membership
    return group.role is Role.CONTROL_PLANE


def _lease_renewed_at(facts: Facts, ports: Ports) -> datetime | Absent | Unknown:
    """Return when the kubelet last renewed its lease.

    Only a running instance should renew it, so others are not checked.
    """
    node = facts.node
    if (
        isinstance(node, Node)
        and isinstance(facts.instance, Instance)
        and facts.instance.state is InstanceState.RUNNING
    ):
        return read_or_unknown(lambda: ports.kubernetes.lease_renewed_at(node.name))
    return Absent()


def _has_upcoming_maintenance(facts: Facts) -> bool:
    """Return whether EC2 has scheduled maintenance, but the machine is not drained for it yet."""
    events = () if isinstance(facts.scheduled_events, Unknown) else facts.scheduled_events
    if all(event.is_over for event in events):
        return False
    return isinstance(facts.node, Node) and facts.draining_since is None


def _latest_notice(facts: Facts, ports: Ports) -> Notice | None:
    """Return the notice, or the Spot interruption that has followed it.

    AWS often sends a rebalance recommendation and an interruption at the same moment. The drain
    then need not wait for the second event.
    """
    notice = facts.announced
    if notice is None or notice.cause is not Cause.REBALANCE or _notice_on_node(facts):
        return notice
    interruptions = read_or_unknown(lambda: ports.ec2.spot_interruptions(now=facts.observed_at))
    if isinstance(interruptions, Unknown):
        return notice
    return interruptions.get(facts.instance_id, notice)


def _notice_on_node(facts: Facts) -> Notice | None:
    """Return the notice of AWS that an earlier pass has written on the Node, or None."""
    return facts.node.notice if isinstance(facts.node, Node) else None


def _rebalance_depends_on_others(facts: Facts) -> bool:
    """Return whether the other workers matter because of a rebalance recommendation.

    They decide whether the machine is cordoned, and whether it stays cordoned. They do not matter
    for a new recommendation or an interruption. They are not read in the first minutes of a drain
    either, because its passes come every second or two.
    """
    notice = _notice_on_node(facts)
    if notice is None or notice.cause is not Cause.REBALANCE:
        return False
    if facts.announced and facts.announced.cause is Cause.SPOT:
        return False
    since = facts.draining_since
    return since is None or facts.observed_at - since >= _DRAIN_IS_YOUNG


def _other_workers(facts: Facts, ports: Ports) -> frozenset[InstanceId]:
    """Return the other workers that accept pods.

    Workers with a rebalance recommendation count too. The exception is a machine that may be
    cordoned for such a recommendation itself.
    """
    groups = facts.fleet.groups if isinstance(facts.fleet, ManagedGroups) else ()
    has_rebalance_notice_only = (
        isinstance(facts.node, Node)
        and facts.node.has_rebalance_notice_only
        and not _has_upcoming_maintenance(facts)
    )
    nodes = [node for node in ports.kubernetes.nodes() if not node.unschedulable]
    if has_rebalance_notice_only:
        nodes = [node for node in nodes if not node.has_rebalance_notice_only]
    records = ports.store.records()
    schedulable = readiness(nodes, records)
    own = {facts.instance_id: facts.node} if isinstance(facts.node, Node) else {}
    matched = {**match_nodes(nodes, (), records, {}), **own}
    known = (facts.instance_id, *(record.instance for record in records))
    unmanaged = open_unmanaged_nodes(nodes, matched, groups, known)
    events = ports.ec2.all_scheduled_events()
    return workers_that_can_take_pods(facts.instance_id, groups, schedulable, events, unmanaged)


def _no_worker_will_come(facts: Facts) -> bool:
    """Return whether no group wants a worker, although this machine's drain has waited for long."""
    if not facts.membership or isinstance(facts.fleet, Unknown) or not facts.draining_since:
        return False
    is_wanted = any(group.desired for group in facts.fleet.groups if group.role is Role.WORKER)
    has_waited = facts.observed_at - facts.draining_since >= _AUTOSCALER_REACTS_WITHIN
    return facts.membership[1].terminating and has_waited and not is_wanted


def _group_may_be_complete(facts: Facts) -> bool:
    """Return whether to check that all Nodes of the group are Ready.

    This needs a list of all Nodes. So it waits until enough instances are in service.
    """
    case = facts.case
    if case is None or case.phase is not Phase.REPLACING or isinstance(facts.fleet, Unknown):
        return False
    group = facts.fleet.group(case.group)
    return group is None or missing_capacity(group) is None


def _may_be_leaving(facts: Facts) -> bool:
    """Return whether the machine may be leaving.

    Any announcement counts here. Whether it is valid is decided later.
    """
    if facts.is_stopping or facts.announced or _notice_on_node(facts):
        return True
    if facts.membership is None:
        return False
    _, member = facts.membership
    return member.terminating


def _scheduled_events(facts: Facts, ports: Ports) -> tuple[ScheduledEvent, ...] | Unknown:
    """Read EC2's scheduled events, but only after a notice of maintenance.

    The notice may be the one just received, or the one on the Node.
    """
    notices = (facts.announced, _notice_on_node(facts))
    has_maintenance = any(notice and notice.cause is Cause.MAINTENANCE for notice in notices)
    if has_maintenance:
        return read_or_unknown(lambda: ports.ec2.scheduled_events(facts.instance_id))
    return facts.scheduled_events


def _targets(facts: Facts, ports: Ports) -> tuple[Target, ...]:
    """Return where a leaving machine is still registered.

    For a machine that stays, or whose group has no load balancers, this makes no call and returns
    nothing.
    """
    if not facts.membership or not (_may_be_leaving(facts) or facts.is_drained_in_service):
        return ()
    group, _ = facts.membership
    if not group.load_balancers:
        return ()
    return ports.load_balancing.targets(facts.instance_id, group.load_balancers)


def _has_ended(facts: Facts) -> bool:
    """Return whether the instance is terminated, stopped or unknown to EC2.

    If EC2 did not answer, the result is False. This only decides what to read; `assess` decides
    whether the machine is dead.
    """
    if isinstance(facts.instance, Instance):
        return facts.instance.state in _ENDED
    return isinstance(facts.instance, Absent)
