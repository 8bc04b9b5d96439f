"""A cluster is created from a file, and is deleted only if the user gives its name."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner

from regrow.basics.errors import NO_REGION
from regrow.cli import main
from tests.integration.functions.answering import Server, answer_json, answering
from tests.regrow.empty_account import account, functions_left, install_functions

__all__ = ["account"]
EXAMPLE = Path(__file__).parents[2] / "infra" / "cluster" / "example.toml"


@pytest.fixture
def aws(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[Server]:
    """Yield an account that denies every request. The user's profile is in another region."""
    config = tmp_path / "config"
    config.write_text("[default]\nregion = us-east-1\n[profile team]\nregion = us-east-1\n")
    keys = "aws_access_key_id = AKIATEAM\naws_secret_access_key = secret\n"
    (tmp_path / "credentials").write_text(f"[team]\n{keys}")
    monkeypatch.setenv("AWS_CONFIG_FILE", str(config))
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(tmp_path / "credentials"))
    for name in ("AWS_DEFAULT_REGION", "AWS_REGION", "AWS_PROFILE"):
        # The command may set the variable, and monkeypatch restores only variables it has set.
        monkeypatch.setenv(name, "")
        monkeypatch.delenv(name)
    with answering(answer_json({"__type": "AccessDenied", "message": "no"}, 403)) as server:
        monkeypatch.setenv("AWS_ENDPOINT_URL", server.url)
        yield server


def beyond_the_plan(aws):
    """Return all requests, except those by which a plan reads the account's id and the cluster."""
    of_plan = re.compile("GetCallerIdentity|Action=DescribeStacks&.*-cluster")
    return [request for request in aws.requests if not of_plan.search(str(request.body))]


COMMANDS = (
    ("create", str(EXAMPLE)),
    ("create", str(EXAMPLE), "--dry-run"),
    ("diff", str(EXAMPLE)),
    ("check", str(EXAMPLE)),
    ("destroy", str(EXAMPLE), "--yes"),
    ("deploy", "--cluster", "example"),
)


@pytest.mark.parametrize("command", COMMANDS)
def test_every_command_uses_the_region_that_status_uses(
    aws: Server, monkeypatch: pytest.MonkeyPatch, command: tuple[str, ...]
) -> None:
    monkeypatch.setenv("AWS_REGION", "eu-west-1")
    CliRunner().invoke(main, command)
    assert aws.requests
    assert all("/eu-west-1/" in request.authorization for request in aws.requests)


def test_the_region_that_boto3_reads_wins(aws: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_REGION", "eu-west-1")
    monkeypatch.setenv("AWS_DEFAULT_REGION", "eu-north-1")
    for command in (("deploy", "--cluster", "example"), ("status",)):
        aws.requests.clear()
        CliRunner().invoke(main, command)
        assert aws.requests
        assert all("/eu-north-1/" in request.authorization for request in aws.requests)


@pytest.mark.parametrize("command", COMMANDS)
def test_a_named_profile_wins_over_the_login_of_the_environment(
    aws: Server, monkeypatch: pytest.MonkeyPatch, command: tuple[str, ...]
) -> None:
    monkeypatch.setenv("AWS_SESSION_TOKEN", "of another login")
    CliRunner().invoke(main, [*command, "--profile", "team", "--region", "eu-north-1"])
    assert aws.requests
    for request in aws.requests:
        assert "AKIATEAM" in request.authorization
        assert "/eu-north-1/" in request.authorization


@pytest.mark.parametrize(
    ("answer", "says"), [("prod\n", "This is not its name."), ("", "To skip the question: --yes")]
)
def test_nothing_is_removed_without_the_name(aws: Server, answer: str, says: str) -> None:
    result = CliRunner().invoke(
        main, ["destroy", str(EXAMPLE), "--region", "eu-west-1"], input=answer
    )
    assert result.exit_code == 1, result.output
    assert "in eu-west-1" in result.output
    assert says in result.output
    assert beyond_the_plan(aws) == []


@pytest.mark.parametrize("command", [("destroy", str(EXAMPLE)), ("deploy", "example", "--remove")])
def test_a_removal_begins_unasked_with_yes(aws: Server, command: tuple[str, ...]) -> None:
    CliRunner().invoke(main, [*command, "--region", "eu-west-1"], input="")
    until_the_question = len(aws.requests)
    aws.requests.clear()
    result = CliRunner().invoke(main, [*command, "--yes", "--region", "eu-west-1"])
    assert "To skip the question" not in result.output
    assert beyond_the_plan(aws) or len(aws.requests) > until_the_question


def test_a_dry_run_of_a_removal_removes_nothing(aws):
    result = CliRunner().invoke(
        main, ["destroy", str(EXAMPLE), "--dry-run", "--yes", "--region", "eu-west-1"]
    )
    assert result.exit_code == 0, result.output
    assert "region   eu-west-1\n\nThis removes " in result.stdout
    assert beyond_the_plan(aws) == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "answer", "exit_code", "says"),
    [
        ("--cluster prod --remove", "other\n", 1, "This is not its name."),
        ("--cluster=prod --remove", "", 1, "To skip the question: --yes"),
        ("prod --remove --dry-run --yes", "", 0, "This removes Regrow's functions"),
        ("-c prod --remove", "prod\n", 0, "deleting function regrow-prod-read"),
    ],
)
@pytest.mark.usefixtures("account")
def test_functions_are_removed_only_with_the_name(words, answer, exit_code, says, tmp_path):
    install_functions("prod", REGROW_CLUSTER="prod")
    arguments = ["deploy", *words.split(), "--build-dir", str(tmp_path), "--region", "us-east-1"]
    result = CliRunner().invoke(main, arguments, input=answer)
    assert (result.exit_code, says in result.output) == (exit_code, True), result.output
    assert bool(functions_left()) == (answer != "prod\n")


@pytest.mark.parametrize(("name", "is_missing"), [("prod", False), ("prdo", True)])
def test_a_removal_says_if_no_such_functions_exist(account, name, is_missing):
    install_functions("prod", REGROW_CLUSTER="prod")
    result = account.run("deploy", name, "--remove", "--dry-run")
    assert (result.exit_code, "No such functions" in result.output) == (0, is_missing)


@pytest.mark.slow
@pytest.mark.usefixtures("account")
def test_the_plan_of_a_deployment_keeps_the_webhook_secret(tmp_path):
    options = [
        "--setting",
        "REGROW_ALERT_LEVEL=all",
        "--slack",
        "https://hooks.slack.com/services/HIDDEN",
    ]
    arguments = ["deploy", "prod", *options, "--alarm-email", "", "--build-dir", str(tmp_path)]
    result = CliRunner().invoke(main, [*arguments, "--dry-run", "--region", "us-east-1"])
    assert result.exit_code == 0, result.output
    assert "REGROW_ALERT_LEVEL: not set -> all" in result.stdout
    assert "create  alerts to Slack's incoming webhook" in result.stdout
    assert "account  123456789012\nregion   us-east-1\n" in result.stdout
    assert "HIDDEN" not in result.output
    assert functions_left() == []


@pytest.mark.parametrize("command", [("create", str(EXAMPLE)), ("deploy", "--cluster", "example")])
@pytest.mark.usefixtures("aws")
def test_a_refusal_of_aws_exits_with_status_3(command):
    assert CliRunner().invoke(main, [*command, "--region", "eu-west-1"]).exit_code == 3


def test_a_file_that_cannot_be_read_is_explained(tmp_path: Path) -> None:
    file = tmp_path / "mine.toml"
    file.write_text("name = ")
    result = CliRunner().invoke(main, ["destroy", str(file), "--yes"])
    assert result.exit_code == 1
    assert "mine.toml" in result.output


@pytest.mark.usefixtures("aws")
def test_a_removal_needs_only_the_name_of_the_file(tmp_path):
    file = tmp_path / "mine.toml"
    for name, exit_code, says in (
        ('name = "mine"', 0, "This removes mine"),
        ('name = "Mine!"', 1, "name is 'Mine!'; it must be"),
        ("", 1, "name is missing"),
    ):
        file.write_text(f'{name}\n[tell]\nslack = "$NOT_SET"\n[workers.a]\nrenew_window = "9-5"')
        result = CliRunner().invoke(main, ["destroy", str(file), "--dry-run"])
        assert (result.exit_code, says in result.output) == (exit_code, True), result.output


def test_create_checks_the_file_before_anything_else(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "mine.toml"
    file.write_text('name = "mine"\n')
    result = CliRunner().invoke(main, ["create", str(file)])
    assert result.exit_code == 1
    assert "image" in result.output + capfd.readouterr().err


@pytest.mark.usefixtures("aws")
def test_all_commands_name_a_missing_region_alike_and_keep_their_exit_codes(tmp_path):
    (tmp_path / "config").write_text("")
    for command, exit_code in ((("status",), 3), *((one, 1) for one in COMMANDS)):
        result = CliRunner().invoke(main, command)
        assert (result.exit_code, NO_REGION in result.output) == (exit_code, True), command
