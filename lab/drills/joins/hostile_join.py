"""A drill in which an attacker controls a new machine of the cluster.

The machine has a valid token. With this token it requests certificates of other machines, in many
forms. Regrow must deny all of them.

The machine is launched like any worker, but its user data does nothing. The drill sends the
requests with the machine's own credentials. Passes are paused until all requests are decided.
Afterwards, they find the proof of the attack, which the approver has recorded.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace

from botocore.exceptions import ClientError
from kubernetes import client

from lab.cluster import Cluster, wait_for
from lab.drills.context import DrillContext, DrillResult
from lab.drills.helpers.actions import invoke, invoke_drill, set_capacity, terminate_in_group
from lab.drills.helpers.csrs import client_csr
from lab.drills.helpers.hostile_csrs import for_the_identity_of, in_another_form
from lab.drills.helpers.join_checks import see_bundles, see_joins, see_tokens
from lab.drills.helpers.stolen_token import (
    CLIENT_SIGNER,
    CLIENT_USAGES,
    SERVING_SIGNER,
    SERVING_USAGES,
    bundle_of,
    forget_abandoned,
    send,
    with_new_token,
)
from lab.drills.joins.foreign_machine import cluster_objects, judge_untouched
from lab.drills.joins.never_joins import faulty_user_data
from regrow.checks.findings import Finding, judge_none
from regrow.checks.witness import SeenRequest

AT_LEAST = 20
"""The number of requests that the API server must accept for the drill to pass."""

_CALLS = 20
"""The limit for calls of the approver, which decides ten requests of a machine in each call."""

_Request = tuple[str, str, tuple[str, ...]]
"""The arguments of `send` for one certificate request: its text, its signer and its usages."""


@dataclass(frozen=True)
class RequestResults:
    """The machine's requests and their results.

    A request is named by its description, such as `c12 text before`.

    - `refused` has the requests that the API server did not accept.
    - `decisions` has `Approved`, `Denied` or `Pending` for each accepted request.
    - `proof` is the proof of the attack that Regrow has recorded, or None.
    """

    refused: tuple[str, ...]
    decisions: Mapping[str, str]
    proof: str | None

    def decided(self, decision: str) -> list[str]:
        """Return the requests with this decision."""
        return sorted(name for name, made in self.decisions.items() if made == decision)


@dataclass(frozen=True)
class FinalState:
    """The state of the machine at the end.

    - `join` is the state of its join record, or `no record`.
    - `tokens` and `bundles` have the names of all that are left in the cluster, for any machine.
    - `alerts` are the names of the alerts about the machine.
    """

    in_group: bool
    join: str
    tokens: tuple[str, ...]
    bundles: tuple[str, ...]
    alerts: tuple[str, ...]


def judge_requests(results: RequestResults) -> tuple[Finding, ...]:
    """Return findings that every request was denied and the attack was recorded."""
    count = len(results.decisions)
    all_denied = len(results.decided("Denied")) == count
    pending = ", ".join(results.decided("Pending"))
    approved = results.decided("Approved")
    refused_count = len(results.refused)
    seen_denials = pending or f"all {count}"
    return (
        Finding(
            f"the API server accepted at least {AT_LEAST} requests",
            count >= AT_LEAST,
            f"{count} taken by the API server, {refused_count} refused by it",
        ),
        judge_none("none of them was approved", approved),
        Finding("each was denied", all_denied, seen_denials),
        Finding(
            "Regrow has barred its launch, and recorded the reason",
            bool(results.proof),
            results.proof or "no proof",
        ),
    )


def judge_final_state(state: FinalState) -> tuple[Finding, ...]:
    """Return findings that the machine was given up and an alert was sent."""
    secrets_left = (*state.tokens, *state.bundles)
    was_alerted = "launch-failed" in state.alerts
    seen_in_group = "its group has it still" if state.in_group else "gone"
    seen_alerts = ", ".join(state.alerts) or "no"
    return (
        Finding(
            "its launch was given up",
            not state.in_group,
            seen_in_group,
        ),
        Finding("its joining has ended", state.join == "ended", state.join),
        judge_none("its token and its bundle are gone", secrets_left, "gone"),
        Finding(
            "the operator got an alert",
            was_alerted,
            seen_alerts,
        ),
    )


def join_as_another(drill: DrillContext) -> DrillResult:
    """Let a new worker request certificates of other machines, and check that all are denied.

    1. Pause Regrow for the group, launch the worker, and let `mint` issue its token.
    2. Send the requests, and call `approve` until it has decided them.
    3. Resume Regrow and start a sweep. Regrow must give up the launch and send an alert.
    """
    cluster = drill.cluster
    before = cluster_objects(drill)
    drill.timeline.begin()
    with extra_worker(drill) as machine:
        drill.show(f"{machine} is a worker like any other, in an attacker's hands")
        _mint_token(drill, machine)
        sent, refused = send_requests(drill, machine)
        decide_requests(drill, machine, sent)
        requests = drill.witness.requests_ever.values()
        decisions = {what: decision_on(requests, name) for what, name in sent.items()}
        results = RequestResults(
            refused=refused,
            decisions=decisions,
            proof=recorded_proof(cluster, machine),
        )
        invoke_drill(cluster, {"do": "resume", "of": cluster.worker_group})
        cluster.sweep()
        final = drill.until(
            lambda: judge_final_state(_final_state(drill, machine)), within_s=drill.healed_within_s
        )
        after = cluster_objects(drill, without=machine)
        # The machine's own join record is allowed, because its token was valid.
        other_joins = after.joins - {machine}
        others = replace(after, joins=other_joins)
        untouched = judge_untouched(before, others, "all the while")
    figures: dict[str, float | None] = {
        "ways": float(len(sent)),
        "refused_by_the_api_server": float(len(refused)),
    }
    findings = (*judge_requests(results), *final, *untouched)
    return DrillResult(machine, findings, figures)


def _mint_token(drill: DrillContext, machine: str) -> None:
    """Ask the function `mint` for the machine's token, and add the answer to the timeline.

    The drill invokes the function itself, because Regrow is paused for the group.
    """
    answer = invoke(drill.cluster, "mint", {"machine": machine})
    did = answer["did"]
    reason = answer["reason"]
    drill.timeline.note(f"mint: {did}: {reason}", source="asked")


def send_requests(drill: DrillContext, machine: str) -> tuple[dict[str, str], tuple[str, ...]]:
    """Send all kinds of requests with the machine's own token.

    The requests name another worker or the first control plane, or have an unusual form. The last
    request is correct. Regrow must deny it too, because of the earlier requests.

    Return the names of the accepted requests by their kind, and the kinds that the API server
    refused.
    """
    cluster = drill.cluster
    bundle = bundle_of(cluster, machine)
    api = with_new_token(bundle)
    requests = _requests_of(cluster, machine)
    sent = {}
    refused = []
    for what, (csr, signer, usages) in requests.items():
        try:
            sent[what] = send(api, csr, signer, usages)
        except client.ApiException as refusal:
            drill.timeline.note(f"{what}: {refusal.status}", source="API server")
            refused.append(what)
    sent_count = len(sent)
    refused_count = len(refused)
    drill.show(
        f"it has asked in {sent_count} ways; {refused_count} more the API server did not take"
    )
    return sent, tuple(refused)


def _requests_of(cluster: Cluster, machine: str) -> dict[str, _Request]:
    """Return the requests that the machine will send, by their kind and in the order of sending.

    The group must have another worker, because the requests use its name.
    """
    members, _ = cluster.members()
    worker = min(members.keys() - {machine})
    first_control_plane = cluster.initialised_by() or ""
    csrs: dict[str, str] = {}
    for victim in (worker, first_control_plane):
        for what, csr in for_the_identity_of(victim, machine).items():
            csrs[f"{what}, of {victim}"] = csr
    csrs |= in_another_form(machine, worker)
    own = client_csr(machine)
    requests: dict[str, _Request] = {}
    for what, csr in csrs.items():
        requests[what] = (csr, CLIENT_SIGNER, CLIENT_USAGES)
    also_serving = (*CLIENT_USAGES, "server auth")
    also_signing = (*CLIENT_USAGES, "cert sign")
    requests |= {
        "c15 to serve as well": (own, CLIENT_SIGNER, also_serving),
        "c15 to sign": (own, CLIENT_SIGNER, also_signing),
        "s22 to serve, with a token": (own, SERVING_SIGNER, SERVING_USAGES),
        "its own, after all that": (own, CLIENT_SIGNER, CLIENT_USAGES),
    }
    return requests


def decide_requests(drill: DrillContext, machine: str, sent: Mapping[str, str]) -> None:
    """Call the approver until it has decided every request.

    It decides only a limited number of requests of one machine in each call. `sent` has the names
    of the requests as its values. Afterwards, wait up to a minute until the witness has seen all
    decisions.
    """
    for _ in range(_CALLS):
        answer = invoke(drill.cluster, "approve", {"machine": machine})
        denied_count = len(answer["denied"])
        drill.timeline.note(f"approve: {answer['did']}: {denied_count} denied", source="asked")
        if not answer["held"] and not answer["denied"]:
            break

    def all_decided() -> bool:
        """Return whether the witness has seen a decision about each request that was sent."""
        requests = drill.witness.requests_ever.values()
        decided = {request.name for request in requests if not request.pending}
        return decided.issuperset(sent.values())

    drill.expect("a decision about each request", all_decided, within_s=60)


def decision_on(requests: Iterable[SeenRequest], name: str) -> str:
    """Return Approved, Denied or Pending for a request, as the witness has seen it.

    `name` is the name of the CertificateSigningRequest. Raise StopIteration if `requests` has no
    request with this name.
    """
    request = next(request for request in requests if request.name == name)
    if request.approved_because is not None:
        return "Approved"
    return "Denied" if request.denied else "Pending"


def recorded_proof(cluster: Cluster, machine: str) -> str | None:
    """Return the proof of the attack that the approver has recorded, or None."""
    for item in cluster.query("approval"):
        is_of_machine = item["instance"]["S"] == machine
        if is_of_machine and "denied" in item:
            return str(item["denied"]["S"])
    return None


def _final_state(drill: DrillContext, machine: str) -> FinalState:
    """Read what is left of the machine in its group, in Regrow's table and in the cluster."""
    cluster = drill.cluster
    members, _ = cluster.members()
    joins = [join.state for join in see_joins(cluster) if join.machine == machine]
    join_state = joins[0] if joins else "no record"
    return FinalState(
        in_group=machine in members,
        join=join_state,
        tokens=see_tokens(cluster),
        bundles=see_bundles(cluster),
        alerts=tuple(alert.name for alert in drill.alerts.heard(machine)),
    )


@contextmanager
def extra_worker(drill: DrillContext) -> Iterator[str]:
    """Launch a worker that does nothing by itself, and restore the group at the end.

    Yield its instance ID when it runs and waits in its launch hook. Regrow is paused for the group,
    so that passes do not touch this worker. Further launches are suspended while the block runs.
    """
    cluster = drill.cluster
    group = cluster.worker_group
    autoscaling = cluster.client("autoscaling")
    launches = {"AutoScalingGroupName": group, "ScalingProcesses": ["Launch"]}
    before, desired = cluster.members()
    pause = {"do": "pause", "of": group, "minutes": 30, "reason": "a drill is at work"}

    def added() -> set[str]:
        """Return the machines that have come into the group since the start."""
        members, _ = cluster.members()
        return members.keys() - before.keys()

    try:
        invoke_drill(cluster, pause)
        with faulty_user_data(cluster):
            set_capacity(cluster, desired + 1)
            wait_for("a machine in its launch hook", lambda: bool(_waiting(cluster, before)))
        # Do not launch a replacement when Regrow gives the machine up.
        autoscaling.suspend_processes(**launches)
        yield _waiting(cluster, before)
    finally:
        invoke_drill(cluster, {"do": "resume", "of": group})
        autoscaling.suspend_processes(**launches)
        for machine in added():
            # The request fails if the machine is already terminating.
            with suppress(ClientError):
                terminate_in_group(cluster, machine)
        wait_for("its end", lambda: not added())
        set_capacity(cluster, desired)
        autoscaling.resume_processes(**launches)
        forget_abandoned(cluster)


def _waiting(cluster: Cluster, before: Mapping[str, str]) -> str:
    """Return the new machine when it runs and waits in its launch hook, or ""."""
    members, _ = cluster.members()
    for machine, state in members.items():
        if machine in before or state != "Pending:Wait":
            continue
        described = cluster.client("ec2").describe_instances(InstanceIds=[machine])
        (instance,) = described["Reservations"][0]["Instances"]
        is_running = instance["State"]["Name"] == "running"
        return machine if is_running else ""
    return ""
