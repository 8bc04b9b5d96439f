"""Decide whether Regrow may reboot or terminate a running machine now. Pure.

Every feature that does so by itself asks here, and the steps that act need the `Permit`. The gate
only refuses. Its questions depend on why Regrow acts.
docs/contributing/design/disruptions.md has the same table.
`ending.py` answers one more question for control planes: can etcd spare it?

Not gated are what AWS or a person has decided, and the clean-up after a proven death.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from enum import Enum, auto
from functools import cached_property

from functions.domain.alerts.alert_texts import repair_exhausted, sentence, set_group_tags
from functions.domain.alerts.messages import AlertMessage
from functions.domain.disruption.other_workers import Workers
from functions.domain.disruption.volumes import (
    DISPOSABLE,
    LOCAL_VOLUMES_TAG,
    Volume,
    are_disposable,
)
from functions.domain.disruption.workloads import Workloads
from functions.domain.etcd.ending import has_api_address
from functions.domain.machine.facts import Unknown
from functions.domain.machine.planned_reboots import PLANNED_WORK_ENDS_WITHIN
from functions.domain.machine.restrictions import NEEDED_TO_REPLACE, Restrictions
from functions.domain.machine.unplaced_pods import Fate, Places, described
from functions.domain.objects.printable import command_line, listed, printable
from functions.domain.objects.resources import Group, Instance, InstanceId, Node, Pod, Role

# If its workloads cannot be read for this long, a control plane that is down is replaced without
# them. A shorter failure only delays the repair.
UNREAD_FOR = timedelta(seconds=30)
# A worker is rebooted instead. It waits longer, because a reboot delays the next step by minutes.
_WORKER_UNREAD_FOR = timedelta(minutes=2)


class Purpose(Enum):
    """Why Regrow wants to disrupt a machine."""

    # Optional work on healthy machines.
    RENEWAL = auto()
    RETURN_FROM_STANDBY = auto()
    # A renewal no longer needs the new worker that it has launched.
    WITHDRAWAL = auto()
    # AWS recommends to leave a Spot instance.
    REBALANCE = auto()
    # Repairs of a machine that still serves.
    FLAPPING = auto()
    NODE_CONDITION = auto()
    # AWS will stop it, and some of its pods need its successor.
    RETIREMENT = auto()
    # Repairs of a machine that has been down for its whole wait.
    DOWN = auto()
    BROKEN_CONTROL_PLANE = auto()
    # The operator has scaled a group to zero, which leaves its workers in standby running.
    SCALED_TO_ZERO = auto()
    # `regrow replace` and `regrow drill` only show the answer.
    COMMAND = auto()


class Question(Enum):
    """The questions of the gate, in the order in which it asks them."""

    RESTRICTIONS = auto()
    API_ADDRESS = auto()
    PROTECTION = auto()
    HOOK = auto()
    SUCCESSOR = auto()
    # All later questions need the workloads.
    READ = auto()
    DATA = auto()
    REPLICAS = auto()
    CORDON = auto()
    ZONE = auto()
    PLACEMENT = auto()
    EVICTED = auto()
    OPT_OUT = auto()
    LAUNCH = auto()
    # A drain in service answers the last two.
    BUDGETS = auto()
    SCHEDULER = auto()


_Q = Question
_REPAIR = {_Q.RESTRICTIONS, _Q.PROTECTION, _Q.HOOK}
_PODS = {_Q.READ, _Q.DATA, _Q.ZONE, _Q.PLACEMENT, _Q.EVICTED, _Q.REPLICAS, _Q.BUDGETS, _Q.SCHEDULER}
_SERVING = {*_REPAIR, *_PODS, _Q.LAUNCH} - {_Q.ZONE}
_BEFORE_TERMINATION = {
    # A renewal protects workers itself, and leaves out those that the operator has protected.
    Purpose.RENEWAL: {*_PODS, _Q.RESTRICTIONS, _Q.HOOK, _Q.CORDON, _Q.LAUNCH},
    Purpose.RETURN_FROM_STANDBY: {*_PODS, *_REPAIR, _Q.SUCCESSOR, _Q.CORDON, _Q.OPT_OUT},
    Purpose.WITHDRAWAL: {_Q.READ, _Q.DATA, _Q.REPLICAS, _Q.PLACEMENT},
    Purpose.REBALANCE: {_Q.READ, _Q.PLACEMENT},
    # A person's cordon does not refuse a repair, but lengthens its wait; see `planned_reboots.py`.
    Purpose.FLAPPING: _SERVING,
    Purpose.NODE_CONDITION: _SERVING,
    Purpose.RETIREMENT: {*_REPAIR, _Q.READ, _Q.DATA, _Q.REPLICAS},
    Purpose.DOWN: {*_REPAIR, _Q.READ, _Q.DATA},
    Purpose.BROKEN_CONTROL_PLANE: {*_REPAIR, _Q.READ, _Q.DATA, _Q.LAUNCH},
    Purpose.SCALED_TO_ZERO: {_Q.RESTRICTIONS, _Q.PROTECTION},
    Purpose.COMMAND: {*_PODS, _Q.OPT_OUT, _Q.LAUNCH} - {_Q.SCHEDULER},
}


@dataclass(frozen=True)
class Disruption:
    """A reboot or a termination that a feature asks for.

    - `node`: None if the machine has no Node. `former_node` then has the name that it had.
    - `since`: since when the feature wants it.
    - `is_drained`: Regrow has already drained it within its PDBs.
    - `is_silent`: no kubelet would end its pods, so nothing needs to hold it for a drain.
    - `successors`: the workers that enter service for it and for as many others at once.
    - `together_with`: the workers among which Auto Scaling chooses those others.
    """

    purpose: Purpose
    machine: InstanceId
    node: Node | None
    group: Group
    since: datetime
    terminates: bool = True
    is_drained: bool = False
    is_silent: bool = False
    successors: tuple[InstanceId, ...] = ()
    together_with: frozenset[InstanceId] = frozenset()
    former_node: str = ""
    fate: Fate = Fate.REPLACED

    @property
    def questions(self) -> list[Question]:
        if not self.terminates:
            return [_Q.RESTRICTIONS]
        asked = {*_BEFORE_TERMINATION[self.purpose], _Q.API_ADDRESS}
        is_worker = self.group.role is Role.WORKER
        skipped = {
            _Q.PROTECTION: not is_worker,
            _Q.HOOK: self.is_silent,
            _Q.API_ADDRESS: self.purpose is Purpose.REBALANCE,
            _Q.ZONE: not is_worker,
            _Q.LAUNCH: bool(self.successors),
            _Q.BUDGETS: self.is_drained,
            _Q.SCHEDULER: self.is_drained or not is_worker,
        }
        return [one for one in Question if one in asked and not skipped.get(one)]

    @property
    def at_once(self) -> int:
        return max(1, len(self.successors))

    @property
    def is_repair(self) -> bool:
        return self.purpose in (Purpose.FLAPPING, Purpose.NODE_CONDITION)

    @property
    def is_down(self) -> bool:
        return self.purpose in (Purpose.DOWN, Purpose.BROKEN_CONTROL_PLANE)


@dataclass(frozen=True)
class Permit:
    """The permission for one disruption. Only `Gate.ask` makes one.

    - `opt_out`: why the machine should go after the others of its group.
    - `pods`: its pods, if a question has needed them.
    - `disposed`: the claims of its local volumes, which its group has declared disposable.
    - `knows_volumes`: False if Regrow could not look for local volumes.
    """

    machine: InstanceId
    opt_out: str | None = None
    pods: tuple[Pod, ...] = ()
    disposed: tuple[str, ...] = ()
    knows_volumes: bool = False

    @property
    def pinned(self) -> list[Pod]:
        """Return its pods that can run on no other Node, because they ask for this one by name."""
        return [pod for pod in self.pods if pod.is_pinned and pod.blocks_drain]


@dataclass(frozen=True)
class Denial:
    """A refusal of the gate. `continues_when` completes "Regrow continues when …"."""

    question: Question
    reason: str
    continues_when: str

    def as_manual_repair(self, machine: InstanceId, problem: str) -> AlertMessage:
        """Return the alert that an unhealthy machine needs the operator."""
        text = (
            f"{sentence(problem)}Regrow keeps it, because {sentence(self.reason)}Meanwhile, it may "
            "hold up renewals and other repairs. "
            f"{sentence(f'It continues when {self.continues_when}').rstrip()}"
        )
        return repair_exhausted(machine, text)


@dataclass(frozen=True)
class Gate:
    """The facts of one pass, for any number of questions.

    `workloads` is None if no question needs them. `unread_since` has the time when reading them
    first failed for each machine that is down.
    """

    restrictions: Restrictions
    workers: Workers
    workloads: Workloads | Unknown | None = None
    has_terminate_hook: bool = True
    unread_since: Mapping[InstanceId, datetime] = field(default_factory=dict)
    instances: Mapping[InstanceId, Instance] = field(default_factory=dict)

    def ask(self, asked: Disruption) -> Permit | Denial:
        """Return the first refusal, or else the permission."""
        if denial := next(self.objections(asked), None):
            return denial
        if _Q.READ not in asked.questions:
            return Permit(asked.machine)
        subject = self._subject(asked)
        if subject is None:
            return self._without_workloads(asked)
        return Permit(
            asked.machine,
            subject.opt_out,
            subject.pods,
            tuple(volume.claim for volume in subject.local_volumes),
            knows_volumes=asked.node is not None,
        )

    def objections(self, asked: Disruption) -> Iterator[Denial]:
        """Yield a refusal for each question whose answer is known, and is no."""
        subject = self._subject(asked)
        for question in asked.questions:
            answer = None
            if question in _OF_MACHINE:
                answer = _OF_MACHINE[question](asked, self)
            elif question in _OF_WORKLOADS and subject:
                answer = _OF_WORKLOADS[question](subject)
            if answer:
                yield Denial(question, *answer)

    def stays_unread(self, asked: Disruption) -> bool:
        """Return whether the workloads of a machine that is down were unread for too long."""
        since = self.unread_since.get(asked.machine)
        limit = _WORKER_UNREAD_FOR if asked.group.role is Role.WORKER else UNREAD_FOR
        return since is not None and self.restrictions.at - since >= limit

    def why_irreplaceable(self, asked: Disruption) -> Denial | None:
        """Return what a machine that is down has, or may have, that no successor would bring."""
        if asked.purpose is not Purpose.DOWN or not asked.terminates:
            return None
        for denial in self.objections(asked):
            if denial.question in (_Q.DATA, _Q.API_ADDRESS):
                return denial
        unread = self._without_workloads(asked) if self.stays_unread(asked) else None
        return unread if isinstance(unread, Denial) else None

    def _subject(self, asked: Disruption) -> _Subject | None:
        if isinstance(self.workloads, Workloads) and asked.machine in self.workloads.pods:
            return _Subject(asked, self.workloads, self.restrictions.at)
        return None

    def _without_workloads(self, asked: Disruption) -> Permit | Denial:
        # The API may answer again only after the control plane is replaced.
        if asked.group.role is Role.CONTROL_PLANE and self.stays_unread(asked):
            return Permit(asked.machine)
        why = self.workloads.reason if isinstance(self.workloads, Unknown) else "nothing read them"
        return Denial(_Q.READ, f"its workloads could not be read ({why})", "they can be read")


_Answer = tuple[str, str] | None
"""The reason of a refusal, and what lifts it."""


def _restricted(asked: Disruption, gate: Gate) -> _Answer:
    needs = NEEDED_TO_REPLACE if asked.terminates else ()
    found = gate.restrictions.on(asked.group, asked.machine, *asked.successors, needs=needs)
    return (found.reason, found.continues_when) if found else None


def _api_address(asked: Disruption, gate: Gate) -> _Answer:
    instance = gate.instances.get(asked.machine)
    if url := instance and has_api_address(instance, gate.restrictions.policy.api_urls):
        reason = f"the API's address {printable(url)} belongs to {asked.machine}"
        return reason, "the API is behind a load balancer; see `regrow runbook docs/protecting.md`"
    return None


def _protected(asked: Disruption, _: Gate) -> _Answer:
    member = asked.group.member(asked.machine)
    if member and member.scale_in_protected:
        reason = f"{asked.machine} is protected from scale-in"
        return reason, "you remove the protection, or terminate it"
    return None


def _without_hook(asked: Disruption, gate: Gate) -> _Answer:
    if gate.has_terminate_hook:
        return None
    reason = f"{asked.group.name} lacks Regrow's terminate hook, so nothing would drain the machine"
    return reason, "the hook is back; `regrow status` has the command for that"


def _unfit_successor(asked: Disruption, gate: Gate) -> _Answer:
    for successor in asked.successors:
        if unfit := gate.workers.successor_blocker(successor, [asked.machine]):
            return unfit.reason, "it accepts pods"
    return None


_OF_MACHINE: Mapping[Question, Callable[[Disruption, Gate], _Answer]] = {
    _Q.RESTRICTIONS: _restricted,
    _Q.API_ADDRESS: _api_address,
    _Q.PROTECTION: _protected,
    _Q.HOOK: _without_hook,
    _Q.SUCCESSOR: _unfit_successor,
}


@dataclass(frozen=True)
class _Subject:
    """One machine with its workloads. Each method answers one question."""

    asked: Disruption
    workloads: Workloads
    now: datetime

    @property
    def pods(self) -> tuple[Pod, ...]:
        return self.workloads.pods[self.asked.machine]

    @property
    def evicted_pods(self) -> list[Pod]:
        return [pod for pod in self.pods if pod.blocks_drain and not pod.is_terminating]

    @property
    def local_volumes(self) -> list[Volume]:
        machine, node = self.asked.machine, self.asked.node
        if node is None:
            return self.workloads.left_by({machine, self.asked.former_node})
        return self.workloads.local_volumes(machine, node)

    @property
    def opt_out(self) -> str | None:
        if self.asked.node and (annotation := self.asked.node.opt_out_annotation):
            return f"the Node of {self.asked.machine} has the annotation {annotation}"
        pod = next((pod for pod in self.evicted_pods if pod.opt_out_annotation), None)
        return f"the pod {pod} has the annotation {pod.opt_out_annotation}" if pod else None

    def data(self) -> _Answer:
        asked, local = self.asked, {volume.claim for volume in self.local_volumes}
        if asked.node and self.workloads.could_lose_all_copies(asked.node, asked.at_once):
            return "a volume has its copies on too few Nodes", "one worker goes at a time"
        if not local or are_disposable(asked.group):
            return None
        reason = f"{asked.machine} has the only copy of the local volume of {_claims(local)}"
        if asked.is_silent and (others := {one for pod in self.pods for one in pod.claims} - local):
            reason += f". The pods with {_claims(others)} wait for it too"
        return reason, f"you move the data and delete the claim. {_to_go_on(asked)}"

    def cordon(self) -> _Answer:
        """Count from the cordon, so that a Node which has long been cordoned is still renewed."""
        node = self.asked.node
        if node is None or not node.was_cordoned_by_others_before(self.now):
            return None
        until = (node.unschedulable_since or self.asked.since) + PLANNED_WORK_ENDS_WITHIN
        reason = f"someone may be working on {self.asked.machine}, because its Node is cordoned"
        return (reason, f"you uncordon it, or at {until:%T} UTC") if self.now < until else None

    def zone(self) -> _Answer:
        machine, node = self.asked.machine, self.asked.node
        in_pool = bool(node and self.workloads.has_unknown_volumes(machine, node))
        rivals, at_once = self.asked.together_with, self.asked.at_once
        needed = self._workers.last_of_zone(machine, rivals, at_once, in_pool=in_pool)
        return (needed.reason, "that zone has another worker for its pods") if needed else None

    def placement(self) -> _Answer:
        """A Node that starts no pods is cordoned in any case, and its drain keeps such pods."""
        asked, record = self.asked, self.workloads.drains.get(self.asked.machine)
        is_repair = asked.is_repair
        if record and (stopped := record.why_stopped(self.now, is_repair=is_repair)):
            return stopped, f"it is {record.end_of_stop(is_repair=is_repair):%F %T} UTC"
        if asked.group.role is not Role.WORKER or asked.at_once > 1:
            answer = self._without_matching_node()
            if answer or asked.group.role is not Role.WORKER:
                return answer
        lacks = self.places.staying(asked.fate)
        if lacks and asked.fate is not Fate.STARTS_NO_PODS:
            return described(lacks), "another Node has room for that pod"
        return None

    def _without_matching_node(self) -> _Answer:
        """Ask only about selectors, taints and volumes.

        That suffices for a control plane, whose successor comes after it. If several workers go at
        once, it shows that their pods do not all need the same successor.
        """
        asked, local, workers = self.asked, self.local_volumes, self._workers
        for pod in self.evicted_pods:
            if asked.node is None or pod.owner is None or pod.is_pinned:
                continue
            volumes = [one for one in self.workloads.volumes_of(pod) if one not in local]
            if not workers.has_place(pod, volumes, asked.node, asked.together_with, asked.at_once):
                needs = [*map(str, pod.selectors), *(str(one.affinity) for one in volumes)]
                which = f", which needs {printable(' and '.join(needs))}" if needs else ""
                reason = f"no other Node can run the pod {pod} of {asked.machine}{which}"
                return reason, "another Node matches its selectors, tolerations and volumes"
        return None

    def evicted(self) -> _Answer:
        """Keep a drained machine while the pods that have left it may have to return."""
        record = self.workloads.drains.get(self.asked.machine)
        owners = record.owners if record else ()
        since = (self.asked.node and self.asked.node.cordoned_since(self.now)) or self.now
        began = since.replace(microsecond=0)
        new = (one for one in self.workloads.unscheduled if (one.created_at or began) >= began)
        pod = next((one for one in new if one.owner in owners), None)
        return (f"the pod {pod} has no Node yet", "it has one") if pod else None

    def scheduler(self) -> _Answer:
        """If several workers go at once, the pods of each must fit on one Node."""
        places = self.places
        shares_room = self.asked.at_once > 1 and places.nodes > 1
        if places.is_sure and not (shares_room or places.staying(self.asked.fate)):
            return None
        reason = (
            f"only the scheduler can tell whether all pods of {self.asked.machine} find a place"
        )
        return reason, "other Nodes have more room"

    @cached_property
    def places(self) -> Places:
        return places_of(self.asked, self.workloads)

    def replicas(self) -> _Answer:
        """Keep a disposable volume while the replica before it may not be rebuilt yet."""
        local = self.local_volumes
        for namespace in sorted({volume.namespace for volume in local}):
            if lost := self.workloads.lost_claims(namespace):
                reason = f"the local volume of {_claims(set(lost))} is gone, and not replaced yet"
                return (
                    reason,
                    f"its pod is Ready again. To let it start, run: {delete_claim(lost[0])}",
                )
        claims, neighbours = {one.claim for one in local}, self.workloads.neighbours
        # A drain may have moved the pods of these claims off the Node already.
        owners = {pod.owner for pod in neighbours if pod.owner and claims.intersection(pod.claims)}
        for pod in neighbours:
            is_replica = pod.owner in owners and claims.isdisjoint(pod.claims)
            if is_replica and not (pod.ready or pod.finished):
                return f"the replica {pod} is not Ready", "it is Ready"
        return None

    def opted_out(self) -> _Answer:
        if reason := self.opt_out:
            return reason, "you remove the annotation"
        pod = next((pod for pod in self.evicted_pods if pod.is_pinned), None)
        return (f"the pod {pod} is pinned to its Node by name", "you move it") if pod else None

    def launch(self) -> _Answer:
        if obstacle := self.workloads.launch_obstacle:
            return f"no successor could launch: {obstacle}", "its group can launch machines again"
        return None

    def budgets(self) -> _Answer:
        node, budgets = self.asked.node, self.workloads.budgets
        if names := [name for name, nodes in budgets.items() if node and node.name in nodes]:
            reason = f"the PodDisruptionBudget {listed(names)} allows no eviction"
            return reason, "that PDB allows one"
        return None

    @property
    def _workers(self) -> Workers:
        """Return the workers without those in a launch hook, which may still be withdrawn."""
        pending = {member.id for member in self.asked.group.members if member.pending}
        return self.workloads.workers.without(pending.difference(self.asked.successors))


_OF_WORKLOADS: Mapping[Question, Callable[[_Subject], _Answer]] = {
    _Q.DATA: _Subject.data,
    _Q.CORDON: _Subject.cordon,
    _Q.ZONE: _Subject.zone,
    _Q.PLACEMENT: _Subject.placement,
    _Q.EVICTED: _Subject.evicted,
    _Q.REPLICAS: _Subject.replicas,
    _Q.OPT_OUT: _Subject.opted_out,
    _Q.LAUNCH: _Subject.launch,
    _Q.BUDGETS: _Subject.budgets,
    _Q.SCHEDULER: _Subject.scheduler,
}


def places_of(asked: Disruption, workloads: Workloads) -> Places:
    """Return where the machine's pods can go, as far as the room is read."""
    if asked.node is None:
        return Places()
    pods = [pod for pod in workloads.pods[asked.machine] if pod.blocks_drain]
    local = (
        workloads.local_volumes(asked.machine, asked.node) if are_disposable(asked.group) else ()
    )
    record = workloads.drains.get(asked.machine)
    return workloads.room.places(
        asked.node,
        pods,
        excluded=closed_nodes(asked, workloads.workers),
        refusals=record.refusals_among(workloads.room.targets) if record else {},
        disposed={volume.claim for volume in local},
    )


def closed_nodes(asked: Disruption, workers: Workers) -> set[str]:
    """Return the Nodes that may go at the same time, or that may still be withdrawn."""
    pending = {one.id for one in asked.group.members if one.pending}.difference(asked.successors)
    return {
        workers.nodes[one].name for one in pending | asked.together_with if one in workers.nodes
    }


def _claims(claims: set[str]) -> str:
    return f"the claim{'s' * (len(claims) > 1)} {listed(claims)}"


def delete_claim(claim: str) -> str:
    namespace, _, name = claim.partition("/")
    # A StatefulSet creates the claim again at once, and kubectl may then wait for ever.
    return command_line("kubectl", "delete", "pvc", name, "--namespace", namespace, "--wait=false")


def _to_go_on(asked: Disruption) -> str:
    """Return the one command that ends a wait for local volumes."""
    group = asked.group
    if asked.purpose is Purpose.WITHDRAWAL:
        return "Otherwise Regrow puts it into service after an hour, if its group has room"
    if asked.purpose not in (Purpose.RENEWAL, Purpose.RETURN_FROM_STANDBY):
        return f"To replace it anyway, run: {command_line('regrow', 'replace', asked.machine)}"
    command = set_group_tags(group.name, {LOCAL_VOLUMES_TAG: DISPOSABLE})
    return f"If all local volumes of {printable(group.name)} are replicated, run: {command}"
