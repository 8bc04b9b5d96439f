"""The texts about outdated machines and renewals, for `regrow status` and `regrow renew`."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime

from rich.console import RenderableType
from rich.text import Text

from functions.admin.answers.machine import MachineSummary
from functions.admin.answers.overview import GroupReport, OverviewReport
from functions.admin.answers.renewals import GroupToRenew, RenewalReport, RenewAnswer
from functions.domain.alerts.alert_texts import named, sentence
from regrow.basics.advice import follow_up
from regrow.texts.output import indented
from regrow.texts.words import counted

_MOST_REASONS = 3
_STAGES = {
    "waiting": "waits",
    "running": "runs",
    "postponed": "is postponed",
    "finished": "is finished",
    "stopped": "is stopped",
    "failed": "has failed",
}


def is_unknown(machine: MachineSummary) -> bool:
    """EC2 may not list a machine that is joining or dead, and that needs no second mention."""
    return machine["outdated"] is None and machine["verdict"] == "healthy"


def count(machines: Sequence[MachineSummary]) -> str:
    """Return the cell OUTDATED of a group. It is empty if all its machines are current."""
    outdated = sum(bool(machine["outdated"]) for machine in machines)
    if any(map(is_unknown, machines)):
        return f"{outdated} or more" if outdated else "unknown"
    return str(outdated or "")


def why(machine: MachineSummary) -> str:
    """Return the cell OUTDATED of a machine."""
    if is_unknown(machine):
        return f"unknown: {machine['outdated_reason']}"
    return (machine["outdated"] and machine["outdated_reason"]) or ""


def summary(overview: OverviewReport) -> str:
    """Return a few words for the first line of `regrow status`, or none."""
    if blocked := [one["group"] for one in overview["renewals"] or () if one["blocked"]]:
        return f"the renewal of {', '.join(blocked)} is blocked"
    if renewing := [one["group"] for one in overview["renewals"] or () if one["open"]]:
        return f"renewing {', '.join(renewing)}"
    outdated = sum(bool(machine["outdated"]) for machine in overview["machines"])
    return f"{outdated} outdated" if outdated else ""


def progress(renewal: RenewalReport) -> str:
    total = renewal["total"]
    done = f", {max(0, total - renewal['remaining'])} of {total} replaced" if total else ""
    stage = _STAGES.get(renewal["stage"], renewal["stage"])
    if renewal["refused"]:
        stage = "keeps outdated machines"
    elif renewal["blocked"]:
        stage = "is blocked"
    return f"The renewal of {renewal['group']} {stage}{done}: {renewal['reason']}"


def refusal(renewal: RenewalReport) -> str:
    """Return which machines a renewal has kept, and what lets it go on."""
    renew = follow_up("regrow", "renew", renewal["group"])
    return "\n".join([f"{progress(renewal)}.", *renewal["details"], f"After that, run: {renew}"])


def in_status(overview: OverviewReport, *, installed: bool) -> Iterator[RenderableType]:
    """Yield a paragraph for each group that has outdated machines or an unfinished renewal."""
    renewals = {one["group"]: one for one in overview["renewals"] or ()}
    for group in overview["groups"]:
        name = group["group"]
        machines = [machine for machine in overview["machines"] if machine["group"] == name]
        outdated = [machine for machine in machines if machine["outdated"]]
        renewal = renewals.get(name)
        lines = list(_reasons(outdated))
        if unknown := list(filter(is_unknown, machines)):
            reason = unknown[0]["outdated_reason"]
            lines.append(f"Not known for {counted(len(unknown), 'machine')}: {reason}")
        # The alert about a failure or a refusal says the rest.
        if not (renewal and (renewal["stage"] == "failed" or renewal["refused"])):
            if renewal and _is_news(renewal, has_outdated=bool(outdated)):
                lines.append(progress(renewal))
            if outdated and all(machine["protected"] for machine in outdated):
                lines.append("A renewal leaves them, because they are protected from scale-in.")
            elif outdated and not (renewal and renewal["open"]):
                lines.append(_next(group, renewal, overview, installed=installed))
        if lines:
            yield ""
            yield Text(f"Outdated in {name}: {count(machines) or 'none'}", style="bold")
            yield from map(indented, lines)
        if meant := group["window_may_mean"]:
            yield ""
            yield Text(
                f"Warning: The window of {name}, {group['renew_window']}, stays open overnight. "
                f"If you meant office hours, change it to {meant}."
            )


def _is_news(renewal: RenewalReport, *, has_outdated: bool) -> bool:
    is_unfinished = has_outdated and renewal["stage"] != "finished"
    return bool(renewal["open"] or renewal["cleaning_up"] or is_unfinished)


def _reasons(outdated: Iterable[MachineSummary]) -> Iterator[str]:
    by_reason: dict[str | None, list[str]] = defaultdict(list)
    for machine in outdated:
        by_reason[machine["outdated_reason"]].append(machine["machine"])
    reasons = list(by_reason.items())
    for reason, (first, *others) in reasons[:_MOST_REASONS]:
        yield f"{first} and {len(others)} more: {reason}" if others else f"{first}: {reason}"
    if omitted := sum(len(machines) for _, machines in reasons[_MOST_REASONS:]):
        yield f"and {omitted} more: {follow_up('regrow', 'machines')}"


def _next(
    group: GroupReport, renewal: RenewalReport | None, overview: OverviewReport, *, installed: bool
) -> str:
    """Return what would replace the outdated machines of a group without an open renewal."""
    renew = follow_up("regrow", "renew", group["group"])
    if not installed:
        return "After `regrow install`, Regrow can replace them with `regrow renew`."
    if overview["renewals"] is None:
        return "Regrow could not read whether it is renewing them."
    if not group["heals"]:
        return "Regrow only observes this group, so it does not replace them."
    if renewal and renewal["stage"] == "stopped":
        return f"To go on: {renew}"
    if not group["next_window"]:
        return f"To replace them: {renew}"
    window = f"The window {group['renew_window']}"
    if group["next_window"] == overview["at"]:
        return f"{window} is open, so Regrow begins by itself. To begin at once: {renew}"
    opens_at = datetime.fromisoformat(group["next_window"])
    return f"{window} opens on {opens_at:%Y-%m-%d at %H:%M} UTC. To begin at once: {renew}"


def plan(preview: RenewAnswer) -> str:
    """Return what `regrow renew` would do. The groups are in the order of their renewal."""
    lines = []
    for group in preview["groups"]:
        machines = [one for one in group["machines"] if not one["protected"]]
        lines.append(f"{group['group']}: {_method(group, len(machines))}")
        listed = [f"{one['machine']}  {one['outdated_reason']}" for one in machines]
        listed += [
            f"{one['machine']}  stays, because it is protected from scale-in"
            for one in group["machines"]
            if one["protected"]
        ]
        lines += [f"    {line}" for line in named(listed).splitlines()]
        lacks = [
            f"{one['machine']}  {one['without_place']}" for one in machines if one["without_place"]
        ]
        if lacks:
            lines.append("  These go only if a successor has room for their pods:")
            lines += [f"    {line}" for line in named(lacks).splitlines()]
        lines.append("")
    lines += [*skipped(preview), "Regrow begins at once, also outside a window."]
    if any(group["role"] != "control-plane" for group in preview["groups"]):
        lines.append("It keeps a worker whose pods fit nowhere else, or whose data is only there.")
    return "\n".join([*lines, "It stops at the first failure, and goes on without this terminal."])


def _method(group: GroupToRenew, outdated: int) -> str:
    if not outdated:
        return "Regrow has no machine left to replace."
    replaces = f"Regrow replaces {outdated} of {counted(max(outdated, group['size']), 'machine')}"
    if group["role"] == "control-plane":
        return f"{replaces}, one at a time and the etcd leader last."
    pace = f"{group['percent']} % of the group" if group["percent"] else "one"
    return f"{replaces}, {pace} at a time. It launches first, and then drains."


def skipped(answer: RenewAnswer) -> list[str]:
    return [sentence(f"Left out: {one['reason']}").rstrip() for one in answer.get("skipped", ())]


def stop_plan(preview: RenewAnswer) -> str:
    groups = ", ".join(one["group"] for one in preview["groups"])
    return f"Regrow will stop the renewal of {groups}. Drains that have begun will finish."


def result(answer: RenewAnswer) -> str:
    if not answer["groups"]:
        return "No renewal is open." if answer["stop"] else "No machine is outdated."
    if not answer["stop"]:
        return "\n".join(map(progress, answer["renewals"]))
    # A stop replaces a request that no pass has answered. The group's record is then an older one.
    ended = {one["group"]: one for one in answer["renewals"] if one["stage"] != "finished"}
    groups = (one["group"] for one in answer["groups"])
    return "\n".join(
        progress(ended[name]) if name in ended else f"Regrow does not renew {name} any more."
        for name in groups
    )
