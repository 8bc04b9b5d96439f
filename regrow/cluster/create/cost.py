"""Say what a described cluster costs in a month."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from regrow.aws import template_files
from regrow.aws.template_files import defaults
from regrow.cluster.create import prices
from regrow.cluster.create.checking import Checked
from regrow.cluster.create.prices import PriceList, Product
from regrow.cluster.file.cluster_spec import ClusterSpec
from regrow.cluster.file.workloads import OFF
from regrow.deploy.settings import monitors_minimally

HOURS = 730
"""The hours of a month, as in AWS's Pricing Calculator."""
_NOT_INCLUDED = (
    "The cluster's traffic, the load balancer's capacity units, CPU credits, the image, snapshots "
    "and taxes cost extra."
)


@dataclass(frozen=True)
class Item:
    """`units` is how many units of the product a month has, such as hours."""

    text: str
    product: Product
    units: float


def regrow_usd(*, machines: int, groups: int, minimal: bool = False) -> float:
    """Return the cost of Regrow without its KMS key: a line through the manual's bills."""
    fixed_usd = 6.65 if minimal else 12.40 + 3.10 * groups
    return fixed_usd + 0.032 * machines


def _own_usd(spec: ClusterSpec, groups: Mapping[str, Mapping[str, str]]) -> float:
    machines = sum(int(group["DesiredCount"]) for group in groups.values())
    minimal = monitors_minimally(spec.settings)
    return regrow_usd(machines=machines, groups=len(groups), minimal=minimal)


def monthly_cost(
    spec: ClusterSpec,
    listed: PriceList,
    checked: Checked | None = None,
    *,
    has_own_key: bool = True,
) -> str:
    """Return the lines for the plan. A part without a price is named, and so is the reason.

    `checked` corrects the file by the account: a region may have fewer zones, and a key may exist.
    `has_own_key` says whether Regrow creates the KMS key for its secrets.
    """
    groups = _groups(spec)
    rows = []
    for item in _items(spec, checked, groups, has_own_key=has_own_key):
        usd = listed.usd(item.product)
        rows.append((item.text, None if usd is None else usd * item.units))
    own = _own_usd(spec, groups)
    rows.append(("Regrow: functions, monitoring and traffic, estimated for us-east-1", own))
    is_complete = all(usd is not None for _, usd in rows)
    total = sum(usd for _, usd in rows if usd is not None)
    rows.append(("total", total if is_complete else None))
    lines = [f"USD a month, at On-Demand prices in {listed.region}:"]
    lines += [f"{'unknown' if usd is None else f'{usd:.2f}':>10}  {text}" for text, usd in rows]
    if listed.problem:
        lines.append(f"AWS's price list (pricing:GetProducts) cannot be read: {listed.problem}")
    elif not is_complete:
        lines.append("AWS's price list has no single price for the unknown parts.")
    if spec.autoscaled:
        lines.append("The Cluster Autoscaler changes the number of workers, and so these costs.")
    return "\n".join([*lines, _NOT_INCLUDED])


def hourly_usd(spec: ClusterSpec, listed: PriceList) -> float | None:
    """Return what `monthly_cost` totals for one hour, or None if a price is unknown."""
    groups = _groups(spec)
    items = list(_items(spec, None, groups, has_own_key=True))
    known = [usd * item.units for item in items if (usd := listed.usd(item.product)) is not None]
    return (sum(known) + _own_usd(spec, groups)) / HOURS if len(known) == len(items) else None


def _groups(spec: ClusterSpec) -> dict[str, Mapping[str, str]]:
    """Return the parameters of each group. The control planes get the names of the workers'."""
    cluster = defaults(template_files.CLUSTER) | spec.cluster
    workers = defaults(template_files.WORKERS)
    control_planes = {
        "DesiredCount": cluster["ControlPlaneCount"],
        "InstanceType": cluster["ControlPlaneInstanceType"],
        "VolumeSizeGiB": cluster["VolumeSizeGiB"],
    }
    given = {"control planes": control_planes}
    given |= {f"workers.{name}": parameters for name, parameters in spec.workers.items()}
    return {name: workers | parameters for name, parameters in given.items()}


def _items(
    spec: ClusterSpec,
    checked: Checked | None,
    groups: Mapping[str, Mapping[str, str]],
    *,
    has_own_key: bool,
) -> Iterator[Item]:
    disks_gib = 0
    for name, group in groups.items():
        count, kind = int(group["DesiredCount"]), group["InstanceType"]
        disks_gib += count * int(group["VolumeSizeGiB"])
        has_spot = int(group["OnDemandPercent"]) < 100 and int(group["OnDemandBase"]) < count
        text = f"{name}: {count} x {kind}{', less as Spot instances' if has_spot else ''}"
        if count:
            yield Item(text, prices.instance(kind), count * HOURS)
    yield Item(f"disks: {disks_gib} GiB of gp3", prices.DISK, disks_gib)
    yield Item("the API's load balancer", prices.LOAD_BALANCER, HOURS)
    network = defaults(template_files.NETWORK) | spec.network
    zones = len(checked.zones) if checked else 0 if spec.subnets else int(network["Zones"])
    if zones and network["WayOut"] == "nat":
        yield Item(f"{zones} NAT gateways", prices.NAT_GATEWAY, zones * HOURS)
        yield Item(f"their {zones} public addresses", prices.ADDRESS, zones * HOURS)
    elif zones:
        wanted = {
            "HasEcrEndpoints": bool(spec.workloads.repositories),
            "HasStsEndpoint": spec.workloads.identity != OFF,
        }
        count = sum(
            resource.get("Properties", {}).get("VpcEndpointType") == "Interface"
            and wanted.get(resource["Condition"], True)
            for resource in template_files.resources(template_files.NETWORK).values()
        )
        text = f"up to {count} VPC endpoints in {zones} zones"
        yield Item(text, prices.ENDPOINT, count * zones * HOURS)
    if checked.protects_backups if checked else spec.back_up_authorities:
        yield Item("the KMS key for backups", prices.KEY, 1)
    if has_own_key:
        yield Item("the KMS key for secrets", prices.KEY, 1)
