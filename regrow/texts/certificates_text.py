"""The texts about what expires, and those of `regrow certificates --recover`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from datetime import datetime, timedelta
from typing import Any

from rich.console import Group, RenderableType

from functions.admin.answers.overview import ExpiryReport, OverviewReport, UpkeepReport
from functions.domain.etcd.upkeep import YEAR
from functions.domain.objects.printable import names
from regrow.basics.advice import follow_up
from regrow.texts.output import table
from regrow.texts.words import time_text

_WHAT = {
    "certificates": "kubeadm's certificates",
    "authorities": "the certificate authorities",
    "kubelet": "the kubelet's certificate",
}


def in_status(overview: OverviewReport) -> Iterator[str]:
    """Name the next expiry, and that of the authorities in their last year."""
    upkeep = overview["upkeep"]
    if not upkeep or not (expires := upkeep["expires"]):
        return
    first = expires[0]
    yield ""
    heading = "Expired" if has_expired(upkeep, overview) else "Expires next"
    yield f"{heading}: {_line(first, overview)}"
    authority = next((one for one in expires if one["what"] == "authorities"), first)
    if authority is not first and _left(authority, overview) <= YEAR:
        yield f"Expires within a year: {_line(authority, overview)}"
    if upkeep["waits_for"]:
        yield f"The upkeep of the control planes waits: {upkeep['waits_for']}"


def listing(upkeep: UpkeepReport, overview: OverviewReport) -> RenderableType:
    rows = table("MACHINE", "WHAT", "EXPIRES", "RENEWED BY")
    for one in upkeep["expires"]:
        rows.add_row(one["machine"], _WHAT[one["what"]], one["at"][:10], _who(one, overview))
    lines = [f"Regrow last asked at {time_text(upkeep['read_at'])}."]
    planes = {one["machine"] for one in overview["machines"] if one["role"] == "control-plane"}
    if unread := sorted(planes - {one["machine"] for one in upkeep["expires"]}):
        lines.append(f"These control planes were new then, or did not answer: {names(unread)}")
    if working := upkeep["working"]:
        lines.append(f"{working}.")
    if cause := upkeep["problem"] or upkeep["waits_for"]:
        lines.append(f"Regrow waits: {cause}")
    return Group(rows, "", *lines)


def has_expired(upkeep: UpkeepReport, overview: OverviewReport) -> bool:
    return any(_left(one, overview) <= timedelta(0) for one in upkeep["expires"])


def _left(expiry: ExpiryReport, overview: OverviewReport) -> timedelta:
    return datetime.fromisoformat(expiry["at"]) - datetime.fromisoformat(overview["at"])


def _line(expiry: ExpiryReport, overview: OverviewReport) -> str:
    what = _WHAT[expiry["what"]]
    return f"{what} on {expiry['at'][:10]}, to be renewed by {_who(expiry, overview)}"


def _who(expiry: ExpiryReport, overview: OverviewReport) -> str:
    if _left(expiry, overview) <= timedelta(0) and expiry["what"] != "authorities":
        return f"you: {follow_up('regrow', 'certificates', '--recover')}"
    if renew_at := expiry["renew_at"]:
        return f"Regrow from {renew_at[:10]}"
    return (
        "the kubelet" if expiry["renewed_by"] == "kubelet" else "you: regrow runbook certificates"
    )


def plan(answer: Mapping[str, Any], *, replaces: bool) -> str:
    steps = ["Wait for the API servers. In a created cluster, renew Regrow's identities if due."]
    heading = f"Cluster {answer['cluster']}: no control plane that answers has expired."
    if answer["renewed"]:
        heading = f"Cluster {answer['cluster']} has expired certificates."
        restart = "Their static pods and kubelets restart, and etcd keeps its data."
        steps.insert(0, f"Issue new certificates on {names(answer['renewed'])}. {restart}")
    notes = [f"{one} was not read: {why}" for one, why in answer["unreached"].items()]
    if (workers := answer["expired_workers"]) and replaces:
        steps.append(f"Terminate and replace these expired workers: {', '.join(workers)}.")
    elif workers:
        notes.append(f"These workers have expired, and stay: {names(workers)}")
    return "\n".join([heading, *(f"{n}. {step}" for n, step in enumerate(steps, 1)), *notes])


def result(answer: Mapping[str, Any]) -> str:
    lines = [f"The API of {answer['cluster']} is ready."]
    if answer["renewed"]:
        lines.append("Copies of admin.conf have expired too; see: regrow runbook certificates")
    if replaced := answer["replaced_workers"]:
        lines.append(f"Regrow replaces {names(replaced)}.")
    if left := [one for one in answer["expired_workers"] if one not in replaced]:
        again = follow_up("regrow", "certificates", "--recover", "--replace-workers")
        lines.append(f"These workers have expired: {names(left)}. To replace them: {again}")
    if answer["unreached"]:
        lines.append(f"These machines may still have expired ones: {names(answer['unreached'])}")
    return "\n".join(lines)
