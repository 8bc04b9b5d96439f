"""The texts of `regrow status` and `regrow machines`."""

from __future__ import annotations

import shlex
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator

from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from functions.admin.answers.history import CaseReport
from functions.admin.answers.machine import AlertReport, MachineSummary
from functions.admin.answers.overview import GroupReport, NodeReport, OverviewReport, PauseReport
from functions.admin.cluster_health import (
    Health,
    Problem,
    ProblemKind,
    health_of,
    is_eviction_refused,
    is_paused,
    present,
    sweep_age,
)
from functions.domain.alerts.alert_texts import named
from functions.domain.incidents.shortages import WORKLOAD_DOWN
from functions.domain.machine.pause_settings import UPGRADE_PAUSE_REASON
from functions.domain.objects.durations import duration_text
from functions.errors import FailureKind
from regrow.aws import names
from regrow.basics.advice import follow_up
from regrow.texts import (
    certificates_text,
    control_planes_text,
    etcd_text,
    obstacles_text,
    readiness_text,
    renewal_text,
    restore_text,
    versions_text,
    workloads_text,
)
from regrow.texts.output import NOT_INSTALLED, indented, state_of, table, waits
from regrow.texts.words import (
    ONLY_REBALANCING,
    REPORTS,
    counted,
    plan_text,
    report_text,
    time_text,
)

_PROBLEMS = {
    ProblemKind.RESTORE_OPEN: "a restore of etcd is open: regrow restore",
    ProblemKind.ETCD_STEP_DENIED: "a step for etcd is denied",
    ProblemKind.INCOMPLETE: (
        "the installation is incomplete: {about}. Run the interrupted command again, such as "
        "`regrow install` or `regrow uninstall`"
    ),
    ProblemKind.QUORUM_LOST: etcd_text.QUORUM_LOST,
    ProblemKind.MEMBER_SILENT: "etcd: {about} does not answer",
    ProblemKind.MEMBER_ALARM: "etcd: {about} has the alarm {detail}",
    ProblemKind.MISSING_CAPACITY: "{about}",
    ProblemKind.MISSING_PERMISSION: "Regrow may not {about}",
    ProblemKind.SWEEPS_OVERDUE: "sweeps are overdue: {detail}",
    ProblemKind.UNRESTORABLE: "no snapshot would bring a lost cluster back: {about}{detail}",
    ProblemKind.CLUSTER_UNREAD: "Regrow takes no action: {about}{detail}",
    ProblemKind.ETCD_UNREAD: "etcd was not read: {about}",
}


def summary(overview: OverviewReport) -> str:
    """Return the state of the cluster in a few words.

    It names only the first that applies: workloads without a Ready pod, machines in trouble, the
    worst problem of the cluster, an alert, or machines that join or leave.
    """
    health = health_of(overview)
    is_etcd_away = overview["restore"] or overview["quorum_lost_since"]
    if (zone := _impaired_zone(health)) and not is_etcd_away:
        return zone["subject"]
    if health.down and not (overview["held"] or is_etcd_away):
        return workloads_text.summary(health.down)
    in_trouble = 0 if overview["held"] or is_etcd_away else health.count_in_trouble
    if in_trouble == 1:
        return "1 machine needs something"
    if in_trouble:
        return f"{in_trouble} machines need something"
    if health.problems:
        return _problem(health.problems[0], overview)
    if alerts := health.alerts:
        others = f", and {len(alerts) - 1} more" if len(alerts) > 1 else ""
        return f"{alerts[0]['subject']}{others}"
    if overview.get("readable_secrets"):
        return "others can read Regrow's credentials"
    moving = health.machines
    if blocked := sum(map(is_eviction_refused, moving)):
        return f"{len(moving)} joining or leaving, {blocked} waiting to evict pods"
    if short := overview["short_workloads"]:
        return f"{counted(len(short), 'workload')} short of Ready pods"
    if moving:
        return f"no trouble, {len(moving)} joining or leaving"
    if not_ready := _not_ready(overview["other_nodes"]):
        return f"Regrow's machines are healthy, other Nodes not Ready: {len(not_ready)}"
    return "healthy"


def _impaired_zone(health: Health) -> AlertReport | None:
    return next((one for one in health.alerts if one["alert"] == "zone-impaired"), None)


def _problem(problem: Problem, overview: OverviewReport) -> str:
    about, detail = problem.about, problem.detail
    match problem.kind:
        case ProblemKind.MEMBER_SILENT:
            about = about or "a member that never started"
        case ProblemKind.SWEEPS_OVERDUE:
            log = names.log_group(names.function(overview["cluster"], "sweep"))
            detail = follow_up("aws", "logs", "tail", log)
        case ProblemKind.UNRESTORABLE if detail:
            detail = f". To correct this, {detail}"
        case ProblemKind.CLUSTER_UNREAD if _is_key_unusable(overview):
            detail = "\nTo enable the key: regrow runbook credentials"
    return _PROBLEMS[problem.kind].format(about=about, detail=detail)


def _is_key_unusable(overview: OverviewReport) -> bool:
    return overview.get("held_kind") == FailureKind.KEY_UNUSABLE.value


def status(overview: OverviewReport, *, region: str, installed: bool) -> RenderableType:
    """Return each group in one line, then each machine that needs something.

    Without an installation, the text says what Regrow would do, and that nothing was changed.
    """
    return Group(*_status(overview, region, installed))


def _status(overview: OverviewReport, region: str, installed: bool) -> Iterator[RenderableType]:
    """Yield the parts of `regrow status` from top to bottom. An empty text is a blank line.

    The order is: heading, an impaired zone, groups, control planes, problems of the cluster,
    workloads, single machines, outdated ones, alerts, pauses, and suspended processes.
    """
    health = health_of(overview)
    yield _title(overview, region)
    if not installed:
        yield f"{NOT_INSTALLED} Nothing was changed."
    if zone := _impaired_zone(health):
        yield ""
        yield indented(zone["text"])
    # If a part of the cluster cannot be read, nothing is known about single machines.
    knows_machines = not overview["held"]
    if knows_machines:
        yield ""
        yield _groups(overview, health, installed)
        if planes := overview["control_planes"]:
            yield from control_planes_text.in_status(planes, installed=installed)
    if health.problems:
        yield ""
        yield from (_problem(problem, overview) for problem in health.problems)
    command = installed and overview.get("held_command")
    if command and not _is_key_unusable(overview):
        yield obstacles_text.remedy(command)
    yield from obstacles_text.failures(overview, None)
    if restore := overview["restore"]:
        yield ""
        yield restore_text.progress(restore)
    if knows_machines:
        yield from workloads_text.short_workloads(overview)
        yield from _machines_and_nodes(overview, health, installed)
        yield from renewal_text.in_status(overview, installed=installed)
    yield from versions_text.in_status(overview)
    yield from certificates_text.in_status(overview)
    yield from readiness_text.in_status(overview)
    for slow in overview.get("slow_health_checks") or ():
        yield ""
        yield (
            f"The target group {slow['target_group'].split('/')[-2]} needs up to "
            f"{slow['notices_after_s']} s to notice a dead worker. To shorten that to 10 s:"
        )
        yield indented(slow["command"])
    zone_warnings = overview["zones"]["warnings"]
    for warning in (*overview.get("size_warnings", ()), *zone_warnings):
        yield ""
        yield f"Warning: {warning}"
    for warning in overview["api_warnings"]:
        yield ""
        yield f"Warning: {warning}"
        yield f"Name a load balancer: {follow_up('regrow', 'install', '--api', 'HOST:PORT')}"
    yield from _missing_permissions(overview)
    for exposure in overview.get("readable_secrets", ()):
        yield ""
        yield exposure
    for alert in (
        one for one in health.alerts if one is not zone and one["alert"] != WORKLOAD_DOWN
    ):
        yield ""
        yield Text(f"Alert: {alert['subject']}", style="bold")
        yield indented(alert["text"])
    yield from pauses(overview)
    yield from _suspensions(overview)


def _missing_permissions(overview: OverviewReport) -> Iterator[RenderableType]:
    for missing in overview.get("missing_permissions") or ():
        command = shlex.split(missing["command"])
        yield ""
        yield f"Without the permission to {missing['permission']}: {missing['effect']}"
        yield "To grant that, run as a cluster administrator:"
        yield indented(follow_up(*command))
        if "install" in command[:2]:
            yield "After `regrow install --write`, write and apply the manifests again instead."


def pauses(overview: OverviewReport) -> Iterator[str]:
    if overview["pauses"]:
        yield ""
        for pause in overview["pauses"]:
            yield _pause(pause)
            if pause["source"] == "table" and pause["reason"] != UPGRADE_PAUSE_REASON:
                subject = [] if pause["of"] == overview["cluster"] else [pause["of"]]
                yield f"To end the pause: {follow_up('regrow', 'resume', *subject)}"


def _title(overview: OverviewReport, region: str) -> Text:
    """Return the first line of `regrow status`, with the summary in bold.

    An example is "shop · eu-west-1 · healthy · last sweep 45 s ago". The last part is left out if
    no sweep is recorded.
    """
    age = sweep_age(overview)
    last_sweep = f" · last sweep {duration_text(age)} ago" if age else ""
    heading = f"{overview['cluster']} · {region} · "
    bold_summary = (summary(overview), "bold")
    paused = " · Regrow is paused" if is_paused(overview) else ""
    renewal = "" if overview["held"] else renewal_text.summary(overview)
    return Text.assemble(heading, bold_summary, paused, renewal and f" · {renewal}", last_sweep)


def _suspensions(overview: OverviewReport) -> Iterator[str]:
    """Yield a line for each group with suspended Auto Scaling processes.

    A group gets no line if only its rebalancing is suspended.
    """
    for group in overview["suspended"]:
        if group["processes"] != ONLY_REBALANCING:
            processes = ", ".join(group["processes"])
            yield f"suspended: {processes} of {group['group']}"


def _machines_and_nodes(
    overview: OverviewReport, health: Health, installed: bool
) -> Iterator[RenderableType]:
    """Yield a paragraph for each machine or Node that needs attention.

    Machines that are in trouble, join or leave come first. Control planes that Regrow does not
    manage and Nodes without a machine follow, if they are not Ready.
    """
    in_zone = zone["machines"] if (zone := _impaired_zone(health)) else []
    for machine in health.machines:
        if machine["machine"] in in_zone and machine["verdict"] == "unhealthy":
            continue
        yield ""
        yield _heading(machine)
        yield from map(indented, _details(machine, installed=installed))
        yield from map(indented, obstacles_text.failures(overview, machine["machine"]))
        yield from map(indented, obstacles_text.drain_end(machine))
        yield from map(indented, obstacles_text.other_hooks(machine))
        yield from map(indented, obstacles_text.possible_node(machine))
    for node, is_ready in health.control_planes.items():
        trouble = "has an etcd pod that is not Ready" if is_ready else "is not Ready"
        yield ""
        yield f"Control plane {node} {trouble}. Regrow leaves it to you."
    if others := _not_ready(overview["other_nodes"]):
        yield ""
        yield "These Nodes are not Ready. Regrow does not manage them:"
        yield indented(named(others))
    for node in health.nodes_without_machine:
        yield ""
        yield f"Node {node} is not Ready, and no known machine belongs to it."
        yield indented(f"If its machine is gone: {follow_up('kubectl', 'delete', 'node', node)}")


def _groups(overview: OverviewReport, health: Health, installed: bool) -> Table:
    """Return a table that counts the machines of each group by their state.

    Nodes that Regrow does not manage get the last rows. There, healthy means Ready.
    """
    verdicts_by_group = _verdicts_by_group(overview, health)
    stages = {group["group"]: _stage(group) for group in overview["groups"] if installed}
    names = sorted(verdicts_by_group.keys() | stages.keys())
    outdated = {
        name: renewal_text.count([one for one in overview["machines"] if one["group"] == name])
        for name in names
    }
    has_outdated = any(outdated.values())
    columns = [*["OUTDATED"] * has_outdated, "OTHERS", *["STAGE"] * bool(stages)]
    groups = table("GROUP", "MACHINES", "HEALTHY", *columns)
    for group in names:
        verdicts = verdicts_by_group[group]
        total = verdicts.total()
        healthy = verdicts.pop("healthy", 0)
        stage = [stages[group]] if group in stages else []
        counts = [str(total), str(healthy), *[outdated[group]] * has_outdated]
        groups.add_row(
            group, *counts, ", ".join(f"{count} {one}" for one, count in verdicts.items()), *stage
        )
    others = {
        "control planes": overview["control_plane_nodes"],
        "other Nodes": overview["other_nodes"],
    }
    for title, nodes in others.items():
        if nodes:
            ready = sum(node["ready"] for node in nodes)
            groups.add_row(title, str(len(nodes)), str(ready), *[""] * has_outdated, "not managed")
    return groups


def _stage(group: GroupReport) -> str:
    if not group["heals"]:
        return "snapshots on, healing off" if group["protected"] else "observed"
    repair = "on" if group["repairs"] else "off"
    joins = ", secure joins" if group["decides_joins"] else ""
    return f"healing on, repair {repair}{joins}"


def _verdicts_by_group(overview: OverviewReport, health: Health) -> dict[str, Counter[str]]:
    """Return how many machines have each verdict, by the name of their group.

    An example is `{"workers": Counter(healthy=2, dead=1)}`. Machines outside any group are counted
    under "no group".
    """
    counts: dict[str, Counter[str]] = defaultdict(Counter)
    with_alert = {machine for alert in health.alerts for machine in alert["machines"]}
    for machine in present(overview["machines"], overview["open_cases"]):
        group = machine["group"] or "no group"
        has_alert = machine["verdict"] == "healthy" and machine["machine"] in with_alert
        counts[group]["with an alert" if has_alert else machine["verdict"]] += 1
    return counts


def _heading(machine: MachineSummary) -> Text:
    """Return the line with a machine's id, state, Node and group."""
    node = machine["node"] or "no Node"
    group = machine["group"] or ""
    state = state_of(machine["verdict"])
    place = f"  {node}  {group}".rstrip()
    return Text.assemble(f"{machine['machine']}  ", state, place)


def _details(machine: MachineSummary, *, installed: bool) -> Iterator[str]:
    """Yield the lines below a machine's heading: why, what comes next, and what blocks it.

    A dead machine without a plan or a wait is cleaned up. It is still shown because its case is
    open.
    """
    yield machine["reason"]
    only_observed = machine["only_observed"]
    acts = installed and not only_observed
    reports = _reports(machine)
    yield from reports
    plan = _plan(machine, installed=installed)
    regrow_waits = waits(installed=acts)
    # Each pass of a join looks for certificate requests, also after all were approved.
    only_looks = plan == plan_text(["ApproveCertificates"]) and machine["then"]
    if plan and not only_looks:
        verb = "will" if acts else "would"
        yield f"Regrow {verb} {plan}."
        if acts and is_eviction_refused(machine):
            yield f"Regrow waits: {machine['waits_for']}"
    elif machine["then"]:
        yield f"{regrow_waits}: {machine['then']}"
    elif machine["verdict"] == "dead" and not reports:
        yield f"It is cleaned up. {regrow_waits} until its group is complete."
    if only_observed:
        yield f"{machine['refused']}, so it changes nothing."
    elif machine["refused"]:
        yield f"But not now: {machine['refused']}"


def _reports(machine: MachineSummary) -> list[str]:
    reasons = machine["step_reasons"]
    steps = [step for step in machine["planned"] if step in REPORTS]
    return [report_text(step, reasons.get(step), machine["reason"]) for step in steps]


def _plan(machine: MachineSummary, *, installed: bool) -> str:
    actions = [step for step in machine["planned"] if step not in REPORTS]
    return plan_text(actions, installed=installed)


def _pause(pause: PauseReport) -> str:
    """Return the line about one pause.

    A pause without an end lasts until its setting is corrected. The source is named only if it is
    not Regrow's table, which `regrow pause` writes.
    """
    until = time_text(pause["until"]) if pause["until"] else "it is corrected"
    source = pause["source"]
    by = ""
    if source != "table":
        by = f" by its {source}"
    subject = pause["of"]
    return f"paused{by}: {subject} until {until} ({pause['reason']})"


def machines(
    reports: Iterable[MachineSummary], open_cases: Iterable[CaseReport], *, installed: bool
) -> Table:
    """Return every machine in one row.

    `reports` are items of an overview's `machines`. A machine that is cleaned up is shown only
    while its case is open.
    """
    next_step = "REGROW WILL" if installed else "REGROW WOULD"
    listed = present(reports, open_cases)
    has_outdated = any(map(renewal_text.why, listed))
    rows = table("MACHINE", "GROUP", "STATE", "WHY", next_step, *["OUTDATED"] * has_outdated)
    for machine in listed:
        state = state_of(machine["verdict"])
        group = machine["group"] or ""
        todo = _next_step(machine, installed=installed)
        outdated = [renewal_text.why(machine)] * has_outdated
        rows.add_row(machine["machine"], group, state, machine["reason"], todo, *outdated)
    return rows


def _next_step(machine: MachineSummary, *, installed: bool) -> str:
    """Return the refusal, or else the plan, or else what Regrow waits for. It may be empty."""
    if machine["only_observed"]:
        return "only observe"
    if machine["refused"]:
        return f"wait: {machine['refused']}"
    plan = _plan(machine, installed=installed)
    if not plan and _reports(machine):
        return "leave it to you"
    if not plan and (hooks := obstacles_text.hooks_that_hold(machine)):
        return f"wait for {hooks}"
    return plan or machine["then"] or ""


def _not_ready(nodes: Iterable[NodeReport]) -> list[str]:
    return [node["node"] for node in nodes if not node["ready"]]
