"""`python -m bench --peer` judges its rows, and the manual shows only what it has measured."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from xml.dom.minidom import parseString

import pytest

from lab.drills.drains.spot_storm import Storm
from lab.paths import CHECKOUT
from tools.bench.chart import chart
from tools.bench.comparing.announced import p99_s
from tools.bench.comparing.command import report
from tools.bench.comparing.contenders import in_turns
from tools.bench.comparing.rows import ROWS, Contender, misses, summary
from tools.bench.comparing.trials import TRIALS
from tools.bench.publish import files


def measured(**runs):
    return summary({Contender(name): values for name, values in runs.items()})


def page(**rows):
    return files({"peer": rows})[CHECKOUT / "tools/bench/README.md"]


def test_each_row_has_one_trial():
    assert sorted(name for names in TRIALS.values() for name in names) == sorted(ROWS)


def test_every_second_run_has_the_reverse_order():
    turns = [f"{run} {who}" for run, who in in_turns((Contender.REGROW, Contender.PEER), 3)]
    assert turns == ["1 regrow", "1 peer", "2 peer", "2 regrow", "3 regrow", "3 peer"]


@pytest.mark.parametrize(
    ("commit_s", "peer_s", "missed"),
    [(8, 80, []), (7, 80, ["commit"]), (8, 79, ["peer"]), (7, 79, ["commit", "peer"])],
)
def test_a_burst_must_keep_both_factors(commit_s, peer_s, missed):
    figures = measured(regrow=[1, 8, 30], commit=3 * [commit_s], peer=3 * [peer_s])
    reasons = misses(ROWS["burst"], figures)
    assert [reason.split()[-1] for reason in reasons] == [f"{who}'s)" for who in missed]


@pytest.mark.parametrize(("own_s", "is_slower"), [(1.1, False), (1.2, True)])
def test_beside_a_later_release_a_row_must_only_not_be_slower(own_s, is_slower):
    figures = measured(regrow=[own_s], commit=[1])
    figures["commit"]["id"] = "80c4c5e1"
    assert bool(misses(ROWS["scale-in-volume"], figures)) == is_slower


@pytest.mark.parametrize(("own_s", "peer_s", "missed"), [(15, 150, 0), (15, 149, 1), (16, 200, 1)])
def test_a_spot_interruption_must_keep_its_time_and_its_factor(own_s, peer_s, missed):
    assert len(misses(ROWS["spot"], measured(regrow=[own_s], peer=[peer_s]))) == missed


def test_the_taint_is_judged_by_its_worst_run():
    assert not misses(ROWS["taint"], measured(regrow=[1, 1, 1, 1, 2]))
    assert misses(ROWS["taint"], measured(regrow=[1, 1, 1, 1, 2.1]))


@pytest.mark.parametrize(
    ("rows", "passes", "line"),
    [
        ({"hook": measured(regrow=[0.1, 0.5, 0.9])}, True, "min 0.10 median 0.50 max 0.90 s"),
        ({"hook": measured(regrow=[0.1, 0.6, 0.9])}, False, "is 0.6 s, more than 0.5 s"),
        ({}, False, "MISSED: it was not measured"),
    ],
)
def test_the_comparison_passes_only_if_each_row_is_measured_and_kept(rows, passes, line):
    text, passed = report(["hook"], rows)
    assert passed == passes
    assert line in " ".join(text.split())


def test_a_machine_that_was_never_cordoned_counts_with_the_whole_notice():
    at = datetime(2026, 1, 1, tzinfo=UTC)
    warned_at = {"i-1": at, "i-2": at}
    first = {"i-1": at + timedelta(seconds=3)}
    assert p99_s(Storm(warned_at, first)) == 120
    assert p99_s(Storm(warned_at, first | {"i-2": at + timedelta(seconds=5)})) == 5


def test_the_page_leaves_out_a_row_until_it_is_measured():
    row = f"| {ROWS['hook'].title} |"
    assert row not in page()
    shown = page(hook=measured(regrow=[0.2, 0.3, 0.4], peer=[1, 2, 12]))
    assert f"{row} **0.30 s** (0.20 to 0.40) |  | **2.0 s** (1.0 to 12) |" in shown


@pytest.mark.parametrize(("peer_s", "says_so"), [(0.2, True), (0.4, False)])
def test_the_page_says_where_the_peer_is_faster(peer_s, says_so):
    shown = page(hook=measured(regrow=3 * [0.3], peer=3 * [peer_s]))
    assert (f'faster in the row "{ROWS["hook"].title}"' in shown) == says_so


def test_the_bars_of_a_group_are_as_long_as_their_times():
    picture = parseString(chart({"a < b": {"Regrow": 10, "other": 50}}))  # noqa: S318
    short, long = (int(bar.getAttribute("width")) for bar in picture.getElementsByTagName("rect"))
    assert long == 5 * short
