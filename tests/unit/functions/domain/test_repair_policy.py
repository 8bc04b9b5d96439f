"""The repair steps for an unhealthy machine come in order, and each comes when it is due.

Only valid tags change the repair sequence.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from functions.domain.objects.resources import Group
from functions.domain.policy.repair_policy import (
    IMPAIRED_AFTER_TAG,
    REPAIR_IMPAIRED_TAG,
    REPAIR_SILENT_TAG,
    SILENT_AFTER_TAG,
    HealthProblem,
    NextRepair,
    RepairAction,
    RepairAttempt,
    RepairPolicy,
    RepairRecord,
    RepairStep,
    Symptom,
    next_repair,
    parse_repair_steps,
    repair_policy_of,
)
from tests.model.builders import NOW, ONE, WORKERS, group

USUAL = RepairPolicy()
ORDER = list(RepairAction)
TAGS = (IMPAIRED_AFTER_TAG, SILENT_AFTER_TAG, REPAIR_IMPAIRED_TAG, REPAIR_SILENT_TAG)


def s(seconds: float) -> timedelta:
    return timedelta(seconds=seconds)


def doubt(*tried: tuple[RepairAction, float]) -> RepairRecord:
    """Return the record of a problem that began at NOW.

    Each attempt is a repair step with its time in seconds after NOW.
    """
    return RepairRecord(
        ONE, WORKERS, NOW, tuple(RepairAttempt(rung, NOW + s(seconds)) for rung, seconds in tried)
    )


def trouble(sign: Symptom = Symptom.SILENT) -> HealthProblem:
    return HealthProblem(sign, NOW, ("it says nothing",))


@pytest.mark.parametrize(
    ("sign", "tried", "rung", "after_s"),
    [
        (Symptom.SILENT, [], RepairAction.RESTART, 180),
        (Symptom.SILENT, [(RepairAction.RESTART, 180)], RepairAction.REBOOT, 270),
        (
            Symptom.SILENT,
            [(RepairAction.RESTART, 180), (RepairAction.REBOOT, 270)],
            RepairAction.REPLACE,
            690,
        ),
        (
            Symptom.SILENT,
            [(RepairAction.RESTART, 180), (RepairAction.REBOOT, 270), (RepairAction.REPLACE, 690)],
            RepairAction.REPLACE,
            990,
        ),
        (Symptom.IMPAIRED, [], RepairAction.REPLACE, 120),
        (Symptom.IMPAIRED, [(RepairAction.REPLACE, 120)], RepairAction.REPLACE, 420),
        (Symptom.IMPAIRED, [(RepairAction.RESTART, 100)], RepairAction.REPLACE, 190),
        (
            Symptom.IMPAIRED,
            [(RepairAction.RESTART, 100), (RepairAction.REBOOT, 190)],
            RepairAction.REPLACE,
            610,
        ),
        (Symptom.SILENT, [(RepairAction.REPLACE, 120)], RepairAction.REPLACE, 420),
        (Symptom.SILENT, [(RepairAction.RESTART, -3600)], RepairAction.REBOOT, 180),
    ],
    ids=[
        "a silent kubelet is restarted after three minutes",
        "then its machine is rebooted",
        "then it is replaced",
        "a replacement that did not come is asked for again",
        "an impaired machine is replaced after two minutes",
        "and again",
        "what EC2 calls impaired waits for the restart that was begun",
        "and for the reboot that was begun",
        "a machine that is to be replaced is not restarted any more",
        "a restart an hour ago is not repeated, and a new problem gets its full wait",
    ],
)
def test_the_default_repair_sequence(
    sign: Symptom, tried: list[tuple[RepairAction, float]], rung: RepairAction, after_s: float
) -> None:
    assert next_repair(trouble(sign), doubt(*tried), USUAL) == NextRepair(rung, NOW + s(after_s))


def test_a_problem_without_a_record_begins_with_the_first_repair_step() -> None:
    assert next_repair(trouble(), None, USUAL) == next_repair(trouble(), doubt(), USUAL)


@pytest.mark.parametrize("sign", Symptom)
def test_without_repair_steps_no_repair_is_due(sign: Symptom) -> None:
    nothing = RepairPolicy(impaired=(), silent=())
    assert next_repair(trouble(sign), None, nothing) == NextRepair(None, NOW + nothing.delay(sign))


def test_attempts_under_an_earlier_repair_sequence_cause_no_wait() -> None:
    changed = RepairPolicy(silent=(RepairStep(RepairAction.REPLACE, s(300)),))
    assert next_repair(trouble(), doubt((RepairAction.RESTART, 200)), changed) == NextRepair(
        RepairAction.REPLACE, NOW + s(200)
    )


def test_waits_for_repair_steps_begin_when_the_current_problem_began() -> None:
    later = replace(doubt(), since=NOW + s(100))
    assert next_repair(trouble(), later, USUAL) == NextRepair(RepairAction.RESTART, NOW + s(280))
    tried = replace(doubt((RepairAction.RESTART, 180)), since=NOW + s(200))
    assert next_repair(trouble(), tried, USUAL) == NextRepair(RepairAction.REBOOT, NOW + s(380))


def test_an_attempt_is_added_to_earlier_ones_and_ends_the_healthy_time() -> None:
    before = replace(doubt((RepairAction.RESTART, 180)), healthy_since=NOW)
    assert before.with_attempt(RepairAction.REBOOT, NOW + s(270)) == doubt(
        (RepairAction.RESTART, 180), (RepairAction.REBOOT, 270)
    )


def test_waits_from_five_seconds_to_a_day_are_accepted() -> None:
    assert parse_repair_steps("restart=5 replace=86400") == (
        RepairStep(RepairAction.RESTART, s(5)),
        RepairStep(RepairAction.REPLACE, s(86_400)),
    )
    for seconds in (5, 86_400):
        of = repair_policy_of(group(tags={SILENT_AFTER_TAG: str(seconds)}), USUAL)
        assert (of.silent_after, of.errors) == (s(seconds), ())


def test_a_repair_sequence_without_a_replacement_ends_after_its_last_step() -> None:
    only = RepairPolicy(
        silent=(RepairStep(RepairAction.RESTART, s(60)), RepairStep(RepairAction.REBOOT, s(90)))
    )
    ended = next_repair(
        trouble(), doubt((RepairAction.RESTART, 180), (RepairAction.REBOOT, 240)), only
    )
    assert ended == NextRepair(None, NOW + s(330))


WAITS = st.integers(5, 86_400).map(s)
SEQUENCES = st.lists(st.sampled_from(ORDER), unique=True, max_size=3).flatmap(
    lambda rungs: st.tuples(
        *(st.builds(RepairStep, st.just(rung), WAITS) for rung in sorted(rungs, key=ORDER.index))
    )
)
REPAIRS = st.builds(RepairPolicy, WAITS, WAITS, SEQUENCES, SEQUENCES)


@given(REPAIRS, st.lists(st.sampled_from(Symptom), min_size=1, max_size=12))
def test_repair_steps_come_in_order_and_on_time_and_only_the_last_is_repeated(
    repair: RepairPolicy, signs: list[Symptom]
) -> None:
    """The order must hold even if the machine's symptom changes between two repair steps."""
    at, known = NOW, doubt()
    for sign in signs:
        due = next_repair(trouble(sign), known, repair)
        assert due.at >= NOW + repair.delay(sign)
        if due.action is None:
            continue
        for one in known.attempts:
            waits = {wait.action: wait.timeout for wait in repair.silent + repair.steps(sign)}
            assert due.at >= one.at + waits.get(one.action, timedelta(0))
        assert due.action in [wait.action for wait in repair.steps(sign)] + [
            RepairAction.REPLACE
        ] * bool(known.attempts)
        at = max(at, due.at)
        known = known.with_attempt(due.action, at)
    tried = [one.action for one in known.attempts]
    assert tried == sorted(tried, key=ORDER.index)
    assert all(tried.count(rung) <= 1 for rung in (RepairAction.RESTART, RepairAction.REBOOT))


@pytest.mark.slow
@given(SEQUENCES)
def test_a_repair_sequence_is_read_as_it_was_written(sequence: tuple[RepairStep, ...]) -> None:
    text = (
        " ".join(f"{one.action.value}={one.timeout.total_seconds():.0f}" for one in sequence)
        or "none"
    )
    assert parse_repair_steps(text) == sequence


def test_a_repair_step_without_a_number_waits_five_minutes() -> None:
    assert parse_repair_steps("restart  reboot=60\treplace") == (
        RepairStep(RepairAction.RESTART, s(300)),
        RepairStep(RepairAction.REBOOT, s(60)),
        RepairStep(RepairAction.REPLACE, s(300)),
    )


UNREADABLE_SEQUENCES = [
    "", " ", "nothing", "none none", "none restart", "reboot restart", "restart restart",
    "replace reboot",
    "restart=4", "restart=0", "restart=86401", "restart=999999", "restart=-90", "restart=9.5",
    "restart=90s",
    "restart=", "=90", "Restart", "restart,reboot", "restart=90=90", "restart = 90", "terminate",
    "restart=\N{SUPERSCRIPT TWO}0", "restart=\N{ARABIC-INDIC DIGIT NINE}0",
]  # fmt: skip
UNREADABLE_TIMES = [
    "",
    "4",
    "86401",
    "-180",
    "180s",
    "3 minutes",
    "1e3",
    "\N{ARABIC-INDIC DIGIT NINE}9",
    "9" * 5000,
]


@pytest.mark.parametrize("text", UNREADABLE_SEQUENCES)
def test_an_invalid_repair_sequence_is_refused(text: str) -> None:
    assert parse_repair_steps(text) is None


@pytest.mark.parametrize(
    ("tag", "text"),
    [(tag, text) for tag in TAGS[2:] for text in UNREADABLE_SEQUENCES]
    + [(tag, text) for tag in TAGS[:2] for text in UNREADABLE_TIMES],
)
def test_an_unreadable_tag_stops_repairs_and_is_reported_with_its_valid_values(
    tag: str, text: str
) -> None:
    found = repair_policy_of(group(tags={tag: text}), USUAL)
    assert (found.impaired, found.silent) == ((), ())
    (wrong,) = found.errors
    assert wrong.startswith(f"the group's tag {tag} has the invalid value {text!r}; it must be ")


def test_all_invalid_tags_are_reported_at_once() -> None:
    found = repair_policy_of(group(tags=dict.fromkeys(TAGS, "?")), USUAL)
    assert [text.split()[3] for text in found.errors] == list(TAGS)


@pytest.mark.parametrize("of", [group(), group(tags={"Name": "w", "regrow:cluster": "drill"})])
def test_a_group_without_repair_tags_has_the_default_policy(of: Group) -> None:
    assert repair_policy_of(of, USUAL) == USUAL


def test_a_machine_in_no_group_is_only_restarted() -> None:
    repair = repair_policy_of(None, USUAL)
    assert ([one.action for one in repair.silent], repair.impaired) == ([RepairAction.RESTART], ())
    assert repair.errors


def test_each_tag_of_a_group_replaces_only_its_own_default() -> None:
    tags = {SILENT_AFTER_TAG: "60", REPAIR_SILENT_TAG: "reboot=30", REPAIR_IMPAIRED_TAG: "none"}
    assert repair_policy_of(group(tags=tags), USUAL) == RepairPolicy(
        impaired_after=USUAL.impaired_after,
        silent_after=s(60),
        impaired=(),
        silent=(RepairStep(RepairAction.REBOOT, s(30)),),
    )
