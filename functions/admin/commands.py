"""Run the operator's commands: drills, pauses, reports and others.

The functions `drill` and `read` get these requests. They are the same in AWS and in a local drill:

{"do": "drill"}                                    terminate one worker with no shutdown
{"do": "drill", "dry_run": true}                   only say which worker it would be
{"do": "drill", "machine": "i-0…"}                 terminate this worker
{"do": "replace", "machine": "i-0…"}               drain a machine, and have its group replace it
{"do": "report"} or {"do": "report", "machine": …} open cases, or what happened to one machine
{"do": "report", "incidents": true}                also recent incidents, with cause and result
{"do": "report", "incidents": true, "since": TIME} those since then, and their totals
{"do": "report", "machine": …, "evidence": true}   also what was saved when the machine failed
{"do": "explain", "machine": "i-0…"}               facts, verdict, plan and refusal, without acting
{"do": "explain"}                                  a summary of each machine, and the whole cluster
{"do": "dead-letters"}                             messages that failed, and why
{"do": "put-back"}                                 return them to their queues, if they are valid
{"do": "pause", "minutes": 60, "reason": "…"}      leave the cluster, or "of" a group, alone
{"do": "resume"}                                   end the pause
{"do": "resume", "dry_run": true}                  only check the request; also for pause and admit
{"do": "admit", "machine": "i-0…"}                 let an instance outside all groups join once
{"do": "restore", "dry_run": true}                 etcd's evidence, the remedy and what it loses
{"do": "restore", "accept": {…}}                   ask for the remedy that the dry run has shown
{"do": "restore", "stop": true}                    end the open restore; also as a dry run
{"do": "restore", "at": TIME, …}                   use the last snapshot up to this time
{"do": "restore", "rehearse": true}                rehearse a restore now, beside the serving etcd
{"do": "snapshots"}, also with "at"                the last snapshots
{"do": "restore-progress"}                         the latest restore and the latest rehearsals
{"do": "renew", "groups": ["web"]}                 replace outdated machines; no groups means all
{"do": "renew", "stop": true}                      end the open renewals; both also as a dry run

A machine is named by its instance id, the name of its Node or an address. Answers have its id.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import datetime, timedelta
from typing import Any, Literal, assert_never

from functions.admin.answers.actions import ActionAnswer
from functions.admin.answers.history import Report
from functions.admin.answers.machine import ExplainedMachine
from functions.admin.answers.overview import OverviewReport
from functions.admin.dead_letters import list_letters, redrive
from functions.admin.drain_end import drain_end
from functions.admin.explain import explain_cluster, explain_machine
from functions.admin.failing_steps import failing_steps, failing_steps_of, remedy
from functions.admin.health_checks import slow_health_checks
from functions.admin.history import case_report, recent_incidents, with_workloads
from functions.admin.machine_names import ENDED_LATELY, find_machine, named_id
from functions.admin.permissions import missing_permissions
from functions.admin.ports import AdminPorts
from functions.admin.readiness_report import readiness_in_overview
from functions.admin.renewal_report import renewals_report
from functions.admin.renewing import group_names, start_renewals, stop_renewals
from functions.admin.report import (
    dead_letter_report,
    explained_report,
    overview_report,
)
from functions.admin.restoring import (
    list_snapshots,
    preview_restore,
    request_rehearsal,
    request_restore,
    restore_progress,
    stop_restore,
)
from functions.admin.resuming import request_waiting_passes
from functions.admin.shown import to_json_data
from functions.admin.terminating import replace_machine, start_drill
from functions.admin.versions_report import versions_report
from functions.domain.incidents.records import RECORDS_KEPT
from functions.domain.machine.facts import Absent, Pause, Unknown, read_or_unknown
from functions.domain.machine.pause_settings import LONGEST_PAUSE, pauses_from_tags
from functions.domain.objects.join_records import Invitation, launch_key
from functions.domain.objects.printable import excerpt, printable, quoted
from functions.domain.objects.requests import QueuedRequest, ReconcileRequest
from functions.domain.objects.resources import (
    CLUSTER_TAG,
    ROLE_TAG,
    RUNNING_STATES,
    Group,
    Instance,
    InstanceId,
    Node,
    Role,
    instance_id,
)
from functions.domain.objects.timestamps import parse_timestamp
from functions.domain.policy.instance_profiles import may_still_appear
from functions.domain.policy.size_limit import size_warnings
from functions.errors import FailureKind, PermanentError, RefusedError
from functions.renewal.requests import current_renewals
from functions.settings import Settings

_Verb = Literal[
    "drill", "replace", "report", "explain", "dead-letters", "put-back", "pause", "resume", "admit",
    "restore", "restore-progress", "snapshots", "renew",
]  # fmt: skip
_FIELDS: Mapping[_Verb, set[str]] = {
    "drill": {"dry_run", "machine"},
    "replace": {"dry_run", "machine"},
    "report": {"machine", "incidents", "since", "evidence"},
    "explain": {"machine"},
    "dead-letters": set(),
    "put-back": set(),
    "pause": {"dry_run", "of", "minutes", "reason"},
    "resume": {"dry_run", "of"},
    "admit": {"dry_run", "machine"},
    "restore": {"dry_run", "accept", "stop", "at", "rehearse"},
    "snapshots": {"at"},
    "restore-progress": set(),
    "renew": {"dry_run", "groups", "stop"},
}
_READ_ONLY = frozenset({"explain", "report", "restore-progress", "snapshots"})
_WITH_INVALID_SETTINGS = _READ_ONLY | {"pause", "resume"}
LONGEST_REASON = 500
"""The reason of a pause is repeated in alerts, in histories and in `regrow status`."""


def handle_reading(
    request: object, admin: AdminPorts, settings: Settings, *, now: datetime
) -> Mapping[str, Any]:
    """Answer a request that changes nothing: a report, an explanation or a dry run.

    Raises RefusedError for every other request, and names the function that runs it.
    """
    if isinstance(request, Mapping):
        verb = _verb(request)
        is_dry_run = request.get("dry_run") is True
        if verb not in _READ_ONLY and not is_dry_run:
            raise RefusedError(
                f"this function only reads; regrow-{settings.cluster}-drill does {verb!r}"
            )
    return handle(request, admin, settings, now=now)


def handle(
    request: object, admin: AdminPorts, settings: Settings, *, now: datetime
) -> Mapping[str, Any]:
    """Run a command and return what it did.

    Raises PermanentError when the request is not valid, and RefusedError when it must not run now.
    """
    if not isinstance(request, Mapping):
        raise PermanentError(
            f"the request must be an object such as {{'do': 'report'}}, not {quoted(request)}"
        )
    verb = _verb(request)
    if settings.invalid and verb not in _WITH_INVALID_SETTINGS:
        raise RefusedError(f"{_errors(settings)}. `regrow status` has the remedy")
    dry_run = _flag(request, "dry_run")
    machine = None
    if "machine" in request:
        machine = _machine(request["machine"], admin, settings, now, only_reads=verb in _READ_ONLY)
    match verb:
        case "drill":
            return start_drill(machine, admin, settings, dry_run=dry_run, now=now)
        case "replace":
            return replace_machine(_required(machine), admin, settings, dry_run=dry_run, now=now)
        case "report":
            listed = _flag(request, "incidents")
            since = _since(request, now, is_allowed=listed and not machine)
            report = _report(machine, admin, settings.cluster, now, since, with_incidents=listed)
            if _flag(request, "evidence"):
                saved = admin.table.evidence(_required(machine), now=now)
                report["evidence"] = [to_json_data(one) for one in saved]
            return report
        case "explain":
            return _explain(machine, admin, settings, now)
        case "dead-letters":
            letters = list_letters(admin.letters)
            return {"dead_letters": dead_letter_report(letters)}
        case "put-back":
            sent, remaining = redrive(admin.letters, admin.ports.queues, now=now)
            return {
                "did": "put-back",
                "put_back": dead_letter_report(sent),
                "left": dead_letter_report(remaining),
            }
        case "pause":
            return _pause(request, admin, settings, now, dry_run=dry_run)
        case "resume":
            subject = _subject(request, admin, settings, now)
            if dry_run:
                return {"would": "resume", "of": subject}
            return _resume(subject, admin, settings, now)
        case "admit":
            return _admit(_required(machine), admin, settings, now, dry_run=dry_run)
        case "restore" if _flag(request, "stop"):
            return stop_restore(admin, dry_run=dry_run, now=now)
        case "restore" if _flag(request, "rehearse"):
            return request_rehearsal(admin, settings, dry_run=dry_run, now=now)
        case "restore":
            if dry_run:
                return preview_restore(admin, settings, at=request.get("at"), now=now)
            return request_restore(
                request.get("accept"), admin, settings, at=request.get("at"), now=now
            )
        case "snapshots":
            return list_snapshots(admin, at=request.get("at"), now=now)
        case "restore-progress":
            return restore_progress(admin, now=now)
        case "renew":
            renew = stop_renewals if _flag(request, "stop") else start_renewals
            return renew(group_names(request), admin, settings, dry_run=dry_run, now=now)
        case _:
            assert_never(verb)


def _errors(settings: Settings) -> str:
    return "; ".join(settings.invalid.values())


def _verb(request: Mapping[str, Any]) -> _Verb:
    """Return the command of a request.

    An unknown field is an error, because a misspelt `dry_run` must not start a real drill.
    """
    asked = request.get("do")
    verb = next((known for known in _FIELDS if known == asked), None)
    if verb is None:
        verbs = ", ".join(_FIELDS)
        raise PermanentError(f"'do' is {quoted(asked)}; it must be one of {verbs}")
    unknown = set(request) - _FIELDS[verb] - {"do"}
    if unknown:
        allowed = ", ".join(sorted(_FIELDS[verb])) or "only do"
        given = excerpt(", ".join(sorted(map(quoted, unknown))))
        raise PermanentError(f"{verb} knows {allowed}, not {given}")
    return verb


def _flag(request: Mapping[str, Any], name: str) -> bool:
    value = request.get(name, False)
    if not isinstance(value, bool):
        raise PermanentError(f"'{name}' is {quoted(value)}; it must be true or false")
    return value


def _since(request: Mapping[str, Any], now: datetime, *, is_allowed: bool) -> datetime | None:
    """Return the start of the period. The caller's clock may differ, so it is kept within range."""
    if "since" not in request:
        return None
    if not is_allowed:
        raise PermanentError("'since' needs 'incidents', and does not go with 'machine'")
    since = parse_timestamp(request["since"])
    if since is None:
        raise PermanentError(
            f"'since' is {quoted(request['since'])}; it must be a time such as 2027-01-31T00:00:00Z"
        )
    return min(max(since, now - RECORDS_KEPT), now)


def _report(
    machine: InstanceId | None,
    admin: AdminPorts,
    cluster: str,
    now: datetime,
    since: datetime | None,
    *,
    with_incidents: bool,
) -> Report:
    """Return the report about one machine, or with None about the cluster.

    Kubernetes is asked only about workloads, and the report does not depend on its answer.
    """
    table = admin.table
    # The history comes first, so that a case which it shows as closed is not listed as open.
    history = table.history(machine) if machine else ()
    ended = () if machine else table.ended_instances(since=now - ENDED_LATELY)
    cases, joins, observed = table.cases(), table.joins(), table.observations()
    report = case_report(
        cases, joins, machine, history, cluster=cluster, observed=observed, ended=ended
    )
    if not machine:
        renewals = read_or_unknown(lambda: current_renewals(table, now=now))
        report["renewals"] = renewals_report(renewals)
    elif not history:
        stored = table.load_instance_state(machine, now=now, cases=cases, pauses=())
        report["has_record"] = stored.record is not None
    else:
        shown = read_or_unknown(lambda: with_workloads(history, machine, admin.ports, now))
        if not isinstance(shown, Unknown):
            report["history"] = shown[-len(report["history"]) :]
    if with_incidents and not machine:
        return {**report, **recent_incidents(cases, joins, ended, admin.ports, now, since)}
    return report


def _explain(
    machine: InstanceId | None, admin: AdminPorts, settings: Settings, now: datetime
) -> ExplainedMachine | OverviewReport:
    """Return what Regrow would do about one machine, or with None about each machine."""
    if machine:
        explained = explain_machine(machine, admin.ports, settings, now=now)
        history = read_or_unknown(lambda: admin.table.history(machine))
        known_history = () if isinstance(history, Unknown) else history
        of_machine = explained_report(explained, known_history)
        if settings.invalid:
            of_machine["refused"], of_machine["lifted_by"] = _errors(settings), "that is corrected"
        return of_machine | {
            "failing_steps": failing_steps_of(explained.decision, known_history, settings),
            "drain_end": drain_end(explained.decision, settings.policy, explained.other_hooks),
        }
    overview = explain_cluster(admin.ports, settings, now=now)
    report = overview_report(
        overview, admin.ports.ec2, cluster=settings.cluster, at=now, api_server=settings.api_server
    )
    groups, unread = overview.cluster.groups, overview.cluster.unread
    held_kind = unread.kind if unread else FailureKind.OTHER
    return {
        **report,
        **versions_report(overview.cluster, admin.ports, settings, now=now),
        "readiness": readiness_in_overview(groups, admin.ports, settings, now=now),
        "slow_health_checks": slow_health_checks(groups, admin.ports),
        "failing_steps": failing_steps(overview, admin.ports, settings, now=now),
        "held": _errors(settings) or report["held"],
        "invalid_settings": sorted(settings.invalid),
        "held_kind": held_kind.value,
        "held_command": remedy(held_kind, settings),
        "size_warnings": size_warnings(len(overview.cluster.joined_zones)),
        "missing_permissions": missing_permissions(
            overview.cluster, admin.ports.kubernetes, settings
        ),
    }


def _pause(
    request: Mapping[str, Any],
    admin: AdminPorts,
    settings: Settings,
    now: datetime,
    *,
    dry_run: bool,
) -> ActionAnswer:
    """Store a pause of the cluster, a group or a machine.

    Raises PermanentError if `minutes`, `reason` or `of` is not valid. Raises RefusedError if EC2
    says that it does not know the machine.
    """
    minutes = request.get("minutes")
    reason = request.get("reason")
    longest = LONGEST_PAUSE // timedelta(minutes=1)
    if not isinstance(minutes, int) or isinstance(minutes, bool) or not 1 <= minutes <= longest:
        raise PermanentError(
            f"'minutes' is {quoted(minutes)}; it must be a whole number from 1 to {longest}"
        )
    if not isinstance(reason, str) or not reason:
        raise PermanentError(
            "'reason' is missing; say why, for the operator who is paged during the pause"
        )
    if len(reason) > LONGEST_REASON:
        raise PermanentError(
            f"'reason' has {len(reason)} characters; it may have at most {LONGEST_REASON}"
        )
    subject = _subject(request, admin, settings, now)
    if (machine := instance_id(subject)) and machine != settings.cluster:
        # If EC2 does not answer, the pause begins all the same, because it may be urgent.
        instance = read_or_unknown(lambda: admin.ports.ec2.instance(machine))
        if isinstance(instance, Absent):
            raise RefusedError(f"EC2 does not know {machine}, so a pause would protect nothing")
    if dry_run:
        return {"would": "pause", "of": subject}
    until = now + timedelta(minutes=minutes)
    pause = Pause(subject, until, printable(reason))
    admin.table.pause(pause)
    return {"did": "pause", "of": pause.subject, "until": pause.until.isoformat(), "reason": reason}


def _resume(subject: str, admin: AdminPorts, settings: Settings, now: datetime) -> ActionAnswer:
    """End a pause of the table. Name the other pauses that the subject still has.

    Pauses from tags stay, and so do stored pauses of other subjects. The answer lists those that
    concern the subject in `still_paused`. It lacks the pauses that cannot be read now.
    """
    admin.table.resume(subject)
    if failure := read_or_unknown(lambda: request_waiting_passes(admin.ports, settings, now=now)):
        # The next sweep requests them.
        admin.ports.log.info("resume_not_queued", reason=failure.reason)
    answer: ActionAnswer = {"did": "resume", "of": subject}
    # The pause has ended, even if the others cannot be read now.
    groups = read_or_unknown(lambda: admin.ports.autoscaling.groups(settings.cluster))
    stored = read_or_unknown(admin.table.pauses)
    machine = instance_id(subject)
    instance = read_or_unknown(lambda: admin.ports.ec2.instance(machine)) if machine else None
    known_groups = () if isinstance(groups, Unknown) else groups
    instances = [instance] if isinstance(instance, Instance) else []
    stored_pauses = () if isinstance(stored, Unknown) else stored
    pauses = [*stored_pauses, *pauses_from_tags(known_groups, instances, now)]
    current = [pause for pause in pauses if now < pause.until]
    remaining = [
        str(pause)
        for pause in current
        if _also_pauses(pause, subject, known_groups, settings.cluster)
    ]
    if remaining:
        answer["still_paused"] = "; ".join(remaining)
    return answer


def _also_pauses(pause: Pause, subject: str, groups: Iterable[Group], cluster: str) -> bool:
    """Return whether the pause is about the subject, about a part of it, or about its group."""
    if pause.subject == subject or cluster in (pause.subject, subject):
        return True
    # One of the two may be a group, and the other one a machine of that group.
    pair = {pause.subject, subject}
    named_groups = (group for group in groups if group.name in pair)
    return any(member.id in pair for group in named_groups for member in group.members)


def _admit(
    machine: InstanceId, admin: AdminPorts, settings: Settings, now: datetime, *, dry_run: bool
) -> ActionAnswer:
    """Permit this launch of the machine to join, and order a pass for it.

    Raises RefusedError unless the machine is a running worker of this cluster without a group and
    without a Node. Each launch gets only one token.

    The function `mint` still checks the image, the metadata service and the cluster, as for any
    other machine.
    """
    instance = admin.ports.ec2.instance(machine)
    if not isinstance(instance, Instance):
        raise RefusedError(f"EC2 does not know {machine}")
    if not settings.policy.mode.acts_on(None):
        raise RefusedError(
            f"Regrow only observes machines outside the groups of {settings.cluster}"
        )
    groups = admin.ports.autoscaling.groups(settings.cluster)
    listing_groups = (group.name for group in groups if group.member(machine))
    group = next(listing_groups, instance.group)
    if group:
        raise RefusedError(f"{machine} is in the group {group}, so it needs no permission to join")
    if not instance.can_be_admitted_to(settings.cluster):
        cluster_tag = f"{CLUSTER_TAG}={settings.cluster}"
        role_tag = f"{ROLE_TAG}={Role.WORKER.value}"
        tags = f"{cluster_tag} and {role_tag}"
        raise RefusedError(
            f"{machine} is not tagged as a worker of this cluster; it must have {tags}"
        )
    if instance.state not in RUNNING_STATES:
        raise RefusedError(f"{machine} does not run; EC2: {instance.state.value}")
    refusal = settings.policy.profiles.refusal(instance, Role.WORKER)
    if refusal and not may_still_appear(instance, now):
        raise RefusedError(f"{machine} may not join: {refusal}")
    node = admin.ports.kubernetes.node(machine)
    if isinstance(node, Node):
        raise RefusedError(f"there is already a Node {machine}")
    launch = launch_key(machine, instance.launched_at)
    joins = admin.table.joins()
    has_had_token = any(join.launch == launch and not join.is_open for join in joins)
    if has_had_token:
        raise RefusedError(
            f"this launch of {machine} has already had its token; stop and start the "
            "instance, or use a new one"
        )
    if dry_run:
        return {"would": "admit", "machine": machine}
    until = now + settings.join_deadline
    invitation = Invitation(machine, instance.launched_at, until)
    admin.table.save_invitation(invitation)
    reconcile_request = ReconcileRequest(machine, "it was admitted by hand")
    deduplication_id = f"admit-{machine}-{now.isoformat()}"
    admin.ports.queues.enqueue_now(QueuedRequest(reconcile_request, deduplication_id))
    return {"did": "admit", "machine": machine, "until": invitation.until.isoformat()}


def _subject(
    request: Mapping[str, Any], admin: AdminPorts, settings: Settings, now: datetime
) -> str:
    """Return the name of the cluster or group, or the instance id, that a pause is about.

    An unknown name is an error, because its pause would protect nothing. If a group and a Node have
    the same name, the group is meant, and `node/NAME` means the machine.

    Without the field `of`, the subject is the whole cluster. An instance id is not checked here.
    """
    subject = request.get("of", settings.cluster)
    if subject == settings.cluster:
        return settings.cluster
    if machine := named_id(subject):
        return machine
    names = [group.name for group in admin.ports.autoscaling.groups(settings.cluster)]
    if subject in names:
        return str(subject)
    try:
        return _machine(subject, admin, settings, now)
    except PermanentError as error:
        known = printable(", ".join(names)) or "none"
        raise PermanentError(
            f"{settings.cluster} has no group {quoted(subject)}. It has: {known}. No machine has "
            f"this name either. You can also name {settings.cluster} itself."
        ) from error


def _machine(
    name: object, admin: AdminPorts, settings: Settings, now: datetime, *, only_reads: bool = False
) -> InstanceId:
    ended = admin.table.ended_instances
    return find_machine(
        name, admin.ports, settings.cluster, now=now, ended=ended, only_reads=only_reads
    )


def _required(machine: InstanceId | None) -> InstanceId:
    if machine is None:
        raise PermanentError("'machine' is missing; give an instance id, a Node or an address")
    return machine
