"""Plan the join of a new machine: give it a token, or give up its launch."""

from __future__ import annotations

from datetime import datetime, timedelta

from functions.domain.machine.assess import Verdict
from functions.domain.machine.facts import Absent, Facts
from functions.domain.objects.durations import duration_text
from functions.domain.objects.join_records import (
    MAX_UNOBSERVED,
    Admission,
    Approval,
    JoinRecord,
    JoinState,
)
from functions.domain.objects.resources import (
    STANDALONE,
    Instance,
    Node,
    Role,
    Transition,
    instance_of_provider_id,
)
from functions.reconcile.plan import (
    LATER,
    SOON,
    AlertLaunchFailed,
    ApproveCertificates,
    CompleteHook,
    ExtendJoinDeadline,
    Heartbeat,
    IssueJoinToken,
    RecordFailedLaunch,
    Requeue,
    ResetFailedLaunches,
    RevokeJoinToken,
    Step,
)
from functions.reconcile.plans.hooks import abandon_launch

SERVING_CERTIFICATE_WITHIN = timedelta(minutes=5)
# Passes come every second or two. The join deadline is stored less often than that.
_STORED_EVERY = MAX_UNOBSERVED / 3
# Machines that a group launches together reach their join deadlines within this time.
SIMULTANEOUS_WITHIN = timedelta(seconds=10)
# Even if its event is lost and one sweep fails, a new machine has its first pass within this time.
_USUAL_WAIT = timedelta(minutes=3)


def plan_join(
    verdict: Verdict, facts: Facts, until: datetime, *extensions: ExtendJoinDeadline
) -> tuple[Step, ...]:
    """Return the next steps for a launched machine that has not joined the cluster yet.

    Its launch is given up at `until`. The `extensions` store this deadline. They are part of the
    plan as long as the machine can still be admitted.

    The first of these cases applies:

    1. A certificate was denied: the launch is given up.
    2. The Node is Ready: the machine goes into service.
    3. The deadline has come: the launch is given up, unless the machine was healthy before.
    4. The machine joins by itself: Regrow only waits.
    5. Otherwise the machine gets a token, or its certificate requests are decided.
    """
    # An instance that EC2 does not know cannot join.
    if not isinstance(facts.instance, Instance):
        return ()
    launched_at = facts.instance.launched_at
    join = facts.join_of(launched_at)
    approval = facts.approval_of(launched_at)
    denial = approval.denial_reason if approval else None
    by_itself = verdict.group is not None and verdict.group.joins_by_itself
    if not denial and isinstance(facts.node, Node) and _is_ready(facts.node, facts, by_itself):
        return _joined(verdict, facts, join)
    progress = _progress(facts, join, approval, by_itself)
    steps: list[Step] = []
    if verdict.group and verdict.waits_in_hook(Transition.LAUNCHING):
        steps.append(
            Heartbeat(facts.instance_id, verdict.group.name, Transition.LAUNCHING, "it is joining")
        )
    if denial:
        return (*steps, *plan_failed_launch(verdict, facts, denial))
    if facts.observed_at >= until:
        if _was_in_service(facts, launched_at):
            reason = f"{progress}; it was healthy before, so the timeout of its hook counts"
            return (Requeue(LATER, reason),)
        since_launch = duration_text(facts.observed_at - launched_at)
        because = f"{progress}, {since_launch} after its launch"
        has_waited_for_others = facts.observed_at >= until + SIMULTANEOUS_WITHIN
        waiting = _wait_for_other_failures(verdict, facts, because, alone=has_waited_for_others)
        return (
            *steps,
            *extensions,
            *(waiting or plan_failed_launch(verdict, facts, because)),
        )

    if by_itself:
        return (*steps, *extensions, Requeue(SOON, progress))
    token_runs_out = (
        join is not None
        and join.state is JoinState.ISSUED
        and not join.token_is_valid(facts.observed_at)
    )
    if token_runs_out:
        # A new token replaces the old one, and with it all requests that were made with it.
        reason = "it may have asked for its certificates before its token runs out"
        steps.append(ApproveCertificates(facts.instance_id, reason))
    if _needs_no_token(join, facts.observed_at):
        steps.append(
            ApproveCertificates(
                facts.instance_id, "it may have asked for its certificates", extensions
            )
        )
    elif facts.admission_of(launched_at):
        steps.append(IssueJoinToken(facts.instance_id, verdict.reason, extensions))
    else:
        # Store the admission first, because `mint` reads it.
        if_refused = _make_way(verdict, facts, launched_at)
        steps += (*extensions, IssueJoinToken(facts.instance_id, verdict.reason, (), if_refused))
    return (*steps, Requeue(SOON, progress))


def _make_way(verdict: Verdict, facts: Facts, launched_at: datetime) -> CompleteHook | None:
    """Return the step that abandons a worker which had to wait for its first call of `mint`.

    A pause, such as that of an upgrade, has held it while the cluster and its group may have
    changed. So its refusal is no failed launch. `issue_token` allows that for one batch an hour.
    """
    group = verdict.group
    if not (group and group.role is Role.WORKER and verdict.waits_in_hook(Transition.LAUNCHING)):
        return None
    is_new = isinstance(facts.node, Absent) and not (facts.join_records or facts.record)
    if not is_new or facts.observed_at - launched_at < _USUAL_WAIT:
        return None
    reason = "it has waited for Regrow, and its group may launch another image by now"
    return CompleteHook(facts.instance_id, group.name, Transition.LAUNCHING, reason, abandon=True)


def has_open_join(facts: Facts) -> bool:
    """Return whether a join of the machine has not ended yet."""
    return any(join.is_open for join in facts.join_records)


def extend_deadline(
    admission: Admission, before: Admission | None, role: Role
) -> tuple[ExtendJoinDeadline, ...]:
    """Store the join deadline, unless it was stored less than _STORED_EVERY ago.

    `before` is the admission that the table has now. None means that this is the first one.
    """
    if before and admission.updated_at - before.updated_at < _STORED_EVERY:
        return ()
    reason = f"it may join until {admission.deadline:%T} UTC"
    return (ExtendJoinDeadline(admission, role, reason),)


def _joined(verdict: Verdict, facts: Facts, join: JoinRecord | None) -> tuple[Step, ...]:
    """Return the last steps for a machine whose Node is Ready.

    They complete its launch hook, reset the group's failed launches, approve its certificates and
    delete its token. Each step is there only if it has something to do.
    """
    machine = facts.instance_id
    group = verdict.group
    ready = "its Node is Ready"
    steps: list[Step] = []
    if group and verdict.waits_in_hook(Transition.LAUNCHING):
        steps.append(CompleteHook(machine, group.name, Transition.LAUNCHING, ready))
    groups_with_failures = {launch.group for launch in facts.failed_launches}
    if group and group.name in groups_with_failures:
        steps.append(ResetFailedLaunches(group.name, ready))
    if join:
        steps.append(ApproveCertificates(machine, "its serving certificate may still be asked for"))
    if join and join.is_open:
        steps.append(RevokeJoinToken(machine, f"{ready}, so its token and bundle are deleted"))
        return (*steps, Requeue(SOON, "it is going into service"))
    # If the token is already deleted, nothing is left to do. The hook of another program may still
    # hold the machine for long.
    return (*steps, Requeue(LATER, "it is going into service"))


def _wait_for_other_failures(
    verdict: Verdict, facts: Facts, because: str, *, alone: bool
) -> tuple[Step, ...]:
    """Count a failed launch some seconds before it is abandoned.

    A group replaces each abandoned launch. So launches that fail together are all counted first. If
    there are too many, Regrow suspends further launches before the first one is abandoned.

    Control planes join one after another, so they never fail together.

    `alone` means that the time to wait for other failures is over. No steps mean that the launch
    may be abandoned now.
    """
    group = verdict.group
    if (
        group is None
        or group.role is Role.CONTROL_PLANE
        or facts.is_outdated
        or not verdict.waits_in_hook(Transition.LAUNCHING)
    ):
        return ()
    is_counted = any(launch.instance == facts.instance_id for launch in facts.failed_launches)
    if is_counted and alone:
        return ()
    wait = Requeue(SOON, f"other launches of {group.name} may fail too")
    if is_counted:
        return (wait,)
    return (RecordFailedLaunch(facts.instance_id, group.name, because, facts.zone), wait)


def plan_failed_launch(verdict: Verdict, facts: Facts, because: str) -> tuple[Step, ...]:
    """Give up the launch, and send an alert.

    A machine without a launch hook is in service already, so it keeps running.
    """
    machine = facts.instance_id
    group = verdict.group
    steps: list[Step] = []
    if facts.join_records:
        reason = f"Regrow gives up its launch: {because}"
        steps.append(RevokeJoinToken(machine, reason))
    if group:
        steps.append(AlertLaunchFailed(machine, group.name, because))
    elif facts.is_user_provisioned:
        steps.append(AlertLaunchFailed(machine, STANDALONE, because))
    if ending := abandon_launch(verdict, facts, because):
        steps += (*ending, Requeue(LATER, "it is not gone yet"))
    return tuple(steps)


def _is_ready(node: Node, facts: Facts, by_itself: bool) -> bool:
    """Return whether the Node is Ready and surely belongs to this instance.

    A machine that joins by itself needs no providerID. `assess.find_conflict` has already checked
    that the Node is its own.
    """
    names_instance = by_itself or instance_of_provider_id(node.provider_id) == facts.instance_id
    return node.ready and node.initialised and names_instance


def _was_in_service(facts: Facts, launched_at: datetime) -> bool:
    """Return whether the machine was already healthy at some time after this launch.

    It then comes back from standby, so the time since its launch does not matter.
    """
    return facts.record is not None and facts.record.first_seen > launched_at


def _needs_no_token(join: JoinRecord | None, at: datetime) -> bool:
    """Return whether the machine needs no new token.

    A join that has ended does not begin again for the same launch.
    """
    if join is None or join.state is JoinState.MINTING:
        return False
    return join.state is JoinState.ENDED or join.token_is_valid(at)


def _progress(
    facts: Facts,
    join: JoinRecord | None,
    approval: Approval | None,
    by_itself: bool,
) -> str:
    """Return how far the join has come, as the reason for a wait or a failure."""
    if isinstance(facts.node, Node):
        names_instance = by_itself or facts.node.provider_id
        return "its Node is not Ready" if names_instance else "its Node names no instance"
    if by_itself:
        return "it joins by itself, and has no Node"
    if approval and approval.client_approved_at:
        return "it has its certificate, but no Node"
    if join and join.state is JoinState.ISSUED:
        return "it has its token, but has not asked for its certificate"
    return "it has no token to join with"
