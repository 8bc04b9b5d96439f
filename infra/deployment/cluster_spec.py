"""Reads the small file that describes a whole cluster.

The result has the parameters of each stack. The templates alone say which values are valid.
`infra/cluster/example.toml` shows every field.
"""

from __future__ import annotations

import os
import re
import tomllib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, fields
from datetime import timedelta
from ipaddress import IPv4Network
from pathlib import Path
from typing import Any

from functions.domain.resources import Transition
from functions.settings import LABEL_PAIR, Settings
from infra.deployment.addresses import wrong_addresses
from infra.deployment.alert_targets import AlertTargets
from infra.deployment.errors import DeploymentError
from infra.deployment.hook_timeouts import Hook, too_long
from infra.deployment.settings import read_settings
from infra.deployment.template_files import CLUSTER, NETWORK, WORKERS, parameters, wrong_with
from infra.monitoring.limits import Limit, limits_with, read_limits

HOOKS = {
    "launch_hook_timeout_s": "LaunchHookTimeoutSeconds",
    "terminate_hook_timeout_s": "TerminateHookTimeoutSeconds",
}
CLUSTER_FIELDS = {
    "name": "ClusterName",
    "image": "ImageId",
    "api_address": "ApiAddress",
    "pod_cidr": "PodCidr",
    "health_check_interval_s": "HealthCheckIntervalSeconds",
}
NETWORK_FIELDS = {"cidr": "Cidr", "zones": "Zones", "way_out": "WayOut"}
CONTROL_PLANE_FIELDS = {
    "count": "ControlPlaneCount",
    "instance_type": "ControlPlaneInstanceType",
    "disk_gib": "VolumeSizeGiB",
    **HOOKS,
}
WORKER_FIELDS = {
    "image": "ImageId",
    "count": "DesiredCount",
    "minimum": "Minimum",
    "maximum": "Maximum",
    "instance_types[0]": "InstanceType",
    "instance_types[1]": "SecondInstanceType",
    "instance_types[2]": "ThirdInstanceType",
    "instance_types[3]": "FourthInstanceType",
    "on_demand_base": "OnDemandBase",
    "on_demand_percent": "OnDemandPercent",
    "disk_gib": "VolumeSizeGiB",
    "labels": "NodeLabels",
    "taints": "NodeTaints",
    **HOOKS,
}
_RESERVED = re.compile(r"([^/]*\.)?(kubernetes|k8s)\.io/.*")
KUBELET_SETTABLE_LABELS = re.compile(
    r"([^/]*\.)?(kubelet|node)\.kubernetes\.io/.*"
    r"|(beta\.)?kubernetes\.io/(arch|os|instance-type|hostname)"
    r"|(failure-domain\.beta|topology)\.kubernetes\.io/(region|zone)"
)
"""Labels that a kubelet may set on its own Node (Kubernetes, NodeRestriction;
pkg/kubelet/apis, IsKubeletLabel).
"""
ALERT_FIELDS = tuple(field.name for field in fields(AlertTargets))
SECTIONS = ("tell", "network", "control_planes", "workers", "settings", "limits")
"""Sections at the top level, beside the fields of CLUSTER_FIELDS."""


@dataclass(frozen=True)
class ClusterSpec:
    """The parameters of each stack, except those that come from other stacks.

    If `subnets` are given, no network is made. `workers` has the parameters of each group by its
    name.
    """

    name: str
    cluster: dict[str, str]
    workers: dict[str, dict[str, str]]
    subnets: tuple[str, ...] = ()
    network: dict[str, str] = field(default_factory=dict)
    settings: dict[str, str] = field(default_factory=dict)
    listeners: AlertTargets = field(default_factory=AlertTargets)
    limits: tuple[Limit, ...] = field(default_factory=read_limits)


def read_spec(file: Path) -> ClusterSpec:
    """Read a cluster's file.

    Raises DeploymentError that names every invalid field and what its value must be.
    """
    try:
        return parse_spec(tomllib.loads(file.read_text()))
    except OSError as error:
        raise DeploymentError(
            f"{file} cannot be read ({error.strerror}); see the example infra/cluster/example.toml"
        ) from error
    except (tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        raise DeploymentError(f"{file} is no TOML: {error}") from error
    except DeploymentError as error:
        raise DeploymentError(f"{file}: {error}") from error


def parse_spec(content: Mapping[str, Any]) -> ClusterSpec:
    """Check the content of a cluster's file, as `read_spec` does."""
    read = _Reader()
    top = {name: value for name, value in content.items() if name not in SECTIONS}
    cluster = read.section("", top, CLUSTER, CLUSTER_FIELDS)
    read.wrong.extend(f"{name} is missing" for name in ("name", "image") if name not in content)
    given_network = read.table("network", content.get("network", {}))
    subnets = read.subnets(given_network)
    new_network = {name: value for name, value in given_network.items() if name != "subnets"}
    groups = read.table("workers", content.get("workers", {}))
    if not groups:
        read.wrong.append(
            "workers is missing; describe at least one group, such as [workers.worker]"
        )
    control_planes = content.get("control_planes", {})
    cluster |= read.section("control_planes", control_planes, CLUSTER, CONTROL_PLANE_FIELDS)
    description = ClusterSpec(
        name=cluster.get("ClusterName", ""),
        cluster=cluster,
        workers={name: read.workers(name, given) for name, given in groups.items()},
        subnets=subnets,
        network=read.section("network", new_network, NETWORK, NETWORK_FIELDS),
        settings=read.settings(read.table("settings", content.get("settings", {}))),
        listeners=read.listeners(read.table("tell", content.get("tell", {}))),
        limits=read.limits(content.get("limits", {})),
    )
    read.addresses(description)
    read.hooks(description)
    if read.wrong:
        raise DeploymentError("".join(f"\n  {problem}" for problem in read.wrong).lstrip())
    return description


@dataclass(frozen=True)
class _Reader:
    """Reads fields. It collects wrong values, each with what the value must be."""

    wrong: list[str] = field(default_factory=list)

    def table(self, path: str, given: object) -> dict[str, Any]:
        if isinstance(given, dict):
            return given
        self.wrong.append(f"{path} is {given!r}; it must be a table")
        return {}

    def section(
        self, path: str, given: object, template: Path, fields: Mapping[str, str]
    ) -> dict[str, str]:
        """Return the template's parameters that belong to the fields of a table."""
        declared = parameters(template)
        values: dict[str, str] = {}
        for name, value in _spread(self.table(path, given)).items():
            field_path = f"{path}.{name}".removeprefix(".")
            text = _text(value)
            if name not in fields:
                self.wrong.append(
                    f"{field_path} is no field; the valid fields are {', '.join(fields)}"
                )
            elif (changed := _changed_by_toml(value)) is not None:
                self.wrong.append(
                    f"{field_path} has the number {changed}, which may differ from what you typed; "
                    "quote it"
                )
            elif wrong := wrong_with(text, declared[fields[name]]):
                self.wrong.append(f"{field_path} is {value!r}; it must be {wrong}")
            else:
                values[fields[name]] = text
        return values

    def subnets(self, network: Mapping[str, Any]) -> tuple[str, ...]:
        given = network.get("subnets", [])
        if not isinstance(given, list) or not all(isinstance(subnet, str) for subnet in given):
            self.wrong.append(f"network.subnets is {given!r}; it must be a list of subnet ids")
            return ()
        if given and len(network) > 1:
            other = min(network.keys() - {"subnets"})
            self.wrong.append(
                f"network.{other} describes a new network, but subnets names an existing one; "
                "remove one of them"
            )
        return tuple(given)

    def workers(self, name: str, given: object) -> dict[str, str]:
        """Return the parameters of one group, after checks that the template cannot make."""
        path = f"workers.{name}"
        if wrong := wrong_with(name, parameters(WORKERS)["GroupName"]):
            self.wrong.append(f"{path} is no name for a group; it must be {wrong}")
        group = self.section(path, given, WORKERS, WORKER_FIELDS)
        labels = group.get("NodeLabels", "").split(",")
        taints = group.get("NodeTaints", "").split(",")
        self.pairs(f"{path}.labels", labels)
        self.pairs(f"{path}.taints", [taint.rpartition(":")[0] for taint in taints])
        self.label_names(f"{path}.labels", [label.partition("=")[0] for label in labels])
        self.group_size(path, group)
        return group

    def group_size(self, path: str, group: Mapping[str, str]) -> None:
        declared = parameters(WORKERS)
        sizes = ("Minimum", "DesiredCount", "Maximum")
        least, wanted, most = (int(group.get(size, declared[size]["Default"])) for size in sizes)
        if not least <= wanted <= most:
            self.wrong.append(
                f"{path}.count is {wanted}; it must be from minimum ({least}) to maximum ({most})"
            )

    def label_names(self, path: str, names: Iterable[str]) -> None:
        """Check that a kubelet may set these labels on its own Node."""
        self.wrong.extend(
            f"{path} has {name}, which the kubelet refuses; use a domain of your own"
            for name in names
            if _RESERVED.fullmatch(name) and not KUBELET_SETTABLE_LABELS.fullmatch(name)
        )

    def pairs(self, path: str, pairs: Iterable[str]) -> None:
        """Check labels or taints. Both have names and values of the same form."""
        self.wrong.extend(
            f"{path} has {pair}, which Kubernetes refuses: a name and a value have at most 63 "
            "letters, digits, '-', '_' and '.', and begin and end with a letter or digit; a "
            "domain may stand before the name"
            for pair in pairs
            if pair and not LABEL_PAIR.fullmatch(pair)
        )

    def hooks(self, description: ClusterSpec) -> None:
        """Check that Regrow's deadlines end before the lifecycle hooks of the groups."""
        settings, _ = Settings.of_choices(description.settings)
        hooks = _hooks("control_planes", description.cluster, CLUSTER)
        for name, given in description.workers.items():
            hooks += _hooks(f"workers.{name}", given, WORKERS)
        self.wrong.extend(too_long(settings, hooks))

    def addresses(self, description: ClusterSpec) -> None:
        """Check the addresses of pods and of the API.

        If subnets are given, a later check compares these addresses with the VPC, because only AWS
        knows its addresses.
        """
        vpc = first_subnet = None
        if not description.subnets:
            vpc = description.network.get("Cidr", parameters(NETWORK)["Cidr"]["Default"])
            # The template divides the network into four parts, and the first is the first subnet.
            first_subnet = str(next(IPv4Network(vpc).subnets(prefixlen_diff=2)))
        self.wrong.extend(wrong_addresses(description.cluster, vpc, first_subnet))

    def listeners(self, given: Mapping[str, Any]) -> AlertTargets:
        self.wrong.extend(
            f"tell.{name} is no field; the valid fields are {', '.join(ALERT_FIELDS)}"
            for name in given.keys() - ALERT_FIELDS
        )
        values = {}
        for name in ALERT_FIELDS:
            value = given.get(name, "")
            if isinstance(value, str):
                values[name] = self._from_environment(name, value)
            else:
                # The message does not repeat the value, because it may be a secret.
                self.wrong.append(f"tell.{name} must be one text in quotation marks")
        listeners = AlertTargets(**values)
        try:
            listeners.refuse_incoming_webhook()
            listeners.parameters()
        except DeploymentError as error:
            self.wrong.append(f"tell.{error}")
        return listeners

    def _from_environment(self, name: str, value: str) -> str:
        """Read `$NAME` from the environment, so that no secret has to be in the file."""
        if not value.startswith("$"):
            return value
        secret = os.environ.get(value[1:], "")
        if not secret:
            self.wrong.append(f"tell.{name} is {value}, which is not set in the environment")
        return secret

    def limits(self, given: object) -> tuple[Limit, ...]:
        try:
            return limits_with(given)
        except DeploymentError as error:
            self.wrong.append(f"limits: {error}")
            return ()

    def settings(self, given: Mapping[str, Any]) -> dict[str, str]:
        try:
            return read_settings(f"{name}={_text(value)}" for name, value in given.items())
        except DeploymentError as error:
            self.wrong.append(f"settings: {error}")
            return {}


def _hooks(group: str, given: Mapping[str, str], template: Path) -> list[Hook]:
    """Return the lifecycle hooks of a group, named after their fields."""
    hooks = []
    for field_name, parameter in HOOKS.items():
        is_launch = field_name.startswith("launch")
        transition = Transition.LAUNCHING if is_launch else Transition.TERMINATING
        timeout_s = given.get(parameter, parameters(template)[parameter]["Default"])
        hooks.append(Hook(group, field_name, transition, timedelta(seconds=int(timeout_s))))
    return hooks


def _spread(given: Mapping[str, Any]) -> dict[str, Any]:
    """Turn each instance type into a field of its own, as the template has it."""
    types = given.get("instance_types", [])
    if not isinstance(types, list):
        return dict(given)
    spread = {name: value for name, value in given.items() if name != "instance_types"}
    for position, instance_type in enumerate(types):
        spread[f"instance_types[{position}]"] = instance_type
    return spread


def _text(value: object) -> str:
    """Return the value in the form that CloudFormation accepts."""
    if isinstance(value, dict):
        return ",".join(f"{key}={_text(text)}" for key, text in value.items())
    if isinstance(value, list):
        return ",".join(map(_text, value))
    if isinstance(value, bool):
        return str(value).lower()
    return str(value)


def _changed_by_toml(value: object) -> float | None:
    """Return the first number with a fraction, because TOML reads 1.30 as 1.3."""
    if isinstance(value, dict):
        value = list(value.values())
    values = value if isinstance(value, list) else [value]
    return next((number for number in values if isinstance(number, float)), None)
