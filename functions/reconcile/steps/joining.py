"""Let a machine join through the functions `mint` and `approve`, or give up its launch."""

from __future__ import annotations

from datetime import datetime, timedelta
from functools import partial

from functions.domain.alerts import alert_texts
from functions.domain.disruption.zones import ShiftKind, ZonalShift
from functions.domain.machine.facts import FailedLaunch, Unknown, read_or_unknown
from functions.domain.machine.known_lines import without_secrets
from functions.domain.objects.history import Entry
from functions.domain.objects.resources import STANDALONE, InstanceId, Role, Transition
from functions.errors import ConfigurationError, RetryableError
from functions.reconcile.cluster_snapshot import suspension_key
from functions.reconcile.notify import FAILING_FOR, notify, notify_if_lasting
from functions.reconcile.plan import (
    LATER,
    SOON,
    AlertLaunchFailed,
    ApproveCertificates,
    ExtendJoinDeadline,
    IssueJoinToken,
    RecordFailedLaunch,
    RevokeJoinToken,
    ShiftLaunches,
    SuspendLaunches,
)
from functions.reconcile.ports import Ports
from functions.reconcile.steps.hooks import complete
from functions.reconcile.steps.results import Failed, MustWait, Unchanged

_DAY = timedelta(days=1)
_SHIFT_LASTS = timedelta(hours=1)
# Characters from the end of the boot log. An item of the table holds at most 400 kB.
_STORED_LOG_LENGTH = 16_000
# Characters in the alert.
_ALERT_LOG_LENGTH = 2_000
# After a pause, each waiting worker has its pass within this time.
_WAY_MADE_WITHIN = timedelta(minutes=2)


def issue_token(step: IssueJoinToken, ports: Ports, *, at: datetime) -> MustWait | Unchanged | None:
    """Call `mint`, then store the join deadline.

    If `mint` refuses the machine, the operator gets an alert, and the plan waits. The plan also
    waits if `mint` cannot decide yet.
    """
    answer = ports.joining.mint(step.instance)
    ports.log.info("mint", machine=step.instance, did=answer.did, reason=answer.reason)
    for extension in step.deadline_extensions:
        extend_deadline(extension, ports, at=at)
    match answer.did:
        case "minted" | "revoked":
            return None
        case "is_minted" | "nothing":
            return Unchanged()
        case "refused" if step.if_refused and _may_make_way(step.if_refused.group, ports, at):
            complete(step.if_refused, ports)
            reason = f"its launch is abandoned, because {step.if_refused.reason}: {answer.reason}"
            return MustWait(reason, LATER)
        case "refused":
            message = alert_texts.join_refused(step.instance, answer.reason)
            notify(ports, message, now=at)
            return MustWait(f"it may not join: {answer.reason}", LATER)
        case _:
            reason = f"mint {answer.did}: {answer.reason}"
            return MustWait(reason, SOON)


def _may_make_way(group: str, ports: Ports, at: datetime) -> bool:
    """Allow one batch an hour. If each new worker is late, its refusal must count after all."""
    key = f"made-way#{group}"
    first = ports.store.flag_set_at(key, now=at)
    if first is None:
        ports.store.set_flag(key, now=at, within=timedelta(hours=1))
    return first is None or at - first < _WAY_MADE_WITHIN


def revoke_token(step: RevokeJoinToken, ports: Ports) -> Unchanged | None:
    """Call `mint`, which deletes the token and the bundle of a machine that must not join."""
    try:
        answer = ports.joining.mint(step.instance)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("revoke_failed", machine=step.instance, reason=str(error))
        ports.log.count("revoke_failed")
        return Failed.of(error)
    ports.log.info("mint", machine=step.instance, did=answer.did, reason=answer.reason)
    return None if answer.did == "revoked" else Unchanged()


def approve(step: ApproveCertificates, ports: Ports, *, at: datetime) -> Unchanged | None:
    """Call `approve`, then store the join deadline.

    If the call fails, the deadline is not stored, and the next step still runs. The operator gets
    an alert if the failures last for FAILING_FOR.
    """
    try:
        answer = ports.joining.approve(step.instance)
    except (RetryableError, ConfigurationError) as error:
        ports.log.info("approve_failed", machine=step.instance, reason=str(error))
        ports.log.count("approve_failed")
        message = alert_texts.approve_failed(str(error))
        notify_if_lasting(ports, message, now=at, lasting=FAILING_FOR)
        return Unchanged()
    for extension in step.deadline_extensions:
        extend_deadline(extension, ports, at=at)
    if answer.did == "nothing":
        return Unchanged()
    ports.log.info("approve", machine=step.instance, did=answer.did, reason=answer.reason)
    return Unchanged() if answer.did == "held" else None


def extend_deadline(step: ExtendJoinDeadline, ports: Ports, *, at: datetime) -> Unchanged:
    """Store the join deadline.

    Control planes share one admission. If another machine has it by now, nothing is stored.
    """
    if step.role is Role.CONTROL_PLANE:
        ports.store.admit_control_plane(step.admission, now=at)
    else:
        ports.store.save_worker_admission(step.admission)
    return Unchanged()


def report_failed_launch(
    step: AlertLaunchFailed, ports: Ports, *, at: datetime
) -> Unchanged | None:
    """Store the end of the boot log, and send one alert for each launch.

    The launch is given up even if EC2 has no boot log or the alert cannot be sent.
    """
    key = f"gave-up#{step.instance}"
    if ports.store.flag_set_at(key, now=at):
        return Unchanged()
    log = _boot_log(step.instance, ports)
    stored_log = log[-_STORED_LOG_LENGTH:]
    entry: Entry = {
        "gave_up": step.reason,
        "group": step.group,
        "boot_log": stored_log,
    }
    ports.store.write_history(step.instance, at, entry)
    ports.log.count("LaunchesGivenUp")
    log_end = log[-_ALERT_LOG_LENGTH:].strip()
    is_held = step.group != STANDALONE and ports.autoscaling.holds(
        step.instance, step.group, Transition.LAUNCHING
    )
    message = alert_texts.launch_failed(
        step.instance, step.group, step.reason, log_end, abandoned=is_held
    )
    if not step.is_silent:
        notify(ports, message, now=at)
    ports.store.set_flag(key, now=at, within=_DAY)
    return None


def _boot_log(instance: InstanceId, ports: Ports) -> str:
    """Return the instance's console output, or a text that says why there is none."""
    try:
        console = without_secrets(ports.ec2.console_output(instance))
        return console or "(EC2 has no console output for this instance.)"
    except (RetryableError, ConfigurationError) as error:
        return f"(Its console output could not be read: {error})"


def record_failed_launch(step: RecordFailedLaunch, ports: Ports, *, at: datetime) -> None:
    launch = FailedLaunch(step.group, step.instance, step.zone)
    ports.store.record_failed_launch(launch, at=at)


def suspend_launch(
    step: SuspendLaunches, ports: Ports, *, at: datetime, lasting: timedelta
) -> Unchanged | None:
    """Suspend the launches of a group that would go on launching.

    If only a hook of the user holds the machine, Regrow cannot abandon the launch. Failures in a
    zone that the group avoids by now need no suspension.
    """
    if not ports.autoscaling.holds(step.instance, step.group, Transition.LAUNCHING):
        return Unchanged()
    shifts = _shifts_of(step.group_arn, ports)
    if isinstance(shifts, Unknown):
        shifts = ()
    if any(one.is_applied and step.zones == {one.zone} for one in shifts):
        return Unchanged()
    until = at + lasting
    remember_suspension(step.group, until, ports, now=at)
    ports.autoscaling.suspend_launch(step.group, step.reason, until=until)
    message = alert_texts.launches_suspended(step.group, step.reason, until, lasting)
    notify(ports, message, now=at)
    for shift in shifts:
        if failure := read_or_unknown(partial(_cancel_if_disproved, shift, ports)):
            ports.log.info("zone_call_failed", reason=failure.reason)
    return None


def _cancel_if_disproved(shift: ZonalShift, ports: Ports) -> None:
    """Launches have failed in another zone too. The zone pass ends a shift of an impaired zone."""
    is_for_launches = shift.kind is ShiftKind.FAILED_LAUNCHES
    if is_for_launches and ports.store.zone_record().impaired_zone != shift.zone:
        ports.zonal_shifts.cancel(shift)


def _shifts_of(group_arn: str, ports: Ports) -> tuple[ZonalShift, ...] | Unknown:
    """Practice runs are left out, because they end soon."""
    found = read_or_unknown(lambda: ports.zonal_shifts.of([group_arn]) if group_arn else ())
    if isinstance(found, Unknown):
        return found
    return tuple(one for one in found if one.kind is not ShiftKind.PRACTICE_RUN)


def shift_launches(
    step: ShiftLaunches, ports: Ports, *, at: datetime, suspension: timedelta
) -> Unchanged | None:
    """Launches fail together, so another pass may start the same shift at this moment."""
    group, shifts = step.otherwise.group, ports.zonal_shifts
    if not ports.autoscaling.holds(step.otherwise.instance, group, Transition.LAUNCHING):
        return Unchanged()
    shift = ZonalShift(step.group_arn, step.zone, ShiftKind.FAILED_LAUNCHES)
    running = _shifts_of(step.group_arn, ports)
    failure = running if isinstance(running, Unknown) else None
    if running == ():
        failure = read_or_unknown(lambda: shifts.start(shift, lasting=_SHIFT_LASTS))
        if failure is None:
            message = alert_texts.launches_shifted(group, step.zone, step.reason, at + _SHIFT_LASTS)
            notify(ports, message, now=at)
            return None
        ports.log.info("zone_call_failed", reason=failure.reason)
    suspend_launch(step.otherwise, ports, at=at, lasting=suspension)
    return Failed(failure.reason, failure.kind) if failure else Unchanged()


def remember_suspension(group: str, until: datetime, ports: Ports, *, now: datetime) -> None:
    """Keep the end of a suspension in the table, because Terraform may remove its tag.

    The record expires a day after its use, so that it cannot end the operator's suspension.
    """
    kept_for = max(now, until) + _DAY - until
    ports.store.set_flag(suspension_key(group), now=until, within=kept_for)
