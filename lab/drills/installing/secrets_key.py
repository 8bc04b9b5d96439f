"""Drills about the KMS key of a cluster's secrets: it is disabled, deleted, or added later."""

from __future__ import annotations

import io
import json
from collections.abc import Iterator
from contextlib import contextmanager

from lab.cluster import Cluster, create, create_again, description_file
from lab.drills.context import DrillContext, DrillResult
from lab.drills.helpers.actions import configured
from lab.drills.helpers.quorum_outage import regrow
from lab.drills.helpers.restore_setup import await_regular_snapshot
from lab.paths import CHECKOUT
from lab.progress import Progress
from regrow.aws import names
from regrow.checks.findings import Finding, before_kill, judge_none

JOIN_DEADLINE_S = 120
"""Shortened, so that the key stays disabled for longer than a new machine may take to join."""
_DISABLED_FOR_S = 1.5 * JOIN_DEADLINE_S


def disable_the_key(drill: DrillContext) -> DrillResult:
    """Lose a worker while the key is disabled, and enable it again. Then lose the key for good."""
    cluster = drill.cluster
    victim = min(cluster.members()[0])
    others = drill.witness.nodes.keys() - {victim}
    # A young cluster could not save its CAs without the key, and `status` would report that first.
    await_regular_snapshot(cluster)
    deadline = {"REGROW_JOIN_DEADLINE_S": str(JOIN_DEADLINE_S)}
    with configured(cluster, ("remediate", "mint", "sweep"), deadline):
        # Warm functions still have their credentials.
        cluster.sweep()
        before = before_kill(drill.witness, victim)
        drill.news.about(before)
        with _disabled(cluster):
            drill.show(f"the key is disabled; killing {victim}")
            cluster.client("ec2").terminate_instances(InstanceIds=[victim])
            findings = _while_disabled(drill)
        drill.timeline.note("the key is enabled", milestone="resumed")
        findings += drill.until(
            lambda: (*drill.judge_healed(before), *drill.judge_join()),
            within_s=drill.healed_within_s,
        )
    findings += (
        Finding(
            "the first replacement has joined",
            len(drill.news.launched) == 1,
            "launches: " + ", ".join(drill.news.launched),
        ),
        *_lose_the_key(drill),
        judge_none("all other machines stay", others - drill.witness.nodes.keys(), "all"),
    )
    figures = {"enabled_to_ready_s": drill.timeline.between("resumed", "ready")}
    return DrillResult(victim, findings, figures)


def _while_disabled(drill: DrillContext) -> tuple[Finding, ...]:
    def is_reported() -> bool:
        return bool(drill.alerts.heard("KMS key", name="sweep-stopped"))

    alert = drill.expect("an alert names the key", is_reported, within_s=_DISABLED_FOR_S + 60)
    status = regrow(drill, "status")
    drill.wait(_DISABLED_FOR_S)
    states = sorted(drill.cluster.members()[0].values())
    return (
        alert,
        Finding(
            "`regrow status` says that it cannot read", status.seen == "exit code 3", status.seen
        ),
        Finding("the replacement waits in its hook", "Pending:Wait" in states, ", ".join(states)),
    )


def _lose_the_key(drill: DrillContext) -> tuple[Finding, ...]:
    """KMS needs a week to delete a key. Without its stack, it is lost for Regrow at once."""
    cluster = drill.cluster
    old = _key_id(cluster)
    drill.show("deleting the key, and running `regrow create`")
    formation, stack = cluster.client("cloudformation"), names.stack(cluster.name, "secrets")
    formation.delete_stack(StackName=stack)
    formation.get_waiter("stack_delete_complete").wait(StackName=stack, WaiterConfig={"Delay": 1})
    create_again(cluster, Progress(io.StringIO()), CHECKOUT)
    new = _key_id(cluster)
    return (
        Finding("`regrow create` replaces a deleted key", new != old, new),
        regrow(drill, "status", "--wait", within_s=drill.healed_within_s),
    )


def move_to_a_key(drill: DrillContext) -> tuple[Finding, ...]:
    """Move a cluster of a released version to AWS's default key, and back to its own."""
    cluster = drill.cluster
    key, upgraded = _alias(cluster), _keys(cluster)
    described = description_file(cluster).read_text()
    create(cluster, f'kms_key = "none"\n{described}', Progress(io.StringIO()))
    old = _certificates(cluster)
    drill.show("moving the cluster to a KMS key")
    create(cluster, f'kms_key = "create"\n{described}', Progress(io.StringIO()))
    moved = _keys(cluster)
    return (
        Finding("the upgrade leaves no readable credentials", upgraded == {key}, str(upgraded)),
        Finding("a move encrypts all credentials with the key", moved == {key}, str(moved)),
        judge_none("it replaces them", sorted(old & _certificates(cluster)), "all"),
    )


def _credentials(cluster: Cluster) -> list[dict[str, str]]:
    path = names.parameter(cluster.name, "kubeconfig")
    found = cluster.client("ssm").get_parameters_by_path(Path=path, WithDecryption=True)
    return list(found["Parameters"])


def _keys(cluster: Cluster) -> set[str]:
    """Return the keys of the functions' credentials, also those of their old versions."""
    history = cluster.client("ssm").get_paginator("get_parameter_history")
    versions = (history.paginate(Name=one["Name"]) for one in _credentials(cluster))
    return {key for pages in versions for key in pages.search("Parameters[].KeyId")}


def _certificates(cluster: Cluster) -> set[str]:
    """Return the end of each function's certificate, which is its signature."""
    documents = (json.loads(one["Value"]) for one in _credentials(cluster))
    return {one["client_certificate_data"][-120:] for one in documents}


def _alias(cluster: Cluster) -> str:
    return f"alias/{names.resource(cluster.name, 'secrets')}"


def _key_id(cluster: Cluster) -> str:
    found = cluster.client("kms").describe_key(KeyId=_alias(cluster))
    return str(found["KeyMetadata"]["KeyId"])


@contextmanager
def _disabled(cluster: Cluster) -> Iterator[None]:
    key = _key_id(cluster)
    cluster.client("kms").disable_key(KeyId=key)
    try:
        yield
    finally:
        cluster.client("kms").enable_key(KeyId=key)
