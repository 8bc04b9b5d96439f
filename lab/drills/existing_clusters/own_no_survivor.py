"""The drill `own-no-survivor`: a protected cluster is rebuilt by its run-book."""

from __future__ import annotations

from lab import plain
from lab.drills.control_planes.lost_control_planes import kill
from lab.drills.existing_clusters.own_cluster import OwnCluster
from lab.drills.helpers.api_writer import writing
from lab.drills.helpers.restore_setup import await_regular_snapshot, stored_snapshot
from lab.drills.helpers.runbook import Operator, blocks
from lab.plain_group import GROUP
from regrow.checks.outage_findings import judge_kept


def rebuild_by_hand(cluster: OwnCluster) -> None:
    drill, aws = cluster.drill, cluster.drill.cluster
    drill.regrow("install", "--yes")
    drill.regrow("protect", "--back-up-authorities", "--yes")
    drill.regrow("heal", GROUP, "--yes")
    cluster.await_whole()
    with cluster.without_denials(), writing(aws, keeps_each=True) as writer:
        cluster.wait("ten writes are confirmed", lambda: len(writer.confirmed()) >= 10)
        saved = writer.confirmed()
        await_regular_snapshot(aws)
        lost = cluster.machines()
        kill(aws, lost)
        drill.timeline.note("all control planes are terminated", milestone="terminated")
        cluster.wait("their group launches others", lambda: bool({*cluster.machines()} - {*lost}))
        before = len(writer.confirmed())
        machine = min({*cluster.machines()} - {*lost})
        _follow_the_run_book(cluster, machine)
        cluster.wait("the cluster takes writes", lambda: len(writer.confirmed()) > before)
        cluster.wait("three control planes vote", lambda: cluster.is_whole(by_hand=machine), 600)
        cluster.wait("the worker is Ready", drill.is_whole)
        cluster.wait("no trouble is left", lambda: " · healthy" in drill.regrow("status"))
    found = writer.found()
    cluster.judge(judge_kept("every write before the snapshot exists", saved, found))
    cluster.judge(judge_kept("no later write is lost", writer.confirmed()[before:], found))


def _follow_the_run_book(cluster: OwnCluster, machine: str) -> None:
    drill, aws = cluster.drill, cluster.drill.cluster
    operator = Operator(aws, drill.timeline.note)
    cluster.wait("the new machine runs its join script", lambda: _waits(cluster, machine))
    drill.regrow("pause", "--for", "4h", "--reason", "restoring etcd", "--yes")
    # The local image hides etcd's tools, but the world has those of the release.
    install = "cat > /usr/local/bin/etcdutl; chmod +x /usr/local/bin/etcdutl"
    aws.world.shell(machine, install, stdin=aws.programs / "etcdutl")
    aws.world.shell(machine, "pkill -f '/var/lib/cloud/[i]nstance'")
    key = stored_snapshot(aws)["key"]["S"]
    operator.download(key, machine, "/root/etcd.db")
    operator.download(f"{key}.json", machine, "/root/etcd.json")
    register, fetch, unpack, configure, start = blocks(
        "No protected control plane is left",
        CLUSTER=aws.name,
        INSTANCE=machine,
        ARN=aws.group(GROUP)["TargetGroupARNs"][0],
        NODE=drill.node_of(machine),
        ADDRESS=drill.instance(machine)["PrivateIpAddress"],
    )
    operator.on_computer(register)
    operator.on_machine(machine, unpack, pasted=operator.on_computer(fetch))
    operator.on_machine(machine, configure)
    operator.on_machine(machine, "cat >> /root/init.yaml", pasted=plain.own_registration(aws))
    operator.on_machine(machine, start)
    drill.regrow("resume", "--yes")


def _waits(cluster: OwnCluster, machine: str) -> bool:
    return bool(cluster.drill.cluster.world.shell(machine, "ls /tmp/kubeadm.json"))
