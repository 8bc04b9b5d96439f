"""The plan and the report of `regrow trial`."""

import json
import re
import subprocess
import sys
import zipfile
from io import BytesIO

import pytest
from click.testing import CliRunner

from lab.paths import CHECKOUT
from regrow.aws.account_rules import AccountRules
from regrow.checks.findings import Finding
from regrow.cli import main
from regrow.cluster.file.cluster_spec import read_spec
from regrow.trial import plan, stacks
from regrow.trial.cluster_file import EBS_DRIVER, write_file
from regrow.trial.fitting import Fit
from regrow.trial.questions import QUESTIONS
from regrow.trial.redaction import Redactor
from regrow.trial.remover import FUNCTIONS
from regrow.trial.report import Outcome, Report
from regrow.trial.scripts import SCRIPTS
from regrow.trial.sizes import Size, choose_size

ALL_MINUTES = sum(one.minutes for one in SCRIPTS)
KEPT, BROKEN = Finding("it heals", True, ""), Finding("it joins", False, "no token")
PRIVATE = (
    "210987654321",
    "arn:aws:sts::210987654321:assumed-role/Admin/kim",
    "10.1.2.3",
    "2001:db8::7",
    "ip-10-1-2-3",
    "api-1a2b.elb.eu-west-1.amazonaws.com",
    "kim@example.com",
    "https://hooks.example.com/T0/B0",
    "abcdef.0123456789abcdef",
    "ASIAIOSFODNN7EXAMPLE",
    "eyJhbGciOiJSUzI1NiJ9",
    "9f" * 32,
    "9f" * 20,
    "AIDA1234EXAMPLE5",
    "password=hunter2",
    "-----BEGIN PRIVATE KEY-----\nMIIEvQ",
    "kims-laptop",
)


def written(tmp_path, *scenes, source="aws"):
    about = (
        "trial",
        "region",
        "began_at",
        "regrow",
        "kubernetes",
        "system",
        "size",
        "instance_type",
    )
    facts = dict.fromkeys(about, "x")
    file = tmp_path / "report.html"
    Report(file, Redactor(["kims-laptop"]), {**facts, "source": source}, list(scenes)).write()
    return file.read_text()


def data_of(page):
    return json.loads(re.findall(r'id="report">(.*?)</script>', page)[0])


@pytest.mark.parametrize("private", PRIVATE)
def test_the_report_has_no_account_address_token_or_key(tmp_path, private):
    said = f"refused for {private}."
    scene = Outcome(
        "worker", "i-0123456789abcdef0 dies", said, [Finding("p", False, said)], explained=said
    )
    scene.timeline.begin()
    scene.timeline.note(said)
    page = written(tmp_path, scene)
    assert private.split("\n")[-1] not in page
    assert "i-0123456789abcdef0 dies" in page


@pytest.mark.parametrize(
    ("unfinished", "findings", "result"),
    [
        ("", [KEPT], "passed"),
        ("", [], "not tried"),
        ("interrupted", [KEPT], "not tried"),
        ("", [KEPT, BROKEN], "failed"),
        ("interrupted", [BROKEN], "failed"),
    ],
)
def test_only_a_finished_scene_with_evidence_passes(unfinished, findings, result):
    assert Outcome("worker", "", unfinished, findings).result == result


def test_the_report_says_where_it_comes_from_and_answers_nothing_by_itself(tmp_path):
    page = written(tmp_path, Outcome("worker", ""), source="simulation")
    assert "local simulation" in page
    assert "real AWS account" in written(tmp_path)
    assert {one["answer"] for one in data_of(page)["questions"]} == {"not tried"}


def test_an_error_cannot_put_markup_into_the_page(tmp_path):
    said = "</script><img src=x>"
    page = written(tmp_path, Outcome("worker", "", "", [Finding("p", False, said)], explained=said))
    assert "<img" not in page
    assert data_of(page)["scenes"][0]["explained"] == said


def test_the_page_shows_control_characters_as_escapes(tmp_path):
    said = "a\x1b[2J\x00\u202e\ud800\nb"
    page = written(tmp_path, Outcome("worker", "", "", [Finding("p", False, said)], explained=said))
    assert page.replace("\n", "").isprintable()
    assert "<pre>a\\x1b[2J\\x00\\u202e\\ud800\nb</pre>" in page
    assert data_of(page)["scenes"][0]["explained"] == said


def test_a_trial_that_could_cost_more_than_six_dollars_is_refused():
    usual, dear = (plan.Cost.of(hourly, ALL_MINUTES) for hourly in (None, 0.9))
    assert "at most 6 USD" in plan.cost_check(usual).text
    assert "more than 6" in plan.cost_check(dear).text


def test_a_type_without_cpu_credits_costs_more_by_the_hour_and_stays_within_six_dollars():
    usual, flex = (plan.Cost.of(None, ALL_MINUTES, one) for one in ("t3.medium", "c7i-flex.large"))
    assert flex.usual_usd > usual.usual_usd
    assert plan.cost_check(flex).result == "ok"


def test_the_plan_has_the_cost_the_deadline_and_how_to_check_the_removal():
    text = plan.plan_text(
        "trial-00c0ffee", SCRIPTS, Fit("t3.medium", {}), plan.Cost.of(None, ALL_MINUTES), "r.html"
    )
    for part in ("USD", "deadline  212 minutes", "not yet run in a real account", "trial --remove"):
        assert part in text


@pytest.mark.parametrize(
    ("free", "size", "scenes"),
    [
        (18, Size(3, 3), 13),
        (16, Size(3, 3), 12),
        (14, Size(3, 3), 11),
        (12, Size(3, 3), 9),
        (10, Size(1, 3), 9),
        (8, Size(1, 3), 7),
        (5, Size(1, 1), 2),
    ],
)
def test_the_size_fits_most_scenes_into_the_quota(free, size, scenes):
    chosen, played = choose_size(SCRIPTS, free)
    assert (chosen, len(played)) == (size, scenes)
    assert size.vcpus(played) <= free


def test_an_unknown_scene_is_refused_with_the_known_ones():
    done = CliRunner().invoke(main, ["trial", "--only", "wroker"])
    assert done.exit_code == 2
    assert "'wroker' is not one of worker, control-plane" in done.stderr


def test_the_clusters_file_keeps_the_rules_of_the_account(tmp_path):
    file, tags = tmp_path / "trial-00c0ffee.toml", {"cost center": "a/b"}
    write_file(
        file,
        AccountRules(role_path="/team/", tags=tags),
        "ubuntu-22.04",
        has_identity=True,
        has_volumes=False,
    )
    rules = read_spec(file).rules
    assert (rules.role_path, rules.tags) == ("/team/", tags)


def test_the_function_has_all_modules_that_it_imports(tmp_path):
    zipfile.ZipFile(BytesIO(stacks._package())).extractall(tmp_path)
    script = "import index, regrow; print(regrow.__file__)"
    said = subprocess.check_output([sys.executable, "-E", "-c", script], cwd=tmp_path, text=True)
    assert said.startswith(str(tmp_path))


def test_the_removal_knows_each_function_of_the_app():
    defined = re.findall(
        r"^@app\.(?!middleware).*?^def (\w+)", (CHECKOUT / "app.py").read_text(), re.M | re.S
    )
    assert sorted(defined) == sorted(FUNCTIONS)


def test_the_manual_has_each_question_each_scene_and_the_same_driver():
    limitations = (CHECKOUT / "docs/contributing/design/real-account.md").read_text()
    assert dict(re.findall(r"^\| `([\w-]+)` \| (.*) \|$", limitations, re.M)) == QUESTIONS
    scenes = re.findall(r"^\| `([\w-]+)` \|", (CHECKOUT / "docs/trial.md").read_text(), re.M)
    assert scenes == [one.name for one in SCRIPTS]
    assert EBS_DRIVER in (CHECKOUT / "docs/workloads.md").read_text()
