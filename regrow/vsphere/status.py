"""`regrow vsphere status`: one look at the Nodes and their VMs, as data and as text."""

from __future__ import annotations

from rich.console import Group, RenderableType

from functions.domain.objects.printable import listed
from functions.errors import RegrowError
from regrow.texts.json_output import VsphereNode, VsphereStatus
from regrow.texts.output import table
from regrow.vsphere.decision import HEALTHY, decide
from regrow.vsphere.facts import Facts, Vm
from regrow.vsphere.observer import Observation
from regrow.vsphere.record import Repair
from regrow.vsphere.reports import next_step
from regrow.vsphere.vcenter import VCenter


def answer_of(seen: Observation, vcenter: VCenter) -> VsphereStatus:
    nodes = [_node(facts, seen) for facts in seen.nodes]
    return {
        "healthy": not seen.problem and all(one["state"] == HEALTHY for one in nodes),
        "problem": seen.problem or None,
        "warnings": [] if seen.problem else _warnings(seen, vcenter),
        "nodes": nodes,
    }


def text_of(answer: VsphereStatus) -> RenderableType:
    nodes = answer["nodes"]
    troubled = [one for one in nodes if one["state"] != HEALTHY]
    summary = f"{len(nodes) - len(troubled)} of {len(nodes)} Nodes are healthy."
    parts: list[RenderableType] = [answer["problem"] or summary]
    if troubled:
        rows = table("NODE", "VM", "HOST", "STATE", "WHY")
        for one in troubled:
            cells = (one["name"], one["vm"], one["host"], one["state"], one["reason"])
            rows.add_row(*(cell or "-" for cell in cells))
        parts += ["", rows]
    if answer["warnings"]:
        parts += ["", *(f"Warning: {one}" for one in answer["warnings"])]
    return Group(*parts)


def _node(facts: Facts, seen: Observation) -> VsphereNode:
    decision, vm = decide(facts, seen.at), facts.vm if isinstance(facts.vm, Vm) else None
    return {
        "name": facts.node.name,
        "vm": vm.name if vm else None,
        "host": vm.host if vm else None,
        "power": vm.power.value if vm else None,
        "out_of_service": facts.node.out_of_service,
        "state": decision.state,
        "reason": next_step(decision),
        "action": decision.action.value if decision.action else None,
    }


def _warnings(seen: Observation, vcenter: VCenter) -> list[str]:
    try:
        without_ha = vcenter.clusters_without_ha({vm.cluster for vm in seen.vms})
        missing = vcenter.missing_privileges(seen.worker_vms, Repair)
    except RegrowError as error:
        return [str(error)]
    warnings = [f"{one} --repair needs it." for one in missing]
    if without_ha:
        warnings.append(
            f"vSphere HA is off in {listed(without_ha)}. Nothing restarts the VMs of a dead host "
            "there, and Regrow only reports them."
        )
    return warnings
