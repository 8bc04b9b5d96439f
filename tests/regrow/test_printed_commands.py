"""A printed command reaches the cluster of the command that printed it, and can be copied."""

import io
import json
from contextlib import redirect_stdout

import click
import pytest
from click.testing import CliRunner
from rich.console import Group

from regrow.basics.advice import LOCAL_VARIABLE, follow_up, with_options
from regrow.cli import main
from regrow.commands.options import of_a_cluster
from regrow.texts.output import indented, show

LOCAL = {"--local": ()}
PROD = {"--cluster": ("prod",), "--region": ("eu-west-1",)}
ADVICE = "To stop it: regrow restore --stop"


@pytest.mark.parametrize(
    ("options", "text", "expected"),
    [
        (LOCAL, ADVICE, "To stop it: regrow restore --stop --local"),
        (LOCAL, "`regrow machines` lists them.", "`regrow machines --local` lists them."),
        (
            LOCAL,
            "run: regrow create FILE && regrow renew",
            "run: regrow create FILE --local && regrow renew --local",
        ),
        (LOCAL, "  kubectl delete node a", "  regrow local shell -- kubectl delete node a"),
        (LOCAL, "Run: aws ec2 x", "Run: regrow local shell -- aws ec2 x"),
        (LOCAL, "Run: regrow heal 'a (b)'. Wait.", "Run: regrow heal 'a (b)' --local. Wait."),
        (LOCAL, "(see: regrow diff ./a.toml)", "(see: regrow diff ./a.toml --local)"),
        (LOCAL, "See: regrow runbook etcd", None),
        (LOCAL, "Paused: regrow upgrade restarts the control planes", None),
        (PROD, "Run `regrow create` again", "Run `regrow create --region eu-west-1` again"),
        (PROD, "After `regrow install`, it can.", None),
        (PROD, "regrow etcd --region x", "regrow etcd --region x --cluster prod"),
        (PROD, "Run: aws ec2 x", None),
    ],
)
def test_a_command_gets_each_option_that_it_takes_once(options, text, expected):
    completed = with_options(text, options, main)
    assert completed == (expected or text)
    assert with_options(completed, options, main) == completed


@click.command()
@of_a_cluster
def advise(target):
    show({"text": ADVICE}, Group(ADVICE, follow_up("regrow", "resume")), target.output)
    raise click.ClickException("See `regrow status`.")


def advised(*arguments, is_local=False):
    regrow = click.Group(commands=[*main.commands.values(), advise])
    variables = {LOCAL_VARIABLE: "1" if is_local else None}
    return CliRunner().invoke(regrow, ["advise", *arguments], env=variables)


@pytest.mark.parametrize(
    ("arguments", "is_local", "added"),
    [([], False, ""), ([], True, " --local"), (["-c", "a b"], False, " --cluster 'a b'")],
)
def test_answers_and_errors_repeat_the_choice_of_the_cluster(arguments, is_local, added):
    assert advised(*arguments, is_local=is_local).output.splitlines() == [
        f"To stop it: regrow restore --stop{added}",
        f"regrow resume{added}",
        f"Error: See `regrow status{added}`.",
    ]


def test_json_stays_as_the_functions_have_answered():
    assert json.loads(advised("-o", "json", is_local=True).stdout) == {"text": ADVICE}


class Terminal(io.StringIO):
    def isatty(self):
        return True


@pytest.mark.parametrize("shape", [str, Group, lambda text: Group(indented(text))])
@pytest.mark.parametrize(
    "command", ["regrow explain " + "i-1 " * 30 + "i-2", "journalctl -u kubelet " * 5 + "-f"]
)
def test_a_terminal_gets_whole_words_and_whole_commands(shape, command, monkeypatch):
    monkeypatch.setenv("COLUMNS", "100")
    prose = "Something happened. " * 9 + "See `regrow history i-1`, or run:"
    with redirect_stdout(Terminal()) as output:
        show(None, shape(f"{prose} {command}"), "table")
    *lines, last = output.getvalue().splitlines()
    assert max(map(len, lines)) <= 100
    assert " ".join([*lines, last]).split() == f"{prose} {command}".split()
    assert "`regrow history i-1`" in output.getvalue()
    assert last.endswith(command)
