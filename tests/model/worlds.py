"""Whole clusters in a fake world, with the behaviour of volumes, pods and Auto Scaling.

This behaviour happens without Regrow.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from datetime import datetime
from typing import Any, Unpack

from functions.domain.etcd.members import StoredSnapshot
from functions.domain.objects.notice import (
    REBALANCE_VALID_FOR,
    SPOT_NOTICE,
    Cause,
    Notice,
    ScheduledEvent,
)
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import (
    CLUSTER_TAG,
    GROUP_TAG,
    ROLE_TAG,
    WAIT_STATES,
    Group,
    Instance,
    InstanceId,
    InstanceState,
    Pod,
    Role,
    Taint,
    Transition,
)
from tests.model.builders import (
    CLUSTER,
    TARGET_GROUP,
    WORKERS,
    control_plane_node,
    group,
    instance,
    machine,
    member,
    node,
)
from tests.model.changes import InstanceChanges
from tests.model.etcds import address, etcd_member, unstarted
from tests.model.fakes.autoscaling import HOOK_TIMEOUT
from tests.model.world import World

CONTROL_PLANE = machine(0xC1)
CONTROL_PLANES = "drill-control-plane"
API_TARGET_GROUP = (
    "arn:aws:elasticloadbalancing:us-east-1:123456789012:targetgroup/api/0123456789abcdef"
)
ZONE = "us-east-1a"
_FIRST_REPLACEMENT = 0x100
_FIRST_NEW_CONTROL_PLANE = 0xD0


CONTROL_PLANE_TAINT = Taint("node-role.kubernetes.io/control-plane", "NoSchedule")


def a_cluster(
    workers: int = 2, *, pods_each: int = 2, volumes: bool = True, control_planes: int = 1
) -> World:
    """Return a whole cluster with control planes, etcd, an etcd snapshot and `workers` workers.

    Each worker has pods and, if `volumes` is true, a volume.
    """
    world = World()
    world.groups[CONTROL_PLANES] = _created_group(
        CONTROL_PLANES,
        role=Role.CONTROL_PLANE,
        desired=control_planes,
        target_groups=(),
        api_target_group=API_TARGET_GROUP,
    )
    for number in range(1, control_planes + 1):
        _control_plane_in_service(world, 0xC0 + number)
    world.snapshots.append((world.now, "etcd/the-first.db"))
    world.lasting_snapshot = StoredSnapshot("etcd/lasting/first/a.db", world.now)
    world.disks.initialised_by = CONTROL_PLANE
    add_group(world, WORKERS, workers)
    for number in range(1, workers + 1):
        add_worker(world, machine(number))
        for count in range(pods_each):
            name = f"web-{number}-{count}"
            world.pods[Pod("default", name, f"uid-of-{name}", finished=False, owner="web")] = (
                machine(number)
            )
        if volumes:
            world.attachments[f"csi-{number}"] = machine(number)
    return world


def taint_control_planes(world: World) -> None:
    for name, one in world.nodes.items():
        world.nodes[name] = (
            replace(one, taints=(CONTROL_PLANE_TAINT,)) if one.control_plane else one
        )


def serve(world: World) -> None:
    """Make all pods Ready, so that each needs a place on another worker."""
    taint_control_planes(world)
    world.pods = {replace(pod, ready=True): where for pod, where in world.pods.items()}


def kill(
    world: World, *machines: InstanceId, state: InstanceState = InstanceState.TERMINATED
) -> None:
    """End machines without a shutdown, as a power failure would.

    Their Nodes become NotReady, and Auto Scaling notices the loss.
    """
    for one in machines:
        world.instances[one] = replace(world.instances[one], state=state, address=None)
        if node := world.node_of(one):
            world.nodes[node.name] = replace(node, ready=False, resource_version="9")
        listed_as(world, one, "Terminating:Wait")


def name_after_address(world: World, one: InstanceId, *, provider_id: str = "") -> str:
    """Rename the Node of a machine that joined without Regrow, and return the name."""
    old = world.nodes.pop(one)
    name = address_name(world, one)
    world.nodes[name] = replace(
        old,
        name=name,
        provider_id=provider_id,
        addresses=(old.addresses[0], name),
        created_at=world.instances[one].launched_at,
    )
    world.kubelets[name] = one
    world.pods = {pod: name if where == one else where for pod, where in world.pods.items()}
    world.attachments = {
        volume: name if where == one else where for volume, where in world.attachments.items()
    }
    return name


def address_name(world: World, one: InstanceId) -> str:
    """Return the host name that EC2 gives by default (EC2 user guide, "IP name")."""
    return f"ip-{str(world.instances[one].address).replace('.', '-')}"


def take_over(world: World, name: str, new: InstanceId) -> None:
    """Start a kubelet under the name of a Node that exists.

    The Node keeps uid, creation time, taints, annotations and providerID (kubelet,
    `tryRegisterWithAPIServer`). `kubeadm join` refuses that while the old Node is still Ready.
    """
    old = world.nodes[name]
    assert not old.ready, f'a Node with name "{name}" and status "Ready" already exists'
    version = str(int(old.resource_version) + 1)
    world.nodes[name] = replace(old, ready=True, conditions=(), resource_version=version)
    world.kubelets[name] = new


def settle(world: World) -> None:
    """Run one round of everything that happens without Regrow.

    A fenced Node without pods loses its volumes. A deleted or evicted pod returns on a schedulable
    Node, with the same name and a new UID. A group that lacks a machine launches one, and an event
    reports the launch. The new machine has a Ready Node as soon as its certificate request is
    approved.
    """
    if world.disks.is_active:
        world.mend()
    settle_workers(world)
    _let_hooks_run_out(world)
    ours = world.groups[CONTROL_PLANES]
    for _ in range(control_planes_to_launch(ours)):
        launch(world, _unused(world, _FIRST_NEW_CONTROL_PLANE), group_name=CONTROL_PLANES)
    join_with_tokens(world)


def _has_unmounted(world: World, node) -> bool:
    pods = (pod for pod, where in world.pods.items() if where == node.name)
    is_drained = node.unschedulable and not any(pod.blocks_drain or pod.claims for pod in pods)
    return is_drained and world.heard_at(world.kubelet_of(node.name)) == world.now


def settle_workers(world: World) -> None:
    for name, where in list(world.attachments.items()):
        there = world.nodes.get(where)
        if ((there is None or there.out_of_service) and where not in world.pods.values()) or (
            there and _has_unmounted(world, there) and name not in world.stuck_attachments
        ):
            del world.attachments[name]
    _reschedule(world)
    _take_interrupted(world)
    for workers in [
        of
        for of in world.groups.values()
        if of.role is Role.WORKER and "Launch" not in of.suspended_processes
    ]:
        counted = sum(not one.in_standby for one in workers.members)
        for _ in range(0 if world.sold_out else workers.desired - counted):
            launch(world, _unused(world, _FIRST_REPLACEMENT), group_name=workers.name)
    _join_by_themselves(world)


def control_planes_to_launch(ours: Group) -> int:
    """The group launches at once, even while its terminate hook still holds the old machine."""
    if "Launch" in ours.suspended_processes:
        return 0
    return ours.desired - sum(not there.terminating for there in ours.members)


def join_with_tokens(world: World) -> None:
    _join_control_planes(world)
    for one, approval in world.approvals.items():
        runs = world.instances[one].state is InstanceState.RUNNING
        if (
            approval.client_approved_at
            and runs
            and one not in world.nodes
            and not world.is_control_plane(one)
            and one not in world.disks.unregistered
            and world.disks.api_answers
        ):
            world.nodes[one] = node(one)
            world.targets.add((one, TARGET_GROUP))


def _join_by_themselves(world: World) -> None:
    """Create the Nodes of machines that join by themselves with a plain `kubeadm join`.

    Without a cloud controller, a kubelet writes no providerID.
    """
    groups = [ours for ours in world.groups.values() if ours.joins_by_itself]
    for one in [there.id for ours in groups for there in ours.members]:
        there = world.instances.get(one)
        runs = there is not None and there.state is InstanceState.RUNNING
        if not runs or one in world.stuck or one in world.host_names or world.node_of(one):
            continue
        name = address_name(world, one)
        if name not in world.nodes:
            addresses = (str(world.instances[one].address), name)
            new = node(one, name=name, provider_id="", addresses=addresses, created_at=world.now)
            world.nodes[name] = new
            world.kubelets[name] = one
        elif not world.nodes[name].ready:
            take_over(world, name, one)


def _join_control_planes(world: World) -> None:
    """Advance each join by one step.

    A machine with a token and certificates follows kubeadm's steps. It waits until all etcd members
    answer. It becomes an unstarted learner, then a started learner, then a voter. Its kubelet then
    requests a certificate and gets a Ready Node. Finally, its API server becomes a healthy target
    of the load balancer in which it is registered.
    """
    for one, record in world.joins.items():
        can_join = world.disks.api_answers and not world.disks.is_frozen(one)
        if record.role is Role.CONTROL_PLANE and can_join and world.disks.is_up(world, one):
            _join_etcd(world, one, may_join=record.is_open and world.certificates_for == one)
    world.serving |= {
        one for one, of in world.targets if of == API_TARGET_GROUP and _serves(world, one)
    }
    world.serving -= {one for one in world.serving if not _serves(world, one)}


def _serves(world: World, one: InstanceId) -> bool:
    runs = one in world.instances and world.instances[one].state is InstanceState.RUNNING
    if one in world.shut_off or one in world.unserved or not world.disks.api_answers:
        return False
    return (
        runs
        and world.node_of(one) is not None
        and any(member.name == one and member.voter for member in world.etcd.values())
    )


def _join_etcd(world: World, one: InstanceId, *, may_join: bool) -> None:
    started, (added, host) = (
        etcd_member(_number(one)),
        (unstarted(_number(one)), address(_number(one))),
    )
    there = next(
        (member for member in world.etcd.values() if f"https://{host}:2380" in member.peer_urls),
        None,
    )
    approval = world.approvals.get(one)
    if there is None and may_join and one not in world.stuck:
        running = {one.id for one in world.instances.values() if one.state is InstanceState.RUNNING}
        if all(
            member.responds and InstanceId(member.name) in running for member in world.etcd.values()
        ):
            world.etcd[added.id] = added
    elif there and not there.name:
        world.etcd[there.id] = replace(started, id=there.id, is_learner=True)
    elif there and there.is_learner and one not in world.stuck:
        world.etcd[there.id] = replace(there, is_learner=False)
    elif (
        there
        and there.voter
        and approval
        and approval.client_approved_at
        and one not in world.nodes
    ):
        world.nodes[one] = control_plane_node(one)


def _number(one: InstanceId) -> int:
    return int(one[2:], 16)


def _unused(world: World, first: int) -> InstanceId:
    number = first + len(world.instances)
    while machine(number) in world.instances:
        number += 1
    return machine(number)


def _let_hooks_run_out(world: World) -> None:
    """Time out the lifecycle hooks that were not completed in time, as Auto Scaling does.

    With either hook, a running machine is terminated. A terminated one leaves its launch hook.
    """
    for one in [there for group_ in world.groups.values() for there in group_.members]:
        for transition in Transition:
            ends = world.hooks_end.setdefault((one.id, transition), world.now + HOOK_TIMEOUT)
            runs = (
                one.id in world.instances and world.instances[one.id].state is InstanceState.RUNNING
            )
            if runs and one.lifecycle_state in WAIT_STATES[transition] and world.now >= ends:
                world.effects.append(("hook ran out", one.id))
                world.instances[one.id] = replace(
                    world.instances[one.id], state=InstanceState.TERMINATED, address=None
                )
                leave_group(world, one.id)
            elif one.lifecycle_state == "Pending:Wait" and transition is Transition.LAUNCHING:
                there = world.instances.get(one.id)
                if there and there.state is InstanceState.TERMINATED and world.now >= ends:
                    leave_group(world, one.id)


def _take_interrupted(world: World) -> None:
    """Interrupt the Spot instances whose time has come, as EC2 does.

    Auto Scaling notices the interruption, but no event reports it.
    """
    for one in [one for one, notice in world.interrupted.items() if world.now >= notice.until]:
        action = world.interrupted.pop(one).action
        if world.instances[one].state is InstanceState.TERMINATED:
            # The instance was terminated before the interruption.
            continue
        world.lost += [
            pod.name for pod, where in world.pods.items() if where == one and pod.blocks_drain
        ]
        end = InstanceState.TERMINATED if action == "terminate" else InstanceState.STOPPED
        world.instances[one] = replace(world.instances[one], state=end, address=None)
        if one in world.nodes:
            there = world.nodes[one]
            world.nodes[one] = replace(
                there, ready=False, resource_version=str(int(there.resource_version) + 1)
            )
        if end is InstanceState.TERMINATED:
            leave_group(world, one)


def leave_group(world: World, one: InstanceId) -> None:
    """Remove the machine from its group and keep the group's desired capacity."""
    if world.member(one):
        there = world.group_of(one)
        world.groups[there.name] = replace(
            there, members=tuple(other for other in there.members if other.id != one)
        )


def interrupt(world: World, one: InstanceId, action: str = "terminate") -> Notice:
    """Mark a Spot instance for interruption in two minutes, and return the event's notice."""
    world.instances[one] = replace(world.instances[one], is_spot=True)
    world.interrupted[one] = Notice(Cause.SPOT, action, world.now, world.now + SPOT_NOTICE)
    return world.interrupted[one]


def recommend(world: World, one: InstanceId) -> Notice:
    """Issue a rebalance recommendation for a Spot instance. Only an event reports it."""
    world.instances[one] = replace(world.instances[one], is_spot=True)
    world.advised[one] = world.now + REBALANCE_VALID_FOR
    return Notice(Cause.REBALANCE, "rebalance", world.now, world.now + REBALANCE_VALID_FOR)


def schedule(world: World, one: InstanceId, not_before: datetime, said: str = "") -> Notice:
    """Replace the machine's scheduled events with a reboot, and return the AWS Health notice."""
    world.scheduled[one] = (ScheduledEvent("system-reboot", not_before, f"{said}scheduled reboot"),)
    return Notice(
        Cause.MAINTENANCE, "AWS_EC2_SYSTEM_REBOOT_MAINTENANCE_SCHEDULED", world.now, world.now
    )


def listed_as(world: World, one: InstanceId, lifecycle_state: str) -> None:
    """Set the lifecycle state that Auto Scaling reports for a machine."""
    if world.member(one):
        ours = world.group_of(one)
        members = tuple(
            member(there.id, lifecycle_state) if there.id == one else there
            for there in ours.members
        )
        world.groups[ours.name] = replace(ours, members=members)


def launch(world: World, new: InstanceId, *, group_name: str = WORKERS) -> None:
    """Launch a machine in the zone where the group has the fewest, unless it is shifted away.

    The launch hook holds the machine, and an event reports the launch.
    """
    ours = world.groups[group_name]
    there = Counter(
        world.instances[one.id].zone
        for one in ours.members
        if one.id in world.instances and not (one.in_standby or one.terminating)
    )
    zones = set(world.zones_of(ours)) - {world.zones.avoided(ours.arn, world.now)}
    zone = min(zones, key=lambda zone: (there[zone], zone), default=ZONE)
    world.instances[new] = _instance_of(ours, new, launched_at=world.now, zone=zone)
    world.groups[group_name] = replace(ours, members=(*ours.members, member(new, "Pending:Wait")))
    world.passes.append(ReconcileRequest(new, f"{group_name} launches it"))


def let_go(world: World, one: InstanceId) -> None:
    """Scale in a machine: lower the desired capacity and hold the machine in the terminate hook.

    A reused machine returns to the warm pool, and the terminate hook holds it on the way (Auto
    Scaling user guide, "Use lifecycle hooks with a warm pool").
    """
    listed_as(world, one, "Warmed:Pending:Wait" if one in world.reused else "Terminating:Wait")
    ours = world.group_of(one)
    world.groups[ours.name] = replace(ours, desired=ours.desired - 1)


def _reschedule(world: World) -> None:
    closed = {
        node.name for node in world.nodes.values() if node.unschedulable or not node.ready
    } | set(world.silent)
    open_nodes = sorted(name for name in world.nodes if name not in closed)
    present = {pod.name for pod in world.pods}
    for what, uid in list(world.effects):
        name = uid.removeprefix("uid-of-").removesuffix("-again")
        if what in ("delete pod", "evict pod") and name not in present and open_nodes:
            world.pods[
                Pod("default", name, f"uid-of-{name}-again", finished=False, owner="web")
            ] = open_nodes[0]
            present.add(name)


def add_group(world: World, name: str, desired: int) -> None:
    """Add an empty group of workers."""
    world.groups[name] = replace(_created_group(name, desired=desired), max_size=10_000)


def _created_group(name: str, **changes: Any) -> Group:
    """The file that `regrow init` writes has `survive_zones`."""
    plain = group(name=name, **changes)
    return replace(plain, arn=f"arn-of-{name}", allows_zonal_shift=True, survives_zones=True)


def add_worker(
    world: World, new: InstanceId, *, group_name: str = WORKERS, zone: str = ZONE
) -> None:
    """Add a healthy worker that is in service."""
    workers = world.groups[group_name]
    world.instances[new] = _instance_of(workers, new, zone=zone)
    world.groups[group_name] = replace(workers, members=(*workers.members, member(new)))
    world.nodes[new] = node(new)
    world.targets.add((new, TARGET_GROUP))


def _control_plane_in_service(world: World, number: int) -> None:
    new, ours = machine(number), world.groups[CONTROL_PLANES]
    world.instances[new] = _instance_of(ours, new)
    world.groups[CONTROL_PLANES] = replace(ours, members=(*ours.members, member(new)))
    world.nodes[new] = control_plane_node(new)
    world.targets.add((new, API_TARGET_GROUP))
    world.serving.add(new)
    joined = etcd_member(number, is_leader=not world.etcd)
    world.etcd[joined.id] = joined


def _instance_of(of: Group, new: InstanceId, **changes: Unpack[InstanceChanges]) -> Instance:
    return replace(instance(new, tags=_tags(of)), **changes)


def _tags(of: Group) -> dict[str, str]:
    role = of.role or Role.WORKER
    return {CLUSTER_TAG: CLUSTER, ROLE_TAG: role.value, GROUP_TAG: of.name}
