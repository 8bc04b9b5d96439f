"""Find what a cluster's file allows, but the operator may not want."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from datetime import datetime
from math import ceil
from typing import Any

from botocore.exceptions import ClientError

from functions.clients.table.state_store import StateStore
from functions.domain.disruption.zones import zone_warning
from functions.domain.machine.facts import Unknown, read_or_unknown
from functions.domain.policy.size_limit import size_warnings
from regrow.aws import names, template_files
from regrow.aws.lookups import if_allowed
from regrow.aws.quotas import concurrency_checks
from regrow.aws.template_files import defaults
from regrow.aws.way_out import endpoint_warnings
from regrow.cluster.create.checking import Checked
from regrow.cluster.create.given_subnets import called_services
from regrow.cluster.file.add_ons import FLANNEL
from regrow.cluster.file.addresses import nodes_in
from regrow.cluster.file.cluster_spec import RESTORE_FIELDS, ClusterSpec
from regrow.cluster.file.group_zones import Spread, lost_zone_warning, volume_warnings
from regrow.cluster.file.misplaced import RESTORES
from regrow.cluster.workloads import admission

_THRESHOLDS = (
    *("memory.available", "nodefs.available", "nodefs.inodesFree"),
    *("imagefs.available", "imagefs.inodesFree"),
)


def warnings_about(spec: ClusterSpec, checked: Checked) -> list[str]:
    """Auto Scaling spreads the control planes evenly. Each given subnet is in another zone."""
    count = int((defaults(template_files.CLUSTER) | spec.cluster)["ControlPlaneCount"])
    zones = len(spec.subnets or checked.zones)
    address = spec.cluster.get("ApiAddress")
    warning = zone_warning("One zone", ceil(count / zones), count)
    if address and count > 1:
        warning = (
            "With api_address, the API is reached through one zone, and the control planes use "
            "only two. So the cluster does not survive the loss of each zone."
        )
    groups = [
        Spread(
            name,
            checked.group_zones.get(name, checked.subnet_zones),
            defaults(template_files.WORKERS) | given,
            is_autoscaled=name in spec.autoscaled,
        )
        for name, given in spec.workers.items()
    ]
    workers = defaults(template_files.WORKERS)
    most = count + sum(int((workers | one)["Maximum"]) for one in spec.workers.values())
    found = (
        warning,
        lost_zone_warning(groups) if spec.cluster.get("SurviveZones") == "true" else None,
        *(volume_warnings(groups) if checked.has_volumes else ()),
        _too_few_addresses(spec, most),
        *size_warnings(most),
        _no_registry(spec),
        _no_admission(spec, checked),
        *_lost_thresholds(spec),
        _restore_as_text(spec),
    )
    return [text for text in found if text]


def account_warnings(spec: ClusterSpec, checked: Checked, session: Any) -> list[str]:
    """Return what in the account may keep machines from booting."""
    ec2 = session.client("ec2")
    found: list[str] = []
    if spec.subnets:
        with if_allowed(found.append):
            vpc = checked.vpc["VpcId"]
            found += endpoint_warnings(spec.subnets, vpc, ec2, called_services(spec))
    if checked.new:
        found += ebs_key_warnings(ec2, session.client("kms"))
        checks = concurrency_checks(session.client("lambda"))
        found += [f"{one.text} To ask for more: {one.fix}" for one in checks if one.fix]
    return found


def zone_default_notes(spec: ClusterSpec, deployed: Mapping[str, str]) -> list[str]:
    """Return a note if the default enables zonal shifts. `deployed` is of the cluster's stack."""
    is_by_default = spec.survives_zones and "SurviveZones" not in spec.cluster
    if not is_by_default or deployed.get("SurviveZones") != "false":
        return []
    price = "That is free."
    if spec.network.get("WayOut") == "endpoints":
        price = "Its VPC endpoint costs 7.30 USD a month in each zone."
    return [
        "survive_zones is now on by default. If a zone is impaired, Regrow shifts the groups and "
        f"the API away from it, and other zones replace its workers. {price} To keep the old "
        "behaviour, write survive_zones = false into the cluster file."
    ]


def ebs_key_warnings(ec2: Any, kms: Any) -> list[str]:
    """Regrow encrypts all disks, so the default key applies even without encryption by default.

    See the Auto Scaling guide, "Required AWS KMS key policy for use with encrypted volumes".
    """
    try:
        is_default = ec2.get_ebs_encryption_by_default()["EbsEncryptionByDefault"]
        # An account without any key has none of its own.
        if not is_default and not kms.list_keys(Limit=1)["Keys"]:
            return []
        key_id = ec2.get_ebs_default_kms_key_id()["KmsKeyId"]
        if key_id.endswith("alias/aws/ebs"):
            return []
        key = kms.describe_key(KeyId=key_id)["KeyMetadata"]
    except ClientError as error:
        return [f"The default key of EBS was not checked: {error}"]
    if key["KeyManager"] == "AWS":
        return []
    return [
        f"EBS encrypts with your own key {key_id}. Machines start only if its policy lets the role "
        "AWSServiceRoleForAutoScaling use the key and create grants."
    ]


def expiry_warnings(cluster: str, dynamodb: Any, now: datetime) -> list[str]:
    """Read the dates that the functions of an existing cluster have stored."""
    upkeep = read_or_unknown(StateStore(dynamodb, table=names.table(cluster)).upkeep)
    if isinstance(upkeep, Unknown):
        return [f"The dates of the certificates were not read: {upkeep.reason}"]
    if upkeep and (first := upkeep.ending_soon(now)):
        return [f"A certificate ends on {first.not_after:%F}. For details: regrow certificates"]
    return []


def _lost_thresholds(spec: ClusterSpec) -> Iterator[str]:
    """Source: Kubernetes, "Node-pressure Eviction", hard eviction thresholds."""
    for table, options in spec.options.items():
        given = options.kubelet.get("evictionHard", _THRESHOLDS)
        lost = [signal for signal in _THRESHOLDS if signal not in given]
        if lost and "mergeDefaultEvictionSettings" not in options.kubelet:
            yield (
                f"{table}.kubelet.evictionHard disables the thresholds that it leaves out: "
                f"{', '.join(lost)}. To keep them, add mergeDefaultEvictionSettings = true."
            )


def _restore_as_text(spec: ClusterSpec) -> str | None:
    """Such a tag or label may be meant, so this is no error."""
    pairs = {f"{key}={value}" for key, value in spec.rules.tags.items()}
    pairs.update(*(one.get("NodeLabels", "").split(",") for one in spec.workers.values()))
    as_texts = {f"restore={one}" for one in RESTORES}
    if RESTORE_FIELDS["restore"] in spec.settings or pairs.isdisjoint(as_texts):
        return None
    return "restore is a tag or a label here. As a field, it belongs above the first table."


def _no_admission(spec: ClusterSpec, checked: Checked) -> str | None:
    if not spec.workloads.roles or checked.minor >= admission.SINCE:
        return None
    return (
        "Before Kubernetes 1.36, Regrow makes pod_roles but cannot change pods. Give each pod its "
        "token and its role yourself: see `regrow runbook docs/workloads.md`."
    )


def _no_registry(spec: ClusterSpec) -> str | None:
    if not spec.pod_network or spec.network.get("WayOut") != "endpoints":
        return None
    # Another network may have an operator, whose manifest does not name all images.
    is_built = not any("ImageId" in group for group in (spec.cluster, *spec.workers.values()))
    if is_built and spec.pod_network.name == FLANNEL and spec.builder.container_images is None:
        return None
    return (
        'With way_out = "endpoints", machines reach no public registry. No Node becomes Ready '
        "unless the machines' image has the container images of pod_network: see "
        "container_images in `regrow runbook docs/images.md`."
    )


def _too_few_addresses(spec: ClusterSpec, most: int) -> str | None:
    if spec.pod_network is None:
        return None
    nodes = nodes_in(spec.pod_network.cidr)
    if most <= nodes:
        return None
    return (
        f"pod_network.cidr has addresses for {nodes} Nodes, but the groups may grow to {most} "
        "machines. It cannot change later."
    )
