"""Check the joins of machines after every drill.

No token or other secret for a join may be left, and only expected machines may have joined.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from lab.cluster import Cluster
from regrow.checks.findings import Finding, judge_none
from regrow.checks.witness import NODE_USER, SeenRequest, Witness

APPROVED_BY_REGROW = "RegrowInstanceVerified"
"""The reason in the approval of a certificate request, if Regrow has approved it."""

CLIENT_SIGNER = "kubernetes.io/kube-apiserver-client-kubelet"
BOOTSTRAP_USER = "system:bootstrap:"
"""The beginning of the name of a user who authenticates with a bootstrap token."""


@dataclass(frozen=True)
class SeenJoin:
    """A join record of Regrow's table. Its state is minting, issued or ended."""

    machine: str
    node_name: str
    state: str


@dataclass(frozen=True)
class JoiningState:
    """Everything that machines need to join, at one moment.

    - `tokens` and `bundles` have names, not secrets.
    - `pending` has the existing certificate requests without a decision.
    - `requests` has all certificate requests, even deleted ones.
    - `initialised_by` is the instance that ran `kubeadm init`, or None.
    """

    tokens: tuple[str, ...]
    bundles: tuple[str, ...]
    pending: tuple[SeenRequest, ...]
    requests: tuple[SeenRequest, ...]
    joins: tuple[SeenJoin, ...]
    initialised_by: str | None
    certificates: tuple[str, ...] = ()
    """The names of the encrypted control plane certificates, and of the keys to decrypt them."""
    initialised_earlier: tuple[str, ...] = ()
    """The instances that `initialised_by` named before a new machine restored a snapshot."""


def see_joins(cluster: Cluster) -> tuple[SeenJoin, ...]:
    """Return the join records in Regrow's table."""
    joins = []
    for item in cluster.query("join"):
        join = SeenJoin(
            machine=item["instance"]["S"],
            node_name=item["node_name"]["S"],
            state=item["state"]["S"],
        )
        joins.append(join)
    return tuple(joins)


def see_tokens(cluster: Cluster) -> tuple[str, ...]:
    """Return the names of the cluster's bootstrap tokens."""
    return _secrets(cluster, "type=bootstrap.kubernetes.io/token")


def see_certificates(cluster: Cluster) -> tuple[str, ...]:
    """Return the names of the secrets that give access to the control planes' certificates.

    These are the Secret with the encrypted certificates, which kubeadm uploads, and the keys for
    machines. The token that owns the Secret is a bootstrap token, so `see_tokens` returns it.
    """
    uploaded = _secrets(cluster, "metadata.name=kubeadm-certs")
    return (*uploaded, *_parameters(cluster, "certificate-key"))


def see_bundles(cluster: Cluster) -> tuple[str, ...]:
    """Return the names of the join bundles in the Parameter Store."""
    return _parameters(cluster, "join")


def _secrets(cluster: Cluster, selector: str) -> tuple[str, ...]:
    """Return the names of the Secrets in kube-system that match a field selector."""
    secrets = cluster.kubectl(
        "get",
        "secrets",
        "--namespace=kube-system",
        f"--field-selector={selector}",
        "--output=name",
    )
    return tuple(secrets.split())


def _parameters(cluster: Cluster, kind: str) -> tuple[str, ...]:
    """Return the names of the cluster's parameters of this kind.

    `kind` is the part of the path after the cluster's name: `join` or `certificate-key`.
    """
    path = f"/regrow/{cluster.name}/{kind}"
    below = {"Key": "Path", "Option": "Recursive", "Values": [path]}
    paginator = cluster.client("ssm").get_paginator("describe_parameters")
    pages = paginator.paginate(ParameterFilters=[below])
    names = []
    for page in pages:
        names += [parameter["Name"] for parameter in page["Parameters"]]
    return tuple(names)


def see_joining(cluster: Cluster, witness: Witness) -> JoiningState:
    """Read the current secrets, certificate requests and join records, for `judge_joining`."""
    return JoiningState(
        tokens=see_tokens(cluster),
        bundles=see_bundles(cluster),
        pending=tuple(request for request in witness.requests.values() if request.pending),
        requests=tuple(witness.requests_ever.values()),
        joins=see_joins(cluster),
        initialised_by=cluster.initialised_by(),
        certificates=see_certificates(cluster),
        initialised_earlier=_initialised_earlier(cluster),
    )


def _initialised_earlier(cluster: Cluster) -> tuple[str, ...]:
    name = f"/regrow/{cluster.name}/initialised-by"
    versions = cluster.client("ssm").get_parameter_history(Name=name)["Parameters"]
    return tuple(version["Value"] for version in versions[:-1])


def judge_joining(state: JoiningState) -> tuple[Finding, ...]:
    """Return findings that no secret is left and that all approvals were correct."""
    requests = state.requests
    by_regrow = [request for request in requests if request.approved_because == APPROVED_BY_REGROW]
    without_record = [request for request in by_regrow if not _belongs(request, state)]
    by_others = [request for request in requests if _approved_by_another(request)]
    open_joins = [join for join in state.joins if join.state != "ended"]
    described_joins = [f"{join.machine} ({join.state})" for join in open_joins]
    return (
        judge_none("no bootstrap token is left", state.tokens),
        judge_none("no bundle to join with is left", state.bundles),
        judge_none(
            "no control plane's certificates are left to fetch, nor a key to them",
            state.certificates,
        ),
        judge_none("no certificate request is pending", _describe(state.pending)),
        judge_none("no join is open", described_joins),
        judge_none(
            "every certificate that Regrow approved is of a machine with a join record",
            _describe(without_record),
            otherwise=f"all {len(by_regrow)}",
        ),
        judge_none("only Regrow approved a machine's first certificate", _describe(by_others)),
    )


def _belongs(request: SeenRequest, state: JoiningState) -> bool:
    """Return whether the approved request belongs to a machine with a join record.

    A request for a serving certificate must come from the Node itself. A request for a client
    certificate must come from a bootstrap user.

    The first control plane has no record. Its serving certificate is allowed because it initialised
    the cluster.
    """
    node = request.node
    recorded_nodes = {join.node_name for join in state.joins}
    has_record = node in recorded_nodes
    if request.serving:
        initialised = node is not None and node in (
            state.initialised_by,
            *state.initialised_earlier,
        )
        from_own_node = request.user == f"{NODE_USER}{node}"
        return (has_record or initialised) and from_own_node
    from_bootstrap_user = request.user.startswith(BOOTSTRAP_USER)
    return has_record and from_bootstrap_user and request.signer == CLIENT_SIGNER


def _approved_by_another(request: SeenRequest) -> bool:
    """Return whether a machine's first client certificate was approved, but not by Regrow.

    Renewals are not included, because Kubernetes approves them itself.
    """
    if request.signer != CLIENT_SIGNER:
        return False
    if request.approved_because in (None, APPROVED_BY_REGROW):
        return False
    is_renewal = request.user == f"{NODE_USER}{request.node}"
    return not is_renewal


def _describe(requests: Iterable[SeenRequest]) -> list[str]:
    """Return a text for each request, with its name, its sender and the Node in its subject."""
    texts = []
    for request in requests:
        node = request.node or "no Node"
        texts.append(f"{request.name} of {request.user} for {node}")
    return texts
