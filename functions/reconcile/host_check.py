"""Probe all workers, and request a pass for those that are silent for some seconds.

`plans/marks.py` then marks their pods as not Ready. This is a part of each check of the Leases.
The probes also show which hosts block them. Without marks, that is their only purpose, so they
come once a minute.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from datetime import datetime

from functions.domain.alerts.alert_texts import DAY
from functions.domain.alerts.messages import (
    FAILING_FOR,
    THE_CLUSTER,
    WARNING,
    AlertMessage,
    Recurrence,
)
from functions.domain.machine.pod_marks import (
    QUICK_PROBES,
    QUICK_TIMEOUT_S,
    ProbeChoice,
    SilentHosts,
    may_be_marked,
    still_silent,
    witnesses,
)
from functions.domain.machine.silent_hosts import KUBELET_PORT, Host, Probe
from functions.domain.objects.leases import LateLease, Lease
from functions.domain.objects.printable import names
from functions.domain.objects.requests import QueuedRequest, ReconcileRequest
from functions.domain.objects.resources import InstanceId
from functions.reconcile.notify import notify_if_lasting
from functions.reconcile.ports import Ports


def check_hosts(
    leases: Collection[Lease],
    late: Collection[LateLease],
    ports: Ports,
    clock: Callable[[], datetime],
    *,
    marks_pods: bool,
) -> None:
    def probe(*hosts: Host) -> Mapping[str, Probe]:
        return ports.kubernetes.probe_kubelets([one.address for one in hosts], QUICK_TIMEOUT_S)

    last = ports.store.silent_hosts(now=clock())
    if not marks_pods and last and last.suffices_without_marks(clock()):
        return
    renewed_at = {lease.node_name: lease.renewed_at for lease in leases}
    workers = [
        host
        for host in ports.store.hosts(now=clock())
        if host.is_watched and host.health and host.address and host.node_name in renewed_at
    ]
    earlier = last.unanswered if last else {}
    choice = ProbeChoice.of(workers, renewed_at, late, last, clock(), marks_pods=marks_pods)
    probes = probe(*choice.probed, *choice.retried)
    unanswered = {
        host.node_name: earlier.get(host.node_name, renewed_at[host.node_name])
        for host in choice.probed
        if probes.get(host.address) is not Probe.ANSWERED
    }
    blocked = choice.blocked_after(probes, unanswered, renewed_at)
    late_nodes = {one.lease.node_name for one in late}
    reporting = blocked.keys() - late_nodes
    # Without marks, `probe-unanswered` reports a group that blocks all probes, once that matters.
    answering = {host.group for host in choice.probed if host.node_name not in unanswered}
    reported = [host for host in choice.retried if marks_pods or host.group in answering]
    if machines := [host.instance for host in reported if host.node_name in reporting]:
        notify_if_lasting(ports, _blocked(machines), now=clock(), lasting=FAILING_FOR)
    recently_late = {one.lease.node_name for one in late if one.is_recent}
    lately_silent = {one.lease.node_name for one in late if one.is_silent and one.is_recent}
    unblocked = [host for host in choice.probed if host.node_name not in blocked]
    suspects = still_silent(unblocked, unblocked, probes) if marks_pods else []
    if suspects:
        # Blocked hosts with a late Lease may share the cause, so they count against the limit.
        also_silent = lately_silent | (blocked.keys() & recently_late)
        silent = [*suspects, *(host for host in workers if host.node_name in also_silent)]
        undone = ports.store.undone_marks(now=clock())
        suspects = may_be_marked(suspects, silent, late, undone, size=len(workers), now=clock())
    others = witnesses(suspects, choice.probed, probes)
    for _ in range(QUICK_PROBES - 1):
        if suspects:
            suspects = still_silent(suspects, others, probe(*suspects, *others))
    has_changed = unanswered != earlier or blocked != (last.blocked if last else {})
    # Without marks, the stored time says when the next probes are due.
    if marks_pods and not (suspects or lately_silent or choice.retried or has_changed):
        return
    now = clock()
    to_mark = {host.node_name: renewed_at[host.node_name] for host in suspects}
    nodes = tuple(sorted(unanswered.keys() - blocked.keys() | late_nodes))
    ports.store.save_silent_hosts(SilentHosts(now, nodes, to_mark, unanswered, blocked))
    if suspects:
        reason = "it answers no probe, but others of its group do"
        ports.queues.enqueue_now(
            *(
                QueuedRequest(
                    ReconcileRequest(host.instance, reason), f"mark-{host.instance}-{now:%FT%T.%f}"
                )
                for host in suspects
            )
        )


def _blocked(machines: Sequence[InstanceId]) -> AlertMessage:
    text = (
        f"The kubelets of {len(machines)} workers report, but their hosts answer no probe, such as "
        f"{names(machines[:5])}. So Regrow cannot tell whether they crash, and neither marks nor "
        "moves their pods early. Let their security groups admit the functions to TCP port "
        f"{KUBELET_PORT}."
    )
    subject = "Regrow cannot probe some workers"
    return AlertMessage("probe-blocked", subject, text, DAY, WARNING, Recurrence(THE_CLUSTER))
