"""For each kind of refusal by AWS, the command prints one clear sentence and says what to do."""

from __future__ import annotations

import fcntl
import hashlib
import json
import os
import pty
import struct
import subprocess
import sys
import termios
from pathlib import Path

import click
import pytest
from botocore.exceptions import EndpointConnectionError, LoginRefreshRequired
from click.testing import CliRunner
from kubernetes.client import ApiException
from urllib3.exceptions import ConnectTimeoutError

from regrow.cli import Commands
from tests.integration.functions.answering import Answer, Server, answer_json, answering
from tests.model.builders import ONE
from tests.model.worlds import a_cluster, kill
from tests.regrow.installed import answered, run

START_URL = "https://example.awsapps.com/start"
ASSUMED = b"""<AssumeRoleResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><AssumeRoleResult>
<Credentials><AccessKeyId>ASIAASSUMED</AccessKeyId><SecretAccessKey>secret</SecretAccessKey>
<SessionToken>token</SessionToken><Expiration>2099-01-01T00:00:00Z</Expiration></Credentials>
<AssumedRoleUser><Arn>arn:aws:sts::1:assumed-role/team/x</Arn><AssumedRoleId>A:x</AssumedRoleId>
</AssumedRoleUser></AssumeRoleResult></AssumeRoleResponse>"""


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a home directory without AWS credentials."""
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    (tmp_path / ".aws").mkdir()
    return tmp_path


@pytest.mark.usefixtures("functions", "home")
def test_without_credentials_the_user_is_asked_to_log_in() -> None:
    result = run("status")
    assert result.exit_code == 3
    assert result.stderr == (
        "Error: There are no AWS credentials. Log in, or name a profile with --profile.\n"
    )


@pytest.mark.slow
@pytest.mark.usefixtures("functions")
def test_an_expired_sso_login_names_the_command_that_renews_it(home: Path) -> None:
    settings = {"sso_start_url": START_URL, "sso_region": "us-east-1", "sso_account_id": "1"}
    lines = [f"{name} = {value}" for name, value in (settings | {"sso_role_name": "r"}).items()]
    (home / ".aws" / "config").write_text("[profile team]\n" + "\n".join(lines) + "\n")
    cache = home / ".aws" / "sso" / "cache"
    cache.mkdir(parents=True)
    name = hashlib.sha1(START_URL.encode()).hexdigest()  # noqa: S324 - as the AWS CLI names it
    token = {"startUrl": START_URL, "accessToken": "x", "expiresAt": "2020-01-01T00:00:00Z"}
    (cache / f"{name}.json").write_text(json.dumps(token))
    # Use a new process, because botocore derives the cache path from HOME when it is imported.
    command = [sys.executable, "-m", "regrow", "status", "--profile", "team"]
    command += ["--region", "us-east-1"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 3
    assert done.stderr.startswith("Error: Your AWS session has expired or is missing. ")
    assert "Run `aws sso login --profile team`." in done.stderr
    assert "Traceback" not in done.stderr


def test_a_profile_that_assumes_a_role_asks_with_the_rights_of_that_role(
    functions: Server, home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (home / ".aws" / "credentials").write_text(
        "[base]\naws_access_key_id = AKIABASE\naws_secret_access_key = secret\n"
    )
    (home / ".aws" / "config").write_text(
        "[profile team]\nrole_arn = arn:aws:iam::1:role/team\nsource_profile = base\n"
    )
    answered(functions, a_cluster(), do="explain")
    with answering(Answer(200, ASSUMED, "text/xml")) as sts:
        monkeypatch.setenv("AWS_ENDPOINT_URL_STS", sts.url)
        result = run("status", "--profile", "team")
        assert "AKIABASE" in sts.requests[0].authorization
    assert result.exit_code == 0, result.output
    assert all("ASIAASSUMED" in request.authorization for request in functions.requests)


def test_an_unknown_cluster_name_is_reported_with_the_existing_ones(functions: Server) -> None:
    for command in (["status"], ["drill", "--yes"], ["machines"]):
        result = run(*command, "--cluster", "prdo")
        assert result.exit_code == 3
        assert (
            "not installed for a cluster 'prdo' in us-east-1. It is installed for: prod."
            in result.stderr
        )
    assert all(request.method == "GET" for request in functions.requests)


def test_a_function_that_does_not_answer_gives_no_verdict_about_the_cluster(
    functions: Server,
) -> None:
    timeout = json.dumps({"errorMessage": "Task timed out after 30.00 seconds"}).encode()
    functions.answers[:] = [Answer(200, timeout, headers={"X-Amz-Function-Error": "Unhandled"})]
    result = run("status")
    assert result.exit_code == 3
    assert "The function regrow-prod-read failed: Task timed out after 30.00" in result.stderr
    functions.answers[:] = [Answer(hangs_up=True)]
    result = run("status")
    assert result.exit_code == 3
    assert "AWS does not answer" in result.stderr


@pytest.mark.parametrize("command", [["status"], ["trial", "--dry-run"]])
def test_wrong_credentials_stop_a_command_at_once_with_advice(functions, monkeypatch, command):
    error = b"<ErrorResponse><Error><Code>InvalidClientTokenId</Code></Error></ErrorResponse>"
    functions.at = {}
    functions.answers[:] = [answer_json({"__type": "UnrecognizedClientException"}, 403)]
    with answering(Answer(403, error, "text/xml")) as sts:
        monkeypatch.setenv("AWS_ENDPOINT_URL_STS", sts.url)
        result = run(*command)
    assert result.exit_code == 3
    assert result.stderr.startswith("Error: AWS does not accept your credentials.")


def test_a_missing_right_is_named(functions: Server) -> None:
    denied = {
        "__type": "AccessDeniedException",
        "message": "may not perform: lambda:InvokeFunction",
    }
    functions.answers[:] = [answer_json(denied, 403)]
    result = run("status")
    assert result.exit_code == 3
    assert "lambda:InvokeFunction" in result.stderr


def in_terminal(columns: int, *arguments: str) -> str:
    """Run the command in a terminal of this width, and return what it shows."""
    shown, terminal = pty.openpty()
    fcntl.ioctl(terminal, termios.TIOCSWINSZ, struct.pack("HHHH", 24, columns, 0, 0))
    command = [sys.executable, "-m", "regrow", *arguments, "--region", "us-east-1"]
    # These variables would override the size of the terminal.
    sizes = ("COLUMNS", "LINES")
    environment = {name: value for name, value in os.environ.items() if name not in sizes}
    environment["TERM"] = "xterm"
    with subprocess.Popen(command, stdout=terminal, env=environment) as running:
        os.close(terminal)
        text = b""
        while True:
            try:
                text += os.read(shown, 4096)
            # Reading fails when the program has ended.
            except OSError:
                break
        running.wait()
    os.close(shown)
    return click.unstyle(text.decode()).replace("\r", "")


@pytest.mark.slow
def test_a_narrow_terminal_wraps_and_a_pipe_gets_whole_rows(functions: Server) -> None:
    world = a_cluster()
    kill(world, ONE)
    answered(functions, world, do="explain")
    narrow = in_terminal(60, "machines")
    assert max(map(len, narrow.splitlines())) <= 60
    assert ONE in narrow
    piped = run("machines").output.splitlines()
    (row,) = [line for line in piped if line.startswith(ONE)]
    assert "delete the Node" in row


@pytest.mark.parametrize(
    ("error", "sentence"),
    [
        (
            ApiException(status=403, reason="Forbidden"),
            "Kubernetes refuses to serve this command: 403",
        ),
        (
            ConnectTimeoutError(object(), "x"),
            "Kubernetes does not answer: the connection timed out\n",
        ),
        (LoginRefreshRequired(), "Your AWS session has expired or is missing. Run `aws login`."),
        (EndpointConnectionError(endpoint_url="https://ec2"), "AWS does not answer"),
    ],
)
def test_an_error_in_the_middle_of_a_command_is_shown_as_one_sentence(error, sentence):
    @click.group(cls=Commands)
    def commands() -> None: ...

    @commands.command()
    def fails() -> None:
        raise error

    result = CliRunner().invoke(commands, ["fails"])
    assert result.exit_code == 3
    assert result.stderr.startswith(f"Error: {sentence}")
