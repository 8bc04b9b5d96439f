"""Find the claims whose pods cannot start, because no Node matches their volumes. Pure.

Regrow only reports them. It never deletes a claim.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from datetime import datetime, timedelta

from functions.domain.alerts.alert_texts import DAY, named
from functions.domain.alerts.messages import THE_CLUSTER, WARNING, AlertMessage, Recurrence
from functions.domain.disruption.gate import delete_claim
from functions.domain.disruption.other_workers import fits
from functions.domain.disruption.volumes import Volume
from functions.domain.objects.printable import printable
from functions.domain.objects.resources import InstanceId, Node, Pod

# By then, a pod runs even if a new machine had to be launched for it.
PENDING_FOR = timedelta(minutes=10)
# No launch brings a local volume back.
_LOCAL_PENDING_FOR = timedelta(minutes=1)
_MOST_ALERTS = 20
_ADD_WORKER = (
    "Their data is intact. Add a worker there: raise the size of a group that uses this zone, or "
    "give the zone a group of its own."
)


def waiting_pods(pending: Iterable[Pod], now: datetime) -> list[Pod]:
    """Return the pods with claims that the scheduler has not placed for a while."""
    unplaced = (pod for pod in pending if pod.claims and not pod.is_scheduled)
    return [pod for pod in unplaced if _waits_for(pod, now) >= _LOCAL_PENDING_FOR]


def _waits_for(pod: Pod, now: datetime) -> timedelta:
    return now - (pod.created_at or now)


def stranded_alerts(
    pods: Iterable[Pod], volumes: Iterable[Volume], nodes: Collection[Node], now: datetime
) -> Iterator[AlertMessage]:
    """Yield one alert for each place that stranded volumes need, such as a zone or a Node."""
    by_claim = {volume.claim: volume for volume in volumes}
    stranded: defaultdict[str, dict[Volume, Pod]] = defaultdict(dict)
    verdicts: dict[object, bool] = {}
    for pod in pods:
        for volume in (by_claim[claim] for claim in pod.claims if claim in by_claim):
            alike = (volume.affinity, pod.selectors, pod.tolerations)
            if alike not in verdicts:
                verdicts[alike] = _is_stranded(volume, pod, nodes)
            if verdicts[alike] and (volume.is_tied_to_nodes or _waits_for(pod, now) >= PENDING_FOR):
                stranded[printable(str(volume.affinity))][volume] = pod
    for place in sorted(stranded)[:_MOST_ALERTS]:
        yield _alert(place, stranded[place])


def _is_stranded(volume: Volume, pod: Pod, nodes: Collection[Node]) -> bool:
    """Return whether the volume keeps the pod from every Node, also after they recover."""
    admitted = [node for node in nodes if volume.admits(node)]
    if volume.is_tied_to_nodes:
        # While its Node exists, the data is intact, and the claim must not be deleted.
        return not admitted
    if any(fits(pod, node, after_recovery=True) for node in admitted):
        return False
    return not admitted or any(fits(pod, node, after_recovery=True) for node in nodes)


def zone_without_worker(machine: InstanceId, zone: str) -> AlertMessage:
    """Return the alert for volumes whose claims Regrow cannot name."""
    text = (
        f"{machine} is terminated. It was the last worker in {zone}, and had volumes attached. If "
        f"these cannot leave the zone, their pods stay Pending. {_ADD_WORKER}"
    )
    return AlertMessage(f"volume-stranded#{zone}", f"No worker is left in {zone}", text, DAY)


def _alert(place: str, pods: dict[Volume, Pod]) -> AlertMessage:
    first = min(pods, key=lambda volume: volume.claim)
    if first.is_tied_to_nodes:
        remedy = (
            "If that Node is gone, so is the data, unless Regrow has snapshots of its disks. See "
            "`regrow runbook local-volumes` first. To let a pod start with an empty "
            f"volume, delete its claim, such as: {delete_claim(first.claim)}"
        )
    else:
        remedy = _ADD_WORKER
    claims = sorted(f"{volume.claim}, for the pod {pod}" for volume, pod in pods.items())
    text = (
        f"The volumes of these claims need a Node with {place}, and no such Node can run their "
        f"pods:\n{named(claims)}\nThe pods stay Pending. Regrow never deletes a claim. {remedy}"
    )
    subject = f"No Node matches the volume of {first.claim}"
    return AlertMessage(
        f"volume-stranded#{place[:200]}", subject, text, DAY, WARNING, Recurrence(THE_CLUSTER)
    )
