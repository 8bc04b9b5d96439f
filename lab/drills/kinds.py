"""The list of all drills on clusters with Regrow."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from lab.cluster import CONTROL_PLANES, WORKERS, ZONES
from lab.drills.context import DrillContext, DrillResult
from lab.drills.control_planes import certificates, member_dead
from lab.drills.control_planes.etcd_full import fill_etcd
from lab.drills.control_planes.failed_joins import keep_a_voter_from_its_node, kill_the_joining
from lab.drills.control_planes.lost_control_planes import (
    let_two_go,
    lose_one,
    lose_the_leader,
    lose_two_at_once,
)
from lab.drills.drains.maintenance import plan_maintenance
from lab.drills.drains.scale_in import drain_for_long, drain_past_a_budget, scale_in
from lab.drills.drains.spot import advise_to_leave, lose_a_spot_worker
from lab.drills.drains.spot_storm import interrupt_many
from lab.drills.helpers.restore_setup import (
    AS_INIT,
    ASK,
    HOURLY,
    LONG_WAIT,
    SNAPSHOT,
    SURVIVOR,
    with_lines,
)
from lab.drills.helpers.service_requests import counted
from lab.drills.helpers.setup import (
    Groundwork,
    as_it_is,
    one_more_worker,
    one_spot_worker,
    two_more_workers,
)
from lab.drills.installing.secrets_key import disable_the_key
from lab.drills.installing.upgrade_kubernetes import upgrade_kubernetes
from lab.drills.installing.upgrade_open_work import upgrade_with_open_work
from lab.drills.installing.upgrade_regrow import upgrade, upgrade_released_cluster
from lab.drills.joins.foreign_machine import meet_a_stranger
from lab.drills.joins.hostile_join import join_as_another
from lab.drills.joins.never_joins import launch_what_never_joins
from lab.drills.renewals import worker_renewal
from lab.drills.renewals.control_plane_renewal import renew_control_planes
from lab.drills.restores import automatic_restore, bad_snapshots
from lab.drills.restores.by_hand import restore_by_hand
from lab.drills.restores.go_back import go_back
from lab.drills.restores.quorum_lost import lose_the_quorum
from lab.drills.restores.rehearsal import rehearse
from lab.drills.workers import false_alarms, wrong_pod_marks
from lab.drills.workers.drift import switch_forwarding_off
from lab.drills.workers.evidence import fail_two_workers
from lab.drills.workers.no_group import hang_workers_without_group
from lab.drills.workers.no_sandbox import break_network_plugins
from lab.drills.workers.node_condition import report_a_condition
from lab.drills.workers.silent_host import cut_off_and_return, lose_a_silent_host
from lab.drills.workers.stopped import stop_and_start
from lab.drills.workers.terminated import lose_a_worker, lose_a_worker_unheard
from lab.drills.workers.unhealthy import cut_off_a_worker, freeze_a_kubelet, lose_a_host
from lab.drills.workers.volume import lose_a_volumes_machine
from lab.drills.workers.wrong_pod_marks import marking, unmarked
from lab.drills.zones import zone_outage
from lab.versions import UPGRADED_FROM, UPGRADED_TO


@dataclass(frozen=True)
class Kind:
    """One drill. `about` says what happens, and `proves` what follows if all promises are kept.

    `groundwork` prepares the cluster before the drill and restores it afterwards. `control_planes`
    and `workers` are the size of a world that is made for the drill. A running world needs at least
    as many control planes. `storage` says that the drill needs the storage driver, and
    `services` that it needs kube-proxy, CoreDNS and flannel.
    `upgrades_kubernetes` says that the world begins with an older version, and `deploys_released`
    that the drill deploys the released version of Regrow. With `released_image`, the machines of
    a new world have the programs of that version. With `released_stacks`, that version also creates
    the cluster. After a drill with `ends_world`, the cluster is of no use for another.
    With the delays `slow`, each alert that `alerts` does not name is a failure.
    """

    name: str
    about: str
    proves: str
    play: Callable[[DrillContext], DrillResult]
    groundwork: Groundwork = as_it_is
    control_planes: int = CONTROL_PLANES
    workers: int = WORKERS
    storage: bool = False
    services: bool = False
    upgrades_kubernetes: bool = False
    deploys_released: bool = False
    released_image: bool = False
    released_stacks: bool = False
    zones: int = ZONES
    ends_world: bool = False
    alerts: tuple[str, ...] = ()


_NO_HARM = "Regrow moves no pod and ends no machine"
_SURVIVES = (
    "its pods and then all workers run in other zones, no machine there is terminated, and no "
    "confirmed write is lost"
)
_InThreeZones = partial(Kind, control_planes=3, workers=3, services=True, zones=3, ends_world=True)
_ALL = (
    Kind(
        "worker",
        "a worker is terminated without a shutdown, and not by its group",
        "its pods start elsewhere, nothing of it is left, and its replacement joins with its own "
        "token and with certificates that Regrow has approved",
        lose_a_worker,
    ),
    Kind(
        "missed",
        "the same, while every event rule is disabled",
        "the next sweep finds the dead worker without any event",
        lose_a_worker_unheard,
    ),
    Kind(
        "scale-in",
        "the workers' group loses a machine by a scale-in, and gets one back",
        "the machine leaves its target groups, its pods are evicted within their budget, Auto "
        "Scaling terminates it only then, and Regrow deletes its Node",
        scale_in,
    ),
    Kind(
        "long-drain",
        "the same, with a pod whose budget blocks its eviction for longer than a function or a "
        "lifecycle hook lasts",
        "Regrow extends the drain for as long as the budget needs, and deletes no pod to end it",
        drain_for_long,
    ),
    Kind(
        "pdb-blocked",
        "the same, with a pod whose budget allows no eviction until the operator changes it",
        "the machine's history names the pod and its budget, the drain waits and then continues, "
        "and Regrow deletes no pod",
        drain_past_a_budget,
    ),
    Kind(
        "spot",
        "EC2 interrupts a Spot worker with two minutes' notice",
        "the worker is cordoned within seconds, and its successor is launched while it still runs; "
        "it is empty and out of its load balancers before EC2 terminates it",
        lose_a_spot_worker,
        one_spot_worker,
    ),
    Kind(
        "scale-in-requests",
        "the drill scale-in, while a client calls a Service through a load balancer",
        "no request fails",
        counted(scale_in),
        services=True,
    ),
    Kind(
        "spot-requests",
        "the drill spot, while a client calls a Service through a load balancer",
        "no request fails",
        counted(lose_a_spot_worker),
        one_spot_worker,
        services=True,
    ),
    Kind(
        "rebalance",
        "EC2 recommends to leave a Spot worker, but does not interrupt it",
        "the worker is cordoned and keeps its pods, and the sweep uncordons it when the "
        "recommendation has expired",
        advise_to_leave,
        one_spot_worker,
    ),
    Kind(
        "health",
        "AWS Health announces a reboot of two workers and cancels it, and the operator had "
        "cordoned one of them",
        "both are drained ahead of the reboot, and after the cancellation they serve again, "
        "except that the operator's cordon stays",
        plan_maintenance,
        two_more_workers,
    ),
    Kind(
        "stopped",
        "a worker is stopped and started again",
        "its pods start elsewhere within seconds, its Node stays and is tainted out of service, "
        "and after the start it gets pods and requests again",
        stop_and_start,
    ),
    Kind(
        "never-joins",
        "a worker is lost, and a mistake in the user data keeps new workers from joining",
        "Regrow gives up each launch, keeps its boot log and sends an alert; after three failed "
        "launches it suspends the group's launches and sends one alert, and the cluster becomes "
        "complete when the mistake is corrected",
        launch_what_never_joins,
    ),
    Kind(
        "foreign",
        "a machine of a group outside the cluster wants to join, and a stranger requests "
        "certificates",
        "Regrow completes none of its lifecycle hooks, issues no token, approves no certificate, "
        "and drains and deletes nothing",
        meet_a_stranger,
    ),
    Kind(
        "hostile-join",
        "a machine with a valid token requests certificates of other machines in more than forty "
        "ways",
        "Regrow denies every request, gives up the launch, deletes its token and bundle, and "
        "sends an alert, and no other machine is affected",
        join_as_another,
    ),
    Kind(
        "volume",
        "the worker with the volume of a StatefulSet's pod is terminated, while the pod writes "
        "into it",
        "the volume is attached to another worker within seconds, before the Node is deleted; the "
        "pod continues where it stopped, and two pods never write at the same time",
        lose_a_volumes_machine,
        storage=True,
    ),
    Kind(
        "host-dies",
        "the host of a worker dies, and EC2 still reports the worker as running",
        "Regrow replaces the worker because of EC2's status checks, deletes and taints nothing of "
        "it before EC2 reports it as terminated, and two pods never write into its volume",
        lose_a_host,
        storage=True,
    ),
    Kind(
        "silent-host",
        "the host of a worker dies, in a group that replaces dead hosts at once",
        "its stateless pods are Ready elsewhere while EC2 still reports it as running, its volume "
        "moves only after EC2 reports it as terminated, and two pods never write into it",
        lose_a_silent_host,
        storage=True,
    ),
    Kind(
        "host-returns",
        "a worker loses its network, and gets it back after its stateless pods have moved",
        "its volume stays with one pod, and the worker takes pods again",
        cut_off_and_return,
        storage=True,
    ),
    Kind(
        "api-away",
        "the API server is away for two minutes, so that no Lease changes",
        f"{_NO_HARM}, also after its return",
        false_alarms.take_the_api_away,
        marking(),
    ),
    Kind(
        "kubelet-hangs",
        "the kubelet of a live worker hangs",
        f"{_NO_HARM}, because the worker answers the probe",
        unmarked(false_alarms.hang_a_kubelet),
        marking(),
    ),
    Kind(
        "no-way-to-api",
        "a worker loses only its way to the API",
        f"{_NO_HARM}, because the worker answers the probe",
        unmarked(false_alarms.cut_the_way_to_the_api),
        marking(),
    ),
    Kind(
        "wrong-clock",
        "a worker that answers no probe renews its Lease with a time that is an hour behind",
        f"{_NO_HARM}, because the Lease changes",
        false_alarms.set_a_clock_back,
        marking(),
    ),
    Kind(
        "probe-blocked",
        "a kubelet hangs while the security group blocks the probe",
        f"{_NO_HARM}, and `regrow status` names the missing rule",
        unmarked(false_alarms.block_the_probe),
        marking(),
    ),
    Kind(
        "half-cut-off",
        "two of four machines lose their network",
        f"{_NO_HARM}, because too many are silent",
        false_alarms.cut_off_half,
        marking(one_more_worker),
    ),
    Kind(
        "functions-offline",
        "the functions lose their own network while a kubelet hangs",
        f"{_NO_HARM}, also after the network's return",
        unmarked(false_alarms.cut_off_the_functions),
        marking(),
    ),
    Kind(
        "blink",
        "a worker is cut off for three seconds, five times, and then its kubelet restarts",
        f"{_NO_HARM}, and marks no pod as not Ready",
        unmarked(wrong_pod_marks.blink),
        marking(),
    ),
    Kind(
        "wrong-mark",
        "a worker is cut off for twelve seconds",
        f"{_NO_HARM}; it marks only a Deployment's pods, and they are Ready again within 15 s",
        wrong_pod_marks.cut_off_for_a_moment,
        marking(wrong_pod_marks.with_a_stateful_set),
    ),
    Kind(
        "mark-left",
        "a worker is cut off, and returns when the functions have marked its pods and gone offline",
        "its kubelet alone makes all pods Ready again within 15 s",
        wrong_pod_marks.lose_regrow_after_a_mark,
        marking(wrong_pod_marks.with_a_stateful_set),
    ),
    Kind(
        "frozen",
        "the kubelet and the agent of a worker are frozen, but the machine and its pods work",
        "Regrow restarts the kubelet through Run Command, and evicts, reboots and replaces nothing",
        freeze_a_kubelet,
    ),
    Kind(
        "cut-off",
        "a worker loses its network, but keeps running with all its pods",
        "Regrow tries a restart and a reboot and then replaces the worker, and no other pod gets "
        "its volume before EC2 reports it as terminated",
        cut_off_a_worker,
        storage=True,
    ),
    Kind(
        "condition",
        "a Ready worker reports a condition for which its group has a rule",
        "its pods leave within their budget before Regrow reboots it, an alert and an event report "
        "the reboot, and it takes pods again afterwards",
        report_a_condition,
    ),
    Kind(
        "no-sandbox",
        "the network plugin breaks on all workers and stays broken on one, while pods on others "
        "lack a Secret, an image, a volume, a runtime handler or an address",
        "Regrow drains and reboots only that worker, and only once pods start elsewhere",
        break_network_plugins,
        workers=4,
        ends_world=True,
    ),
    Kind(
        "drift",
        "IP forwarding is switched off on a worker",
        "a condition and an alert name it, and a rule lets Regrow drain and reboot the worker",
        switch_forwarding_off,
    ),
    Kind(
        "no-group",
        "two workers without a group hang, and one of them has the tag regrow:reboot",
        "Regrow reboots that one, only reports the other, and terminates neither",
        hang_workers_without_group,
        workers=4,
        ends_world=True,
    ),
    Kind(
        "evidence",
        "a worker fails with a known line in its journal, and then the host of another one dies",
        "the alert names the cause, the command and the page show the line, and no repair is late",
        fail_two_workers,
    ),
    Kind(
        "storm",
        "EC2 interrupts 50 Spot instances at once; they are simulated, with Nodes and pods on the "
        "real API server",
        "99 of 100 are cordoned within 10 s of their event, and all are empty long before EC2 "
        "terminates them",
        interrupt_many,
    ),
    Kind(
        "renew",
        "the workers get a new image, and the operator runs `regrow renew`",
        "each new worker is Ready before an old one is drained, most pods move once, and no "
        "request to a Service fails",
        counted(worker_renewal.renew_workers),
        services=True,
    ),
    Kind(
        "renew-never-joins",
        "the workers are renewed to an image that never joins",
        "Regrow stops after one launch and sends one alert, and no old worker is lost",
        worker_renewal.renew_to_a_broken_image,
    ),
    Kind(
        "renew-blocked",
        "a disruption budget blocks a renewal before its start and after its first launch, and "
        "the operator stops it",
        "`regrow status` names the budget, and no pod moves",
        worker_renewal.renew_against_a_budget,
    ),
    Kind(
        "renew-window",
        "the workers' maintenance window closes during the first drain, and opens again",
        "the drain finishes, no other begins, and the next window renews only the other workers",
        worker_renewal.renew_in_two_windows,
    ),
    Kind(
        "renew-worker-dies",
        "an old worker is killed during a renewal",
        "Regrow cleans up after it, its pods start elsewhere, and the renewal finishes",
        worker_renewal.lose_a_worker_while_renewing,
    ),
    Kind(
        "renew-control-planes",
        "three control planes get a new image, and the operator runs `regrow renew`",
        "they are replaced one at a time and the leader of etcd last, etcd keeps its quorum, and "
        "no confirmed write is lost",
        renew_control_planes,
        control_planes=3,
        workers=1,
    ),
    Kind(
        "certificates",
        "control planes with the released image have certificates that last ten minutes",
        "the cluster outlives two lifetimes, runs a new Deployment after each, loses no confirmed "
        "write, and still lets a control plane join",
        certificates.outlive_certificates,
        workers=1,
        released_image=True,
    ),
    Kind(
        "certificates-expired",
        "all certificates but the authorities expire while Regrow is paused",
        "`regrow certificates --recover` brings the cluster back, with all its data",
        certificates.let_certificates_expire,
        released_image=True,
    ),
    Kind(
        "etcd-full",
        "a user fills etcd until it raises NOSPACE, and later deletes the objects",
        "writes work again without a person, and no machine is replaced",
        fill_etcd,
        workers=1,
    ),
    Kind(
        "upgrade",
        "a worker is killed while Regrow is upgraded from the released version, and another one "
        "while it goes back",
        "each version closes the cases that the other has opened, and a machine with an old image "
        "stays Ready",
        upgrade,
        deploys_released=True,
    ),
    Kind(
        "from-release",
        "a released version has made the cluster, and a worker is killed while Regrow is upgraded",
        "the upgrade ends no machine, and this version heals the cluster with its old image, also "
        "after its move to a KMS key",
        upgrade_released_cluster,
        deploys_released=True,
        released_image=True,
        released_stacks=True,
        ends_world=True,
    ),
    Kind(
        "from-release-busy",
        "the released version is upgraded while a drain, a renewal and a restore are open",
        "this version finishes each of them, and shows the history of the released one",
        upgrade_with_open_work,
        control_planes=3,
        deploys_released=True,
        released_image=True,
        released_stacks=True,
        ends_world=True,
    ),
    Kind(
        "key-disabled",
        "the KMS key of the secrets is disabled while a worker dies, and later it is deleted",
        "an alert says what has stopped, no machine is harmed, the cluster heals once the key is "
        "enabled, and `regrow create` replaces the deleted key",
        disable_the_key,
        alerts=("sweep-stopped",),
    ),
    Kind(
        "upgrade-kubernetes",
        f"Kubernetes is upgraded from {UPGRADED_FROM.minor} to {UPGRADED_TO.minor} by `regrow "
        "upgrade`, which is killed once",
        "its second run finishes the upgrade, all machines are replaced by ones with the new "
        "version, etcd's rule for upgrades is kept, no confirmed write is lost, and no request to "
        "a Service fails",
        upgrade_kubernetes,
        control_planes=3,
        upgrades_kubernetes=True,
        ends_world=True,
        services=True,
    ),
    Kind(
        "control-plane",
        "one of three control planes is killed, but not the leader of etcd",
        "another control plane removes its etcd member within seconds, only then a replacement "
        "joins, votes and serves, and the API accepts writes all the time",
        lose_one,
        control_planes=3,
        workers=1,
    ),
    Kind(
        "leader",
        "one of three control planes is killed, the leader of etcd",
        "the others elect a new leader, and then the same holds as in the drill control-plane",
        lose_the_leader,
        control_planes=3,
        workers=1,
    ),
    Kind(
        "leader-marks",
        "the drill leader, while Regrow may mark pods as not Ready",
        "no pod of a worker is marked",
        unmarked(lose_the_leader),
        marking(),
        control_planes=3,
    ),
    Kind(
        "two-at-once",
        "two of five control planes are killed at once",
        "etcd never stops, the two members are removed one after the other, and two replacements "
        "join one after the other",
        lose_two_at_once,
        control_planes=5,
        workers=1,
    ),
    Kind(
        "two-leave",
        "the group replaces two of three control planes at once, among them the leader of etcd",
        "each of them is drained, passes on the leadership and leaves etcd last; the second one "
        "waits until a replacement votes, so that etcd always has at least two voters",
        let_two_go,
        control_planes=3,
        workers=1,
    ),
    Kind(
        "join-dies",
        "one of three control planes is killed, and its replacement too as soon as it is a "
        "learner in etcd",
        "Regrow removes the learner within one sweep, and the next replacement joins",
        kill_the_joining,
        control_planes=3,
        workers=1,
    ),
    Kind(
        "voter-without-node",
        "one of three control planes is killed, and the kubelet of its replacement is stopped "
        "when it votes in etcd but has no Node yet",
        "Regrow removes this voter at the join deadline, and the next replacement joins",
        keep_a_voter_from_its_node,
        control_planes=3,
        workers=1,
    ),
    Kind(
        "quorum-lost",
        "two of three control planes are killed at once, and Regrow may not restore by itself",
        "Regrow changes nothing and sends one alert, until `regrow restore` restores etcd",
        lose_the_quorum,
        with_lines(*ASK),
        control_planes=3,
        workers=1,
    ),
    Kind(
        "hosts-return",
        "the hosts of two of three control planes die, and then the host of a single one",
        "Regrow starts the instances on other hosts, and no confirmed write is lost",
        automatic_restore.let_hosts_return,
        with_lines(*SURVIVOR),
        control_planes=3,
        workers=1,
    ),
    Kind(
        "quorum-restored",
        "only the first of three control planes survives, and then once more with a reboot",
        "Regrow restores etcd from the survivor, first by itself and then by `regrow restore`; the "
        "cluster id changes, and every write that the survivor had applied remains",
        automatic_restore.restore_from_the_first,
        with_lines(*SURVIVOR),
        control_planes=3,
        workers=1,
    ),
    Kind(
        "all-lost",
        "all three control planes are killed at once",
        "Regrow restores the newest snapshot on a new machine, and only the writes after the "
        "reported revision are lost",
        automatic_restore.lose_all,
        with_lines(*SNAPSHOT, LONG_WAIT),
        alerts=("etcd-quorum-lost", "restore-planned", "restore-finished"),
        control_planes=3,
        workers=1,
        storage=True,
    ),
    Kind(
        "all-lost-full",
        "all control planes are killed after etcd has raised NOSPACE",
        "Regrow restores the snapshot of that time, and the API accepts writes",
        bad_snapshots.lose_all_while_full,
        with_lines(*SNAPSHOT),
        workers=1,
    ),
    Kind(
        "all-lost-damaged",
        "all control planes are killed, and the newest snapshot is damaged",
        "Regrow waits for the operator, and `regrow restore` takes the snapshot before it",
        bad_snapshots.lose_all_with_a_damaged_snapshot,
        with_lines(*SNAPSHOT),
        workers=1,
    ),
    Kind(
        "all-lost-new-table",
        "all control planes are killed, and Regrow's table is empty",
        "Regrow waits for the operator, and `regrow restore` takes the bucket's newest snapshot",
        bad_snapshots.lose_all_with_a_new_table,
        with_lines(*SNAPSHOT),
        workers=1,
    ),
    Kind(
        "rehearsal",
        "a restore is rehearsed on a good cluster, and then with each of five faults",
        "each fault gets an alert that names it, etcd serves on, and no copy and no access is left",
        rehearse,
        with_lines(*AS_INIT, HOURLY),
        workers=1,
    ),
    Kind(
        "go-back",
        "the operator follows the run-book to undo a bad change",
        "Regrow restores the chosen snapshot instead of the newest, and a volume that has moved "
        "since then never has two writers",
        go_back,
        with_lines(*AS_INIT),
        storage=True,
    ),
    Kind(
        "by-hand",
        "two control planes die and later all three, while Regrow is paused",
        "the run-book's commands restore etcd from a survivor and from a snapshot, and Regrow then "
        "completes the cluster",
        restore_by_hand,
        with_lines(*ASK),
        control_planes=3,
        workers=1,
        ends_world=True,
    ),
    Kind(
        "member-dead",
        "one etcd member stops on a running machine",
        "Regrow announces the machine's replacement, waits during a pause, and then takes a "
        "snapshot and replaces it",
        member_dead.stop_a_member,
        with_lines(*member_dead.LINES),
        control_planes=3,
        workers=1,
    ),
    _InThreeZones(
        "zone-dark",
        "the zone of etcd's leader loses its network",
        _SURVIVES,
        zone_outage.lose_a_zone,
    ),
    _InThreeZones(
        "zone-half-dark",
        "the same, but one of its three machines stays well",
        _SURVIVES,
        partial(zone_outage.lose_a_zone, spared=1),
        workers=6,
    ),
    _InThreeZones(
        "zone-returns",
        "the zone of etcd's leader loses its network, and gets it back",
        f"{_SURVIVES}; afterwards the old workers serve again",
        partial(zone_outage.lose_a_zone, returns=True),
        ends_world=False,
    ),
    _InThreeZones(
        "zone-hosts-stay-dead",
        "a dark zone returns without its control plane and one of its two workers",
        "within 30 minutes etcd has three voters again, and no zonal shift is left",
        zone_outage.lose_two_hosts_with_a_zone,
        workers=6,
        services=False,
    ),
    _InThreeZones(
        "zone-dark-alone",
        "the drill zone-dark, while Regrow is paused",
        "Kubernetes alone moves the pods too, but later",
        zone_outage.lose_a_zone_alone,
    ),
)
KINDS = {kind.name: kind for kind in _ALL}
