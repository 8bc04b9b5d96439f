"""Creates a whole cluster, from the network to Regrow's functions, or updates it."""

from __future__ import annotations

import json
from collections.abc import Iterable
from contextlib import closing
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from regrow import PROJECT
from regrow.aws import names
from regrow.aws.stack import (
    Watch,
    outputs,
    stable_stack,
    standing,
)
from regrow.basics.changes import NOTHING_TO_CHANGE, Action, Change
from regrow.basics.errors import DeploymentError, refuse_windows
from regrow.basics.progress import Progress, Say
from regrow.basics.tables import aligned
from regrow.cluster.backup.choosing import Backup
from regrow.cluster.create import differences
from regrow.cluster.create.checking import check
from regrow.cluster.create.first_launch import watching_first_launch
from regrow.cluster.create.planner import Creation
from regrow.cluster.create.removing import worker_stacks
from regrow.cluster.file.cluster_spec import ClusterSpec
from regrow.cluster.workloads.identity import RolesFailedError
from regrow.deploy import deploying as functions
from regrow.deploy.deploying import Deployment


@dataclass(frozen=True)
class Created:
    """The result of `create`: a cluster's stacks and its functions.

    - `endpoint`: the address of the cluster's Kubernetes API
    - `groups`: the names of its Auto Scaling groups, the control planes' group first
    - `snapshot_bucket`: the bucket for snapshots, which stays when the cluster is removed
    - `deployment`: the deployed functions
    """

    endpoint: str
    groups: tuple[str, ...]
    snapshot_bucket: str
    deployment: Deployment

    def to_json(self) -> str:
        """Return the text that `--output json` prints."""
        return json.dumps(asdict(self), indent=2, default=str)


def create(
    description: ClusterSpec,
    *,
    session: Any,
    source: Path = PROJECT,
    build: Path | None = None,
    progress: Progress | None = None,
    watch: Watch | None = None,
    allow_downgrade: bool = False,
    backup: Backup | None = None,
) -> Created:
    """Create the described cluster, or update it to match the description.

    Machines need the functions to join. So only the first control plane starts before the functions
    run. The steps are:

    1. Check the description against the account, build missing images, and make the KMS key
       and the stacks. Restore the `backup`, if one is given. Then apply the pod network.
    2. Deploy the functions from the checkout `source`, with `build` as the staging folder.
    3. Give each group its described size. Then make the roles of pods, and apply the add-ons.

    `watch` is called while a stack or a manifest waits for machines.

    Raises DeploymentError if a check or a step fails. After RolesMissingError, only the add-ons are
    left out, but the functions' rights in the cluster may be outdated. If the stack of the pods'
    roles fails, the error comes after the add-ons.
    """
    refuse_windows()
    creation = Creation(
        description, session, progress or Progress(), source, build, watch, backup=backup
    )
    creation.refuse_previous(allow_downgrade=allow_downgrade)
    formation, say = session.client("cloudformation"), creation.progress.say
    cluster_stack = names.stack(description.name, "cluster")
    first_launch = watching_first_launch(
        description.name, session, say, watch, is_of_earlier_run=True
    )
    stable_stack(formation, cluster_stack, say, may_vanish=True, watch=first_launch)
    for warning in creation.warnings():
        say(f"Warning: {warning}")
    # The generator holds the project's lock while the functions change.
    with closing(creation.changes()) as changes:
        if not _carry_out(changes, say):
            say(NOTHING_TO_CHANGE)
    for note in creation.notes:
        say(note)
    made = _outputs(description, formation, say)
    assert creation.deployment  # noqa: S101 - only a plan has none
    return Created(
        endpoint=made["ApiEndpoint"],
        groups=tuple(made["Groups"].split(",")),
        snapshot_bucket=made["SnapshotBucket"],
        deployment=creation.deployment,
    )


def make_stacks(description: ClusterSpec, session: Any, say: Say) -> dict[str, str]:
    """Create or update only the stacks of the network and the machines. Return their outputs."""
    formation = session.client("cloudformation")
    stable_stack(formation, names.stack(description.name, "cluster"), say, may_vanish=True)
    _carry_out(differences.of_stacks(description, check(description, session, say), session), say)
    return _outputs(description, formation, say)


def allow_scaling(description: ClusterSpec, session: Any, say: Say) -> None:
    _carry_out(differences.of_groups(description, session), say)


def _carry_out(changes: Iterable[Change], say: Say) -> bool:
    """Return whether anything has changed. A failure of the pods' roles is raised at the end."""
    has_changed, failure = False, None
    for change in changes:
        has_changed |= change.changes_something
        for detail in change.details if change.action is Action.UPDATE else ():
            say(f"{change.subject}: {detail}")
        try:
            change.carry_out(say)
        except RolesFailedError as error:
            say(f"going on without the roles of pods: {error}")
            failure = error
    if failure:
        raise DeploymentError(
            f"{failure}\nAll other changes are made. Correct the cause or remove pod_roles, and "
            "run `regrow create` again. A pod that has started without its role needs a restart"
        ) from failure
    return has_changed


def _outputs(description: ClusterSpec, formation: Any, say: Say) -> dict[str, str]:
    """The additional key `Groups` has the names of the groups, separated by commas."""
    name = description.name
    workers = [names.stack(name, f"workers-{group}") for group in description.workers]
    for undescribed in sorted(set(worker_stacks(name, formation)) - set(workers)):
        say(
            f"the file no longer describes the stack {undescribed}, which stays. To remove it, "
            "scale its group to 0 and delete the stack"
        )
    groups = [names.group(name), *(names.group(name, group) for group in description.workers)]
    made = {"Groups": ",".join(groups)}
    for stack in (names.stack(name, "snapshots"), names.stack(name, "cluster"), *workers):
        made |= outputs(standing(stack, formation) or {})
    return made


def table(created: Created, *, is_ready: bool = False) -> str:
    """Return the table of the functions, followed by the API's address, groups and bucket."""
    groups = ", ".join(created.groups)
    when = "" if is_ready else ", as soon as the first control plane has made the cluster"
    rows = [
        ("Kubernetes API", f"{created.endpoint}{when}"),
        ("groups", groups),
        ("snapshots", created.snapshot_bucket),
    ]
    return "\n".join([functions.table(created.deployment), "", *aligned(rows)])
