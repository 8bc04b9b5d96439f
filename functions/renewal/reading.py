"""Add facts that need calls of their own. A failed read raises its error, so the renewal waits."""

from __future__ import annotations

from dataclasses import replace

from functions.domain.disruption.gate import Gate
from functions.domain.disruption.workloads import Workloads
from functions.domain.machine.facts import Unknown
from functions.domain.machine.image_versions import version_skew
from functions.domain.objects.resources import InstanceId, Role, Transition
from functions.domain.policy.renewal import Attempt, Renewal
from functions.errors import RetryableError
from functions.reconcile.observe_workloads import read_workloads
from functions.reconcile.ports import Ports
from functions.renewal.facts import RenewalFacts
from functions.renewal.next_workers import candidates
from functions.renewal.refusals import disruptions


def with_launches(facts: RenewalFacts, ports: Ports) -> RenewalFacts:
    facts.cluster.require_facts()
    launches = ports.launch_templates.launches(facts.group)
    if launches.unknown:
        raise RetryableError(launches.unknown.reason)
    return replace(facts, launches=launches)


def with_hooks_and_budgets(facts: RenewalFacts, ports: Ports) -> RenewalFacts:
    hooks = ports.autoscaling.own_hooks(facts.group.name)
    return replace(facts, hooks=hooks, budgets=ports.kubernetes.exhausted_budgets())


def with_gate(
    facts: RenewalFacts, renewal: Renewal, ports: Ports, successors: tuple[InstanceId, ...] = ()
) -> RenewalFacts:
    """Add the workloads of the machines that may go next. The hooks and PDBs are read already.

    Before a group of workers has launched a successor, only their local volumes matter.
    """
    cluster = facts.cluster
    known = Workloads(cluster.workers, volumes=ports.kubernetes.volumes(), budgets=facts.budgets)
    machines = candidates(renewal, facts, known, len(successors))
    asked = disruptions(machines, renewal, facts, successors)
    if facts.group.role is Role.WORKER and not successors:
        asked = [one for one in asked if one.node and known.has_local_volumes(one.node)]
    workloads = read_workloads(asked, known, cluster, ports, now=facts.now)
    has_hook = any(hook.transition is Transition.TERMINATING for hook in facts.hooks)
    gate = Gate(
        facts.restrictions, cluster.workers, workloads, has_hook, instances=cluster.instances
    )
    return replace(facts, gate=gate, candidates=tuple(one.machine for one in asked))


def with_failed_launches(facts: RenewalFacts, attempt: Attempt, ports: Ports) -> RenewalFacts:
    failed = frozenset(one.instance for one in ports.store.failed_launches(now=facts.now))
    error = None
    if not facts.pending:
        # Auto Scaling also cancels the launch of a worker that has joined, and is lost while held.
        since = attempt.held_since or attempt.started_at
        error = ports.autoscaling.launch_error(facts.group.name, since=since)
    return replace(facts, failed_launches=failed, launch_error=error)


def with_successors(facts: RenewalFacts, attempt: Attempt, ports: Ports) -> RenewalFacts:
    of_group = (one for one in ports.store.evicted() if one.group == facts.group.name)
    evicted = tuple(one for one in of_group if one.at >= attempt.started_at)
    namespaces = {name.partition("/")[0] for one in evicted for name, _ in one.counts}
    pods = [pod for one in sorted(namespaces) for pod in ports.kubernetes.pods_in(one)]
    return replace(facts, evicted=evicted, pods=tuple(pods))


def join_refusal(facts: RenewalFacts, ports: Ports) -> str | None:
    """Return why `mint` would refuse a new machine after its launch, None if it would not."""
    if facts.group.joins_by_itself or facts.group.role is None:
        return None
    for image in facts.launches.images:
        problem = version_skew(image, ports.ec2.image_tags(image), ports.kubernetes.version())
        if isinstance(problem, Unknown):
            raise RetryableError(problem.reason)
        if problem:
            return problem
    checked = ports.joining.check_cluster(facts.group.role)
    if checked.did not in ("nothing", "refused"):
        raise RetryableError(checked.reason)
    return checked.reason if checked.did == "refused" else None
