"""Compare the current checkout with what users of a released commit rely on.

Each folder here is named after a released commit. It holds what `record.py` wrote in its checkout.
A difference names the item that a user would miss. Correct the product, not the recorded file.
"""

from __future__ import annotations

import inspect
import json
import pkgutil
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import chdir
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from functions.settings import Settings
from lab.releases import RELEASES
from tests.released import record
from tests.released.data import plain, written
from tests.released.files import paths, rights, stacks_of, templates
from tests.released.kubernetes_api import Json
from tests.released.open_work import reopened
from tests.released.python_api import classes, described, exported, makers
from tests.released.record import is_set, recorded, recorded_by
from tests.released.settings import documented, read, setting
from tests.released.story import Story, story
from tests.released.terminal import operated
from tests.released.words import source

CHECKOUT = Path(__file__).parents[2]
PROGRAM = record.FOLDER / "8a6e7b9" / "program.py"


@pytest.fixture(scope="module", autouse=True)
def beside() -> Iterator[dict[str, Future[Json]]]:
    """Start the slow recordings that need their own process. They run beside the other tests."""
    stored = [str(record.FOLDER / release / "stored.json") for release in RELEASES]
    with chdir(CHECKOUT), ThreadPoolExecutor() as other:
        yield {
            "installed": other.submit(record.printed_in_copy, "installing"),
            "protected": other.submit(record.printed_in_copy, "protecting"),
            "created": other.submit(record.printed_in_copy, "creating", str(PROGRAM)),
            "commands": other.submit(record.printed_by, "commands"),
            "outputs": other.submit(record.printed_by, "outputs"),
            "understood": other.submit(record.printed_by, "data", *stored),
        }


@pytest.fixture(scope="module")
def played() -> Story:
    """Play the life of a cluster. As a fixture, a failing story is not repeated for each test."""
    return story()


def check(before: Any, now: Any, item: str) -> None:
    """Fail with one line for each difference."""
    found = list(differences(before, now, item))
    assert not found, "\n".join(found)


def differences(before: Any, now: Any, item: str) -> Iterator[str]:
    """Yield each part of `before` that is missing or changed in `now`. Ignore additions."""
    if isinstance(before, dict) and isinstance(now, dict):
        for name in before:
            if name in now:
                yield from differences(before[name], now[name], f"{item} > {name}")
            else:
                yield f"{item} > {name} is missing"
    elif isinstance(before, list) and isinstance(now, list):
        if is_set(before):
            yield from (f"{item} lacks {value!r}" for value in before if value not in now)
        elif len(before) != len(now):
            yield f"{item} has {len(now)} entries instead of {len(before)}"
        else:
            for place, (one_before, one_now) in enumerate(zip(before, now, strict=True)):
                yield from differences(one_before, one_now, f"{item} > {place}")
    elif before != now:
        yield f"{item} is {now!r} instead of {before!r}"


@pytest.mark.usefixtures("played")
@pytest.mark.parametrize("payload", recorded("answers")["drill"])
def test_the_answer_to_each_documented_payload_keeps_its_fields(payload: str) -> None:
    before, now = recorded("answers")["drill"][payload], record.answers()["drill"][payload]
    if payload == "explain-cluster of a broken cluster":
        # A corrected result: the overview did not read drains, so it missed what holds them up.
        (leaving,) = (one for one in before["machines"] if one["verdict"] == "leaving")
        leaving["refused"] = "<text>"
    check(before, now, payload)


@pytest.mark.usefixtures("played")
def test_each_event_brings_the_same_messages() -> None:
    check(recorded("answers")["inbox"], record.answers()["inbox"], "events")


@pytest.fixture(scope="module")
def typed() -> Json:
    return operated()


@pytest.mark.parametrize("line", recorded("operated"))
def test_commands_for_daily_use_keep_their_exit_codes_and_json(line: str, typed: Json) -> None:
    check(recorded("operated")[line], typed.get(line), line)


@pytest.mark.parametrize("command", recorded("commands"))
def test_each_command_takes_what_it_took(command: str, beside: dict[str, Future[Json]]) -> None:
    before, now = recorded("commands")[command], beside["commands"].result().get(command, {})
    check(before, now, command)
    assert set(now.get("required", ())) <= set(before.get("required", ())), "more is required"


@pytest.mark.parametrize("output", recorded("outputs"))
def test_commands_keep_their_exit_codes_and_what_programs_read(
    output: str, beside: dict[str, Future[Json]]
) -> None:
    check(recorded("outputs")[output], beside["outputs"].result()[output], output)


@pytest.mark.parametrize("template", recorded("templates"))
def test_each_stack_keeps_its_parameters_outputs_and_names(template: str) -> None:
    before, now = recorded("templates")[template], templates()[template]
    check(before, now, template)
    assert set(now.get("required", ())) <= set(before.get("required", ())), "more is required"


# These keys of pending alerts were renamed. Every version compares only the part before the #.
NAMED_ANEW = {
    "sk = never-joined#<machine>": "sk = launch-failed#<machine>",
    "sk = suspended#drill-worker": "sk = launches-suspended#drill-worker",
}


@pytest.mark.usefixtures("played")
@pytest.mark.parametrize("kind", recorded("written"))
def test_everything_that_was_written_is_still_written(kind: str) -> None:
    check(
        [NAMED_ANEW.get(one, one) for one in recorded("written")[kind]],
        written().get(kind, []),
        kind,
    )


@pytest.mark.parametrize("release", RELEASES)
def test_stored_items_and_queued_messages_are_understood_as_before(
    release: str, beside: dict[str, Future[Json]]
) -> None:
    check(recorded_by(release, "understood"), beside["understood"].result()[release], "stored")


@pytest.mark.parametrize("release", [one for one in RELEASES if recorded_by(one, "open_work")])
def test_open_restores_and_renewals_are_read_and_stored_again_without_loss(release: str) -> None:
    before = recorded_by(release, "open_work")
    check(before["gives"], reopened(before["items"]), "open work")


@pytest.mark.parametrize("token", ["1234567890123456", "0123456789012345", "0123456789abcdef"])
def test_a_random_token_is_recorded_the_same_whatever_its_characters(token: str) -> None:
    assert plain({"by": token}) == {"by": "<random>"}


def test_every_object_in_the_cluster_keeps_its_name_its_subjects_and_its_rights() -> None:
    check(recorded("rights"), rights(), "rights")


CORRECTED_DEFAULTS = {"REGROW_LADDER_SILENT": "restart=90 reboot=420 replace"}
"""180 s were too short, because EC2 forces the reboot of a hanging machine only after minutes."""


def with_default_written_out(name: str) -> Settings:
    """Two settings also hold back a faster way if the operator has set them, to whatever value."""
    usual: Settings = read({})
    policy = usual.policy
    if name == "REGROW_MAX_IN_FLIGHT":
        policy = replace(policy, limits_cleanups=True)
    if name == "REGROW_IMPAIRED_AFTER_S":
        policy = replace(policy, repair=replace(policy.repair, is_impaired_after_set=True))
    return replace(usual, policy=policy)


@pytest.mark.parametrize("name", recorded("settings"))
def test_each_setting_keeps_its_default_and_takes_the_same_values(name: str) -> None:
    before = recorded("settings")[name]
    default = CORRECTED_DEFAULTS.get(name, before["default"])
    now = setting(name, default, before["takes"], with_default_written_out(name))
    check(before | {"default": default}, now, name)


def test_every_setting_is_still_documented() -> None:
    assert set(recorded("settings")) <= {name for name, _, _ in documented()}


def test_names_that_other_programs_read_are_still_in_use() -> None:
    names, metrics = recorded("words")["names"], recorded("words")["metrics"]
    lost = [name for name in names if name not in source()]
    lost += [name for name in metrics if f'"{name}"' not in source()]
    assert not lost, f"nothing uses these names: {lost}"


@pytest.mark.parametrize("name", recorded("python"))
def test_each_name_that_programs_import_works_as_before(name: str) -> None:
    thing = pkgutil.resolve_name(name)
    before, now = recorded("python")[name], described(thing)
    check(before, now, name)
    assert set(now.get("required", ())) <= set(before.get("required", ())), "more is required"
    assert not inspect.isclass(thing) or thing in classes(), "the functions use another class"


def test_all_that_a_caller_needs_is_exported() -> None:
    assert {*classes(), *makers()} <= set(exported().values())


def test_files_that_users_open_stay_where_they_were() -> None:
    check(recorded("paths"), paths(), "files")


@pytest.mark.parametrize("release", RELEASES)
def test_a_cluster_file_still_describes_the_same_cluster(release: str) -> None:
    before = recorded_by(release, "cluster_file")
    check(before["gives"], stacks_of(before["text"]), "cluster file")


@pytest.mark.parametrize("line", recorded("installed"))
def test_commands_that_install_store_and_remove_the_same(
    line: str, beside: dict[str, Future[Json]]
) -> None:
    check(recorded("installed")[line], beside["installed"].result()[line], line)


@pytest.mark.parametrize("line", recorded("protected"))
def test_commands_that_protect_store_and_remove_the_same(
    line: str, beside: dict[str, Future[Json]]
) -> None:
    check(recorded("protected")[line], beside["protected"].result()[line], line)


@pytest.mark.parametrize("line", recorded("created"))
def test_commands_for_a_whole_cluster_keep_their_exit_codes_and_json(
    line: str, beside: dict[str, Future[Json]]
) -> None:
    check(recorded("created")[line], beside["created"].result()["commands"][line], line)


def test_a_program_for_the_first_release_creates_deploys_and_removes(
    beside: dict[str, Future[Json]],
) -> None:
    """program.json is what the program printed with 8a6e7b9 on its path."""
    (run,) = beside["created"].result()["programs"]
    assert run["exit code"] == 0, run["stderr"]
    before, now = recorded("program"), json.loads(run["stdout"])
    check(before, now, "program")
    assert now["stacks after create.remove"] == before["stacks after create.remove"]
