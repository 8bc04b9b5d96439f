"""The manual shows the figures that the benchmarks have recorded."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from tools.bench.publish import files, in_chart

CHECKOUT = Path(__file__).parents[3]
FIGURES = json.loads((CHECKOUT / "tools/bench/figures.json").read_text())
MILESTONES = {
    "the event arrives": "event",
    "the Node is cordoned": "cordoned",
    "the Node has the out-of-service taint": "tainted",
    "the Node is deleted": "node_gone",
    "the replacement waits in its launch hook": "hook",
    "its token is made": "minted",
    "its client certificate is approved": "approved_client",
    "the replacement is Ready": "ready",
    "its serving certificate is approved": "approved_serving",
    "the case is closed": "closed",
}
CONTROL_PLANE_MILESTONES = {
    "its etcd member is removed": "median/event_to_member_removed_s",
    "the replacement votes": "median/killed_to_voting_s",
    "the new control plane is Ready": "median/killed_to_ready_s",
    "longest time without a successful write": "longest_write_gap_s",
}
ON_PAGE_OF_FIGURES = [
    *(f"| {row} | <aws/drills/median_s/{key}> |" for row, key in MILESTONES.items()),
    *(
        f"| {row} | <control_plane/follower/{key}> | <control_plane/leader/{key}> |"
        for row, key in CONTROL_PLANE_MILESTONES.items()
    ),
    "had the volume <slow_shutdown/terminated_to_attached_elsewhere_s> s after `terminated`,"
    " and <slow_shutdown/slowest_s> s at the latest",
    "the launch begins after <aws/drills/median_s/launched> s",
    *(
        f"| Regrow {does} | <outages/{name}/failing_s> s | <outages/{name}/failed> |"
        for does, name in (
            ("heals", "terminated-requests"),
            ("only observes", "terminated-requests-alone"),
        )
    ),
    "Ready elsewhere after <outages/zone-returns/pods_ready_s> s,"
    " and after <outages/zone-dark-alone/pods_ready_s> s",
    "all workers after <outages/zone-returns/workers_complete_s> s",
    "served again <outages/zone-returns/spread_again_s> s",
    "| with Regrow | <volume/with_regrow/dead_to_attached_elsewhere_s> |",
    "by hand | <volume/alone/node_deleted_first/dead_to_attached_elsewhere_s> |",
    "--force` | <drain/median_s/kubectl> |",
    "| two passes of Regrow | <drain/median_s/regrow> |",
    "hanging kubelet after <agent/kubelet_hangs_to_mended_s> s",
    "container runtime after <agent/runtime_hangs_to_mended_s> s",
    "wrong clock after <agent/clock_wrong_to_reported_s> s",
    "| `kubectl get nodes` | <commands/machines/5/kubectl_get_nodes_s> | "
    "<commands/machines/1000/kubectl_get_nodes_s> |",
    "| `regrow status` | <commands/machines/5/regrow_status_s> | "
    "<commands/machines/1000/regrow_status_s> |",
    "| `regrow machines` | <commands/machines/5/regrow_machines_s> | "
    "<commands/machines/1000/regrow_machines_s> |",
    "| `regrow explain MACHINE` | <commands/machines/5/regrow_explain_s> | "
    "<commands/machines/1000/regrow_explain_s> |",
    "| `regrow history` | <commands/machines/5/regrow_history_s> | "
    "<commands/machines/1000/regrow_history_s> |",
    "| `regrow history MACHINE` | <commands/machines/5/regrow_history_of_one_s> | "
    "<commands/machines/1000/regrow_history_of_one_s> |",
    "with 110 pods | <memory/pass, dead, 110 pods/mib> |",
    "for a replacement | <memory/pass, awaiting the replacement/mib> |",
]
TEXTS = [
    *(("tools/bench/README.md", text) for text in ON_PAGE_OF_FIGURES),
    (
        "docs/contributing/promises.md",
        "1 alert after <simulations/zone falls silent/alert_after_threshold_s> s",
    ),
    (
        "docs/contributing/promises.md",
        "<simulations/flapping/acts> actions in <simulations/flapping/hours> hours",
    ),
    (
        "docs/contributing/promises.md",
        "last after <simulations/events dropped/found_after_s_at_most> s",
    ),
    (
        "docs/contributing/promises.md",
        "replaced after <simulations/zone falls silent/left_over_is_gone_after_s> s",
    ),
]
"""Pages with a text that they must have. `<a/b>` stands for the figure with these keys."""


def recorded(path):
    figure = FIGURES
    for key in path.split("/"):
        figure = figure[int(key)] if isinstance(figure, list) else figure[key]
    return figure


@pytest.mark.parametrize(("page", "text"), TEXTS)
def test_a_figure_in_the_manual_is_the_recorded_one_rounded(page, text):
    words = (CHECKOUT / page).read_text().replace("**", "").split()
    literals = map(re.escape, re.split("<.*?>", text))
    found = re.search(r"(\d+(?:\.\d+)?)".join(literals), " ".join(words))
    assert found
    for shown, path in zip(found.groups(), re.findall("<(.*?)>", text), strict=True):
        _, _, decimals = shown.partition(".")
        rounding = 0.5001 / 10 ** len(decimals)
        assert float(shown) == pytest.approx(recorded(path), abs=rounding), path


def test_the_written_tables_and_the_chart_are_those_of_the_recorded_figures():
    for path, text in files(FIGURES).items():
        assert path.read_text() == text, "run `python -m bench --publish`"


def test_each_figure_on_the_chart_is_a_median_of_three_runs_of_a_known_commit():
    rows = in_chart(FIGURES)
    assert rows
    for title, row in rows.items():
        assert len(row) == 2, title
        for cell in row.values():
            assert len(cell["runs"]) >= 3, title
            assert re.fullmatch("[0-9a-f]{8,}", cell["measured_commit"] or ""), title
