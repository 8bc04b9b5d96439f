"""The scenes about a whole group of workers: a zonal shift and a renewal."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

from botocore.exceptions import ClientError

from regrow.checks.findings import Finding, judge_none
from regrow.checks.observer import judge_budget, watch
from regrow.checks.outage_findings import judge_same_pods
from regrow.trial.cluster import NotTriedError
from regrow.trial.scene import Scene


def shift_a_zone(scene: Scene) -> None:
    """The shift is the operator's, because no API makes a zone fail."""
    cluster, machine = scene.cluster, scene.busiest_worker()
    group, shifts = cluster.group("worker"), cluster.client("arc-zonal-shift")
    name = next(one for one in group["Instances"] if one["InstanceId"] == machine)[
        "AvailabilityZone"
    ]
    (zone,) = cluster.client("ec2").describe_availability_zones(ZoneNames=[name])[
        "AvailabilityZones"
    ]
    pods, arn = scene.witness.pods, group["AutoScalingGroupARN"]
    since = datetime.now(UTC)
    scene.begin(machine, f"shifting the workers away from {name}, the zone of")
    try:
        shift = shifts.start_zonal_shift(
            resourceIdentifier=arn, awayFrom=zone["ZoneId"], expiresIn="15m", comment=cluster.name
        )
    except ClientError as error:
        raise NotTriedError(f"the zonal shift is refused: {error}") from error

    def is_applied() -> bool:
        pages = shifts.get_paginator("list_managed_resources").paginate()
        return "APPLIED" in pages.search(f"items[?arn == '{arn}'].zonalShifts[].appliedStatus")

    def judge_reaction() -> tuple[Finding]:
        """A missing right fails the scene anyway, so it ends the wait too."""
        has_reacted = scene.witness.nodes[machine].unschedulable or bool(cluster.denials(since))
        return (Finding("its worker is cordoned", has_reacted, ""),)

    try:
        applied = scene.expect("", is_applied, within_s=120)
        scene.answers.give("shift", applied.kept, applied.seen)
        scene.until(judge_reaction, within_s=300, every_s=5)
        is_cordoned = scene.witness.nodes[machine].unschedulable
        waited = f"after {(datetime.now(UTC) - since).total_seconds():.0f} s"
        scene.require([Finding("its worker is cordoned", is_cordoned, waited)])
        scene.must("an alert names the zone", lambda: scene.alerts.heard(name), 180)
        scene.findings.append(judge_same_pods(pods, scene.witness.pods))
    finally:
        shifts.cancel_zonal_shift(zonalShiftId=shift["zonalShiftId"])
    scene.must(
        "after the shift, it takes pods again", lambda: scene.witness.nodes[machine].untouched
    )


def renew_workers(scene: Scene) -> None:
    """Stop the renewal after its first launch, and then let it finish."""
    cluster, group = scene.cluster, scene.cluster.group_name("worker")
    old = set(cluster.members()[0])
    table = "[workers.worker]\n"
    text = cluster.file.read_text(encoding="utf-8")
    cluster.file.write_text(text.replace(table, f'{table}labels = "renewed=yes"\n'), "utf-8")
    scene.begin(scene.busiest_worker(), "changing the launch template of the workers, such as")
    scene.require([scene.run("create", str(cluster.file), "--yes", within_s=1200)])
    watcher = watch(scene, "")
    scene.require([scene.run("renew", group, "--yes")])

    def is_refused() -> bool:
        return "start-instance-refresh" in _renewal(scene).get("reason", "")

    has_launched = scene.happens(lambda: scene.news.launched or is_refused(), 300)
    if has_launched:
        scene.answers.give("refresh-rights", not is_refused())
    seen = _renewal(scene).get("reason", "")
    launch = Finding("the renewal launches a worker", bool(scene.news.launched), seen)
    scene.require([scene.run("renew", group, "--stop", "--wait"), launch])
    scene.require(scene.until(lambda: (_judge_calm(scene),)))
    ended = sorted(old - cluster.members()[0].keys())
    scene.answers.give("refresh-cancel", not ended, f"{len(ended)} old workers are terminated")
    scene.require([scene.run("renew", group, "--yes", "--wait", within_s=1800)])
    left = sorted(one for one, state in cluster.members()[0].items() if state == "InService")
    scene.findings.append(judge_none("every worker is renewed", old.intersection(left)))
    scene.findings.append(judge_budget(watcher.least_ready))


def _renewal(scene: Scene) -> dict[str, Any]:
    renewals = scene.cluster.installation.read({"do": "report"})["renewals"] or [{}]
    return dict(renewals[-1])


def _judge_calm(scene: Scene) -> Finding:
    members, desired = scene.cluster.members()
    states = list(members.values())
    return Finding("the stop leaves a whole group", states == ["InService"] * desired, str(states))
