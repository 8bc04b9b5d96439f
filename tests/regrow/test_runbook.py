"""Whoever is paged finds the next step by the alert's name, and the shell completes names."""

import re

import pytest
from click.shell_completion import ShellComplete
from click.testing import CliRunner

from lab.paths import CHECKOUT
from regrow.cli import main
from regrow.deploy.monitoring.limits import read_limits
from regrow.deploy.monitoring.template import alarm_name
from regrow.texts.runbook_text import alerts, runbooks
from tests.model.fakes.alerts import ALERT_NAMES
from tools.pages.anchors import with_anchors


def runbook(*arguments):
    return CliRunner().invoke(main, ["runbook", *arguments])


def test_each_alert_has_an_urgency_and_a_next_step():
    assert alerts().keys() == ALERT_NAMES - {"alert"}
    assert alerts().keys().isdisjoint(runbooks())
    for name, (_, urgency, step) in alerts().items():
        assert urgency in ("now", "today", "soon", "none") and step, name
        assert f"Urgency: {urgency}" in runbook(name).stdout


def test_each_alarm_is_found_by_each_of_its_names():
    for limit in read_limits():
        full = alarm_name(limit, "my-etcd")
        for name in (limit.name, full, full.removeprefix("regrow-my-etcd-")):
            text = runbook(name).stdout
            assert text.startswith(f"# {limit.name}\n"), name
            assert limit.because in text and f"Next step: {limit.do}" in text


def test_each_alert_and_alarm_is_listed_and_has_an_anchor_in_the_manual():
    listed = runbook().stdout.split()
    assert set(runbooks()) <= set(listed)
    for name in [*ALERT_NAMES - {"alert"}, *(limit.name for limit in read_limits())]:
        assert name in listed
        ((page, anchor),) = re.findall(r"In the manual: (.*)#(.*)", runbook(name).stdout)
        assert with_anchors(page, (CHECKOUT / page).read_text()).count(f'id="{anchor}"') == 1


def test_an_unknown_name_is_not_taken_for_another_problem():
    assert "Did you mean Sweeps?" in runbook("sweep").stderr
    for name in ("all-my-sweeps", "disk-failed", "regrow-mine-", ""):
        result = runbook(name)
        assert result.exit_code == 1 and "Did you mean" not in result.stderr, name


def test_each_file_that_a_message_names_is_shown():
    sources = [*(CHECKOUT / "regrow").rglob("*.py"), CHECKOUT / "infra/node/limits.json"]
    text = "".join(source.read_text() for source in sources)
    paths = set(re.findall(r"regrow runbook (\w+/[\w./-]+)", text))
    assert {"docs/images.md", "infra/cluster/example.toml"} <= paths
    for path in paths:
        assert runbook(path).stdout.rstrip() == (CHECKOUT / path).read_text().rstrip()
    assert "## The thresholds" in runbook("docs/monitoring.md#Sweeps").stdout
    assert runbook("docs/../README.md").exit_code == 1


def test_an_alert_shows_only_its_section_of_a_run_book():
    text = runbook("snapshot-failed").stdout
    assert "## No snapshot could be taken" in text
    assert "## Restore by hand" not in text


def test_a_misspelt_name_is_refused_with_the_nearest_one():
    result = runbook("snapshot-faild")
    assert (result.exit_code, "snapshot-failed" in result.stderr) == (1, True)


@pytest.mark.parametrize(
    ("words", "typed", "offered"),
    [
        (["runbook"], "dead", ["dead-letters"]),
        (["runbook"], "image", ["image-old"]),
        (["runbook"], "Sw", ["Sweeps"]),
        (["settings"], "un", ["unset"]),
        (["settings", "set"], "REGROW_MARK", ["REGROW_MARK_PODS"]),
        (["settings", "set", "REGROW_MARK_PODS"], "REGROW", []),
        (["trial", "--only"], "all", ["all-lost"]),
    ],
)
def test_the_shell_completes_names(words, typed, offered):
    found = ShellComplete(main, {}, "regrow", "_REGROW_COMPLETE").get_completions(words, typed)
    assert [one.value for one in found] == offered
