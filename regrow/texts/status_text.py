"""The texts of `regrow status` and `regrow machines`.

An `overview` is the answer to `explain` without a machine; `functions.admin.report` makes it. The
names of some fields need a translation:

- `held` says why Regrow does nothing at all, or is None.
- `planned` has the names of the steps that are due for a machine.
- `then` says what Regrow waits for after these steps.
- `refused` says why the steps must not run now.
- `only_observed` is true if the reason is that Regrow only observes. Older functions leave it out.
- `alerts` has the alerts whose cause lasts, and `groups` what Regrow does in each group. Older
  functions leave both out, and also a machine's `waits_for` and `step_reasons`.
"""

from __future__ import annotations

import shlex
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta

from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from functions.domain.alerts.alert_texts import named
from functions.domain.machine.pause_settings import UPGRADE_PAUSE_REASON
from functions.errors import FailureKind
from regrow.aws import names
from regrow.basics.advice import follow_up
from regrow.errors import IN_TROUBLE, NOT_READ
from regrow.texts import (
    certificates_text,
    control_planes_text,
    etcd_text,
    obstacles_text,
    readiness_text,
    renewal_text,
    restore_text,
    versions_text,
)
from regrow.texts.output import NOT_INSTALLED, indented, state_of, table, waits
from regrow.texts.words import (
    FINE,
    ONLY_REBALANCING,
    REPORTS,
    Answer,
    alerts_to_print,
    is_cleaned_up,
    plan_text,
    report_text,
    time_text,
)

_SWEEP_OVERDUE = timedelta(minutes=5)
"""If the last sweep is older than this, the cluster counts as in trouble."""
_BLOCKED_FOR = timedelta(minutes=1)
"""A shorter drain that waits for a disruption budget is no trouble. That is the budget's job."""
_NO_WAIT_ENDS = ("certificates-expire", "authorities-expire", "upkeep-failed", "renewal-refused")


def exit_code(overview: Answer) -> int:
    """Return 0 for a healthy cluster, IN_TROUBLE, or NOT_READ if its state is not known.

    Trouble with etcd, a group or the sweeps comes first. Single machines and alerts count only if
    the cluster could be read. Machines that join or leave do not count, because that happens at
    each change of a group.
    """
    if _other_trouble(overview):
        return IN_TROUBLE
    if overview["held"]:
        return NOT_READ
    if count_in_trouble(overview) or _alerts(overview) or overview.get("readable_secrets"):
        return IN_TROUBLE
    if _unread(overview):
        return NOT_READ
    return 0


def is_settled(overview: Answer) -> bool:
    """Return whether the cluster is healthy, and no machine joins or leaves.

    `regrow status --wait` ends when this is true. A cluster that could not be read is not settled.
    A coming expiry does not count, because no wait ends it, and an upgrade renews certificates.
    Nor do outdated machines with local volumes, which must not keep control planes from an upgrade.
    """
    alerts = [one for one in overview.get("alerts", ()) if one["alert"] not in _NO_WAIT_ENDS]
    is_healthy = exit_code({**overview, "alerts": alerts}) == 0
    return is_healthy and not _machines_to_show(overview)


def is_paused(overview: Answer) -> bool:
    return any(pause["of"] == overview["cluster"] for pause in overview["pauses"] or ())


def summary(overview: Answer) -> str:
    """Return the state of the cluster in a few words.

    It names only the first that applies: machines in trouble, the worst problem of the cluster,
    an alert, or machines that join or leave.
    """
    is_etcd_away = overview.get("restore") or overview.get("quorum_lost_since")
    if (zone := _impaired_zone(overview)) and not is_etcd_away:
        return str(zone["subject"])
    in_trouble = 0 if overview["held"] or is_etcd_away else count_in_trouble(overview)
    if in_trouble == 1:
        return "1 machine needs something"
    if in_trouble:
        return f"{in_trouble} machines need something"
    if problems := _cluster_problems(overview):
        return problems[0]
    if alerts := _alerts(overview):
        others = f", and {len(alerts) - 1} more" if len(alerts) > 1 else ""
        return f"{alerts[0]['subject']}{others}"
    if overview.get("readable_secrets"):
        return "others can read Regrow's credentials"
    moving = _machines_to_show(overview)
    if blocked := sum(map(_is_eviction_refused, moving)):
        return f"{len(moving)} joining or leaving, {blocked} waiting to evict pods"
    if moving:
        return f"no trouble, {len(moving)} joining or leaving"
    if not_ready := _not_ready(overview.get("other_nodes", ())):
        return f"Regrow's machines are healthy, other Nodes not Ready: {len(not_ready)}"
    return "healthy"


def _alerts(overview: Answer) -> list[Answer]:
    """Return the active alerts that the other lines of the status do not repeat."""
    said = {"sweep-stopped", "etcd-status-unknown"} if _unread(overview) else {"sweep-stopped"}
    return [alert for alert in alerts_to_print(overview) if alert["alert"] not in said]


def _impaired_zone(overview: Answer) -> Answer | None:
    return next((one for one in _alerts(overview) if one["alert"] == "zone-impaired"), None)


def _cluster_problems(overview: Answer) -> list[str]:
    """Return what concerns more than one machine, the worst first."""
    problems = _other_trouble(overview)
    if blocker := overview["held"]:
        advice = (
            "\nTo enable the key: regrow runbook credentials" if _is_key_unusable(overview) else ""
        )
        problems.append(f"Regrow takes no action: {blocker}{advice}")
    return problems + _unread(overview)


def _is_key_unusable(overview: Answer) -> bool:
    return overview.get("held_kind") == FailureKind.KEY_UNUSABLE.value


def _other_trouble(overview: Answer) -> list[str]:
    """Return what is wrong with etcd, with whole groups and with Regrow itself.

    Older functions report neither missing capacity nor the last sweep.
    """
    trouble = ["a restore of etcd is open: regrow restore"] if overview.get("restore") else []
    if None in obstacles_text.denied(overview):
        trouble.append("a step for etcd is denied")
    if reason := overview.get("incomplete"):
        trouble.append(
            f"the installation is incomplete: {reason}. Run the interrupted command again, such "
            "as `regrow install` or `regrow uninstall`"
        )
    control_plane = overview["control_plane"]
    if control_plane and not _unread(overview):
        trouble += etcd_text.trouble(control_plane["etcd"])
    elif overview.get("quorum_lost_since"):
        trouble.append(etcd_text.QUORUM_LOST)
    trouble += overview.get("missing_capacity", ())
    trouble += [
        f"Regrow may not {one['permission']}" for one in overview.get("missing_permissions") or ()
    ]
    sweep_age = _sweep_age(overview)
    if sweep_age and sweep_age > _SWEEP_OVERDUE:
        log = names.log_group(names.function(overview["cluster"], "sweep"))
        trouble.append(f"sweeps are overdue: {follow_up('aws', 'logs', 'tail', log)}")
    return trouble + readiness_text.trouble(overview)


def _sweep_age(overview: Answer) -> timedelta | None:
    """Return how long before the overview the last sweep was, or None if none is recorded.

    Older functions do not record sweeps.
    """
    swept_at = overview.get("last_sweep")
    if not swept_at:
        return None
    read_at = datetime.fromisoformat(overview["at"])
    return read_at - datetime.fromisoformat(swept_at)


def _ago(age: timedelta) -> str:
    """Return "45 s ago", or whole minutes from two minutes on."""
    seconds = max(0, round(age.total_seconds()))
    if seconds < 120:
        return f"{seconds} s ago"
    return f"{seconds // 60} min ago"


def _unread(overview: Answer) -> list[str]:
    """Return a list with the reason why etcd was not read.

    The list is empty if etcd was read, or if Regrow manages no control plane.
    """
    control_plane = overview["control_plane"]
    if not control_plane:
        return []
    etcd = control_plane["etcd"]
    if "members" in etcd:
        return []
    return [f"etcd was not read: {etcd['reason']}"]


def status(overview: Answer, *, region: str, installed: bool) -> RenderableType:
    """Return each group in one line, then each machine that needs something.

    Without an installation, the text says what Regrow would do, and that nothing was changed.
    """
    return Group(*_status(overview, region, installed))


def _status(overview: Answer, region: str, installed: bool) -> Iterator[RenderableType]:
    """Yield the parts of `regrow status` from top to bottom. An empty text is a blank line.

    The order is: heading, an impaired zone, groups, control planes, problems of the cluster, single
    machines, outdated ones, alerts, pauses, and suspended processes.
    """
    yield _title(overview, region)
    if not installed:
        yield f"{NOT_INSTALLED} Nothing was changed."
    if zone := _impaired_zone(overview):
        yield ""
        yield indented(zone["text"])
    # If a part of the cluster cannot be read, nothing is known about single machines.
    knows_machines = not overview["held"]
    if knows_machines:
        yield ""
        yield _groups(overview, installed)
        if planes := overview.get("control_planes"):
            yield from control_planes_text.in_status(planes, installed=installed)
    if problems := _cluster_problems(overview):
        yield ""
        yield from problems
    command = installed and overview.get("held_command")
    if command and not _is_key_unusable(overview):
        yield obstacles_text.remedy(command)
    yield from obstacles_text.failures(overview, None)
    if restore := overview.get("restore"):
        yield ""
        yield restore_text.progress(restore)
    if knows_machines:
        yield from _machines_and_nodes(overview, installed)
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
    zone_warnings = overview.get("zones", {}).get("warnings", ())
    for warning in (*overview.get("size_warnings", ()), *zone_warnings):
        yield ""
        yield f"Warning: {warning}"
    for warning in overview.get("api_warnings", ()):
        yield ""
        yield f"Warning: {warning}"
        yield f"Name a load balancer: {follow_up('regrow', 'install', '--api', 'HOST:PORT')}"
    yield from _missing_permissions(overview)
    for exposure in overview.get("readable_secrets", ()):
        yield ""
        yield exposure
    for alert in (one for one in _alerts(overview) if one is not zone):
        yield ""
        yield Text(f"Alert: {alert['subject']}", style="bold")
        yield indented(alert["text"])
    yield from pauses(overview)
    yield from _suspensions(overview)


def _missing_permissions(overview: Answer) -> Iterator[RenderableType]:
    for missing in overview.get("missing_permissions") or ():
        command = shlex.split(missing["command"])
        yield ""
        yield f"Without the permission to {missing['permission']}: {missing['effect']}"
        yield "To grant that, run as a cluster administrator:"
        yield indented(follow_up(*command))
        if "install" in command[:2]:
            yield "After `regrow install --write`, write and apply the manifests again instead."


def pauses(overview: Answer) -> Iterator[str]:
    if overview["pauses"]:
        yield ""
        for pause in overview["pauses"]:
            yield _pause(pause)
            if pause.get("source", "table") == "table" and pause["reason"] != UPGRADE_PAUSE_REASON:
                subject = [] if pause["of"] == overview["cluster"] else [pause["of"]]
                yield f"To end the pause: {follow_up('regrow', 'resume', *subject)}"


def _title(overview: Answer, region: str) -> Text:
    """Return the first line of `regrow status`, with the summary in bold.

    An example is "shop · eu-west-1 · healthy · last sweep 45 s ago". The last part is left out if
    no sweep is recorded.
    """
    sweep_age = _sweep_age(overview)
    last_sweep = ""
    if sweep_age:
        last_sweep = f" · last sweep {_ago(sweep_age)}"
    heading = f"{overview['cluster']} · {region} · "
    bold_summary = (summary(overview), "bold")
    paused = " · Regrow is paused" if is_paused(overview) else ""
    renewal = "" if overview["held"] else renewal_text.summary(overview)
    return Text.assemble(heading, bold_summary, paused, renewal and f" · {renewal}", last_sweep)


def _suspensions(overview: Answer) -> Iterator[str]:
    """Yield a line for each group with suspended Auto Scaling processes.

    A group gets no line if only its rebalancing is suspended.
    """
    for group in overview["suspended"]:
        if group["processes"] != ONLY_REBALANCING:
            processes = ", ".join(group["processes"])
            yield f"suspended: {processes} of {group['group']}"


def _machines_and_nodes(overview: Answer, installed: bool) -> Iterator[RenderableType]:
    """Yield a paragraph for each machine or Node that needs attention.

    Machines that are in trouble, join or leave come first. Control planes that Regrow does not
    manage and Nodes without a machine follow, if they are not Ready.
    """
    in_zone = (_impaired_zone(overview) or {}).get("machines", ())
    for machine in _machines_to_show(overview):
        if machine["machine"] in in_zone and machine["verdict"] == "unhealthy":
            continue
        yield ""
        yield _heading(machine)
        yield from map(indented, _details(machine, installed=installed))
        yield from map(indented, obstacles_text.failures(overview, machine["machine"]))
        yield from map(indented, obstacles_text.drain_end(machine))
        yield from map(indented, obstacles_text.other_hooks(machine))
        yield from map(indented, obstacles_text.possible_node(machine))
    for node, trouble in _control_planes_in_trouble(overview).items():
        yield ""
        yield f"Control plane {node} {trouble}. Regrow leaves it to you."
    if others := _not_ready(overview.get("other_nodes", ())):
        yield ""
        yield "These Nodes are not Ready. Regrow does not manage them:"
        yield indented(named(others))
    for node in _nodes_without_machine(overview):
        yield ""
        yield f"Node {node} is not Ready, and no known machine belongs to it."
        yield indented(f"If its machine is gone: {follow_up('kubectl', 'delete', 'node', node)}")


def _groups(overview: Answer, installed: bool) -> Table:
    """Return a table that counts the machines of each group by their state.

    Nodes that Regrow does not manage get the last rows. There, healthy means Ready.
    """
    verdicts_by_group = _verdicts_by_group(overview)
    stages = {group["group"]: _stage(group) for group in overview.get("groups", ()) if installed}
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
        groups.add_row(group, *counts, _counts_text(verdicts), *stage)
    for title, field in (("control planes", "control_plane_nodes"), ("other Nodes", "other_nodes")):
        if nodes := overview.get(field):
            ready = sum(node["ready"] for node in nodes)
            groups.add_row(title, str(len(nodes)), str(ready), *[""] * has_outdated, "not managed")
    return groups


def _stage(group: Answer) -> str:
    if not group["heals"]:
        return "snapshots on, healing off" if group.get("protected") else "observed"
    repair = "on" if group["repairs"] else "off"
    joins = ", secure joins" if group["decides_joins"] else ""
    return f"healing on, repair {repair}{joins}"


def _verdicts_by_group(overview: Answer) -> dict[str, Counter[str]]:
    """Return how many machines have each verdict, by the name of their group.

    An example is `{"workers": Counter(healthy=2, dead=1)}`. Machines outside any group are counted
    under "no group".
    """
    counts: dict[str, Counter[str]] = defaultdict(Counter)
    present = _present(overview["machines"], overview["open_cases"])
    with_alert = {machine for alert in _alerts(overview) for machine in alert["machines"]}
    for machine in present:
        group = machine["group"] or "no group"
        has_alert = machine["verdict"] == "healthy" and machine["machine"] in with_alert
        counts[group]["with an alert" if has_alert else machine["verdict"]] += 1
    return counts


def _counts_text(verdicts: Counter[str]) -> str:
    """Return the cell OTHERS: each count with its state in words, separated by commas."""
    texts = []
    for verdict, count in verdicts.items():
        state = verdict
        texts.append(f"{count} {state}")
    return ", ".join(texts)


def _heading(machine: Answer) -> Text:
    """Return the line with a machine's id, state, Node and group."""
    node = machine["node"] or "no Node"
    group = machine["group"] or ""
    state = state_of(machine["verdict"])
    place = f"  {node}  {group}".rstrip()
    return Text.assemble(f"{machine['machine']}  ", state, place)


def _details(machine: Answer, *, installed: bool) -> Iterator[str]:
    """Yield the lines below a machine's heading: why, what comes next, and what blocks it.

    A dead machine without a plan or a wait is cleaned up. It is still shown because its case is
    open.
    """
    yield machine["reason"]
    only_observed = machine.get("only_observed")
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
        if acts and _is_eviction_refused(machine):
            yield f"Regrow waits: {machine['waits_for']}"
    elif machine["then"]:
        yield f"{regrow_waits}: {machine['then']}"
    elif machine["verdict"] == "dead" and not reports:
        yield f"It is cleaned up. {regrow_waits} until its group is complete."
    if only_observed:
        yield f"{machine['refused']}, so it changes nothing."
    elif machine["refused"]:
        yield f"But not now: {machine['refused']}"


def _reports(machine: Answer) -> list[str]:
    reasons = machine.get("step_reasons", {})
    steps = [step for step in machine["planned"] if step in REPORTS]
    return [report_text(step, reasons.get(step), machine["reason"]) for step in steps]


def _plan(machine: Answer, *, installed: bool) -> str:
    actions = [step for step in machine["planned"] if step not in REPORTS]
    return plan_text(actions, installed=installed)


def _is_eviction_refused(machine: Answer) -> bool:
    """Return whether pods are left whose eviction a budget or a webhook has refused last time."""
    return "Evict" in machine["planned"] and machine["waits_in"] == "Evict"


def _pause(pause: Answer) -> str:
    """Return the line about one pause.

    A pause without an end lasts until its setting is corrected. The source is named only if it is
    not Regrow's table, which `regrow pause` writes.
    """
    until = time_text(pause["until"]) if pause["until"] else "it is corrected"
    source = pause.get("source", "table")
    by = ""
    if source != "table":
        by = f" by its {source}"
    subject = pause["of"]
    return f"paused{by}: {subject} until {until} ({pause['reason']})"


def machines(reports: Iterable[Answer], open_cases: Iterable[Answer], *, installed: bool) -> Table:
    """Return every machine in one row.

    `reports` are items of an overview's `machines`. A machine that is cleaned up is shown only
    while its case is open.
    """
    next_step = "REGROW WILL" if installed else "REGROW WOULD"
    present = _present(reports, open_cases)
    has_outdated = any(map(renewal_text.why, present))
    rows = table("MACHINE", "GROUP", "STATE", "WHY", next_step, *["OUTDATED"] * has_outdated)
    for machine in present:
        state = state_of(machine["verdict"])
        group = machine["group"] or ""
        todo = _next_step(machine, installed=installed)
        outdated = [renewal_text.why(machine)] * has_outdated
        rows.add_row(machine["machine"], group, state, machine["reason"], todo, *outdated)
    return rows


def _next_step(machine: Answer, *, installed: bool) -> str:
    """Return the refusal, or else the plan, or else what Regrow waits for. It may be empty."""
    if machine.get("only_observed"):
        return "only observe"
    if machine["refused"]:
        return f"wait: {machine['refused']}"
    plan = _plan(machine, installed=installed)
    if not plan and _reports(machine):
        return "leave it to you"
    if not plan and (hooks := obstacles_text.hooks_that_hold(machine)):
        return f"wait for {hooks}"
    return plan or machine["then"] or ""


def count_in_trouble(overview: Answer) -> int:
    """Count the machines in trouble, and the Nodes that are not Ready and left to the operator."""
    count = len(_nodes_without_machine(overview)) + len(_control_planes_in_trouble(overview))
    denied, now = obstacles_text.denied(overview), datetime.fromisoformat(overview["at"])
    for machine in _machines_to_show(overview):
        if machine["machine"] in denied or _is_in_trouble(machine, now):
            count += 1
    return count


def _is_in_trouble(machine: Answer, now: datetime) -> bool:
    """Return whether the machine is not well, or cannot join or leave as it should.

    A healthy machine is in trouble if a step for it is refused, such as its return to service.
    """
    is_moving = machine["verdict"] in {"joining", "leaving", *FINE}
    if not is_moving:
        return True
    if _is_eviction_refused(machine) and (since := machine["draining_since"]):
        return _must_wait(machine) or now - datetime.fromisoformat(since) >= _BLOCKED_FOR
    return _must_wait(machine) or "AlertLaunchFailed" in machine["planned"]


def _control_planes_in_trouble(overview: Answer) -> dict[str, str]:
    """Return what is wrong with the control planes that the operator manages, by their Nodes."""
    not_ready = dict.fromkeys(_not_ready(overview.get("control_plane_nodes", ())), "is not Ready")
    return not_ready | control_planes_text.in_trouble(overview.get("control_planes"))


def _nodes_without_machine(overview: Answer) -> list[str]:
    """Leave out control planes. Deleting such a Node would hide its dead etcd member."""
    control_planes = _control_planes_in_trouble(overview)
    nodes = overview.get("nodes_without_machine", ())
    return [node for node in nodes if node not in control_planes]


def _not_ready(nodes: Iterable[Answer]) -> list[str]:
    return [node["node"] for node in nodes if not node["ready"]]


def _machines_to_show(overview: Answer) -> list[Answer]:
    """Return the machines that are in trouble, join or leave, or have a failing step."""
    failing = {failure["machine"] for failure in overview.get("failing_steps", ())}
    present = _present(overview["machines"], overview["open_cases"])
    return [
        machine
        for machine in present
        if machine["verdict"] not in FINE or _must_wait(machine) or machine["machine"] in failing
    ]


def _must_wait(machine: Answer) -> bool:
    return bool(machine["refused"]) and not machine.get("only_observed")


def _present(machines: Iterable[Answer], open_cases: Iterable[Answer]) -> list[Answer]:
    """Leave out the machines that are cleaned up and have no open case.

    An overview still has them, because EC2 lists a terminated instance for some time.
    """
    with_open_case = {case["instance"] for case in open_cases}
    present = []
    for machine in machines:
        has_open_case = machine["machine"] in with_open_case
        if has_open_case or not is_cleaned_up(machine):
            present.append(machine)
    return present
