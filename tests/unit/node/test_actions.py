"""The machine's program accepts only known actions. No other input reaches a command line."""

from __future__ import annotations

import ast
import json
import subprocess
import sys
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from infra.node import actions
from infra.node.actions import ACTIONS
from infra.node.base.failures import NodeError
from infra.node.calls.action_calls import Action, main, parse

PROGRAM = Path(actions.__file__).with_name("etcd.py")
MEMBER, PEER = "8211f1d0f64f3269", "https://10.77.1.5:2380"
ARN = "arn:aws:ec2:us-east-1:123456789012:instance/i-0123456789abcdef0"
CALLS = {
    "members": [],
    "remove": [MEMBER, PEER],
    "move-leader": [MEMBER],
    "snapshot": ["regrow-drill-123456789012-snapshots", "etcd/2026-01-02T03-04-05Z.db"],
    "upload-certificates": [ARN],
    "forget-certificates": [ARN],
    "back-up-authorities": ["alias/regrow-drill-backups"],
    "inspect": [],
    "freeze": ["1"],
    "restore": ["20"],
    "restore-snapshot": ["3", "regrow-drill-123456789012-snapshots", "etcd/1.db"],
    "start": ["999999"],
    "thaw": ["1"],
    "continue-restore": [],
    "rehearse": ["4", "regrow-drill-123456789012-snapshots", "etcd/1.db"],
    "rehearse-snapshot": ["4", "regrow-drill-123456789012-snapshots", "etcd/1.db"],
    "stop-rehearsal": ["4"],
    "continue-rehearsal": [],
}
HOSTILE = [
    "$(reboot)",
    "`reboot`",
    "a;b",
    "--endpoints=https://10.0.0.1:2379",
    "-w",
    "../../etc/shadow",
    "a/../b",
    "/etc/shadow",
    "a\nb",
    f"{MEMBER}\n",
    f" {MEMBER}",
    "\u0661\u0662",
    "a" * 257,
    "http://169.254.169.254/latest",
    "https://10.77.1.5:2380,https://10.77.1.6:2380",
    "https://10.77.1.5:2380/path",
    "https://user@10.77.1.5:2380",
    "arn:aws:ec2:us-east-1:123456789012:instance/*",
    "arn:aws:ec2:us-east-1:123456789012:instance/i-0123456789abcdef0/../x",
    "arn:aws:iam::123456789012:role/admin",
]
NO_IDS = [
    f"0x{MEMBER}",
    MEMBER.upper(),
    f"{MEMBER}0",
    "93725381793225898010",
    "i-0123456789abcdef0",
]


def places() -> list[tuple[str, int]]:
    return [(name, place) for name, call in CALLS.items() for place in range(len(call))]


@pytest.mark.parametrize("name", ACTIONS)
@pytest.mark.parametrize("unused", [[], [""], ["", ""]])
def test_every_action_accepts_the_parameters_of_its_document(name: str, unused: list[str]) -> None:
    action, arguments = parse(ACTIONS, [name, *CALLS[name], *unused[len(CALLS[name]) :]])
    assert action is ACTIONS[name]
    assert arguments == CALLS[name]


@pytest.mark.parametrize(("name", "place"), places())
@pytest.mark.parametrize("hostile", [*HOSTILE, ""])
def test_an_invalid_argument_is_refused(name: str, place: int, hostile: str) -> None:
    call = [*CALLS[name]]
    call[place] = hostile
    with pytest.raises(NodeError, match=f"^{name}"):
        parse(ACTIONS, [name, *call])


@pytest.mark.parametrize("text", NO_IDS)
def test_an_invalid_member_id_is_refused(text: str) -> None:
    with pytest.raises(NodeError, match="that is not a valid MEMBER_ID"):
        parse(ACTIONS, ["move-leader", text])


@pytest.mark.parametrize(
    "words", [[], [""], ["", "members"], ["snapshot save"], ["Members"], ["member"], ["--version"]]
)
def test_no_other_action_exists(words: list[str]) -> None:
    with pytest.raises(NodeError, match="no such action; there are members, remove"):
        parse(ACTIONS, words)


@pytest.mark.parametrize("name", ACTIONS)
def test_an_action_with_too_many_or_too_few_arguments_is_refused(name: str) -> None:
    with pytest.raises(NodeError, match=f"{name} takes"):
        parse(ACTIONS, [name, *CALLS[name], "more"])
    if CALLS[name]:
        with pytest.raises(NodeError, match=f"{name} takes"):
            parse(ACTIONS, [name, *CALLS[name][:-1]])


@given(st.sampled_from(places()), st.text())
def test_accepted_arguments_are_harmless_to_a_shell_and_never_options(
    where: tuple[str, int], text: str
) -> None:
    name, place = where
    call = [*CALLS[name]]
    call[place] = text
    try:
        _, arguments = parse(ACTIONS, [name, *call])
    except NodeError:
        return
    assert arguments[place].isascii()
    assert not set(arguments[place]) & set(" \t\n'\"\\$`;|&<>(){}*?!~#")
    assert not arguments[place].startswith("-")
    assert ".." not in arguments[place].split("/")


def test_a_refusal_is_one_json_object_and_an_exit_code(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(ACTIONS, ["remove", "$(reboot)", PEER]) == 1
    (line,) = capsys.readouterr().out.splitlines()
    assert set(json.loads(line)) == {"error"}


def test_an_error_of_the_system_is_one_json_object_too(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    missing = tmp_path / "missing.json"
    reading = Action("read a file", lambda: json.loads(missing.read_text()))
    monkeypatch.setitem(ACTIONS, "read", reading)
    assert main(ACTIONS, ["read"]) == 1
    assert str(missing) in json.loads(capsys.readouterr().out)["error"]


@pytest.mark.parametrize("words", [["--help"], ["-h"]])
def test_help_lists_every_action(words: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert main(ACTIONS, words) == 0
    explained = capsys.readouterr().out
    assert all(f"  {name}" in explained for name in ACTIONS)


def test_the_program_runs_from_its_place_on_a_machine(tmp_path: Path) -> None:
    (tmp_path / "regrow").mkdir()
    (tmp_path / "regrow" / "node").symlink_to(PROGRAM.parent)
    command = [
        sys.executable,
        "-I",
        str(tmp_path / "regrow" / "node" / "etcd.py"),
        "members",
        "",
        "",
    ]
    done = subprocess.run(
        command, capture_output=True, text=True, check=False, env={"PATH": "/nowhere"}
    )
    assert done.returncode == 1
    assert json.loads(done.stdout) == {"error": "etcdctl is not in this image"}
    assert done.stderr == ""


def test_programs_of_machines_import_only_the_standard_library() -> None:
    for file in PROGRAM.parent.glob("*.py"):
        tree = ast.parse(file.read_text(), feature_version=(3, 9))
        named = [node for node in ast.walk(tree) if isinstance(node, (ast.Import, ast.ImportFrom))]
        ports = {
            alias.name for node in named if isinstance(node, ast.Import) for alias in node.names
        }
        ports |= {
            node.module or ""
            for node in named
            if isinstance(node, ast.ImportFrom) and not node.level
        }
        assert {name.partition(".")[0] for name in ports} <= set(sys.stdlib_module_names), file
