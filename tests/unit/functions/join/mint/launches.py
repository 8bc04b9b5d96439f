"""Small builders of the facts that the minter reads.

By default, they describe a machine that was just launched and may join.
"""

from __future__ import annotations

from dataclasses import fields, replace
from datetime import timedelta
from typing import Any

from functions.domain.machine.facts import Absent
from functions.domain.objects.join_records import Admission, Approval, JoinRecord, JoinState
from functions.domain.objects.resources import VERSION_TAG, Instance, InstanceState, Role
from functions.domain.policy.policy import Policy
from functions.join.bootstrap_token import TOKEN_LIFE
from functions.join.bundle import ApiServer
from functions.join.token_decision import ClusterFacts, JoinFacts
from tests.model.builders import (
    ANY_PROFILE,
    NOW,
    ONE,
    TWO,
    WORKERS,
    group,
    instance,
    member,
    node,
    profile,
)

IMAGE = "ami-0123456789abcdef0"
DEADLINE = timedelta(seconds=480)
POLICY = Policy(join_deadline=DEADLINE, profiles=ANY_PROFILE.policy.profiles)
LATER = NOW + timedelta(minutes=2)
API_SERVER = ApiServer("https://api.drill.test:6443", b"-----BEGIN CERTIFICATE-----\n")


def launched(**changes: Any) -> Instance:
    whole: dict[str, Any] = {"launched_at": NOW, "image": IMAGE, "zone": "us-east-1a"}
    whole["profile"] = profile("regrow-drill-worker")
    return instance(**(whole | changes))


def join(state: JoinState = JoinState.ISSUED, **changes: Any) -> JoinRecord:
    """Return the join record of a mint that began when the machine was launched."""
    issued = JoinRecord(
        instance=ONE,
        launched_at=NOW,
        group=WORKERS,
        role=Role.WORKER,
        node_name=ONE,
        zone="us-east-1a",
        image=IMAGE,
        token_id="abc123",
        state=state,
        issued_at=NOW,
        token_expires_at=NOW + TOKEN_LIFE,
        busy_until=NOW + timedelta(seconds=25),
        secret_uid=None if state is JoinState.MINTING else "uid-of-abc123",
        end_reason="it has joined" if state is JoinState.ENDED else None,
    )
    return replace(issued, **changes)


def denied(**changes: Any) -> Approval:
    return replace(
        Approval(ONE, NOW, denial_reason="it asked for the name of another machine"), **changes
    )


def admission(**changes: Any) -> Admission:
    """Return an admission of ONE that was written after its launch and is still valid at LATER."""
    return replace(Admission(ONE, deadline=LATER + timedelta(minutes=5), updated_at=NOW), **changes)


def seen(**changes: Any) -> ClusterFacts:
    whole = ClusterFacts(
        node=Absent(),
        version="v1.36.3",
        signing=(),
        approved_unseen=(),
        api_server=API_SERVER,
        image_tags={VERSION_TAG: "v1.36.3"},
    )
    return replace(whole, **changes)


def launch(**changes: Any) -> JoinFacts:
    """Return the facts about ONE. A change may name a fact from AWS, the table or the cluster."""
    whole = JoinFacts(
        id=ONE,
        instance=launched(),
        groups=(group(member(ONE, "Pending:Wait"), member(TWO)),),
        joins=(),
        approvals=(),
        cluster_facts=seen(),
    )
    of_cluster = {field.name for field in fields(ClusterFacts)}
    cluster_facts = replace(
        seen(), **{name: fact for name, fact in changes.items() if name in of_cluster}
    )
    own = {name: fact for name, fact in changes.items() if name not in of_cluster}
    return replace(whole, **({"cluster_facts": cluster_facts} | own))


OURS = "system:bootstrappers:regrow:worker"
KUBEADMS = "system:bootstrappers:kubeadm:default-node-token"
MAY_NOT_JOIN = [
    {"instance": Absent(), "groups": (group(member(TWO)),)},
    {"instance": launched(state=InstanceState.TERMINATED)},
    {"groups": (group(member(ONE, "Warmed:Pending:Wait")),)},
    {"node": node(ONE)},
    {"now": NOW + DEADLINE},
    {"image_tags": {}},
    {"image_tags": {VERSION_TAG: "v1.35.0"}},
    {"version": "v1.37.0"},
    {"signing": ("abcdef",)},
    {"approved_unseen": frozenset({OURS})},
    {"approved_unseen": frozenset({KUBEADMS})},
    {"approvals": (denied(),)},
]
