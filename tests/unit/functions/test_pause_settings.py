"""An opt-out by tag or annotation is a pause with an end.

A pause that a machine sets on itself lasts only for a limited time.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta
from typing import Unpack

import pytest
from hypothesis import given
from hypothesis import strategies as st

from functions.domain.machine.assess import assess
from functions.domain.machine.facts import UNTIL_CORRECTED, Absent, Facts, Pause, Unknown
from functions.domain.machine.pause_settings import (
    LONGEST_PAUSE,
    invalid_pauses,
    is_paused_by_annotation,
    pauses_from_tags,
    pauses_of,
)
from functions.domain.objects.resources import PAUSE_ANNOTATION, PAUSE_TAG, Instance, InstanceState
from functions.reconcile.guards import guard
from functions.reconcile.plan import Plan, RemoveMarks
from functions.reconcile.planner import make_plan
from tests.model.builders import (
    NOW,
    ONE,
    SETTINGS,
    WORKERS,
    facts,
    facts_but,
    fleet,
    group,
    instance,
    member,
    memory,
    node,
    pause,
)
from tests.model.changes import FactsChanges
from tests.model.strategies import FACTS

NOT_UNDERSTOOD = {
    "": "does not begin with a time",
    "tomorrow": "does not begin with a time",
    "until 2026-11-21T13:00:00Z": "does not begin with a time",
    "1 hour": "does not begin with a time",
    "2026-11-21T25:00:00Z": "does not begin with a time",
    "0001-01-01T00:00:00+14:00": "does not begin with a time",
    "2026-11-21T13:00:00": "names no time zone",
    "2026-11-21 13:00:00Z": "names no time zone",
    "2026-11-28T12:00:01Z": "is more than 7 days ahead",
    "2099-01-01T00:00:00Z the owner does not like it": "is more than 7 days ahead",
}


def of_group(text: str) -> Facts:
    return facts(fleet=fleet(group(member(ONE), tags={PAUSE_TAG: text})))


def of_instance(text: str) -> Facts:
    ours = instance()
    return facts(instance=replace(ours, tags=ours.tags | {PAUSE_TAG: text}))


def of_node(text: str, **changes: Unpack[FactsChanges]) -> Facts:
    return facts_but(changes, node=node(annotations={PAUSE_ANNOTATION: text}))


@pytest.mark.parametrize(
    ("seen", "of", "source"),
    [
        (of_group, WORKERS, f"tag {PAUSE_TAG}"),
        (of_instance, ONE, f"tag {PAUSE_TAG}"),
        (of_node, ONE, f"annotation {PAUSE_ANNOTATION}"),
    ],
)
def test_a_pause_has_a_subject_an_end_a_reason_and_a_source(
    seen: object, of: str, source: str
) -> None:
    (found,) = pauses_of(seen("2026-11-21T14:00:00+01:00 the disk is looked at"))  # type: ignore[operator]
    assert found == Pause(of, NOW + timedelta(hours=1), "the disk is looked at", source)
    assert (
        str(found)
        == f"{of} is paused by its {source} until 2026-11-21 13:00:00 UTC: the disk is looked at"
    )


def test_a_pause_by_tag_applies_beside_those_of_the_table_and_needs_no_reason() -> None:
    seen = replace(of_group("20261121T1300Z"), stored=memory(pauses=(pause(),)))
    assert [one.reason for one in pauses_of(seen)] == [
        "the network is being rebuilt",
        "no reason is given",
    ]


@pytest.mark.parametrize("text", ["2026-11-21T11:59:00Z", "2026-11-21T12:00:00Z it is done"])
def test_an_expired_pause_has_no_effect_and_is_not_reported_as_invalid(text: str) -> None:
    for seen in (of_group(text), of_instance(text), of_node(text)):
        assert not any(one.applies_to((ONE, WORKERS), NOW) for one in pauses_of(seen))
    assert (
        invalid_pauses(
            (group(tags={PAUSE_TAG: text}),),
            (),
            {ONE: node(annotations={PAUSE_ANNOTATION: text})},
            NOW,
        )
        == ()
    )


@pytest.mark.parametrize(("text", "why"), NOT_UNDERSTOOD.items())
def test_an_invalid_pause_tag_pauses_until_it_is_corrected(text: str, why: str) -> None:
    for seen in (of_group(text), of_instance(text)):
        (found,) = pauses_of(seen)
        assert found.until == UNTIL_CORRECTED
        assert found.applies_to((ONE, WORKERS), NOW + timedelta(days=365))
        assert why in str(found)
        assert "is paused by its invalid tag regrow:pause-until" in str(found)


@pytest.mark.parametrize(("text", "why"), NOT_UNDERSTOOD.items())
def test_an_invalid_pause_annotation_has_no_effect(text: str, why: str) -> None:
    assert pauses_of(of_node(text)) == ()
    (wrong,) = invalid_pauses((), (), {ONE: node(annotations={PAUSE_ANNOTATION: text})}, NOW)
    assert (wrong.subject, wrong.pause) == (ONE, None)
    assert why in (wrong.error or "")


@pytest.mark.parametrize(("text", "why"), NOT_UNDERSTOOD.items())
def test_an_invalid_pause_is_reported_with_its_text_its_source_and_what_it_must_be(
    text: str, why: str
) -> None:
    groups = (group(tags={PAUSE_TAG: text}),)
    nodes = {ONE: node(annotations={PAUSE_ANNOTATION: text})}
    tagged, annotated = invalid_pauses(groups, (), nodes, NOW)
    assert (tagged.subject, tagged.source) == (WORKERS, f"tag {PAUSE_TAG}")
    assert (annotated.subject, annotated.source) == (ONE, f"annotation {PAUSE_ANNOTATION}")
    assert annotated.error == tagged.error
    assert str(tagged.error).startswith(f"'{text}' {why}; it must be a time in UTC")
    assert pauses_of(of_group(text)) == (
        Pause(WORKERS, UNTIL_CORRECTED, str(tagged.error), tagged.source),
    )


def test_exactly_seven_days_ahead_is_not_too_far() -> None:
    (found,) = pauses_of(of_group("2026-11-28T12:00:00Z"))
    assert found.until == NOW + LONGEST_PAUSE


@pytest.mark.parametrize(
    ("reason", "said"),
    [("a\x07b", r"a\x07b"), ("x" * 201, "x" * 200), ("\x07" + "x" * 300, r"\x07" + "x" * 196)],
)
def test_a_pause_reason_is_shown_in_printable_characters_and_shortened(
    reason: str, said: str
) -> None:
    (found,) = pauses_of(of_group(f"2026-11-21T13:00:00Z {reason}"))
    assert found.reason == said


def test_unknown_groups_or_nodes_do_not_remove_other_pauses() -> None:
    text = "2026-11-21T13:00:00Z"
    assert pauses_of(facts(fleet=Unknown("no answer"), node=Unknown("no answer"))) == ()
    assert [one.subject for one in pauses_of(of_node(text, fleet=Unknown("no answer")))] == [ONE]
    assert [one.subject for one in pauses_of(replace(of_instance(text), node=Absent()))] == [ONE]


@pytest.mark.parametrize(
    ("ended", "lifecycle_state", "holds"),
    [
        (instance(), "InService", True),
        (instance(), "Standby", True),
        (instance(state=InstanceState.PENDING), "Pending", True),
        (instance(), "Pending:Wait", False),
        (instance(), "Warmed:Pending:Wait", False),
        (instance(), "Terminating", False),
        (instance(), "Terminating:Wait", False),
        (instance(state=InstanceState.SHUTTING_DOWN), "InService", False),
        (instance(state=InstanceState.STOPPED), "InService", False),
        (instance(state=InstanceState.TERMINATED), "InService", False),
        (Absent(), "InService", False),
        (Unknown("no answer"), "InService", False),
    ],
)
def test_an_annotation_pauses_neither_a_lifecycle_hook_nor_the_cleanup_of_a_dead_machine(
    ended: Instance | Absent, lifecycle_state: str, holds: bool
) -> None:
    listed = fleet(group(member(ONE, lifecycle_state)))
    seen = of_node("2026-11-21T13:00:00Z", instance=ended, fleet=listed)
    assert bool(pauses_of(seen)) is holds
    assert is_paused_by_annotation(seen) is holds


@pytest.mark.parametrize(
    ("since", "ends"),
    [
        (None, NOW + timedelta(days=6)),
        (NOW - timedelta(days=1), NOW + timedelta(days=6)),
        (NOW - timedelta(days=4), NOW + timedelta(days=3)),
        (NOW - timedelta(days=7), NOW),
        (NOW - timedelta(days=13), NOW - timedelta(days=6)),
        (Unknown("the table does not answer"), NOW + timedelta(days=6)),
    ],
)
def test_a_renewed_annotation_ends_seven_days_after_it_first_took_effect(
    since: datetime | Unknown | None, ends: object
) -> None:
    (found,) = pauses_of(of_node("2026-11-27T12:00:00Z", annotation_pause_since=since))
    assert found.until == ends


ANY_TEXT = st.text(max_size=60) | st.datetimes(timezones=st.timezones() | st.none()).map(
    lambda moment: f"{moment.isoformat()} x"
)


@pytest.mark.slow
@given(ANY_TEXT, st.timedeltas(timedelta(0), 2 * LONGEST_PAUSE))
def test_no_annotation_pauses_longer_than_the_longest_pause(text: str, after: timedelta) -> None:
    """Renewing the annotation must not extend the pause, because its start at NOW is recorded."""
    seen = of_node(text, observed_at=NOW + after, annotation_pause_since=NOW)
    for found in pauses_of(seen):
        assert found.until <= NOW + LONGEST_PAUSE
        assert str(found).isprintable()


@given(ANY_TEXT)
def test_a_pause_tag_ends_within_the_longest_pause_or_is_reported_as_invalid(
    text: str,
) -> None:
    (found,) = pauses_of(of_instance(text))
    wrong = invalid_pauses((), (of_instance(text).instance,), {}, NOW)  # type: ignore[arg-type]
    assert (found.until == UNTIL_CORRECTED) is bool(wrong)
    assert found.until == UNTIL_CORRECTED or found.until <= NOW + LONGEST_PAUSE
    assert str(found).isprintable()


@pytest.mark.slow
@given(FACTS)
def test_no_annotation_prevents_work_on_a_machine_that_is_ending(seen: Facts) -> None:
    bare = seen
    if not isinstance(seen.node, Absent | Unknown):
        kept = {key: text for key, text in seen.node.annotations.items() if key != PAUSE_ANNOTATION}
        bare = replace(seen, node=replace(seen.node, annotations=kept))
    verdict = assess(seen)
    plan = make_plan(verdict, seen, SETTINGS.policy)
    said, without = (
        guard(plan, verdict, one, max_in_flight=2, policy=SETTINGS.policy) for one in (seen, bare)
    )
    if verdict.member and (verdict.member.waits_in_any_hook or verdict.member.terminating):
        assert said == without
    if not is_paused_by_annotation(seen):
        assert said == without


def test_pause_tags_apply_even_if_the_table_does_not_answer() -> None:
    seen = replace(of_group("2026-11-21T13:00:00Z"), stored=Unknown("DynamoDB does not answer"))
    plan = Plan((RemoveMarks(ONE, "uid", "it runs"),))
    refused = guard(plan, assess(seen), seen, max_in_flight=2, policy=SETTINGS.policy)
    assert refused is not None
    assert f"{WORKERS} is paused by its tag" in refused.reason


def test_a_pause_reason_keeps_its_own_letters_if_they_are_printable() -> None:
    until = (NOW + timedelta(hours=1)).isoformat()
    paused = [group(tags={PAUSE_TAG: f"{until} {reason}"}) for reason in ("Übung", "a\x07bell")]
    assert [pause.reason for pause in pauses_from_tags(paused, (), NOW)] == ["Übung", r"a\x07bell"]
