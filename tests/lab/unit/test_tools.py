"""The error for a failed program has our own message and the end of the program's output.

A failure that the network may have caused is retried.
"""

from pathlib import Path

import pytest

from lab.building.tools import SetupError, run

FAILS_TWICE = (
    'echo x >> tries; echo "try $(wc -l < tries)" >&2; [ "$(wc -l < tries)" -ge 3 ] && echo worked'
)


def test_the_output_is_returned_and_messages_arrive_line_by_line() -> None:
    seen: list[str] = []

    def note(line: str) -> bool:
        seen.append(line)
        return True

    assert (
        run(["sh", "-c", "echo result; echo one >&2; echo two >&2"], otherwise="", is_progress=note)
        == "result\n"
    )
    assert seen == ["one", "two"]


def test_a_command_that_fails_at_first_is_tried_again(tmp_path: Path) -> None:
    output = run(["sh", "-c", FAILS_TWICE], otherwise="", cwd=tmp_path, attempts=3, pause_s=0.001)
    assert output == "worked\n"


def test_a_command_that_keeps_failing_is_an_error_with_the_end_of_its_output(
    tmp_path: Path,
) -> None:
    with pytest.raises(SetupError, match=r"^Could not: do that\.\n  try 2$"):
        run(
            ["sh", "-c", FAILS_TWICE],
            otherwise="Could not: do that.",
            cwd=tmp_path,
            attempts=2,
            pause_s=0.001,
        )


def test_progress_messages_are_left_out_of_an_error() -> None:
    with pytest.raises(SetupError) as failure:
        run(
            ["sh", "-c", "echo some/package >&2; echo 'main.go:1: wrong' >&2; exit 1"],
            otherwise="Could not.",
            is_progress=lambda line: line == "some/package",
        )
    assert str(failure.value) == "Could not.\n  main.go:1: wrong"


def test_a_failed_command_without_output_is_reported_with_its_exit_code() -> None:
    with pytest.raises(SetupError, match="exit code 7"):
        run(["sh", "-c", "exit 7"], otherwise="Could not.")
