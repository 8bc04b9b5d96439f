"""Plans the changes of `create` and `diff`, in the order in which they are made."""

from __future__ import annotations

import sys
import time
from collections.abc import Generator, Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from functools import cache, cached_property, partial
from pathlib import Path
from typing import Any

from botocore.exceptions import ClientError

from regrow import PROJECT
from regrow.aws import names, template_files
from regrow.aws.lookups import if_allowed, is_denied
from regrow.aws.permission_checks import Need, require_permissions
from regrow.aws.stack import (
    Watch,
    parameters_of,
    standing,
)
from regrow.aws.stack_changes import stack_changes
from regrow.basics.changes import Action, Change, Kind, old_and_new
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Progress, Say
from regrow.basics.version import VERSION_VARIABLE, version_of
from regrow.cluster.backup.choosing import Backup, read_record, unused_backups
from regrow.cluster.backup.fitting import OTHER_ROLES
from regrow.cluster.create import differences
from regrow.cluster.create.checking import Checked, check
from regrow.cluster.create.from_backup import restore_change
from regrow.cluster.create.given_subnets import affordable_settings
from regrow.cluster.file.cluster_spec import ClusterSpec
from regrow.cluster.images.for_cluster import (
    planned_images,
    with_existing_images,
    with_images,
)
from regrow.cluster.workloads import issuer
from regrow.deploy import deploying as functions
from regrow.deploy.backups import bucket_needs
from regrow.deploy.configuring import changed_limits
from regrow.deploy.deployer import COST, Choices, Deployer
from regrow.deploy.deploying import Deployment
from regrow.deploy.instance_profiles import kept_profiles
from regrow.deploy.moving_secrets import new_identities, secret_changes
from regrow.deploy.new_defaults import new_default_needs
from regrow.deploy.packaging.build_folder import project_of, single_deployment
from regrow.deploy.previous import PreviousDeployment, read_previous
from regrow.deploy.secrets_key import SecretsKey
from regrow.deploy.token_readers import TokenReaders


@dataclass
class Creation:
    """The one planner of `create` and `diff`. With `is_plan`, the caller makes no change.

    Until the first change, both see the same account. So a plan has a change exactly if a run has.
    """

    spec: ClusterSpec
    session: Any
    progress: Progress
    source: Path = PROJECT
    build: Path | None = None
    watch: Watch | None = None
    is_plan: bool = False
    backup: Backup | None = None
    notes: list[str] = field(default_factory=list)
    deployment: Deployment | None = None

    def refuse_previous(self, *, allow_downgrade: bool) -> PreviousDeployment:
        """Return what is installed, if this version of `create` may change it."""
        previous = read_previous(self.spec.name, self.session)
        previous.refuse_downgrade(version_of(self.source), allowed=allow_downgrade)
        previous.refuse_name_of_installed()
        previous.refuse_old_machines(version_of(self.source), self.progress.say)
        return previous

    @cached_property
    def checked(self) -> Checked:
        functions.reject_ended_runtime(self.session, sys.version_info[:2])
        self.spec = with_as_many_control_planes(self.spec, self.session)
        checked = check(self.spec, self.session, self._say_once)
        filled = with_existing_images(self.spec, self.session)
        return checked if filled == self.spec else check(filled, self.session, self._say_once)

    @cached_property
    def secrets_key(self) -> SecretsKey:
        # `diff` has never needed the permission to read functions.
        previous = PreviousDeployment(self.spec.name, {}, self.session)
        with if_allowed(lambda _: None):
            previous = read_previous(self.spec.name, self.session)
        checked = self.checked
        return SecretsKey(previous, self.spec.kms_key, is_new=checked.new, rules=checked.rules)

    @cached_property
    def to_restore(self) -> Backup | None:
        """Return `backup` for a new cluster, and else the one that an earlier run has begun."""
        if self.checked.new and self.backup:
            return self.backup
        # `diff` has never needed the permission to read parameters.
        with if_allowed(self._say_once):
            if record := read_record(self.spec.name, self.session):
                return None if record.is_done else record.backup
        if self.backup:
            raise DeploymentError(f"{self.spec.name} exists, so {self.backup} is not restored")
        return None

    @cached_property
    def restore(self) -> Change | None:
        """Return the step that restores a backup. Raise DeploymentError if that does not fit."""
        if self.to_restore is None:
            return None
        return restore_change(self.to_restore, self.spec, self.checked, self.session, self._sleep)

    def warnings(self) -> list[str]:
        is_empty = self.checked.new and not self.to_restore
        unused = unused_backups(self.spec.name, self.session) if is_empty else []
        return [*self.checked.warnings, *unused]

    def changes(self) -> Generator[Change]:
        restore = self.restore
        if not self.is_plan and not self.checked.new:
            require_permissions(list(self._needs()), self.session, self.progress.say)
        yield from self._of_images()
        spec, checked, session = self.spec, self.checked, self.session
        manifests = partial(differences.of_manifests, spec, checked, session, self._sleep)
        # The first control plane stores the functions' credentials, so the key comes before it.
        yield from self.secrets_key.changes()
        if not checked.new:
            yield from secret_changes(self.secrets_key, partial(new_identities, self.secrets_key))
        yield from differences.of_stacks(spec, checked, session, self.watch, self.to_restore)
        if restore:
            yield restore
            if issuer.bucket_of(checked.issuer) and not self.is_plan:
                # A later step may fail, and the next run has no restore.
                self.progress.say(note := f"{OTHER_ROLES}: {checked.issuer}")
                self.notes.append(note)
        yield from manifests(of_pod_network=True)
        deployer = yield from self._of_functions()
        # The operator may add missing rights by hand and never run this command again. So the
        # groups get their sizes first.
        yield from differences.of_groups(spec, session)
        if deployer:
            functions.refuse_missing_roles(deployer)
        yield from differences.of_pod_roles(spec, checked, session, self._sleep)
        yield from manifests(of_pod_network=False)

    def _needs(self) -> Iterator[Need]:
        """Yield the permissions that an update needs beyond those of the installed version."""
        spec, key, formation = self.spec, self.secrets_key, self.session.client("cloudformation")
        yield from key.needs()
        yield from new_default_needs(key.previous, spec.settings, shifts=spec.survives_zones)
        settings = key.previous.settings | spec.settings
        yield from TokenReaders(key.previous, settings, key.key).needs()
        bucket = standing(names.stack(spec.name, "snapshots"), formation)
        yield from bucket_needs(spec.name, bucket, wants_key=spec.back_up_authorities)

    def _of_images(self) -> Iterator[Change]:
        _ = self.checked  # A mistake in the file must not wait for the build of an image.
        plans = planned_images(self.spec, self.session)
        is_missing = not all(plan.image_id for plan in plans)

        def make(say: Say) -> None:
            self.spec = with_images(self.spec, self.session, say)
            if is_missing:
                del self.checked

        if plans:
            action = Action.CREATE if is_missing else Action.CHECK
            yield Change(action, "image", make, list(map(str, plans)))

    def _of_functions(self) -> Generator[Change, None, Deployer | None]:
        spec, session, say = self.spec, self.session, self.progress.say
        choices = Choices(
            listeners=spec.listeners,
            slack_webhook=spec.listeners.slack_webhook,
            settings=affordable_settings(spec, session.client("ec2"), self.notes.append),
            limits=spec.limits,
            rules=spec.rules,
            secrets_key=self.secrets_key,
        )
        with ExitStack() as lock:
            try:
                project = project_of(spec.name, self.build, self.source)
                lock.enter_context(single_deployment(project))
                previous = read_previous(spec.name, session)
                deployer = Deployer(
                    previous, choices, project, self.source, say, shares_stage=self.build is None
                )
                # The groups of a plan still have their old lifecycle hooks.
                plan = deployer.plan(checks_hooks=not self.is_plan)
            except (ClientError, DeploymentError) as error:
                if not self.is_plan or (isinstance(error, ClientError) and not is_denied(error)):
                    raise
                yield from self._without_functions(choices, error)
                return None
            # The next run would not repeat the notes of an update that fails at a later step.
            note = say if previous.functions and not self.is_plan else self.notes.append
            for text in plan.notes:
                if text != COST:
                    note(text)
            yield from plan.changes
            stack = names.stack(spec.name)
            if not any(one.kind is Kind.STACK and one.name == stack for one in plan.changes):
                yield Change.keeping(Kind.STACK, stack)
            if not any(one.kind is Kind.FUNCTIONS for one in plan.changes):
                yield Change.keeping(Kind.FUNCTIONS)
            if not self.is_plan:
                self.deployment = functions.verified(deployer, previous, self.progress)
        return deployer

    def _without_functions(self, choices: Choices, error: Exception) -> Iterator[Change]:
        """`diff` has never needed the rights to read functions, nor a way to PyPI."""
        name, formation = names.stack(self.spec.name), self.session.client("cloudformation")
        given = self.spec.listeners.parameters() | self.spec.rules.parameters()
        template, tags = template_files.remediator_body(), self.checked.rules.tags
        changes = stack_changes(name, standing(name, formation), template, given, formation, tags)
        yield from list(changes) or [Change.keeping(Kind.STACK, name)]
        uncompared, details = "version, settings and limits were", []
        with if_allowed(lambda _: None):
            previous = read_previous(self.spec.name, self.session)
            version = {VERSION_VARIABLE: version_of(self.source)}
            had = previous.settings | {VERSION_VARIABLE: previous.version}
            details = old_and_new(
                had, {**kept_profiles(previous), **(choices.settings or {}), **version}
            )
            if choices.limits is not None:
                details += changed_limits(previous, choices.limits)
            uncompared = "code, triggers and permissions were"
        kept = Change.keeping(Kind.FUNCTIONS)
        action = Action.UPDATE if details else Action.KEEP
        note = f"their {uncompared} not compared: {error}"
        yield replace(kept, action=action, details=[*details, note])

    @cached_property
    def _say_once(self) -> Say:
        """The checks run again when the images are known."""
        return cache(self.progress.say)

    def _sleep(self, seconds: float) -> None:
        if self.watch:
            self.watch()
        time.sleep(seconds)


def with_as_many_control_planes(description: ClusterSpec, session: Any) -> ClusterSpec:
    """Keep the present number of control planes if the file gives none.

    Otherwise, a new default would change the size of an existing cluster.
    """
    formation = session.client("cloudformation")
    stack = standing(names.stack(description.name, "cluster"), formation)
    count = parameters_of(stack or {}).get("ControlPlaneCount")
    if count is None:
        return description
    cluster_parameters = {"ControlPlaneCount": count, **description.cluster}
    return replace(description, cluster=cluster_parameters)
