"""Commands that change something answer in sentences, and with `-o json` as the function does."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from functions.admin.commands import handle
from functions.domain.policy.policy import Mode
from functions.errors import RefusedError
from tests.integration.functions.answering import answer_json
from tests.model.builders import NOW, ONE, SETTINGS, WORKERS, pause
from tests.model.fakes import desk_of
from tests.model.worlds import a_cluster
from tests.regrow.installed import answered, run

GROUP = "web (spot) $(x)"


def test_a_pause_says_its_end_and_how_to_end_it_earlier(functions):
    world = a_cluster()
    world.groups[GROUP] = replace(world.groups.pop(WORKERS), name=GROUP)
    answered(functions, world, do="pause", of=GROUP, minutes=60, reason="disk\x1b check")
    assert run("pause", GROUP, "--reason", "x").output.splitlines() == [
        rf"Regrow leaves {GROUP} alone until 2026-11-21 13:00 UTC. Reason: disk\x1b check",
        f"To end the pause earlier: regrow resume '{GROUP}' --region us-east-1",
    ]


def test_resume_names_the_pause_that_stays(functions):
    world = a_cluster()
    world.pauses[WORKERS] = pause(WORKERS)
    answered(functions, world, do="resume", of=ONE)
    assert run("resume", ONE).output.startswith(
        f"`regrow pause` no longer holds {ONE}. But {WORKERS} is paused until"
    )
    answer = json.loads(run("resume", ONE, "-o", "json").output)
    assert list(answer) == ["did", "of", "still_paused"]


@pytest.mark.parametrize(
    ("arguments", "sentence"),
    [
        (["drill"], f"EC2 now terminates {ONE} of {WORKERS} without a shutdown."),
        (["replace", "--no-wait"], f"Regrow now drains {ONE} of {WORKERS}."),
    ],
)
def test_the_id_that_was_confirmed_is_terminated_and_not_the_name(functions, arguments, sentence):
    desk, request = desk_of(a_cluster()), {"do": arguments[0], "machine": "10.77.1.1"}
    functions.answers[:] = [
        answer_json(handle(request | {"dry_run": dry_run}, desk, SETTINGS, now=NOW))
        for dry_run in (True, False)
    ]
    result = run(*arguments, "10.77.1.1", "--yes")
    assert f"This terminates {ONE} (10.77.1.1) of {WORKERS}" in result.stderr
    assert result.stdout.startswith(sentence)
    assert ONE in str(functions.requests[-1].body)


def test_the_command_that_lifts_a_refusal_can_be_copied():
    world = a_cluster()
    world.groups[GROUP] = replace(world.groups.pop(WORKERS), name=GROUP)
    observing = replace(SETTINGS, policy=replace(SETTINGS.policy, mode=Mode.OBSERVE))
    with pytest.raises(RefusedError) as raised:
        handle({"do": "replace", "machine": ONE}, desk_of(world), observing, now=NOW)
    assert str(raised.value).endswith(f"regrow heal '{GROUP}'")


def test_dead_letters_end_with_the_next_step(functions):
    letter = {"queue": "inbox", "id": "1", "machines": [ONE], "sent_at": "12:00", "stays": None}
    letters = [letter, letter | {"stays": "it is not JSON"}]
    functions.answers[:] = [
        answer_json({"dead_letters": letters}),
        answer_json({"did": "put-back", "put_back": letters[:1], "left": letters[1:]}),
    ]
    assert "To return 1 to the queue: regrow dead-letters put-back" in run("dead-letters").output
    assert "Regrow has returned 1 of 2 events." in run("dead-letters", "put-back").output


@pytest.mark.parametrize("has_hook", [True, False])
def test_replace_promises_a_drain_only_if_the_group_has_its_hook(functions, has_hook):
    world = a_cluster()
    if not has_hook:
        world.hooks[WORKERS] = ()
    answered(functions, world, do="replace", machine=ONE, dry_run=True)
    said = run("replace", ONE, "--dry-run").output
    assert ("would drain" in said) is has_hook
    assert ("without a drain, because drill-worker lacks" in said) is not has_hook
