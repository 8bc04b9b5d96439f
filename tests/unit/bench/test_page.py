"""The page about calls shows their counts. A call without a stated reason fails the bench."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

from lab.drills.helpers.invocations import Invocations
from tools.bench.audit import Asked, read, with_audit
from tools.bench.counting import Called, Tally, metrics_in, to_kubernetes
from tools.bench.month import figures, misses, page
from tools.bench.stored import load

SWEEP = Tally(
    Counter({Called("sweep", "AWS", "dynamodb:Query"): 3}),
    {"sweep": Invocations(1, 0, 1, 200, 200, 1024, 900)},
)
DEAD = Tally(
    Counter({Called("remediate", "Kubernetes", "patch nodes"): 2}), {"remediate": Invocations(1, 1)}
)
CHECKS = Tally(runs={"remediate": Invocations(5, memory_mib=1024)}, read_units=5)
IDLE = {"idle sweep": SWEEP, "Lease checks": CHECKS}
MARKING = {
    "idle sweep with marks": SWEEP,
    "Lease checks with marks": replace(CHECKS, read_units=1005),
}


def test_the_page_shows_each_call_with_its_counts_and_its_reason() -> None:
    lines = list(page(load() | {"calls": figures({**IDLE, **MARKING, "dead": DEAD}, "aws")}))
    (row,) = [line for line in lines if line.startswith("| remediate | `patch nodes`")]
    assert row.split(" | ")[2:5] == ["", "", "2"]
    assert "cordon" in row


def test_marks_cost_the_difference_between_idle_minutes_and_have_a_limit() -> None:
    cheap = figures({**IDLE, **MARKING, "dead": DEAD}, "aws")
    assert cheap["month"]["marks_usd"] == 5.4  # 1,000 read units in each of 43,200 minutes
    assert not list(misses(cheap))
    dear = {"Lease checks with marks": replace(CHECKS, read_units=2005)}
    missed = misses(figures({**IDLE, **MARKING, **dear, "dead": DEAD}, "aws"))
    assert "marking pods adds 10.8 USD a month; the limit is 10" in missed


def test_a_call_without_a_reason_fails_the_bench_but_keeps_its_counts() -> None:
    odd = Tally(Counter({Called("mint", "AWS", "iam:CreateUser"): 1}))
    counted = figures({**IDLE, **MARKING, "dead": odd}, "aws")
    assert [call["times"] for call in counted["cases"]["dead"]["calls"]] == [1]
    (missed,) = misses(counted)
    assert "iam:CreateUser" in missed


def test_an_audit_event_is_read_as_an_rbac_verb_and_resource() -> None:
    line = (
        '{"stage": "ResponseComplete", "verb": "create", "user": {"username": "regrow:remediate"},'
        ' "requestURI": "/x", "objectRef": {"resource": "pods", "subresource": "eviction"}}'
    )
    assert list(read([line])) == [Asked("remediate", "create pods/eviction")]


def test_calls_of_the_sweep_with_the_identity_of_passes_are_counted_for_the_sweep() -> None:
    asked = [Asked("remediate", "list nodes"), Asked("approve", "get nodes")]
    assert [one.function for one in to_kubernetes(asked, {"remediate": "sweep"})] == [
        "sweep",
        "approve",
    ]


def test_audit_logging_adds_only_its_flags_and_its_folder() -> None:
    container = {
        "command": ["kube-apiserver", "--a"],
        "volumeMounts": [{"name": "k"}],
        "image": "i",
    }
    manifest = {
        "kind": "Pod",
        "spec": {"containers": [container], "volumes": [{"name": "k"}], "priority": 1},
    }
    audited = with_audit(manifest)
    (after,) = audited["spec"]["containers"]
    assert after["command"][:2] == container["command"]
    assert [flag.partition("=")[0] for flag in after["command"][2:]] == [
        "--audit-policy-file",
        "--audit-log-path",
    ]
    assert [volume["name"] for volume in audited["spec"]["volumes"]] == ["k", "audit"]
    assert (audited["kind"], audited["spec"]["priority"], after["image"]) == ("Pod", 1, "i")


def test_the_metrics_are_read_from_the_embedded_metric_lines_of_a_log() -> None:
    line = '{"_aws":{"CloudWatchMetrics":[{"Metrics":[{"Name":"sweep"},{"Name":"held"}]}]}}'
    assert list(metrics_in([line, '{"level":"INFO"}'])) == ["sweep", "held"]
