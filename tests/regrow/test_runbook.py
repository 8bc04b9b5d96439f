"""Whoever is paged finds the next step by the alert's name, and the shell completes names."""

import pytest
from click.shell_completion import ShellComplete
from click.testing import CliRunner

from regrow.cli import main
from regrow.texts.runbook_text import alerts, runbooks
from tests.model.fakes.alerts import ALERT_NAMES


def runbook(*arguments):
    return CliRunner().invoke(main, ["runbook", *arguments])


def test_each_alert_has_an_urgency_and_a_next_step():
    assert alerts().keys() == ALERT_NAMES - {"alert"}
    assert alerts().keys().isdisjoint(runbooks())
    for name, (_, urgency, step) in alerts().items():
        assert urgency in ("now", "today", "soon", "none") and step, name
        assert f"Urgency: {urgency}" in runbook(name).stdout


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
        (["settings"], "un", ["unset"]),
        (["settings", "set"], "REGROW_MARK", ["REGROW_MARK_PODS"]),
        (["settings", "set", "REGROW_MARK_PODS"], "REGROW", []),
        (["trial", "--only"], "all", ["all-lost"]),
    ],
)
def test_the_shell_completes_names(words, typed, offered):
    found = ShellComplete(main, {}, "regrow", "_REGROW_COMPLETE").get_completions(words, typed)
    assert [one.value for one in found] == offered
