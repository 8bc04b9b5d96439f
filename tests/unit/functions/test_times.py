"""The times of a drain are planned backwards, so that it ends before AWS interrupts the machine."""

from __future__ import annotations

from datetime import timedelta

from hypothesis import given
from hypothesis import strategies as st

from functions.domain.machine.assess import Verdict, VerdictKind
from functions.domain.objects.notice import Cause, Notice
from functions.domain.policy.drain_policy import DrainPolicy, OnDeadline
from functions.domain.policy.policy import Policy
from functions.reconcile.plans.drain import INTERRUPTION_MARGIN, DrainSchedule, drain_schedule
from tests.model.builders import NOW, ONE, group, member

AGES = st.timedeltas(timedelta(0), timedelta(days=2))
NOTICES = st.builds(
    lambda cause, ahead: Notice(cause, "terminate", NOW, NOW + ahead),
    st.sampled_from(Cause),
    st.timedeltas(-timedelta(days=1), timedelta(days=14)),
)
POLICIES = st.builds(
    DrainPolicy,
    deadline=st.timedeltas(timedelta(seconds=10), timedelta(days=2)),
    on_deadline=st.sampled_from(OnDeadline),
)


def a_drain(
    notice: Notice | None, policy: DrainPolicy, age: timedelta, *, held: bool
) -> DrainSchedule:
    there = member(ONE, "Terminating:Wait" if held else "InService")
    verdict = Verdict(VerdictKind.LEAVING, "it goes", group(there), there, notice=notice)
    return drain_schedule(verdict, NOW - age, policy, NOW)


@given(st.none() | NOTICES, POLICIES, AGES, st.booleans())
def test_a_drain_ends_with_the_hooks_deadline_or_the_interruption_whichever_is_first(
    notice: Notice | None, policy: DrainPolicy, age: timedelta, held: bool
) -> None:
    ends_at = a_drain(notice, policy, age, held=held).ends_at
    limits = [NOW - age + policy.deadline] if held else []
    # A machine that still runs after the announced time was not interrupted.
    if notice and notice.interrupted_at and notice.interrupted_at > NOW:
        limits.append(notice.interrupted_at - INTERRUPTION_MARGIN)
    assert (ends_at is None) == (not limits)
    for limit in limits:
        assert ends_at is not None
        assert ends_at <= limit
    assert ends_at is None or ends_at in limits


@given(st.none() | NOTICES, POLICIES, AGES, st.booleans())
def test_each_phase_of_a_drain_gets_its_share_of_the_time(
    notice: Notice | None, policy: DrainPolicy, age: timedelta, held: bool
) -> None:
    times = a_drain(notice, policy, age, held=held)
    since = NOW - age
    assert times.requests_until >= since
    assert (times.deletes_from is not None) == (
        times.ends_at is not None and policy.on_deadline is OnDeadline.DELETE
    )
    if times.ends_at is None:
        return
    assert times.order_until is not None
    # A notice that arrives too late leaves no time for any phase.
    last = max(times.ends_at, since)
    assert since <= times.requests_until <= times.order_until <= last
    assert times.requests_until - since <= (last - since) / 3 + timedelta(microseconds=1)
    if times.deletes_from is not None:
        assert times.deletes_from <= times.ends_at
        assert times.deletes_from >= min(since, times.ends_at)


@given(POLICIES)
def test_maintenance_is_planned_early_enough_for_a_full_drain(
    policy: DrainPolicy,
) -> None:
    ahead = Policy(drain=policy).maintenance_lead_time
    notice = Notice(Cause.MAINTENANCE, "instance-reboot", NOW, NOW + ahead)
    ends_at = a_drain(notice, policy, timedelta(0), held=False).ends_at
    assert ends_at is not None
    assert ends_at - NOW >= policy.deadline
