"""Record what Regrow would have done in groups that it only observes.

`regrow heal` shows these records.
"""

from __future__ import annotations

from collections.abc import Set
from dataclasses import replace
from datetime import datetime

from functions.domain.incidents.causes import cause_of
from functions.domain.incidents.lost_pods import removed_pods, stopped_pods
from functions.domain.incidents.records import News
from functions.domain.machine.assess import Verdict, VerdictKind
from functions.domain.machine.facts import Absent, Facts, Unknown, read_or_unknown
from functions.domain.machine.observation import Observation
from functions.domain.objects.history import Entry
from functions.domain.objects.resources import InstanceId, Node
from functions.reconcile.plan import STEP_WORDS, AlertLaunchFailed, Plan, Requeue, RestartService
from functions.reconcile.ports import Table

# The first step if the plan does not show it yet, because a record for it is missing.
_FIRST_STEPS = {
    VerdictKind.JOINING: AlertLaunchFailed.NAME,
    VerdictKind.UNHEALTHY: RestartService.NAME,
}


def is_trouble(verdict: Verdict, plan: Plan, facts: Facts) -> bool:
    """Return whether Regrow would do something about a machine in a group that it only observes.

    A new machine that joins needs no help in such a group. It counts only once Regrow would give up
    its launch. An unhealthy machine without a Node always counts.
    """
    if verdict.kind is VerdictKind.JOINING:
        return any(isinstance(step, AlertLaunchFailed) for step in plan.steps)
    if verdict.kind is VerdictKind.UNHEALTHY and isinstance(facts.node, Absent):
        return True
    return not plan.only_writes_records


def shows_drain(verdict: Verdict, facts: Facts) -> bool:
    """Return whether the Node of a leaving or dead machine shows a drain before this pass.

    That drain is another tool's, unless Regrow has removed pods there before.
    """
    node, pods = facts.node, facts.pods
    is_going = verdict.kind in (VerdictKind.LEAVING, VerdictKind.DEAD)
    if not is_going or not isinstance(node, Node) or isinstance(pods, Unknown):
        return False
    is_empty = all(pod.is_terminating for pod in pods if pod.blocks_drain)
    return any(pod.is_evicted for pod in pods) or (node.cordoned_by_others and is_empty)


def record_observation(
    facts: Facts, verdict: Verdict, plan: Plan, store: Table, *, now: datetime
) -> None:
    """Record the problem of a machine, but only once.

    Regrow does not solve the problem, so each sweep finds it again.

    While the machine has an open observation with the same verdict, this only adds that another
    tool has drained its Node. Otherwise it stores an observation and an entry in its history.
    """
    machine, kind = facts.instance_id, verdict.kind.value
    is_drained = shows_drain(verdict, facts)
    for observation in store.observations():
        is_same = observation.instance == machine and observation.verdict == kind
        if is_same and observation.until is None:
            if is_drained and not observation.drained_by_others:
                store.save_observation(replace(observation, drained_by_others=True))
            return
    actions = [step for step in plan.steps if not isinstance(step, Requeue)]
    steps = tuple(step.NAME for step in actions)
    if verdict.kind is VerdictKind.JOINING or plan.only_writes_records:
        steps = (_FIRST_STEPS.get(verdict.kind, ""),)
    group = verdict.group.name if verdict.group else ""
    new_observation = Observation(
        machine, group, kind, verdict.reason, steps, now, drained_by_others=is_drained
    )
    store.save_observation(new_observation)
    listed = ", ".join(STEP_WORDS[step] for step in steps if step in STEP_WORDS)
    entry: Entry = {
        "only_observed": True,
        "verdict": kind,
        "reason": verdict.reason,
        "steps": [],
        "then": f"Regrow only observes. It would {listed}",
    }
    if is_drained:
        entry["found_drain"] = True
    if cause := cause_of(verdict, facts):
        entry["cause_code"] = cause.value
    lost = stopped_pods(facts.known_pods, now)
    if verdict.kind is VerdictKind.DEAD:
        # A cloud controller may delete the Node and its pods before the next sweep.
        lost = removed_pods((pod, now) for pod in facts.known_pods)
    if lost:
        entry["lost_pods"] = lost
    store.write_history(machine, now, entry)
    store.save_incident_news(News(machine, group, now))


def end_observations(workers_needing_pass: Set[InstanceId], store: Table, *, now: datetime) -> None:
    """Record the end of each problem that the sweep no longer finds.

    If the table does not answer, the next sweep does this.
    """
    observations = read_or_unknown(store.observations)
    if isinstance(observations, Unknown):
        return
    for observation in observations:
        if observation.until is None and observation.instance not in workers_needing_pass:
            store.save_observation(replace(observation, until=now))
