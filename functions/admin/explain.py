"""Explain what Regrow would do about one machine, or about each machine, without doing it.

For one machine, Regrow reads everything that a pass reads. For the whole cluster, it reads lists,
and only the first drains in full. So other plans show which steps are due, but not their progress.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import partial

from functions.admin.active_alerts import active_alerts
from functions.admin.control_planes import without_others
from functions.admin.other_hooks import OtherHooks, read_other_hooks, without_own_hook
from functions.admin.outdated import OutdatedMachines, failure_findings, read_outdated
from functions.admin.places_preview import without_place
from functions.admin.workloads_report import ShortWorkloads, read_short_workloads
from functions.control_planes.api_outage import explain_outage
from functions.control_planes.control_plane_pass import decide_control_plane
from functions.control_planes.leaving_voters import hook_ends
from functions.control_planes.observe_etcd import control_plane_state, probe_for_explanation
from functions.control_planes.restore.observe_restore import LOST_SINCE
from functions.control_planes.upkeep.findings import upkeep_findings
from functions.domain.alerts.messages import Finding
from functions.domain.disruption.outdated import Outdated
from functions.domain.etcd import quorum
from functions.domain.etcd.control_plane import ControlPlaneState
from functions.domain.etcd.members import Etcd
from functions.domain.etcd.restore import Restore
from functions.domain.etcd.upkeep import Upkeep
from functions.domain.machine import pause_settings
from functions.domain.machine.assess import Verdict, VerdictKind, assess
from functions.domain.machine.facts import (
    Facts,
    ManagedGroups,
    Pause,
    StoredState,
    Unknown,
    is_right_region,
    read_or_unknown,
    used_slots,
)
from functions.domain.machine.interruptions import effective_notice
from functions.domain.machine.restrictions import Restrictions
from functions.domain.objects.history import Entry
from functions.domain.objects.requests import ReconcileRequest
from functions.domain.objects.resources import PAUSE_ANNOTATION, InstanceId, Node, Role
from functions.domain.policy.policy import Policy
from functions.domain.policy.renewal import Renewal
from functions.reconcile.cluster_snapshot import (
    ClusterSnapshot,
    cluster_health_of,
    control_planes,
    facts_of,
    read_cluster,
    with_memory,
)
from functions.reconcile.decision import Decision, apply_guards, decide, pass_gate
from functions.reconcile.guards import Refusal
from functions.reconcile.observe import read_facts, readiness
from functions.reconcile.plan import Plan
from functions.reconcile.planner import make_plan
from functions.reconcile.ports import Ports
from functions.reconcile.shared_reads import share_reads
from functions.renewal.requests import current_renewals
from functions.settings import Settings
from functions.sweep.sweep import LAST_SWEEP
from functions.sweep.sweep_rules import sweep_blocker

# A drain is read in full, which takes about ten calls.
_MAX_DRAINS_READ = 10


@dataclass(frozen=True)
class Explanation:
    """The decision that a pass would make about one machine.

    `control_plane` is the state of all control planes. It is set only if the machine is one.
    `renewals` has the open renewal of its group, if there is one.
    """

    decision: Decision
    control_plane: ControlPlaneState | None = None
    alerts: tuple[Finding, ...] = ()
    outdated: Outdated | Unknown | None = None
    pause: Pause | None = None
    renewals: tuple[Renewal, ...] | Unknown = ()
    without_place: str | None = None
    other_hooks: OtherHooks | None = None
    possible_node: str | None = None
    workloads: ShortWorkloads = field(default_factory=ShortWorkloads)


@dataclass(frozen=True)
class Overview:
    """The decisions that Regrow would make about all machines, in the order of their ids.

    `blocker` says why Regrow does nothing at all. `pauses` has all current pauses from the table,
    tags and annotations. `invalid_pauses` has the invalid tags and annotations. `last_sweep` is
    None if the table has none. `last_passes` has the last entry in the history of each machine
    that is being drained. `restore` is the open restore of etcd. `quorum_lost_since` is set while
    the passes find no quorum, also if no control plane is left to ask.
    """

    cluster: ClusterSnapshot
    decisions: tuple[Decision, ...]
    blocker: str | None
    control_plane: ControlPlaneState | None
    pauses: tuple[Pause, ...] | Unknown
    invalid_pauses: tuple[pause_settings.PauseSetting, ...]
    in_flight: frozenset[InstanceId]
    last_sweep: datetime | None
    alerts: tuple[Finding, ...]
    last_passes: Mapping[InstanceId, Entry]
    policy: Policy
    restore: Restore | None
    quorum_lost_since: datetime | None
    outdated: OutdatedMachines
    renewals: tuple[Renewal, ...] | Unknown
    upkeep: Upkeep | None
    other_hooks: Mapping[InstanceId, OtherHooks]
    workloads: ShortWorkloads


def explain_machine(
    machine: InstanceId, ports: Ports, settings: Settings, *, now: datetime
) -> Explanation:
    """Return what a pass would do about one machine now, and the active alerts that concern it.

    A control plane is read a second time, together with etcd and all other control planes. If they
    cannot be read, the decision gets a refusal that says why.
    """
    decision = decide(ReconcileRequest(machine, "you asked"), ports, settings, now=now)
    is_control_plane = decision.verdict.is_control_plane
    cluster = read_or_unknown(lambda: _read_cluster(ports, settings, now))
    if isinstance(cluster, Unknown):
        refusal = _unknown(cluster) if is_control_plane else decision.refusal
        return Explanation(replace(decision, refusal=refusal), outdated=cluster)
    state = None
    if is_control_plane:
        view = read_or_unknown(lambda: _read_control_planes(cluster, ports, settings, now))
        fleet = ManagedGroups(cluster.groups, ec2_knows_others=True)
        notice = facts_of(machine, cluster, settings.cluster, now, fleet).announced
        facts = read_facts(
            machine, settings.cluster, ports, now=now, notice=notice, queue=Role.CONTROL_PLANE
        )
        decision = _decide_control_plane(facts, view, ports, settings)
        state = None if isinstance(view, Unknown) else view.state
    blocker = _blocker(cluster, ports, settings)
    alerts = active_alerts(cluster, [decision], state, blocker, ports, settings, now=now)
    workloads = read_short_workloads(cluster, ports, settings.policy, now, machine)
    group = cluster.group_of.get(machine)
    names = {machine, decision.facts.node.name if isinstance(decision.facts.node, Node) else None}
    # An alert without machines concerns its group, or else the whole cluster.
    own = [
        alert
        for alert in (*workloads.findings, *alerts)
        if names.intersection(alert.machines)
        or (not alert.machines and alert.message.attributes.group in ("", group))
    ]
    groups = [one for one in cluster.groups if one.name == group]
    outdated = read_outdated(groups, cluster.instances.values(), ports, now=now)
    renewals = read_or_unknown(lambda: current_renewals(ports.store, now=now))
    own += failure_findings(renewals, groups, outdated)
    pause = Restrictions.of_machine(decision.facts, settings.policy).pause(machine, group or "")
    if not isinstance(renewals, Unknown):
        renewals = tuple(one for one in renewals if one.group == group and one.is_open)
    lacks = without_place([machine], groups[0], cluster, ports, now=now) if groups else {}
    other_hooks = read_other_hooks([decision], ports).get(machine)
    return Explanation(
        without_own_hook(decision, other_hooks),
        state,
        tuple(own),
        outdated.get(machine),
        pause,
        renewals,
        lacks.get(machine),
        other_hooks,
        cluster.possible_node(machine),
        workloads,
    )


def _read_cluster(ports: Ports, settings: Settings, now: datetime) -> ClusterSnapshot:
    return with_memory(read_cluster(ports, settings.cluster, now=now), ports, now=now)


def _blocker(cluster: ClusterSnapshot, ports: Ports, settings: Settings) -> str | None:
    return explain_outage(cluster, ports, settings) or sweep_blocker(cluster)


def explain_cluster(ports: Ports, settings: Settings, *, now: datetime) -> Overview:
    """Explain each machine of the cluster.

    Raises RetryableError if Auto Scaling does not answer, because it lists the machines.

    If the sweep would stop on this snapshot, each machine is undecided, with that reason and an
    empty plan.
    """
    cluster = without_others(_read_cluster(ports, settings, now))
    blocker = _blocker(cluster, ports, settings)
    control_plane_ids = frozenset(control_planes(cluster))
    view = None
    if control_plane_ids:
        view = read_or_unknown(lambda: _read_control_planes(cluster, ports, settings, now))
    stored_pauses = read_or_unknown(ports.store.pauses)
    all_facts = tuple(_facts(cluster, stored_pauses, ports, settings, now))
    pauses = stored_pauses
    if not isinstance(stored_pauses, Unknown):
        pauses = _all_pauses(stored_pauses, all_facts, cluster, now)

    last_sweep = read_or_unknown(lambda: ports.store.flag_set_at(LAST_SWEEP, now=now))
    lost_since = read_or_unknown(lambda: ports.store.flag_set_at(LOST_SINCE, now=now))
    decisions = []
    shared = share_reads(ports, ())
    for facts in all_facts:
        if blocker:
            verdict = Verdict(VerdictKind.UNDECIDED, blocker)
            decisions.append(Decision(facts, verdict, Plan(), None))
        elif view and facts.instance_id in control_plane_ids:
            decisions.append(_decide_control_plane(facts, view, ports, settings))
        else:
            decision = _decide_worker(facts, ports, settings)
            decisions.append(pass_gate(decision, lambda: cluster, shared, settings))
    last_passes = {}
    waiting = [
        number
        for number, each in enumerate(decisions)
        if _is_drained(each.verdict, each.facts)
        or (cluster.is_renewing and each.facts.is_extra_worker)
    ]
    for number in waiting[:_MAX_DRAINS_READ]:
        facts = decisions[number].facts
        if facts.instance_id not in control_plane_ids:
            request = ReconcileRequest(facts.instance_id, "you asked", notice=facts.announced)
            decisions[number] = decide(request, ports, settings, now=now)
        history = read_or_unknown(partial(ports.store.history, facts.instance_id))
        if not isinstance(history, Unknown) and history:
            last_passes[facts.instance_id] = history[-1]
    state = view.state if isinstance(view, _ControlPlaneView) else None
    outdated = read_outdated(cluster.groups, cluster.instances.values(), ports, now=now)
    renewals = read_or_unknown(lambda: current_renewals(ports.store, now=now))
    alerts = active_alerts(cluster, decisions, state, blocker, ports, settings, now=now)
    if upkeep := _stored_upkeep(cluster, ports, settings.policy):
        alerts = (*alerts, *upkeep_findings(upkeep, cluster, settings.policy, now))
    other_hooks = read_other_hooks(decisions, ports)
    workloads = read_short_workloads(cluster, ports, settings.policy, now)
    alerts = (*workloads.findings, *alerts)
    return Overview(
        cluster=cluster,
        decisions=tuple(
            without_own_hook(one, other_hooks.get(one.facts.instance_id)) for one in decisions
        ),
        blocker=blocker,
        control_plane=state,
        pauses=pauses,
        invalid_pauses=pause_settings.invalid_pauses(
            cluster.groups, cluster.instances.values(), cluster.nodes, now
        ),
        in_flight=used_slots(cluster.cases.values()),
        last_sweep=last_sweep if isinstance(last_sweep, datetime) else None,
        alerts=(*alerts, *failure_findings(renewals, cluster.groups, outdated)),
        last_passes=last_passes,
        policy=settings.policy,
        restore=_open_restore(ports),
        quorum_lost_since=lost_since if isinstance(lost_since, datetime) else None,
        outdated=outdated,
        renewals=renewals,
        upkeep=upkeep,
        other_hooks=other_hooks,
        workloads=workloads,
    )


@dataclass(frozen=True)
class _ControlPlaneView:
    """The state of all control planes. `blocker` says why Regrow does nothing to any of them."""

    cluster: ClusterSnapshot
    state: ControlPlaneState
    blocker: str | None


def _read_control_planes(
    cluster: ClusterSnapshot, ports: Ports, settings: Settings, now: datetime
) -> _ControlPlaneView:
    """Read the state of all control planes, and find out whether something blocks all of them."""
    probe = probe_for_explanation(cluster, ports, settings.policy)
    state = control_plane_state(cluster, probe, ports, settings.policy, now=now)
    state = replace(state, hook_ends=hook_ends(probe, ports, settings, now=now))
    blocker = f"unknown: {cluster.read_error}" if cluster.read_error else None
    if isinstance(state.etcd, Etcd) and quorum.is_lost(state.etcd):
        blocker = "etcd has lost its quorum. Restore it: regrow restore"
    if _open_restore(ports):
        blocker = "a restore of etcd is open. To follow it: regrow restore"
    return _ControlPlaneView(cluster, state, blocker)


def _stored_upkeep(cluster: ClusterSnapshot, ports: Ports, policy: Policy) -> Upkeep | None:
    if not policy.asks_control_planes(cluster.groups):
        return None
    stored = read_or_unknown(ports.store.upkeep)
    return stored if isinstance(stored, Upkeep) else None


def _open_restore(ports: Ports) -> Restore | None:
    last = read_or_unknown(ports.store.restore)
    return last if isinstance(last, Restore) and last.is_open else None


def _decide_control_plane(
    facts: Facts, view: _ControlPlaneView | Unknown, ports: Ports, settings: Settings
) -> Decision:
    """Return the decision about one control plane, as the pass over all of them would make it.

    If the view is Unknown, the plan is empty and refused. If the view has a blocker, it refuses
    each plan that would change something.
    """
    if isinstance(view, Unknown):
        verdict = assess(facts, Role.CONTROL_PLANE, profiles=settings.policy.profiles)
        return Decision(facts, verdict, Plan(), _unknown(view))
    decision = decide_control_plane(facts, view.state, view.cluster, ports, settings)
    if view.blocker and decision.plan.has_side_effects:
        return replace(decision, refusal=Refusal(view.blocker, None))
    return decision


def _unknown(fact: Unknown) -> Refusal:
    """Return the refusal that names why a fact could not be read."""
    return Refusal(f"unknown: {fact.reason}", None)


def _facts(
    cluster: ClusterSnapshot,
    pauses: tuple[Pause, ...] | Unknown,
    ports: Ports,
    settings: Settings,
    now: datetime,
) -> Iterator[Facts]:
    """Return the facts about each machine.

    They are those of the sweep, and some that usually only a pass reads: pauses, used slots and the
    state of other Nodes.
    """
    ready = readiness(cluster.nodes.values(), cluster.records.values())
    in_flight = used_slots(cluster.cases.values())
    health = read_or_unknown(
        partial(cluster_health_of, cluster, ports, None, settings.policy.limits, now=now)
    )
    knows_cluster = is_right_region(cluster.groups, cluster.instances)
    fleet = ManagedGroups(cluster.groups, ec2_knows_others=knows_cluster)
    for machine in cluster.machines:
        facts = facts_of(machine, cluster, settings.cluster, now, fleet)
        stored = facts.stored
        if isinstance(stored, StoredState):
            if isinstance(pauses, Unknown):
                stored = pauses
            else:
                stored = replace(stored, pauses=pauses, in_flight=in_flight)
        facts = replace(facts, stored=stored, nodes_ready=ready, cluster_health=health)
        if isinstance(facts.node, Node) and PAUSE_ANNOTATION in facts.node.annotations:
            key = pause_settings.annotation_pause_key(machine)
            since = read_or_unknown(partial(ports.store.flag_set_at, key, now=now))
            facts = replace(facts, annotation_pause_since=since)
        yield replace(facts, notice=effective_notice(facts, settings.policy))


def _is_drained(verdict: Verdict, facts: Facts) -> bool:
    return verdict.kind is VerdictKind.LEAVING or facts.is_drained_in_service


def _decide_worker(facts: Facts, ports: Ports, settings: Settings) -> Decision:
    """Return the decision about one worker in the overview.

    The pods of a machine in a drain count as unread, so that the plan does not take it for empty.
    """
    verdict = assess(facts, mode=settings.policy.mode, profiles=settings.policy.profiles)
    facts_for_plan = facts
    if _is_drained(verdict, facts):
        unread = Unknown(f"to see its pods: regrow explain {facts.instance_id}")
        facts_for_plan = replace(facts, pods=unread)
    elif verdict.kind is VerdictKind.JOINING:
        # The join deadline of each machine is stored separately, so the lists do not have it.
        stored = read_or_unknown(
            lambda: ports.store.load_instance_state(facts.instance_id, now=facts.observed_at)
        )
        facts_for_plan = replace(facts, stored=stored)
    plan = make_plan(verdict, facts_for_plan, settings.policy)
    return apply_guards(facts, verdict, plan, settings)


def _all_pauses(
    stored: tuple[Pause, ...],
    all_facts: tuple[Facts, ...],
    cluster: ClusterSnapshot,
    now: datetime,
) -> tuple[Pause, ...]:
    """Return the current pauses from the table, tags and annotations, each of them once."""
    pauses = list(stored)
    pauses += pause_settings.pauses_from_tags(cluster.groups, cluster.instances.values(), now)
    for facts in all_facts:
        pauses += pause_settings.pauses_of(facts)
    unique = dict.fromkeys(pauses)
    return tuple(pause for pause in unique if now < pause.until)
