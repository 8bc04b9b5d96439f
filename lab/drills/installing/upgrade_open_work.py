"""A drill that upgrades the released version while a drain, a renewal and a restore are open."""

from __future__ import annotations

import io
import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial

from lab.building.checkouts import checkout_of
from lab.cluster import Cluster, create_again, description_file, wait_for
from lab.drills.context import DrillContext, DrillResult
from lab.drills.control_planes.lost_control_planes import kill
from lab.drills.helpers.actions import invoke_drill
from lab.drills.helpers.blocked_drain import held_pod
from lab.drills.helpers.quorum_outage import regrow, stored_restore
from lab.drills.renewals.worker_renewal import judge_image, new_image, stored_renewal
from lab.paths import CHECKOUT, WorldError
from lab.progress import Progress
from lab.releases import RELEASED
from regrow.basics.version import VERSION_VARIABLE, own_version
from regrow.checks.findings import Finding

_OPEN = ("waiting", "running", "postponed")


def upgrade_with_open_work(drill: DrillContext) -> DrillResult:
    cluster, group = drill.cluster, drill.cluster.worker_group
    held, within_s = min(cluster.members()[0]), 3 * drill.healed_within_s
    image = new_image(cluster, group)
    file = description_file(cluster)
    file.write_text(re.sub("ami-[0-9a-f]+", image, file.read_text()))
    create_again(cluster, Progress(io.StringIO()), checkout_of(RELEASED))
    upgrade = partial(create_again, cluster, Progress(io.StringIO()), CHECKOUT)

    def stages() -> tuple[str, str, str]:
        restore = [step["stage"] for step in stored_restore(cluster).get("steps", ())]
        renewal = stored_renewal(cluster, group).get("stage", "none")
        return cluster.members()[0].get(held, "gone"), renewal, (restore or ["none"])[-1]

    with held_pod(cluster, held) as budget:
        drill.timeline.begin()
        drill.show(f"replacing {held}, whose PDB blocks the drain, and renewing {group}")
        invoke_drill(cluster, {"do": "replace", "machine": held})
        wait_for("the drain", lambda: drill.witness.nodes[held].unschedulable)
        invoke_drill(cluster, {"do": "renew", "groups": [group]})
        wait_for("the renewal", lambda: stages()[1] in _OPEN)
        drill.show("killing two of three control planes")
        kill(cluster, cluster.world.control_planes()[1:])
        _request_restore(cluster, within_s)
        wait_for("the restore", lambda: stages()[2] not in ("none", "waiting"), within_s=within_s)
        with _without_passes(cluster):
            drill.show(f"upgrading to this version, at {', '.join(stages())}")
            drain, renewal, restore = stages()
            try:
                upgrade()
            except WorldError as error:
                # Without an API, only the functions are upgraded. The command says to run it again.
                drill.show(str(error).rpartition("Error: ")[2])
            version = _version(cluster)
        is_open = renewal in _OPEN and restore not in ("done", "failed")
        seen = f"drain {drain}, renewal {renewal}, restore {restore}"
        findings = [
            Finding("all three were open", is_open and drain == "Terminating:Wait", seen),
            Finding("this version took them over", version == own_version(), version),
            drill.expect("the restore is done", lambda: stages()[2] == "done", within_s=within_s),
        ]
        upgrade()
        budget.delete()
        findings.append(
            drill.expect("the drain has ended", lambda: stages()[0] == "gone", within_s=within_s)
        )
    drill.expect("the renewal ends", lambda: stages()[1] not in _OPEN, within_s=within_s)
    record = stored_renewal(cluster, group)
    findings += (
        Finding("the renewal has finished", record["stage"] == "finished", record["reason"]),
        judge_image(cluster, group, image),
        regrow(drill, "status", "--wait", within_s=within_s),
    )
    lines: list[str] = []
    regrow(replace(drill, show=lines.append), "history", held)
    cordons = [line.strip() for line in lines if "cordon the Node" in line]
    findings.append(Finding("the history has the old cordon", bool(cordons), "; ".join(cordons)))
    return DrillResult(held, tuple(findings))


def _version(cluster: Cluster) -> str:
    name = f"regrow-{cluster.name}-remediate"
    function = cluster.client("lambda").get_function_configuration(FunctionName=name)
    return str(function["Environment"]["Variables"][VERSION_VARIABLE])


def _request_restore(cluster: Cluster, within_s: float) -> None:
    """Use the manual invoke, because today's command refuses the released functions."""

    def is_requested() -> bool:
        if accept := invoke_drill(cluster, {"do": "restore", "dry_run": True})["accept"]:
            invoke_drill(cluster, {"do": "restore", "accept": accept})
        return bool(accept)

    wait_for("a remedy", is_requested, within_s=within_s, every_s=3.0)


@contextmanager
def _without_passes(cluster: Cluster) -> Iterator[None]:
    """A restore would be done before the deployment is."""
    functions, name = cluster.client("lambda"), f"regrow-{cluster.name}-remediate"

    def enable(is_enabled: bool) -> None:
        for one in functions.list_event_source_mappings(FunctionName=name)["EventSourceMappings"]:
            functions.update_event_source_mapping(UUID=one["UUID"], Enabled=is_enabled)

    enable(False)
    try:
        yield
    finally:
        enable(True)
