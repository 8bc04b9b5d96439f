"""Say what would silence the Kubernetes API, and what EC2 knows while it does not answer."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from ipaddress import ip_address
from urllib.parse import urlsplit

from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.objects.resources import Instance, InstanceState, Node
from functions.errors import FailureKind
from functions.reconcile.cluster_snapshot import ClusterSnapshot, control_planes
from functions.reconcile.ports import Ports
from functions.settings import Settings


def explain_outage(cluster: ClusterSnapshot, ports: Ports, settings: Settings) -> str | None:
    """Return one sentence with the error and the state of the machines behind the API.

    Return None if Kubernetes has answered, or if Regrow does not know these machines.
    """
    unread = cluster.kubernetes_error
    if unread is None or unread.kind is not FailureKind.KUBERNETES_SILENT:
        return None
    error = unread.reason
    machines = [
        cluster.instances[id_] for id_ in control_planes(cluster) if id_ in cluster.instances
    ]
    if machines:
        return f"{error}, and EC2 says: {_states(machines, ports)}"
    address = _address(settings.api_server)
    if address is None:
        return None
    found = read_or_unknown(lambda: ports.ec2.at_addresses([address]))
    if isinstance(found, Unknown):
        return None
    # Other VPCs may use the same address.
    vpcs = {instance.vpc for instance in cluster.instances.values()}
    hosts = [instance for instance in found if instance.vpc in vpcs]
    states = _states(hosts, ports) if hosts else f"no instance has the address {address}"
    return f"{error}, and EC2 says: {states}"


def api_address_warnings(url: str, nodes: Iterable[Node]) -> list[str]:
    """Warn if the URL leads to only one of several control planes. Names are not resolved."""
    host = urlsplit(url).hostname or ""
    planes = [node for node in nodes if node.control_plane]
    owners = [node.name for node in planes if host in map(str.lower, node.addresses)]
    if len(planes) < 2 or len(owners) != 1:
        return []
    return [
        f"The API's address {url} belongs to one control plane, {owners[0]}. If that machine "
        "fails and the address does not move, Regrow cannot read the cluster and heals nothing."
    ]


def _address(url: str) -> str | None:
    try:
        return str(ip_address(urlsplit(url).hostname or ""))
    except ValueError:
        return None


def _states(machines: Sequence[Instance], ports: Ports) -> str:
    running = [machine.id for machine in machines if machine.state is InstanceState.RUNNING]
    checks = read_or_unknown(lambda: ports.ec2.failed_status_checks(running) if running else {})
    states = []
    for machine in machines:
        state = f"control plane {machine.id} is {machine.state.value}"
        if machine.id in running and not isinstance(checks, Unknown):
            failed = " and ".join(failure.check for failure in checks.get(machine.id, ()))
            state += f", but fails its {failed} status check" if failed else ", and no check fails"
        states.append(state)
    return "; ".join(states)
