"""The scenes in which control planes are lost, while a client writes through the tunnel."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from kubernetes import client

from regrow.checks.findings import Finding, judge_gone
from regrow.checks.outage_findings import judge_kept, judge_reported_loss, judge_same_pods
from regrow.checks.writer import NAME, Writer
from regrow.trial.cluster import NotTriedError
from regrow.trial.scene import CONTROL_PLANES, Scene

_RESTORED_WITHIN_S = 1200.0
_ALL_KEPT = "no confirmed write is lost"


def lose_the_leader(scene: Scene) -> None:
    etcd = scene.etcd()
    if etcd is None or etcd.leader_name is None:
        raise NotTriedError("no control plane names the leader of etcd")
    with _writing(scene) as writer:
        before = scene.begin(etcd.leader_name, "terminating the leader of etcd,")
        scene.terminate(before.victim)
        scene.require(scene.until(lambda: (judge_gone([before], scene.state()),)))
        _await_writes(scene, writer)
    scene.findings.append(judge_kept(_ALL_KEPT, writer.confirmed(), writer.found()))


def stop_two(scene: Scene) -> None:
    """Their group terminates them, so its hook may hold them when Regrow starts them again."""
    cluster = scene.cluster
    stopped = sorted(cluster.members(CONTROL_PLANES)[0])[:2]

    def are_held() -> bool:
        states = cluster.members(CONTROL_PLANES)[0]
        return all(states.get(one, "").startswith("Terminating:") for one in stopped)

    with _writing(scene) as writer:
        scene.begin(stopped[0], f"stopping {stopped[1]} and")
        cluster.client("ec2").stop_instances(InstanceIds=cluster.own(*stopped))
        if not scene.happens(
            lambda: {cluster.states().get(one) for one in stopped} == {"stopped"}, 600
        ):
            raise NotTriedError("EC2 has not stopped both instances")
        # After two minutes, Regrow starts them by itself.
        were_held = scene.happens(are_held, 90)
        restored = _restore(scene)
        if were_held:
            scene.answers.give("held-start", restored.kept, restored.seen)
        scene.require([restored])
        _await_writes(scene, writer)
    scene.findings.append(judge_kept(_ALL_KEPT, writer.confirmed(), writer.found()))


def lose_all(scene: Scene) -> None:
    cluster, pods = scene.cluster, scene.witness.pods
    with _writing(scene) as writer:
        first = writer.confirmed()[0].revision

        def is_saved() -> bool:
            snapshots = cluster.installation.read({"do": "snapshots"})["snapshots"]
            return any(one["revision"] >= first and one["authorities_saved"] for one in snapshots)

        scene.must("a snapshot has the first write, and saved CAs", is_saved)
        _await_writes(scene, writer)
        victims = sorted(cluster.members(CONTROL_PLANES)[0])
        scene.begin(victims[0], f"terminating {', '.join(victims[1:])} and")
        scene.terminate(*victims)
    scene.require([_restore(scene)])
    source = cluster.installation.read({"do": "restore-progress"})["restore"]["source"]
    scene.answers.give("backup-tags", bool(source["snapshot"]))
    scene.must("the tunnel opens again", lambda: not cluster.tunnel_problem)
    scene.findings.append(
        judge_reported_loss(writer.confirmed(), writer.found(), source["revision"])
    )
    scene.findings.extend(scene.until(lambda: (judge_same_pods(pods, scene.witness.pods),)))


def _restore(scene: Scene) -> Finding:
    """Repeat the command while it refuses, because EC2 first has to report each machine's state."""
    installation = scene.cluster.installation

    def latest() -> tuple[int, str]:
        restore = installation.read({"do": "restore-progress"})["restore"]
        return (restore["number"], restore["stage"]) if restore else (0, "")

    earlier, stage = latest()
    # Regrow may have begun by itself already.
    earlier -= stage not in ("", "done", "failed")

    def judge() -> tuple[Finding]:
        ran = scene.run("restore", "--yes", within_s=_RESTORED_WITHIN_S)
        number, stage = latest()
        is_done = number > earlier and stage == "done"
        return (Finding("`regrow restore` brings etcd back", is_done, ran.seen),)

    return scene.until(judge, within_s=_RESTORED_WITHIN_S, every_s=10)[0]


@contextmanager
def _writing(scene: Scene) -> Iterator[Writer]:
    core = client.CoreV1Api(scene.kubernetes)
    core.delete_collection_namespaced_config_map("default", field_selector=f"metadata.name={NAME}")
    core.create_namespaced_config_map("default", {"metadata": {"name": NAME}})
    writer = Writer(scene.api, keeps_each=True)
    writer.start()
    try:
        if not scene.happens(writer.confirmed, 60):
            raise NotTriedError("no write comes through the tunnel within two seconds")
        yield writer
    finally:
        writer.end()


def _await_writes(scene: Scene, writer: Writer) -> None:
    count = len(writer.confirmed())
    scene.must("the API accepts writes", lambda: len(writer.confirmed()) > count + 2)
