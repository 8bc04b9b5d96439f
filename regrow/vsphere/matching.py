"""Find the VM of each Node by its BIOS UUID. Pure."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable
from uuid import UUID

from functions.domain.objects.printable import listed
from functions.domain.objects.resources import Node
from regrow.vsphere.facts import NoVm, Vm

_PROVIDER = "vsphere://"


def match(nodes: Collection[Node], vms: Iterable[Vm]) -> dict[str, Vm | NoVm]:
    """Return the VM of each Node, by the Node's name.

    A machine can claim any UUID. So a VM that two Nodes name belongs to neither.
    """
    by_uuid = defaultdict(list)
    for vm in vms:
        by_uuid[vm.uuid].append(vm)
    found = {node.name: [vm for one in uuids_of(node) for vm in by_uuid[one]] for node in nodes}
    claims = Counter(vm.id for candidates in found.values() for vm in candidates)
    return {node.name: _only(node, found[node.name], claims) for node in nodes}


def uuids_of(node: Node) -> tuple[str, ...]:
    """Return the UUIDs that the Node's VM may have.

    Depending on its SMBIOS version, a guest reads the first three fields with swapped bytes.
    cloud-provider-vsphere tries both orders too.
    """
    has_provider = node.provider_id.startswith(_PROVIDER)
    text = node.provider_id.removeprefix(_PROVIDER) if has_provider else node.system_uuid
    try:
        uuid = UUID(text.strip())
    except ValueError:
        return ()
    swapped = uuid if has_provider else UUID(bytes_le=uuid.bytes)
    return tuple(dict.fromkeys(map(str, (uuid, swapped))))


def _only(node: Node, candidates: list[Vm], claims: Counter[str]) -> Vm | NoVm:
    if not (uuids := uuids_of(node)):
        return NoVm("VmNotFound", "It has no valid UUID in its providerID or its systemUUID.")
    if not candidates:
        return NoVm(
            "VmNotFound",
            f"vCenter shows no VM with the UUID {uuids[0]}. The VM is deleted, or Regrow lacks "
            "the privilege System.Read on it.",
        )
    if len(candidates) > 1:
        return NoVm("VmAmbiguous", f"The VMs {listed(vm.name for vm in candidates)} have its UUID.")
    if claims[candidates[0].id] > 1:
        return NoVm("VmAmbiguous", f"Another Node names its VM {candidates[0].name} too.")
    return candidates[0]
