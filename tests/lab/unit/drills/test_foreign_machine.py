"""The drill with a foreign machine passes only if that machine and the cluster are unchanged."""

from __future__ import annotations

import base64
from dataclasses import replace

import pytest

from lab.drills.joins.foreign_machine import (
    BOOTSTRAP_USER,
    ClusterObjects,
    ForeignMachine,
    judge_foreign_machine,
    judge_untouched,
    request_for,
)
from regrow.checks.witness import SeenRequest, node_in_subject

PENDING = SeenRequest(
    "stranger-0",
    "uid",
    BOOTSTRAP_USER,
    "kubernetes.io/kube-apiserver-client-kubelet",
    "i-00000000f",
)
ALONE = ForeignMachine("Pending:Wait", "Pending:Wait", (PENDING,), ("refused",))
BEFORE = ClusterObjects(
    nodes={"i-1": ("uid-1", False, False, False)},
    pods=frozenset({"a", "b"}),
    tokens=frozenset(),
    bundles=frozenset(),
    joins=frozenset({"i-1"}),
)


@pytest.mark.parametrize(
    ("stranger", "broken"),
    [
        (ALONE, []),
        (replace(ALONE, answers=("nothing",)), []),
        (replace(ALONE, state="InService"), ["now: its hook was left alone"]),
        (replace(ALONE, state="gone"), ["now: its hook was left alone"]),
        (
            replace(
                ALONE,
                requests=(PENDING, replace(PENDING, approved_because="RegrowInstanceVerified")),
            ),
            ["now: its certificate requests were neither approved nor denied"],
        ),
        (
            replace(ALONE, requests=(replace(PENDING, denied=True),)),
            ["now: its certificate requests were neither approved nor denied"],
        ),
        (
            replace(ALONE, requests=()),
            ["now: its certificate requests were neither approved nor denied"],
        ),
        (replace(ALONE, answers=("minted",)), ["now: mint, asked by name, refused"]),
        (replace(ALONE, answers=("error",)), ["now: mint, asked by name, refused"]),
        (replace(ALONE, answers=()), ["now: mint, asked by name, refused"]),
    ],
)
def test_any_change_to_a_machine_outside_the_cluster_breaks_its_promise(
    stranger: ForeignMachine, broken: list[str]
) -> None:
    assert [
        finding.promise for finding in judge_foreign_machine(stranger, "now") if not finding.kept
    ] == broken


@pytest.mark.parametrize(
    ("after", "broken"),
    [
        (BEFORE, []),
        (replace(BEFORE, pods=BEFORE.pods | {"c"}), []),
        (replace(BEFORE, nodes={}), ["now: no Node was cordoned, tainted or deleted"]),
        (
            replace(BEFORE, nodes={"i-1": ("other", False, False, False)}),
            ["now: no Node was cordoned, tainted or deleted"],
        ),
        (
            replace(BEFORE, nodes={"i-1": ("uid-1", True, False, False)}),
            ["now: no Node was cordoned, tainted or deleted"],
        ),
        (replace(BEFORE, pods=frozenset({"a"})), ["now: no pod was evicted or deleted"]),
        (replace(BEFORE, tokens=frozenset({"t"})), ["now: nothing was minted"]),
        (replace(BEFORE, bundles=frozenset({"b"})), ["now: nothing was minted"]),
        (replace(BEFORE, joins=frozenset({"i-1", "i-f"})), ["now: nothing was minted"]),
    ],
)
def test_any_change_to_the_cluster_breaks_its_promise(
    after: ClusterObjects, broken: list[str]
) -> None:
    assert [
        finding.promise for finding in judge_untouched(BEFORE, after, "now") if not finding.kept
    ] == broken


def test_the_certificate_request_of_the_other_machine_looks_like_a_kubelets() -> None:
    request = request_for("stranger-0", "i-00000000f")["spec"]["request"]
    assert node_in_subject(request) == "i-00000000f"


@pytest.mark.parametrize(
    "request_", ["", "not base64!", base64.b64encode(b"no certificate request").decode()]
)
def test_an_invalid_certificate_request_names_no_node(request_: str) -> None:
    assert node_in_subject(request_) is None
