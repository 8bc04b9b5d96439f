"""Whoever is paged finds the next step by the alert's name, and the shell completes names."""

import re

import pytest
from click.shell_completion import ShellComplete
from click.testing import CliRunner

from functions.domain.alerts.urgency import urgency_of
from lab.paths import CHECKOUT
from regrow.cli import main
from regrow.deploy.monitoring.limits import read_limits
from regrow.deploy.monitoring.template import alarm_name
from regrow.texts.runbook_text import alerts, page_at, runbooks


def runbook(*arguments):
    return CliRunner().invoke(main, ["runbook", *arguments])


def test_each_alert_has_an_urgency_and_a_next_step_and_leads_to_pages_that_open():
    assert alerts().keys().isdisjoint(runbooks())
    paths = set()
    for name in alerts():
        entry = runbook(name).stdout.partition("In the manual")[0]
        assert f"Urgency: {urgency_of(name).value}\nNext step: " in entry
        paths.update(re.findall(r"\((\S+\.md)", entry))
    assert {"docs/runbooks/etcd.md", "docs/upkeep.md"} <= paths
    assert [path for path in paths if not (CHECKOUT / path).exists()] == []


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
    for name in [*alerts(), *(limit.name for limit in read_limits())]:
        assert name in listed
        ((page, anchor),) = re.findall(r"In the manual: (.*)#(.*)", runbook(name).stdout)
        assert (CHECKOUT / page).read_text().count(f'id="{anchor}"') == 1


def test_an_unknown_name_is_not_taken_for_another_problem():
    assert "Did you mean Sweeps?" in runbook("sweep").stderr
    for name in ("all-my-sweeps", "disk-failed", "regrow-mine-", ""):
        result = runbook(name)
        assert result.exit_code == 1 and "Did you mean" not in result.stderr, name


def test_each_file_that_a_message_names_is_shown():
    sources = [*(CHECKOUT / "regrow").rglob("*.py"), CHECKOUT / "infra/node/limits.json"]
    text = "".join(source.read_text() for source in sources)
    paths = set(re.findall(r"regrow runbook (\w+/[\w./-]+)", text))
    assert {"docs/images.md", "docs/reference/files.md"} <= paths
    # The cluster files that 0.4.0 has written name the example.
    for path in (*paths, "infra/cluster/example.toml"):
        assert runbook(path).stdout.rstrip() == (CHECKOUT / path).read_text().rstrip()
    assert runbook("docs/../README.md").exit_code == 1


@pytest.mark.parametrize(
    "path",
    [
        "docs/alerts.md#stuck",
        "docs/calls.md",
        "docs/how-it-works/draining.md",
        "docs/reference/alarms.md#Sweeps",
        "docs/rights.md",
        "docs/settings.md",
    ],
)
def test_a_page_that_an_earlier_message_names_is_still_shown(path):
    assert runbook(path).stdout.startswith("# ")


def test_of_pages_with_one_name_the_exact_path_wins_and_then_the_page_for_users(tmp_path):
    for_users, note = "docs/reference/drains.md", "docs/contributing/design/drains.md"
    for path in (for_users, note):
        (tmp_path / path).parent.mkdir(parents=True)
        (tmp_path / path).touch()
    assert page_at(note, tmp_path) == tmp_path / note
    assert page_at("docs/drains.md", tmp_path) == tmp_path / for_users
    assert page_at("docs/drain.md", tmp_path) is None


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
