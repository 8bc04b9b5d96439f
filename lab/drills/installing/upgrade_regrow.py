"""A drill that upgrades Regrow and goes back again, each time while a case is open."""

from __future__ import annotations

import io
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path

from lab.building.checkouts import checkout_of
from lab.cluster import Cluster, create_again, wait_for
from lab.drills.context import DrillContext, DrillResult
from lab.drills.helpers import setup
from lab.drills.helpers.actions import change_template, invoke_drill, rules_disabled, suspended
from lab.drills.helpers.many_nodes import instances
from lab.drills.helpers.quorum_outage import regrow
from lab.drills.installing.secrets_key import move_to_a_key
from lab.paths import CHECKOUT, CODE_TAG, VERSION_TAG
from lab.progress import Progress
from lab.releases import RELEASED
from regrow.aws import names
from regrow.checks.findings import REPLICAS, Finding, before_kill, judge_none


def upgrade(drill: DrillContext) -> DrillResult:
    """Begin with the released version, upgrade, and go back, each time with an open case.

    The first replacement is launched from an image with the released version's programs. It must be
    Ready after going back. The version of this checkout is deployed again at the end, even after
    an error.
    """
    cluster = drill.cluster
    released = checkout_of(RELEASED)
    drill.show(f"deploying {RELEASED}, the released version")
    _downgrade(cluster, released)
    try:
        tags = {VERSION_TAG: cluster.kubernetes, CODE_TAG: str(released)}
        with workers_image(cluster, f"regrow-{RELEASED}", tags) as use_image:
            launched = [_launch_templates(cluster)]

            def upgrade_regrow() -> None:
                """Deploy this checkout, and give new workers the image of the released version."""
                drill.show("upgrading to this version")
                _deploy(cluster, CHECKOUT)
                launched.append(_launch_templates(cluster))
                use_image()

            members, _ = cluster.members()
            victim = min(members)
            findings = _lose(drill, victim, upgrade_regrow, "upgraded")
            members, _ = cluster.members()

        def go_back() -> None:
            """Deploy the released version over this checkout's version."""
            drill.show(f"going back to {RELEASED}")
            _downgrade(cluster, released)

        newest = _launched_last(cluster, list(members))
        oldest = next(machine for machine in members if machine != newest)
        findings += _lose(drill, oldest, go_back, "taken back")
        node = drill.witness.nodes.get(newest)
        keeps_its_image = Finding(
            "a machine with the released version's image is Ready through all of it",
            node is not None and node.ready,
            newest,
        )
    finally:
        _deploy(cluster, CHECKOUT)
    # Later drills use the programs of this version on each machine.
    drill.show(f"replacing {newest}, which has the released version's image")
    setup.replace(cluster, drill.witness, newest, within_s=drill.healed_within_s)
    before, after = launched
    stays = Finding("the upgrade outdates no machine", before == after, f"versions {after}")
    return DrillResult(victim, (*findings, keeps_its_image, stays))


def upgrade_released_cluster(drill: DrillContext) -> DrillResult:
    """Upgrade with an open case, move to a KMS key, and lose another worker."""
    cluster = drill.cluster
    victim = min(cluster.members()[0])
    others = drill.witness.nodes.keys() - {victim}
    findings = _lose(drill, victim, partial(_deploy, cluster, CHECKOUT), f"from {RELEASED}")
    status = regrow(drill, "status", "--wait", within_s=drill.healed_within_s)
    stay = judge_none("all other machines stay", others - drill.witness.nodes.keys(), "all")
    findings += (status, stay, *move_to_a_key(drill))
    findings += _lose(drill, min(others & cluster.members()[0].keys()), lambda: None, "with a key")
    return DrillResult(victim, findings)


def _launch_templates(cluster: Cluster) -> list[str]:
    return [group["LaunchTemplate"]["Version"] for group in cluster.groups()]


@contextmanager
def workers_image(
    cluster: Cluster, name: str, tags: Mapping[str, str]
) -> Iterator[Callable[[], None]]:
    """Register a machine image with these tags, and deregister it at the end.

    The yielded function makes the workers' group use this image for new machines. The group keeps
    its old image until this function is called. At the end, the group gets its old image back.
    """
    ec2 = cluster.client("ec2")
    (worker,) = instances(cluster, [min(cluster.members()[0])])
    image = ec2.register_image(Name=name)["ImageId"]
    image_tags = [{"Key": key, "Value": value} for key, value in tags.items()]
    ec2.create_tags(Resources=[image], Tags=image_tags)
    try:
        yield partial(change_template, cluster, {"ImageId": image})
    finally:
        change_template(cluster, {"ImageId": worker["ImageId"]})
        ec2.deregister_image(ImageId=image)


def _deploy(cluster: Cluster, checkout: Path) -> None:
    """Deploy the version of Regrow in this checkout, without showing the progress."""
    silent = Progress(io.StringIO())
    create_again(cluster, silent, checkout)


def _downgrade(cluster: Cluster, released: Path) -> None:
    """Deploy the released version while no sweep starts.

    It removes the newer permissions before it replaces the functions. A newer sweep in between
    would be denied the record of the open incident.
    """
    with rules_disabled(cluster, [f"{names.function(cluster.name, 'sweep')}-event"]):
        _deploy(cluster, released)


def _lose(
    drill: DrillContext, victim: str, change_version: Callable[[], None], when: str
) -> tuple[Finding, ...]:
    """Kill a worker, and change Regrow's version while the case is open.

    Launches are suspended until `change_version` has returned, so that the case stays open. Then
    wait until the cluster has healed. `when` begins the text of each promise.
    """
    cluster = drill.cluster
    before = before_kill(drill.witness, victim)
    drill.news.about(before)
    with suspended(cluster, "Launch"):
        pod_count = len(before.pods)
        drill.show(f"killing {victim}, which runs {pod_count} of {REPLICAS} pods")
        invoke_drill(cluster, {"do": "drill", "machine": victim})
        wait_for(f"an open case of {victim}", lambda: bool(drill.open_cases()))
        change_version()
        is_open = bool(drill.open_cases())
    survived = Finding(
        "its case was open when the version changed", is_open, "open" if is_open else "closed"
    )
    healed = drill.until(lambda: drill.judge_healed(before), within_s=drill.healed_within_s)
    findings = []
    for finding in (survived, *healed):
        promise = f"{when}: {finding.promise}"
        findings.append(replace(finding, promise=promise))
    return tuple(findings)


def _launched_last(cluster: Cluster, machines: list[str]) -> str:
    """Return the machine with the latest launch time in EC2."""
    descriptions = instances(cluster, machines)
    launched_last = max(descriptions, key=lambda instance: str(instance["LaunchTime"]))
    return str(launched_last["InstanceId"])
