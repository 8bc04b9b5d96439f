"""Bring the backups of a cluster to this version: the bucket's policy, and the saved CAs.

`regrow deploy`, `regrow install` and `regrow protect` use `Backups`. `regrow create` makes the same
stack from the cluster file, and uses only the check and the notes.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from botocore.exceptions import ClientError

from functions.clients.aws import error_code
from functions.domain.objects.printable import quoted
from functions.domain.policy.policy import Protection
from regrow.aws import names, template_files
from regrow.aws.backups import HAS_KEY, READERS, has_key, key_alias
from regrow.aws.lookups import is_denied
from regrow.aws.permission_checks import BY_CLOUDFORMATION, Need
from regrow.aws.stack import Stack, deployed_template, outputs, parameters_of, standing
from regrow.aws.stack_changes import stack_changes
from regrow.basics.changes import Change
from regrow.basics.errors import DeploymentError
from regrow.deploy.control_plane_stacks import MACHINE_POLICY, machine_policy, policy_name
from regrow.deploy.previous import PreviousDeployment
from regrow.deploy.settings import (
    API_SERVER,
    AUTHORITIES_KEY,
    BACK_UP_AUTHORITIES,
    OF_AUTHORITIES,
    authorities_settings,
    lacks_authorities,
    protection_of,
)

READERS_OPTION = "--snapshot-readers"
READERS_FIELD = "snapshot_readers"


@dataclass(frozen=True)
class BackupChoices:
    """The options about backups. None keeps what is deployed."""

    back_up_authorities: bool | None = None
    readers: tuple[str, ...] | None = None

    @classmethod
    def of_options(cls, back_up_authorities: bool | None, readers: str | None) -> BackupChoices:
        if readers is None:
            return cls(back_up_authorities)
        given = [] if readers == "none" else readers.split(",")
        return cls(back_up_authorities, checked_readers(READERS_OPTION, given))


def checked_readers(name: str, given: Sequence[object]) -> tuple[str, ...]:
    """Return the ARNs in order. Raises DeploymentError if one is not that of a single role."""
    declared = template_files.parameters(template_files.SNAPSHOTS)[READERS]
    arns = [str(one).strip() for one in given]
    for arn in arns:
        if not arn or template_files.wrong_with(arn, declared):
            raise DeploymentError(
                f"{name} has {quoted(arn)}; it must be the ARN of an IAM role without wildcards, "
                "such as arn:aws:iam::123456789012:role/copy-job"
            )
    return tuple(sorted(set(arns)))


class Backups:
    """Plans the stack of the snapshots, and the settings that belong to it.

    `settings` are the wanted ones of the deployment. With `creates`, a missing stack is created.
    """

    def __init__(
        self,
        previous: PreviousDeployment,
        settings: Mapping[str, str],
        choices: BackupChoices,
        *,
        creates: bool = False,
    ) -> None:
        self._previous = previous
        self._wanted = settings
        self._choices = choices
        self._formation = previous.session.client("cloudformation")
        self._name = names.stack(previous.cluster, "snapshots")
        self._stack = standing(self._name, self._formation)
        self._has_bucket = creates or self._stack is not None
        is_saved = API_SERVER not in settings or protection_of(settings) is not Protection.OFF
        self._takes_snapshots = self._has_bucket and is_saved
        if (choices.back_up_authorities and not self._takes_snapshots) or (
            choices.readers and not self._has_bucket
        ):
            raise DeploymentError(
                f"Regrow takes no snapshots of {previous.cluster}, so --back-up-authorities and "
                f"{READERS_OPTION} have no effect. `regrow protect` has these options too"
            )

    @cached_property
    def settings(self) -> dict[str, str]:
        """The wanted settings, with those about the CAs."""
        if not self._takes_snapshots:
            return dict(self._wanted)
        chosen = _of_authorities(self._wanted) or _of_authorities(self._previous.settings)
        if self._choices.back_up_authorities:
            chosen.pop(BACK_UP_AUTHORITIES, None)
        elif self._choices.back_up_authorities is False or (not chosen and self._was_disabled()):
            chosen = {BACK_UP_AUTHORITIES: "no"}
        others = {name: one for name, one in self._wanted.items() if name not in OF_AUTHORITIES}
        settings = others | authorities_settings(self._previous.cluster, chosen)
        if lacks_authorities(settings):
            raise DeploymentError("REGROW_RESTORE is snapshot, which needs the saved CAs")
        return settings

    @property
    def saves_authorities(self) -> bool:
        return AUTHORITIES_KEY in self.settings

    def changes(self) -> list[Change]:
        """Return the changes of an update. They must come before those of the functions."""
        return [*self._policy_changes(), *self.bucket_changes({})]

    def bucket_changes(self, tags: Mapping[str, str]) -> Iterator[Change]:
        """Yield the change of the stack. Raises DeploymentError if it would stop a replication."""
        if not self._has_bucket:
            return
        session, cluster = self._previous.session, self._previous.cluster
        readers = self._choices.readers
        if readers is None:
            readers = _readers_of(self._stack) or ()
        refuse_to_stop_replication(
            self._stack, readers, session, lambda roles: f"add {READERS_OPTION} {','.join(roles)}"
        )
        parameters = {
            "ClusterName": cluster,
            HAS_KEY: "yes" if self._needs_key or has_key(self._stack) else "no",
            READERS: ",".join(readers),
        }
        template = template_files.SNAPSHOTS.read_text()
        yield from stack_changes(
            self._name, self._stack, template, parameters, self._formation, tags, session
        )

    def needs(self) -> Iterator[Need]:
        """Yield the permissions that the changes need beyond those of the installed version."""
        cluster = self._previous.cluster
        if self._has_bucket:
            yield from bucket_needs(cluster, self._stack, wants_key=self._needs_key)
        if any(self._policy_changes()):
            actions = "iam:GetPolicy iam:ListPolicyVersions iam:CreatePolicyVersion"
            yield Need(actions, f"arn:$partition:iam::$account:policy/{policy_name(cluster)}")

    def notes(self) -> Iterator[str]:
        if self.saves_authorities and AUTHORITIES_KEY not in self._previous.settings:
            yield authorities_note(self.settings[AUTHORITIES_KEY], "add --no-back-up-authorities")

    @property
    def _needs_key(self) -> bool:
        return self.settings.get(AUTHORITIES_KEY) == key_alias(self._previous.cluster)

    @cached_property
    def _documents(self) -> Stack | None:
        """The stack with the policy of protected control planes."""
        if self._previous.protection is Protection.OFF:
            return None
        return standing(names.stack(self._previous.cluster, "control-planes"), self._formation)

    def _was_disabled(self) -> bool:
        """Return whether `regrow protect --no-back-up-authorities` of 0.4.0 has ended the saving.

        That version stored no setting for it, but kept the key and took the permission away. An
        interrupted update never looks like this, because it grants the permission first.
        """
        if self._documents is None or not has_key(self._stack):
            return False
        template = deployed_template(self._formation, self._documents["StackName"])
        return "/authorities/" not in json.dumps(template["Resources"][MACHINE_POLICY])

    def _policy_changes(self) -> Iterator[Change]:
        """Change only the policy, because the documents must fit the programs on the machines."""
        if self._documents is None:
            return
        name = self._documents["StackName"]
        template = deployed_template(self._formation, name)
        policy = machine_policy(back_up_authorities=self.saves_authorities)
        template["Resources"][MACHINE_POLICY] = policy
        yield from stack_changes(name, self._documents, json.dumps(template), {}, self._formation)


def _of_authorities(settings: Mapping[str, str]) -> dict[str, str]:
    return {name: settings[name] for name in OF_AUTHORITIES if name in settings}


def _readers_of(stack: Stack | None) -> tuple[str, ...] | None:
    """Return the named roles, or None for a stack of 0.4.0, whose policy let more read."""
    value = parameters_of(stack or {}).get(READERS)
    return None if value is None else tuple(filter(None, value.split(",")))


def bucket_needs(cluster: str, stack: Stack | None, *, wants_key: bool) -> Iterator[Need]:
    """Yield the permissions that an update from 0.4.0, or a new key, needs."""
    if stack and _readers_of(stack) is None:
        bucket = names.snapshot_bucket(cluster, "$account")
        yield Need("s3:GetBucketPolicy s3:PutBucketPolicy", f"arn:$partition:s3:::{bucket}")
    if wants_key and not has_key(stack):
        actions = "kms:CreateKey kms:DescribeKey kms:EnableKeyRotation kms:TagResource"
        yield Need(actions, condition=BY_CLOUDFORMATION)
        for part in (key_alias(cluster), "key/*"):
            yield Need("kms:CreateAlias", f"arn:$partition:kms:$region:$account:{part}")


def authorities_note(key: str, how_to_refuse: str) -> str:
    return (
        "From now on, Regrow saves the keys of the certificate authorities under the KMS key "
        f"{key} (about $1 a month), because no snapshot can be restored without them once all "
        f"control planes are lost. To go without, {how_to_refuse}."
    )


def refuse_to_stop_replication(
    stack: Stack | None, readers: Sequence[str], session: Any, how: Callable[[list[str]], str]
) -> None:
    """Raise DeploymentError if S3 replicates the bucket with a role that would lose its access.

    `how` says how the user names the given roles.
    """
    had = _readers_of(stack)
    if stack is None or (had is not None and set(had) <= set(readers)):
        return
    bucket = outputs(stack).get("SnapshotBucket")
    role = _replication_role(bucket, stack["StackId"].split(":")[1], session) if bucket else None
    if role and role not in readers and (had is None or role in had):
        raise DeploymentError(
            f"S3 replicates the bucket {bucket} with the role {role}. The bucket's new policy "
            "would stop that, so nothing was changed. To let the role read, "
            f"{how([*readers, role])}. Or disable the replication first"
        )


def _replication_role(bucket: str, partition: str, session: Any) -> str | None:
    try:
        answer = session.client("s3").get_bucket_replication(Bucket=bucket)
    except ClientError as error:
        if error_code(error) in ("ReplicationConfigurationNotFoundError", "NoSuchBucket"):
            return None
        if not is_denied(error):
            raise
        action, arn = "s3:GetReplicationConfiguration", f"arn:{partition}:s3:::{bucket}"
        statement = json.dumps({"Effect": "Allow", "Action": action, "Resource": arn})
        raise DeploymentError(
            f"Regrow cannot tell whether the new policy of {bucket} would stop a replication, so "
            f"nothing was changed. You need this permission: {statement}"
        ) from error
    configuration = answer["ReplicationConfiguration"]
    is_enabled = any(rule["Status"] == "Enabled" for rule in configuration["Rules"])
    return str(configuration["Role"]) if is_enabled else None
