"""The drill `own-certificates`: a protected cluster's certificate has 50 days left."""

from __future__ import annotations

import json
from datetime import UTC, datetime, timedelta

from lab.drills.control_planes.certificates import aged
from lab.drills.existing_clusters.own_cluster import OwnCluster, uninstall
from lab.drills.helpers.runbook import Operator, blocks
from lab.drills.helpers.upkeep import forget_dates
from lab.plain_group import GROUP
from regrow.checks.findings import Finding

_PKI = "/etc/kubernetes/pki"
_LEFT = timedelta(days=50)


def renew_when_allowed(cluster: OwnCluster) -> None:
    drill, aws = cluster.drill, cluster.drill.cluster
    [machine] = cluster.machines()

    def left() -> timedelta:
        listed = json.loads(aws.world.shell(machine, "kubeadm certs check-expiration -o json"))
        ends = (one["expirationDate"] for one in listed["certificates"] if not one["missing"])
        return min(map(datetime.fromisoformat, ends)) - datetime.now(UTC)

    def renewer() -> str:
        return str(cluster.ask("certificates")["expires"][0]["renewed_by"])

    key = aws.world.shell(machine, f"cat {_PKI}/ca.key")
    pem = aged(aws.world.shell(machine, f"cat {_PKI}/apiserver.crt"), key, _LEFT)
    aws.world.shell(machine, f"echo '{pem}' > {_PKI}/apiserver.crt")
    drill.regrow("install", "--yes")
    alerts = cluster.subscribe()
    # The etcd of a rehearsal would count as a service that has restarted.
    drill.regrow("protect", "--no-rehearse", "--yes")
    drill.regrow("heal", GROUP, "--yes")
    cluster.wait("an alert warns", lambda: bool(alerts.heard(name="certificates-expire")), 420)
    drill.timeline.note(drill.regrow("status"))
    waits = renewer() == "regrow" and left() <= _LEFT
    cluster.judge(Finding("Regrow waits for the last 30 days", waits, f"{left()} left"))
    before = cluster.services()
    with cluster.without_denials(), cluster.keeping_writes("the renewal", 1):
        drill.regrow("settings", "set", "REGROW_RENEW_CERTIFICATES", "yes", "--yes")
        forget_dates(aws)
        cluster.wait("the certificates last a year", lambda: left() > timedelta(days=364), 420)
        cluster.wait(
            "etcd and the API server restart", lambda: len(before - cluster.services()) == 2
        )
        cluster.await_whole(1)
    drill.timeline.note(drill.regrow("certificates"))
    cluster.judge(Finding("no machine was replaced", cluster.machines() == [machine], machine))
    # The machine now also has the programs of the upkeep, which the run-book must not choose.
    session = blocks("etcd needs you")[1]
    members = Operator(aws, drill.timeline.note).on_machine(machine, f"{session}members")
    names = [member["name"] for member in json.loads(members)["members"]]
    cluster.judge(Finding("the run-book lists etcd", names == [drill.node_of(machine)], str(names)))
    uninstall(cluster)
