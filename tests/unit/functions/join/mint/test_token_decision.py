"""A machine has credentials from the time its launch is proven until the launch ends.

Every decision gives its reason.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any

import pytest

from functions.domain.machine.facts import Absent, Unknown
from functions.domain.objects.join_records import Approval, JoinState
from functions.domain.objects.resources import (
    CLUSTER_TAG,
    GROUP_TAG,
    JOINS_TAG,
    ROLE_TAG,
    VERSION_TAG,
    InstanceState,
    Role,
)
from functions.join.token_decision import (
    KUBEADM_GROUP,
    IssueToken,
    JoiningInstance,
    KeepToken,
    NoAction,
    RefuseToken,
    RetryLater,
    RevokeToken,
    TokenDecision,
    decide,
    decide_without_cluster,
)
from tests.model.builders import CLUSTER, NOW, ONE, TWO, WORKERS, group, instance, member, node
from tests.unit.functions.join.mint.launches import (
    DEADLINE,
    IMAGE,
    LATER,
    POLICY,
    admission,
    denied,
    join,
    launch,
    launched,
)

UNKNOWN = Unknown("the service did not answer")
MASTERS = (group(member(ONE, "Pending:Wait"), role=Role.CONTROL_PLANE),)
NO_GROUP = (group(member(TWO)),)
PAST_DEADLINE = NOW + DEADLINE
EARLIER = NOW - timedelta(days=1)


def decided(at: datetime = LATER, **changes: Any) -> TokenDecision:
    return decide(launch(**changes), at, POLICY)


def listed_as(lifecycle_state: str) -> Any:
    return (group(member(ONE, lifecycle_state), member(TWO)),)


@pytest.mark.parametrize(
    "changes",
    [
        {},
        {"instance": launched(state=InstanceState.PENDING)},
        {"groups": listed_as("Pending")},
        {"groups": listed_as("Pending:Proceed")},
        {"groups": listed_as("InService")},
        {"groups": (group(member(TWO)), group(member(ONE, "Pending:Wait"), name="large"))}
        | {"instance": launched(tags={GROUP_TAG: "large"}, zone="us-east-1b", subnet="subnet-2")},
        {"instance": launched(ipv6_addresses=("2600:1f18::7",), address=None)},
        {"instance": launched(tags={GROUP_TAG: WORKERS, ROLE_TAG: "control-plane"})},
        {"joins": (join(JoinState.ENDED, launched_at=EARLIER),)},
        {"approvals": (denied(launched_at=EARLIER),)},
        {"version": "v1.36.0"},
        {"version": "v1.36.3-eks-1234"},
        {"image_tags": {VERSION_TAG: "v1.36.0"}},
    ],
)
def test_a_machine_that_its_group_has_launched_gets_a_token(changes: dict[str, Any]) -> None:
    decision = decided(**changes)
    assert isinstance(decision, IssueToken), decision
    assert decision.arriving.record is None
    assert decision.arriving.role is Role.WORKER


@pytest.mark.parametrize(
    ("old", "at"),
    [
        (join(JoinState.MINTING), NOW + timedelta(seconds=25)),
        (join(JoinState.MINTING, secret_uid="uid"), LATER),
        (join(token_expires_at=LATER), LATER),
        (join(token_expires_at=LATER + timedelta(seconds=60)), LATER),
        (join(token_expires_at=LATER - timedelta(hours=1)), LATER),
    ],
)
def test_a_token_that_was_not_delivered_or_expires_soon_is_replaced(old: Any, at: datetime) -> None:
    decision = decided(at, joins=(old,))
    assert isinstance(decision, IssueToken), decision
    assert decision.arriving.record == old


def test_a_token_is_not_replaced_while_the_kubelet_that_used_it_registers_its_node() -> None:
    last_minute = {
        "joins": (join(token_expires_at=LATER + timedelta(seconds=59)),),
        "approvals": (Approval(ONE, NOW, client_approved_at=LATER),),
    }
    assert isinstance(decided(LATER, **last_minute), RetryLater)
    assert isinstance(decided(LATER + timedelta(minutes=2), **last_minute), IssueToken)


@pytest.mark.parametrize("expires_in_s", [61, 900])
def test_a_valid_token_is_kept(expires_in_s: int) -> None:
    decision = decided(joins=(join(token_expires_at=LATER + timedelta(seconds=expires_in_s)),))
    assert isinstance(decision, KeepToken)


def test_a_valid_token_is_kept_without_facts_that_only_a_new_one_needs() -> None:
    assert isinstance(
        decided(joins=(join(),), version=UNKNOWN, image_tags=UNKNOWN, signing=("zzzzzz",)),
        KeepToken,
    )


ENDS: dict[str, tuple[dict[str, Any], str]] = {
    "registered": ({"node": node(ONE)}, "its Node has registered"),
    "deadline": ({"at": PAST_DEADLINE}, "its time to join ended at 12:08:00 UTC"),
    "denied": (
        {"approvals": (denied(),)},
        ("the function approve has proof against it: it asked for the name of another machine"),
    ),
    "shutting down": (
        {"instance": launched(state=InstanceState.SHUTTING_DOWN)},
        "EC2: shutting-down",
    ),
    "stopping": ({"instance": launched(state=InstanceState.STOPPING)}, "EC2: stopping"),
    "stopped": ({"instance": launched(state=InstanceState.STOPPED)}, "EC2: stopped"),
    "terminated": ({"instance": launched(state=InstanceState.TERMINATED)}, "EC2: terminated"),
    "launched again": (
        {"instance": launched(launched_at=LATER - timedelta(seconds=30))},
        "it has been launched again, at 2026-11-21 12:01:30 UTC",
    ),
    "detached": (
        {"instance": launched(tags={CLUSTER_TAG: CLUSTER}), "groups": NO_GROUP},
        f"no group of the cluster lists it any more; it was in {WORKERS}",
    ),
    "in a group that is not ours": (
        {"instance": launched(tags={GROUP_TAG: "theirs"}), "groups": NO_GROUP},
        f"no group of the cluster lists it any more; it was in {WORKERS}",
    ),
    "an earlier launch that has ended": (
        {
            "instance": launched(launched_at=EARLIER, state=InstanceState.TERMINATED),
            "groups": NO_GROUP,
        },
        f"no group of the cluster lists it any more; it was in {WORKERS}",
    ),
    "unknown to EC2 and in no group": (
        {"instance": Absent(), "groups": NO_GROUP},
        f"no group of the cluster lists it any more; it was in {WORKERS}",
    ),
    "in another group": (
        {"groups": (group(member(ONE), name="other"),)},
        f"it is now in other, not in {WORKERS}",
    ),
    "terminating": ({"groups": listed_as("Terminating:Wait")}, "Auto Scaling: Terminating:Wait"),
    "standby": ({"groups": listed_as("Standby")}, "Auto Scaling: Standby"),
    "detaching": ({"groups": listed_as("Detaching")}, "Auto Scaling: Detaching"),
    "to a warm pool": (
        {"groups": listed_as("Warmed:Pending:Wait")},
        "Auto Scaling: Warmed:Pending:Wait",
    ),
}


@pytest.mark.parametrize("state", [JoinState.MINTING, JoinState.ISSUED])
@pytest.mark.parametrize("end", ENDS)
def test_every_end_of_a_launch_revokes_its_token(end: str, state: JoinState) -> None:
    changes, reason = ENDS[end]
    decision = decided(joins=(join(state),), **changes)
    assert isinstance(decision, RevokeToken), decision
    assert (decision.record, decision.reason) == (join(state), reason)


LISTINGS_WITHOUT_IT: dict[str, tuple[dict[str, Any], str]] = {
    "EC2 says that it runs": (
        {"groups": NO_GROUP},
        f"no group of the cluster lists it now, but its tag names {WORKERS}",
    ),
    "EC2 says that it is about to": (
        {"instance": launched(state=InstanceState.PENDING), "groups": NO_GROUP},
        f"no group of the cluster lists it now, but its tag names {WORKERS}",
    ),
    "its group is not listed either": (
        {"groups": ()},
        f"no group of the cluster lists it now, but its tag names {WORKERS}",
    ),
    "by its tag it is of another group of ours": (
        {
            "instance": launched(tags={GROUP_TAG: "other"}),
            "groups": (group(member(TWO)), group(name="other")),
        },
        "no group of the cluster lists it now, but its tag names other",
    ),
    "EC2 says nothing": (
        {"instance": UNKNOWN, "groups": NO_GROUP},
        "unknown: the service did not answer",
    ),
}


@pytest.mark.parametrize("state", [JoinState.MINTING, JoinState.ISSUED])
@pytest.mark.parametrize("case", LISTINGS_WITHOUT_IT)
def test_a_machine_that_is_only_missing_in_the_listing_keeps_its_token(
    case: str, state: JoinState
) -> None:
    """The machine may reappear in the next listing.

    An ended join record is final, so the machine could then never join.
    """
    changes, reason = LISTINGS_WITHOUT_IT[case]
    assert decided(joins=(join(state),), **changes) == RetryLater(reason)


@pytest.mark.parametrize("end", ENDS)
def test_a_token_that_another_call_may_still_create_is_not_revoked(end: str) -> None:
    changes, _ = ENDS[end]
    at = changes.get("at", LATER)
    busy = join(JoinState.MINTING, busy_until=at + timedelta(seconds=1))
    assert isinstance(decided(joins=(busy,), **changes), RetryLater)


@pytest.mark.parametrize("end", sorted(ENDS.keys() - {"registered"}))
def test_every_end_of_a_launch_except_joining_is_decided_without_the_cluster(end: str) -> None:
    changes, reason = ENDS[end]
    at = changes.get("at", LATER)
    facts = launch(
        joins=(join(),), **{name: fact for name, fact in changes.items() if name != "at"}
    )
    first = decide_without_cluster(facts, at, POLICY)
    assert isinstance(first, RevokeToken)
    assert first.reason == reason


@pytest.mark.parametrize("end", ["deadline", "terminated", "launched again"])
def test_one_proof_of_the_end_is_enough_even_if_all_else_is_unknown(end: str) -> None:
    changes, reason = ENDS[end]
    unknown: dict[str, Any] = dict.fromkeys(("instance", "groups", "approvals", "node"), UNKNOWN)
    decision = decided(joins=(join(),), **(unknown | changes))
    assert isinstance(decision, RevokeToken)
    assert decision.reason == reason


@pytest.mark.parametrize(
    ("changes", "gone"),
    [
        ({"instance": launched(state=InstanceState.TERMINATED)}, True),
        ({"instance": launched(state=InstanceState.STOPPED)}, False),
        ({"instance": Absent(), "groups": NO_GROUP}, True),
        ({"instance": Absent(), "at": PAST_DEADLINE}, False),
        ({"instance": Absent(), "groups": UNKNOWN, "at": PAST_DEADLINE}, False),
        ({"instance": launched(tags={}), "groups": NO_GROUP}, False),
        ({"node": node(ONE)}, False),
    ],
)
def test_a_record_may_be_deleted_only_if_its_machine_can_never_return(
    changes: dict[str, Any], gone: bool
) -> None:
    decision = decided(joins=(join(),), **changes)
    assert isinstance(decision, RevokeToken)
    assert decision.gone is gone


def test_ended_records_of_a_terminated_machine_may_be_deleted() -> None:
    ended = (join(JoinState.ENDED, launched_at=EARLIER), join(JoinState.ENDED))
    decision = decided(instance=launched(state=InstanceState.TERMINATED), joins=ended)
    assert decision == NoAction("EC2: terminated", forget=ended)


@pytest.mark.parametrize("name", ["instance", "groups", "joins", "approvals"])
@pytest.mark.parametrize("joins", [(), (join(),), (join(JoinState.MINTING),)])
def test_the_decision_waits_for_unknown_facts_of_aws_and_the_table(name: str, joins: Any) -> None:
    assert decided(**({"joins": joins} | {name: UNKNOWN})) == RetryLater(
        "unknown: the service did not answer"
    )


@pytest.mark.parametrize(
    "name", ["node", "version", "signing", "approved_unseen", "api_server", "image_tags"]
)
def test_the_decision_waits_for_unknown_facts_of_the_cluster(name: str) -> None:
    unknown: dict[str, Any] = {name: UNKNOWN}
    assert decided(**unknown) == RetryLater("unknown: the service did not answer")


def test_no_token_is_created_without_facts_of_the_cluster() -> None:
    assert isinstance(decided(cluster_facts=None), RetryLater)


def test_the_decision_waits_while_it_is_unknown_whether_the_machine_has_joined() -> None:
    assert isinstance(decided(joins=(join(),), node=UNKNOWN), RetryLater)


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"instance": Absent()}, "Auto Scaling lists it, but EC2 does not know it"),
        (
            {"groups": NO_GROUP},
            f"its tag says that {WORKERS} has launched it, but {WORKERS} does not list it yet",
        ),
        (
            {"instance": launched(tags={CLUSTER_TAG: CLUSTER})},
            "Auto Scaling has not tagged it with its group's name yet",
        ),
        (
            {"joins": (join(launched_at=NOW + timedelta(seconds=9)),)},
            "EC2 shows an earlier launch than the one on record",
        ),
        (
            {
                "joins": (
                    join(
                        JoinState.ENDED,
                        launched_at=EARLIER,
                        busy_until=LATER + timedelta(seconds=1),
                    ),
                )
            },
            ("the bundle of its earlier launch was just deleted, so the new one must wait"),
        ),
        ({"version": "next"}, "unknown: the API server says 'next' for its version"),
    ],
)
def test_the_decision_waits_for_conditions_that_can_still_come_true(
    changes: dict[str, Any], reason: str
) -> None:
    assert decided(**changes) == RetryLater(reason)


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"instance": Absent(), "groups": NO_GROUP}, "EC2 does not know it"),
        ({"instance": launched(state=InstanceState.STOPPED)}, "EC2: stopped"),
        (
            {"instance": instance(ONE, tags={}), "groups": NO_GROUP},
            "no group of the cluster lists it",
        ),
        ({"groups": NO_GROUP, "at": PAST_DEADLINE}, "no group of the cluster lists it"),
        ({"groups": listed_as("Terminating:Wait")}, "Auto Scaling: Terminating:Wait"),
        ({"groups": listed_as("Warmed:Pending:Wait")}, "Auto Scaling: Warmed:Pending:Wait"),
        ({"at": PAST_DEADLINE}, "its time to join ended at 12:08:00 UTC"),
        ({"node": node(ONE)}, "it has its Node"),
        (
            {"joins": (join(JoinState.ENDED),)},
            "this launch already had a token, which has ended: it has joined",
        ),
    ],
)
def test_a_machine_without_a_reason_to_join_gets_no_token(
    changes: dict[str, Any], reason: str
) -> None:
    assert decided(**changes) == NoAction(reason)


MEND_METADATA = (
    "set MetadataOptions in the group's launch template, and for this machine: aws ec2 "
    f"modify-instance-metadata-options --instance-id {ONE} --http-tokens required "
    "--http-put-response-hop-limit 1"
)
REFUSALS: dict[str, tuple[dict[str, Any], str]] = {
    "another machine's Node": (
        {"node": node(ONE, provider_id=f"aws:///us-east-1a/{TWO}")},
        f"there is already a Node {ONE} that says it is aws:///us-east-1a/{TWO}; find "
        f"out what it is, then run: kubectl delete node {ONE}",
    ),
    "a Node that says nothing": (
        {"node": node(ONE, provider_id="")},
        f"there is already a Node {ONE} that has no providerID; find out what it "
        f"is, then run: kubectl delete node {ONE}",
    ),
    "a group without a role": (
        {"groups": (group(member(ONE), role=None),)},
        f"its group {WORKERS} has no valid regrow:role; Regrow lets in only machines of "
        "a group with regrow:role=worker or regrow:role=control-plane",
    ),
    "a worker's token in a group of control planes": (
        {"groups": MASTERS, "joins": (join(),)},
        f"its token is a worker's, and its group {WORKERS} is tagged regrow:role=control-plane by "
        "now; tag the group as it was, or terminate the machine",
    ),
    "a control plane's token in a group of workers": (
        {"joins": (join(role=Role.CONTROL_PLANE),)},
        f"its token is a control-plane's, and its group {WORKERS} is tagged regrow:role=worker by "
        "now; tag the group as it was, or terminate the machine",
    ),
    "another group's": (
        {"instance": launched(tags={GROUP_TAG: "other"})},
        (f"its tag says that other has launched it, but {WORKERS} lists it; detach it from there"),
    ),
    "denied before": (
        {"approvals": (denied(),)},
        ("the function approve has proof against it: it asked for the name of another machine"),
    ),
    "an image without a version": (
        {"image_tags": {"Name": "worker"}},
        f"its image {IMAGE} is not tagged {VERSION_TAG}; say which kubelet it has: aws ec2 "
        f"create-tags --resources {IMAGE} --tags Key={VERSION_TAG},Value=vX.Y.Z",
    ),
    "an image that is gone": (
        {"image_tags": Absent()},
        f"EC2 no longer has its image {IMAGE}, so what it runs cannot be known; renew the launch "
        "template",
    ),
    "an older image": (
        {"image_tags": {VERSION_TAG: "v1.35.9"}},
        f"its image {IMAGE} has Kubernetes v1.35.9, the API server v1.36.3; the group needs an "
        "image of v1.36",
    ),
    "a newer image": (
        {"image_tags": {VERSION_TAG: "v1.37.0"}},
        f"its image {IMAGE} has Kubernetes v1.37.0, the API server v1.36.3; the group needs an "
        "image of v1.36",
    ),
    "approval of anything": (
        {"approved_unseen": ("system:bootstrappers:regrow:worker",)},
        "the cluster approves the requests of system:bootstrappers:regrow:worker without a "
        "check, under any name; delete every ClusterRoleBinding of theirs to "
        "system:certificates.k8s.io:certificatesigningrequests:nodeclient; kubeadm's own: kubectl "
        "delete clusterrolebinding kubeadm:node-autoapprove-bootstrap",
    ),
    "j03 credentials for whoever asks": (
        {"instance": launched(metadata_tokens="optional")},
        "its metadata service answers without a session token (HttpTokens is optional); "
        f"{MEND_METADATA}",
    ),
    "j03 credentials for pods": (
        {"instance": launched(metadata_hops=2)},
        f"its metadata service answers over 2 hops, which reaches pods; {MEND_METADATA}",
    ),
    "j03 both": (
        {"instance": launched(metadata_tokens="optional", metadata_hops=64)},
        "its metadata service answers without a session token (HttpTokens is optional) and "
        f"answers over 64 hops, which reaches pods; {MEND_METADATA}",
    ),
    "tokens in public": (
        {"signing": ("abcdef", "fedcba")},
        "tokens sign kube-public/cluster-info, where anybody can attack them: abcdef, fedcba; "
        "to delete them, run: kubeadm token delete abcdef fedcba",
    ),
}


@pytest.mark.parametrize("case", REFUSALS)
def test_a_problem_that_the_operator_must_solve_is_refused_with_instructions(case: str) -> None:
    changes, reason = REFUSALS[case]
    assert decided(**changes) == RefuseToken(reason)


OLD_WAY: dict[str, Any] = {"approved_unseen": (KUBEADM_GROUP,), "signing": ("abcdef",)}
BY_ITSELF = group(name="others", tags={JOINS_TAG: "by-itself"})
ARRIVING = group(member(ONE, "Pending:Wait"), member(TWO))


@pytest.mark.parametrize(
    "groups", [(ARRIVING, BY_ITSELF), (replace(ARRIVING, tags={JOINS_TAG: "by-regrow"}),)]
)
def test_workers_get_tokens_beside_kubeadms_until_the_last_step_of_a_migration(groups):
    assert isinstance(decided(groups=groups, **OLD_WAY), IssueToken)
    assert isinstance(decided(**OLD_WAY), RefuseToken)


def test_the_cluster_may_never_approve_regrows_own_tokens_automatically():
    groups = (ARRIVING, BY_ITSELF)
    unseen = (KUBEADM_GROUP, "system:bootstrappers:regrow:worker")
    refused = decided(groups=groups, approved_unseen=unseen)
    assert isinstance(refused, RefuseToken)
    assert "requests of system:bootstrappers:regrow:worker without a check" in refused.reason


@pytest.mark.parametrize(
    "tag",
    ["1.36.3", "v1.36", "v1.36.3 ", " v1.36.3", "v1.36.3\n", "v1.36.x", "latest", "v1.36.3-rc.1"],
)
def test_an_invalid_version_tag_is_quoted_in_the_refusal(tag: str) -> None:
    decision = decided(image_tags={VERSION_TAG: tag})
    assert isinstance(decision, RefuseToken)
    assert f"is tagged {VERSION_TAG}={tag!r}, which is not a version" in decision.reason
    assert f"aws ec2 create-tags --resources {IMAGE}" in decision.reason


def test_all_problems_for_the_operator_are_reported_at_once_and_before_unknown_facts() -> None:
    decision = decided(image_tags={}, signing=("abcdef",), approved_unseen=UNKNOWN, version=UNKNOWN)
    assert isinstance(decision, RefuseToken)
    assert "create-tags" in decision.reason
    assert "kubeadm token delete abcdef" in decision.reason


def test_the_cluster_is_asked_only_about_a_launch_that_aws_and_the_table_confirm() -> None:
    first = decide_without_cluster(launch(cluster_facts=None), LATER, POLICY)
    assert isinstance(first, JoiningInstance)
    assert (first.instance, first.group, first.record) == (launched(), WORKERS, None)


# --- Control planes: like workers, they must be listed by their group. They join one at a time,
# after the remediator has admitted them.

OTHERS: dict[str, tuple[Any, str | None]] = {
    "no other machine": ((), None),
    "another control plane": (
        (join(instance=TWO, role=Role.CONTROL_PLANE),),
        f"{TWO} is joining as a control plane",
    ),
    "another one whose token is being made": (
        (join(JoinState.MINTING, instance=TWO, role=Role.CONTROL_PLANE),),
        f"{TWO} is joining as a control plane",
    ),
    "one that has ended": ((join(JoinState.ENDED, instance=TWO, role=Role.CONTROL_PLANE),), None),
    "a worker": ((join(instance=TWO),), None),
    "the machine itself": ((join(role=Role.CONTROL_PLANE, token_expires_at=NOW),), None),
    "unknown": (UNKNOWN, "unknown: the service did not answer"),
    "not asked": (None, "unknown: the table was not asked whose turn it is"),
}
ADMISSIONS: dict[str, tuple[Any, str | None]] = {
    "its own": (admission(), None),
    "its own, for just long enough": (admission(deadline=LATER + timedelta(seconds=25)), None),
    "its own, written in the moment of its launch": (admission(updated_at=NOW), None),
    "none": (Absent(), "no control plane is admitted"),
    "another's": (
        admission(instance=TWO),
        f"{TWO} is admitted as a control plane, not this machine",
    ),
    "over": (admission(deadline=LATER), "its admission ends too soon, at 12:02:00 UTC"),
    "almost over": (
        admission(deadline=LATER + timedelta(seconds=24)),
        "its admission ends too soon, at 12:02:24 UTC",
    ),
    "over since yesterday": (
        admission(deadline=EARLIER),
        "its admission ends too soon, at 12:00:00 UTC",
    ),
    "for an earlier launch": (
        admission(updated_at=NOW - timedelta(seconds=1)),
        "its admission is for an earlier launch",
    ),
    "unknown": (UNKNOWN, "unknown: the service did not answer"),
    "not asked": (None, "unknown: the table was not asked whose turn it is"),
}


@pytest.mark.parametrize("others", OTHERS)
@pytest.mark.parametrize("admitted", ADMISSIONS)
@pytest.mark.parametrize(
    "own", [(), (join(role=Role.CONTROL_PLANE, token_expires_at=NOW),)], ids=["new", "again"]
)
def test_a_control_plane_gets_a_token_only_if_it_is_admitted_and_no_other_is_joining(
    own: Any, admitted: str, others: str
) -> None:
    (admission_, not_admitted), (all_joins, somebody) = ADMISSIONS[admitted], OTHERS[others]
    decision = decided(groups=MASTERS, joins=own, admission=admission_, all_joins=all_joins)
    if not_admitted or somebody:
        assert isinstance(decision, RetryLater), decision
        assert decision.reason in (not_admitted, somebody)
    else:
        assert isinstance(decision, IssueToken), decision
        assert decision.arriving.role is Role.CONTROL_PLANE
        assert decision.arriving.record == (own[0] if own else None)


@pytest.mark.parametrize(
    ("kubeadm", "older"),
    [("v1.34.8", True), ("v1.35.0", True), ("v1.35.99", True), ("v1.36.0", False)],
)
def test_a_control_plane_with_a_kubeadm_older_than_the_api_server_is_refused(
    kubeadm: str, older: bool
) -> None:
    """Its kubeadm would write the static pods of an older release beside newer ones."""
    image = {VERSION_TAG: kubeadm}
    decision = decided(
        groups=MASTERS, admission=admission(), all_joins=(), image_tags=image, version="v1.36.3"
    )
    if older:
        reason = (
            f"its image {IMAGE} has Kubernetes {kubeadm}, the API server v1.36.3; the group "
            "needs an image of v1.36"
        )
        assert decision == RefuseToken(reason)
    else:
        assert isinstance(decision, IssueToken)


@pytest.mark.parametrize("others", OTHERS)
@pytest.mark.parametrize("admitted", ADMISSIONS)
@pytest.mark.parametrize("tag", ["worker", "control-plane", "neither"])
def test_e10_neither_an_admission_nor_a_tag_makes_a_worker_a_control_plane(
    tag: str, admitted: str, others: str
) -> None:
    machine = launched(tags={GROUP_TAG: WORKERS, ROLE_TAG: tag})
    decision = decided(
        instance=machine, admission=ADMISSIONS[admitted][0], all_joins=OTHERS[others][0]
    )
    assert isinstance(decision, IssueToken)
    assert decision.arriving.role is Role.WORKER


@pytest.mark.parametrize("tag", ["worker", "control-plane", "neither"])
def test_e10_the_role_of_a_control_planes_group_counts_and_not_the_tag_of_the_machine(
    tag: str,
) -> None:
    machine = launched(tags={GROUP_TAG: WORKERS, ROLE_TAG: tag})
    facts: dict[str, Any] = {"instance": machine, "groups": MASTERS, "all_joins": ()}
    assert isinstance(decided(**facts, admission=Absent()), RetryLater)
    decision = decided(**facts, admission=admission())
    assert isinstance(decision, IssueToken)
    assert decision.arriving.role is Role.CONTROL_PLANE


@pytest.mark.parametrize("admitted", ADMISSIONS)
def test_a_control_planes_token_is_not_revoked_during_its_join(admitted: str) -> None:
    """The machine may already be an etcd voter. Without its certificate, it would have no Node."""
    own = (join(role=Role.CONTROL_PLANE),)
    assert isinstance(
        decided(groups=MASTERS, joins=own, admission=ADMISSIONS[admitted][0], all_joins=own),
        KeepToken,
    )


@pytest.mark.parametrize("end", sorted(ENDS.keys() - {"in another group"}))
def test_every_end_of_a_launch_revokes_a_control_planes_token(end: str) -> None:
    changes, reason = ENDS[end]
    groups = changes.get("groups", (group(member(ONE, "Pending:Wait")),))
    masters = tuple(replace(one, role=Role.CONTROL_PLANE) for one in groups)
    own = join(role=Role.CONTROL_PLANE)
    decision = decided(**(changes | {"groups": masters, "joins": (own,)}))
    assert isinstance(decision, RevokeToken), decision
    assert (decision.record, decision.reason) == (own, reason)


@pytest.mark.parametrize(
    "case",
    [case for case, (changes, _) in REFUSALS.items() if not {"groups", "joins"} & changes.keys()],
)
def test_a_problem_that_the_operator_must_solve_is_refused_for_a_control_plane_too(
    case: str,
) -> None:
    changes, reason = REFUSALS[case]
    assert decided(**changes, groups=MASTERS, admission=admission(), all_joins=()) == RefuseToken(
        reason
    )


def test_a_worker_may_join_until_the_deadline_at_which_passes_give_it_up() -> None:
    """The machine was admitted an hour after its launch, and no pass could work on it since.

    See `Admission` for how the deadline is extended.
    """
    admitted_at = NOW + timedelta(hours=1)
    admitted = admission(deadline=admitted_at + DEADLINE, updated_at=admitted_at)
    later = admitted_at + timedelta(hours=1)
    issued = join(issued_at=later, token_expires_at=later + DEADLINE)
    assert isinstance(decide(replace(launch(), admission=admitted), later, POLICY), IssueToken)
    assert isinstance(
        decide(replace(launch(joins=(issued,)), admission=admitted), later, POLICY), KeepToken
    )
    over = replace(admitted, deadline=admitted_at + timedelta(seconds=30))
    assert isinstance(decide(replace(launch(), admission=over), later, POLICY), NoAction)
    assert isinstance(
        decide(replace(launch(joins=(issued,)), admission=over), later, POLICY), RevokeToken
    )
    assert isinstance(
        decide(replace(launch(), admission=Unknown("no answer")), later, POLICY), RetryLater
    )
    of_before = replace(admitted, updated_at=NOW - timedelta(seconds=1))
    assert isinstance(decide(replace(launch(), admission=of_before), later, POLICY), NoAction)
