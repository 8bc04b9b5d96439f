"""The step of `create` that gives a cluster the data of a backup, with its checks."""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any

from functions.clients.ssm_commands import SsmCommandsClient
from functions.domain.objects.resources import GROUP_TAG
from infra.node.configuration import API_PORT
from regrow.aws.backups import authorities_path
from regrow.aws.groups import control_planes
from regrow.aws.image_features import FROM_BACKUP, has_feature
from regrow.aws.living_machines import ALIVE, living_machines
from regrow.aws.lookups import listed
from regrow.basics.changes import Action, Change
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say
from regrow.cluster.backup.choosing import Backup, backups_client, client_errors, local_arn
from regrow.cluster.backup.fitting import Site, Volume, consequences, obstacles
from regrow.cluster.backup.restoring import FirstRestore
from regrow.cluster.create.checking import Checked, Problems
from regrow.cluster.file.cluster_spec import ClusterSpec
from regrow.cluster.images.checks import read_image
from regrow.cluster.images.versions import wanted_version
from regrow.cluster.workloads import issuer
from regrow.cluster.workloads.leftovers import volumes_of


def restore_change(
    backup: Backup,
    spec: ClusterSpec,
    checked: Checked,
    session: Any,
    sleep: Callable[[float], None],
) -> Change:
    """Raise one DeploymentError with all reasons why the backup does not fit."""
    cluster, site, problems = spec.name, _read_site(backup, spec, checked, session), Problems()
    for obstacle in obstacles(backup, site):
        with problems.collected():
            raise DeploymentError(obstacle)
    problems.refuse()

    def make(say: Say) -> None:
        autoscaling, ec2, ssm = map(session.client, ("autoscaling", "ec2", "ssm"))

        def founders() -> list[str]:
            return sorted(
                {*control_planes(cluster, autoscaling)} & {*living_machines(cluster, ec2)}
            )

        commands = SsmCommandsClient(ssm, cluster=cluster, beside_arn=local_arn(session))
        with client_errors():
            FirstRestore(backup, founders, commands, backups_client(cluster, session), sleep).run(
                say
            )

    details = consequences(backup, site, datetime.now(UTC))
    return Change(Action.CREATE, "etcd", make, details, doing="restoring")


def _read_site(backup: Backup, spec: ClusterSpec, checked: Checked, session: Any) -> Site:
    ec2 = session.client("ec2")

    def unended(search: dict[str, list[str]]) -> set[str]:
        search = search | {"instance-state-name": [*ALIVE, "shutting-down"]}
        return {*listed(ec2, "describe_instances", "Reservations[].Instances[].InstanceId", search)}

    tagged = {"tag:regrow:cluster": [spec.name]}
    # Other tools, such as Karpenter, give their machines only Kubernetes' own tag.
    machines = unended(tagged) | unended({"tag-key": [f"kubernetes.io/cluster/{spec.name}"]})
    # Once the stack exists, the machines of groups are its own.
    own = set() if checked.new else unended(tagged | {"tag-key": [GROUP_TAG]})
    volumes = [
        Volume(
            one["VolumeId"],
            one["AvailabilityZone"],
            tuple(sorted({held["InstanceId"] for held in _attachments(one)} - machines)),
        )
        for one in volumes_of(spec.name, ec2)
    ]
    image, address = spec.cluster.get("ImageId"), spec.cluster.get("ApiAddress")
    of_groups = (
        checked.group_zones.get(group, checked.subnet_zones)
        for group, parameters in spec.workers.items()
        if parameters.get("DesiredCount") != "0" or group in spec.autoscaled
    )
    return Site(
        kubernetes=wanted_version(spec, session),
        pod_subnet=spec.cluster.get("PodSubnet", ""),
        old_image=image if image and not has_feature(read_image(image, ec2), FROM_BACKUP) else "",
        endpoint=f"{address}:{API_PORT}" if address else "",
        has_new_issuer=bool(issuer.bucket_of(checked.issuer)),
        zones=frozenset(zone for zones in of_groups for zone in zones),
        machines=tuple(sorted(machines - own)),
        volumes=tuple(sorted(volumes, key=lambda volume: volume.id)),
        key_states=_key_states(backup, spec.name, session),
    )


def _attachments(volume: dict[str, Any]) -> list[dict[str, Any]]:
    return [one for one in volume.get("Attachments", ()) if one["State"] != "detached"]


def _key_states(backup: Backup, cluster: str, session: Any) -> dict[str, str]:
    wanted = [authorities_path(cluster) + fingerprint for fingerprint in backup.authorities]
    search = [{"Key": "Name", "Option": "Equals", "Values": wanted}]
    pages = session.client("ssm").get_paginator("describe_parameters")
    keys = sorted(set(pages.paginate(ParameterFilters=search).search("Parameters[].KeyId")))
    with client_errors():
        return dict(zip(keys, map(backups_client(cluster, session).key_state, keys), strict=True))
