"""What `regrow status` says about the control planes of a cluster that Regrow did not create."""

from __future__ import annotations

from collections.abc import Iterator

from rich.console import RenderableType
from rich.text import Text

from functions.admin.answers.overview import OwnControlPlanes
from regrow.basics.advice import follow_up
from regrow.texts.output import table

_NOT_READY = Text("not Ready", style="red")
_ETCD_PODS: dict[str, RenderableType] = {
    "ready": "Ready",
    "not-ready": _NOT_READY,
    "missing": "none",
}


def in_status(planes: OwnControlPlanes, *, installed: bool) -> Iterator[RenderableType]:
    rows = table("CONTROL PLANE", "ZONE", "NODE", "STATE", "ETCD POD")
    for plane in planes["machines"]:
        state = "Ready" if plane["ready"] else _NOT_READY if plane["node"] else "not joined"
        etcd_pod = _ETCD_PODS.get(plane["etcd_pod"], "not known")
        names = (plane["machine"] or "not found", plane["zone"] or "", plane["node"] or "")
        rows.add_row(*names, state, etcd_pod)
    yield ""
    yield rows
    yield ""
    yield _may_fail(planes)
    if planes["may_fail"] is not None and (next_stage := _next_stage(planes, installed)):
        yield next_stage


def _may_fail(planes: OwnControlPlanes) -> str:
    count = planes["may_fail"]
    if count is None:
        is_unread = any(plane["etcd_pod"] == "unknown" for plane in planes["machines"])
        why = "the pods of kube-system were not read" if is_unread else "none has an etcd pod"
        return f"How many may fail is not known, because {why}."
    source = "its members" if planes["counted"] == "members" else "its pods"
    how_many = {0: "No control plane", 1: "1 control plane"}.get(count, f"{count} control planes")
    return f"{how_many} may fail before etcd loses its quorum, judging by {source}."


def _next_stage(planes: OwnControlPlanes, installed: bool) -> str | None:
    if planes["stage"] == "save":
        heal = follow_up("regrow", "heal", "control-planes")
        return f"Regrow takes snapshots of etcd, but heals no control plane. To let it: {heal}"
    if planes["stage"] == "look" and installed:
        return f"Regrow takes no snapshots of etcd. To let it: {follow_up('regrow', 'protect')}"
    return None
