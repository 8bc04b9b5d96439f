"""A machine accepts a request of a restore only in order, however late or often it arrives."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from infra.node.base.failures import NodeError
from infra.node.etcd_data.restore_record import (
    WHEN_DONE,
    Record,
    RecordFile,
    RefusedError,
    Request,
    after,
)

PHASES = [*WHEN_DONE, *WHEN_DONE.values()]
ACCEPTED_IN = {
    "freezing": {"freezing", "frozen"},
    "restoring": {"frozen", "restoring", "restored"},
    "starting": {"restored", "starting", "started"},
    "thawing": set(PHASES) - {"starting", "started"},
}


def outcome(record: Record | None, request: Request) -> str:
    try:
        return after(record, request).phase
    except RefusedError:
        return "refused"


@pytest.mark.parametrize("asked", WHEN_DONE)
def test_a_request_is_accepted_only_in_its_phases_and_never_with_an_older_number(
    asked: str,
) -> None:
    def accepting(number: int) -> set[str]:
        request = Request(asked, number)
        return {phase for phase in PHASES if outcome(Record(2, phase), request) != "refused"}

    assert accepting(1) == set()
    assert accepting(2) == ACCEPTED_IN[asked]
    assert accepting(3) == (set(PHASES) if asked in ("freezing", "thawing") else set())


def test_a_thaw_that_overtakes_its_freeze_does_no_work_and_makes_the_freeze_late() -> None:
    record = after(None, Request("thawing", 1))
    assert not record.has_work
    assert outcome(record, Request("freezing", 1)) == "refused"
    assert outcome(record, Request("freezing", 2)) == "freezing"


def test_a_running_restore_keeps_its_source() -> None:
    record = after(Record(1, "frozen"), Request("restoring", 1, "bucket/a.db"))
    assert after(record, Request("restoring", 1, "bucket/a.db")) == record
    with pytest.raises(RefusedError, match=r"restore 1 uses bucket/a\.db"):
        after(record, Request("restoring", 1))


@given(st.lists(st.none() | st.builds(Request, st.sampled_from([*WHEN_DONE]), st.integers(1, 3))))
def test_old_data_is_kept_for_a_thaw_exactly_until_the_start(events: list[Request | None]) -> None:
    """None lets the work of the present phase end."""
    record, to_undo = Record(1, "frozen"), ""
    for event in events:
        if event is None and record.phase in ("freezing", "thawing"):
            record, to_undo = replace(record, phase=WHEN_DONE[record.phase], kept=""), ""
        elif event is None:
            record = replace(record, phase=WHEN_DONE.get(record.phase, record.phase))
        elif outcome(record, event) != "refused":
            record = after(record, event)
            undone_by = {"restoring": f"before-restore-{event.number}", "starting": ""}
            to_undo = undone_by.get(event.phase, to_undo)
        assert record.kept == to_undo


@pytest.mark.parametrize("end", ["started", "thawed"])
def test_the_boot_waits_until_the_restore_is_over(tmp_path: Path, end: str) -> None:
    records = RecordFile(tmp_path / "restore.json", tmp_path)
    to_come = [*(phase for phase in PHASES if phase not in ("started", "thawed")), end]

    def go_on(_: float) -> None:
        records.change(lambda _: Record(1, to_come.pop(0)))

    records.wait_until_over(go_on)
    assert len(to_come) == 7
    go_on(0)
    records.wait_until_over(go_on)
    assert to_come == []


def test_a_record_that_cannot_be_read_does_not_count_as_no_restore(tmp_path: Path) -> None:
    (tmp_path / "restore.json").write_text("{}")
    with pytest.raises(NodeError, match=r"restore\.json is not the record of a restore"):
        RecordFile(tmp_path / "restore.json", tmp_path).read()
