"""What incidents do to workloads: now in `status` and `explain`, and afterwards in `history`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import timedelta

from functions.admin.answers.machine import ShortWorkload, WorkloadFields
from functions.domain.incidents.measures import Ending
from functions.domain.objects.durations import duration_text
from functions.domain.objects.history import ImpactReport, WorkloadImpact
from functions.domain.objects.printable import listed
from regrow.texts.words import counted, time_text

_MOST_SHOWN = 20
_ENDINGS = {
    Ending.SCALED_DOWN: "it was scaled down or deleted meanwhile",
    Ending.NOT_RECOVERED: "it had not recovered after a day, so Regrow stopped measuring",
    Ending.NOT_MEASURED: "Regrow could not measure it",
    Ending.JOB_RETRIED: "the Job started another pod",
    Ending.JOB_FAILED: "the Job failed",
    Ending.POD_LOST: "its pod was lost, and Regrow saw no new one",
}


def seconds_text(seconds: int, *, is_exact: bool = True) -> str:
    return f"{'' if is_exact else 'about '}{duration_text(timedelta(seconds=seconds))}"


def summary(down: Sequence[ShortWorkload]) -> str:
    if len(down) == 1:
        return f"{down[0]['workload']} has no Ready pod"
    return f"{len(down)} workloads have no Ready pod"


def short_workloads(report: WorkloadFields) -> Iterator[str]:
    """Yield a blank line and a paragraph for each workload that is short of Ready pods."""
    short = report["short_workloads"] or ()
    for one in short[:_MOST_SHOWN]:
        state = f"has {one['ready']} of {one['ready_before']} pods Ready"
        if one["down_since"]:
            state = "has no Ready pod"
        since = time_text(one["down_since"] or one["since"])
        yield ""
        yield f"{one['workload']} {state}, since {since}"
        yield f"    This {one['kind']} lost pods on {listed(one['machines'])}."
        yield f"    {one['reason']}"
    if len(short) > _MOST_SHOWN:
        yield from ("", f"{len(short) - _MOST_SHOWN} more workloads are short. See them: -o json")
    if report["workloads_unread"]:
        yield from ("", f"Workloads may be short without being named: {report['workloads_unread']}")


def harm(impact: ImpactReport | None) -> str:
    """Return the worst that an incident has done, or "" if all workloads have kept a Ready pod."""
    workloads = impact["workloads"] if impact else []
    harmed = [(one["workload"], text) for one in workloads if (text := _harm(one))]
    if not harmed:
        return ""
    may_be_more = impact and impact["left_out"] and len(harmed) == len(workloads)
    count = f"{'at least ' if may_be_more else ''}{counted(len(harmed) - 1, 'other workload')}"
    others = f", and {count} suffered too" if len(harmed) > 1 else ""
    down = ((one["workload"], _harm(one)) for one in workloads if one["is_down"])
    return " ".join(next(down, harmed[0])) + others


def with_harm(result: str, impact: ImpactReport | None) -> str:
    """Return the machine's result, which must not read as if all were well."""
    return f"{result}; but {text}" if (text := harm(impact)) else result


def _harm(one: WorkloadImpact) -> str:
    if one["is_down"]:
        return "still had no Ready pod after a day" if one["ending"] else "has no Ready pod"
    if one["down_s"]:
        return f"had no Ready pod for {seconds_text(one['down_s'], is_exact=one['is_exact'])}"
    if one["ending"] == Ending.JOB_FAILED.value:
        return "failed"
    if one["ending"] == Ending.POD_LOST.value:
        return "was lost"
    if one["ending"] == Ending.NOT_RECOVERED.value:
        return "did not recover"
    return "is short of Ready pods" if one["ending"] is None and one["ready_before"] else ""


def impact_lines(impact: ImpactReport) -> Iterator[str]:
    """Yield a line for each workload that has lost a pod, the worst first."""
    workloads = impact["workloads"]
    for one in workloads[:_MOST_SHOWN]:
        yield f"{one['kind']} {one['workload']}: {'; '.join(_measures(one))}"
    if more := impact["left_out"] + len(workloads[_MOST_SHOWN:]):
        yield f"{counted(more, 'more workload')} lost pods"
    if not impact["knows_all_pods"]:
        yield "Regrow may not have seen all pods that were lost"


def _measures(one: WorkloadImpact) -> Iterator[str]:
    is_exact = one["is_exact"]
    if one["fewest_ready"] is not None:
        yield f"fell to {one['fewest_ready']} of {one['ready_before']} Ready"
    if one["down_s"]:
        yield f"no Ready pod for {seconds_text(one['down_s'], is_exact=is_exact)}"
    if one["recovered_after_s"] is not None:
        yield f"all Ready again after {seconds_text(one['recovered_after_s'], is_exact=is_exact)}"
    elif one["ending"]:
        yield _ENDINGS[Ending(one["ending"])]
    else:
        yield "not recovered yet" if one["ready_before"] else "not measured yet"
