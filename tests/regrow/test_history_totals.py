"""`regrow history --since` adds up what incidents did to workloads."""

import json
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from functions.errors import PermanentError
from tests.faults.helpers.services import Services
from tests.integration.functions.answering import answer_json
from tests.model.builders import ONE
from tests.model.worlds import kill
from tests.regrow.installed import run

HOSTILE = "<script>alert(1)</script>[bold]x"


@pytest.fixture(scope="module")
def report():
    shop = Services()
    shop.world.now = datetime.now(UTC).replace(microsecond=0) - timedelta(minutes=5)
    shop.drive.next_sweep = shop.world.now
    shop.deploy(HOSTILE, ONE)
    kill(shop.world, ONE)
    shop.tell(ONE)
    shop.run(130)
    since = shop.world.now - timedelta(days=30)
    return shop.ask("report", incidents=True, since=since.isoformat())


def test_the_totals_are_a_table_json_and_a_page_in_which_names_stay_text(
    functions, report, tmp_path
):
    functions.answers[:] = [answer_json(report)] * 2
    page = tmp_path / "review.html"

    text = run("history", "--since", "30d", "--html", str(page)).stdout
    totals = json.loads(run("history", "--since", "30d", "-o", "json").stdout)["totals"]

    rows = [" ".join(row.split()) for row in text.splitlines()]
    assert "terminated without a notice 1 1 20 s 0" in rows
    assert f"shop/{HOSTILE} Deployment 1 0 20 s 20 s" in rows
    assert "These totals are complete only from" in text
    assert (totals["down_s"], totals["by_workload"][0]["workload"]) == (20, f"shop/{HOSTILE}")
    html = page.read_text()
    assert ("<script" in html, html.count("&lt;script&gt;"), html.count("<svg")) == (False, 2, 2)


def test_a_message_of_the_scheduler_cannot_control_the_terminal():
    shop = Services(full={"billing"})
    shop.deploy("billing", ONE)
    kill(shop.world, ONE)
    shop.tell(ONE)
    shop.run(5)
    (pod,) = shop.pods_of("billing")
    hostile = replace(pod.unschedulable, message="\x1b[2J\nhealthy")
    shop.world.pods[replace(pod, unschedulable=hostile)] = shop.world.pods.pop(pod)

    (short,) = shop.ask("explain")["short_workloads"]
    assert short["reason"].endswith("is Pending: \\x1b[2J\\nhealthy")


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (("--since", "400d"), None),
        (("--since", "401d"), "not a period from 1d to 400d"),
        (("--html", "page.html"), "--html also goes with --since"),
    ],
)
def test_a_period_may_be_as_long_as_the_records_are_kept(functions, report, arguments, error):
    functions.answers[:] = [answer_json(report)]
    result = run("history", *arguments)

    assert result.exit_code == (2 if error else 0)
    assert (error or "1 incident") in result.output


@pytest.mark.parametrize(
    "request_", [{"since": "yesterday", "incidents": True}, {"since": "2026-11-01T00:00:00Z"}]
)
def test_the_function_refuses_a_period_that_it_cannot_use(request_):
    with pytest.raises(PermanentError, match="'since'"):
        Services().ask("report", **request_)
    assert "totals" in Services().ask("report", since="2026-11-01T00:00:00Z", incidents=True)
