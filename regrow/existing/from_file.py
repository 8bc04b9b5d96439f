"""Bring an existing cluster to what its cluster file says, with one plan.

The plan is made of the steps of `observe`, `install`, `protect` and `heal`, in this order. So
Regrow first stops where it must, and starts in a group only when its functions have read the
cluster.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from functools import cached_property
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import click

from functions.clients.autoscaling import AutoScalingClient
from functions.domain.objects.lifecycle_hooks import (
    HOLD_LAUNCHES_TAG,
    HOOKS_OF_HEAL,
    TERMINATE_HOOK,
)
from functions.domain.objects.printable import printable, quoted
from functions.domain.objects.resources import (
    CLUSTER_TAG,
    JOINS_TAG,
    MODE_TAG,
    SURVIVE_ZONES_TAG,
    Group,
    Role,
)
from functions.domain.policy.condition_rules import RULE_TAG
from functions.domain.policy.policy import Mode, Protection
from functions.domain.policy.renewal_tags import WINDOW_TAG
from functions.domain.policy.repair_policy import CONDITIONS_TAG
from functions.domain.policy.stage_tags import tags_to_heal
from functions.settings import Settings
from regrow import PROJECT
from regrow.asking import Confirmation, carry_out
from regrow.aws.preflight import require_checks
from regrow.basics.advice import follow_up, in_code
from regrow.basics.changes import Action, Change, Plan
from regrow.basics.progress import Progress, Say
from regrow.basics.version import own_version
from regrow.cluster.file.existing_spec import ExistingSpec
from regrow.cluster.file.tag_fields import GroupChoice, Stage, declared_tags
from regrow.deploy.alert_targets import NO_PAGER
from regrow.deploy.backups import BackupChoices
from regrow.deploy.deployer import Choices, Deployer
from regrow.deploy.hook_timeouts import Hook, too_long
from regrow.deploy.packaging.build_folder import project_of, single_deployment
from regrow.deploy.packaging.chalice_project import Network, Project
from regrow.deploy.pager import pager_urls
from regrow.deploy.secrets_key import SecretsKey
from regrow.deploy.settings import (
    AUTHORITIES_KEY,
    CONTROL_PLANES,
    MODE,
    authorities_settings,
)
from regrow.existing import healing, installing, protecting
from regrow.existing.api_server import is_loopback
from regrow.existing.cluster import ConnectedCluster
from regrow.existing.control_plane_checks import refuse_other_kinds
from regrow.existing.file_groups import with_named_groups
from regrow.existing.group_tags import (
    launch_hook_deletions,
    load_balancer_changes,
    missing_tags,
    obsolete_tag_deletions,
    shift_changes,
    tag_changes,
    tag_replacements,
)
from regrow.existing.install_checks import checks
from regrow.existing.other_hooks import draining_check, other_hook_deletions
from regrow.existing.owners import stage_notes
from regrow.existing.stages import settings_of
from regrow.existing.stopping import (
    await_cleanups,
    healed_groups,
    hook_removals,
    refuse_if_machines_need_regrow,
    refuse_if_renewing,
    stop_changes,
)
from regrow.existing.terraform import GroupVariables, Variables
from regrow.installation import Installation, Target, require_installation

_PROTECTION = {
    Stage.OFF: Protection.OFF,
    Stage.PROTECT: Protection.SAVE,
    Stage.HEAL: Protection.HEAL,
    Stage.REPAIR: Protection.HEAL,
}
_NEED_HOOKS = (RULE_TAG, CONDITIONS_TAG, SURVIVE_ZONES_TAG, WINDOW_TAG)
"""Like repair steps, tags that begin so let Regrow terminate machines."""


def install(
    target: Target, spec: ExistingSpec, confirmation: Confirmation, *, allow_downgrade: bool
) -> None:
    cluster = _connect(target, spec)
    cluster.previous.refuse_files()
    cluster.previous.refuse_downgrade(own_version(), allowed=allow_downgrade)
    progress, project = Progress(), project_of(cluster.name, None)
    with single_deployment(project):
        wanted = _Wanted(cluster, spec, project, progress.say, confirmation.asks_at_terminal)
        wanted.require_checks()
        plan = wanted.plan()
        confirmation.about(target.account, cluster.place).approve(plan, "Install?")
        if wanted.stopped:
            await_cleanups(require_installation(target.account, cluster.name), wanted.stopped)
        carry_out(plan, progress)
        wanted.deployer.verify()
    installing.finish(cluster, plan, wanted.key, progress, _result(spec, cluster.name))


def preview(target: Target, spec: ExistingSpec, *, checks: bool) -> Plan:
    """Return the plan of `install`. It is built in a folder of its own, so that one may run."""
    cluster = _connect(target, spec)
    cluster.previous.refuse_files()
    with TemporaryDirectory(prefix="regrow-") as build:
        project = project_of(cluster.name, Path(build))
        wanted = _Wanted(cluster, spec, project, Progress().say, asks=False)
        if checks:
            wanted.require_checks()
        return wanted.plan()


def write(
    target: Target,
    spec: ExistingSpec,
    folder: Path,
    confirmation: Confirmation,
    *,
    allow_downgrade: bool,
) -> None:
    """Write the files for the user's own tools. Refuse what those files cannot do."""
    cluster = _connect(target, spec)
    cluster.previous.refuse_downgrade(own_version(), allowed=allow_downgrade)
    spec.refuse(list(_not_in_written_files(spec)))
    groups, hooks = {}, []
    for group in cluster.groups:
        choice = spec.of_workers(group.name)
        if choice.stage.heals:
            hook = HOOKS_OF_HEAL[TERMINATE_HOOK]
            timeout = timedelta(seconds=hook.heartbeat_timeout_s)
            hooks.append(Hook(group.name, hook.name, hook.transition, timeout))
        elif CLUSTER_TAG in group.tags:
            refuse_if_machines_need_regrow(group, cluster.account)
        tags = {key: value for key, value in choice.own_tags.items() if value}
        holds = bool(tags.pop(HOLD_LAUNCHES_TAG, "")) and choice.stage.heals
        stage: Any = choice.stage.value
        joins: Any = {**group.tags, **missing_tags(group, cluster.name)}.get(JOINS_TAG)
        groups[group.name] = GroupVariables(stage, tags, holds, joins or "only-regrow")
    outlasted = too_long(Settings.of_choices(spec.settings)[0], hooks[:1])
    spec.refuse([(spec.lines.get(("settings",), 0), text) for text in outlasted])
    network = cluster.network or Network()
    variables = Variables(groups, spec.settings, spec.limits, spec.listeners, network)
    require_checks(cluster.name, checks(cluster, cluster.kubernetes_api, cluster.account))
    installing.write_for_tools(cluster, folder, confirmation, spec.kms_key, variables)


def _not_in_written_files(spec: ExistingSpec) -> Iterator[tuple[int, str]]:
    if spec.of_control_planes.stage is not Stage.OFF:
        yield spec.control_planes.line, "the files of --write cannot protect control planes"
    if spec.remove_hooks:
        yield spec.lines[("remove_hooks",)], "with --write, delete these hooks with your own tool"
    if spec.rules.parameters() or spec.rules.tags:
        cause = "give the stack the parameters PermissionsBoundary and RolePath, and its tags"
        yield spec.lines[("account",)], f"with --write, {cause}"
    if spec.listeners.slack_webhook:
        yield spec.lines["tell", "slack"], "with --write, slack must be WORKSPACE/CHANNEL"
    for table in spec.workers:
        if table.tags.get(SURVIVE_ZONES_TAG) == "yes":
            cause = "the files of --write have no permissions for zonal shifts"
            yield table.tag_lines[SURVIVE_ZONES_TAG], cause
        for key in GroupChoice(Stage.HEAL).tags:
            if table.tags.get(key) == "":
                yield table.tag_lines[key], f"with --write, the tag {key} needs a value"


def _connect(target: Target, spec: ExistingSpec) -> ConnectedCluster:
    """Return the cluster with the file's groups, its address of the API, and its network."""
    if target.cluster not in (None, spec.name):
        raise click.UsageError(
            f"{spec.file} is about {spec.name}, but --cluster or REGROW_CLUSTER is "
            f"{quoted(target.cluster)}."
        )
    cluster = installing.connect(replace(target, cluster=spec.name), spec.api)
    published = cluster.api.published_url
    if not spec.api and published and not is_loopback(published):
        cluster = replace(cluster, api=replace(cluster.api, url=published))
    cluster = with_named_groups(cluster, spec)
    if spec.of_control_planes.stage is not Stage.OFF:
        refuse_other_kinds(cluster)
        protecting.refuse_other_owners(cluster)
    return replace(cluster, network=spec.network or installing.usual_network(cluster))


def _result(spec: ExistingSpec, cluster: str) -> str:
    return (
        f"Regrow in {cluster} is as {spec.file} says.\n"
        f"  To see what it sees now:   {follow_up('regrow', 'status')}\n"
        f"  To see what it has done:   {follow_up('regrow', 'history')}\n"
        f"  To check for drift later:  regrow diff {spec.file}"
    )


@dataclass(frozen=True)
class _Wanted:
    """Plans the difference between the cluster and the file. `asks` is for `protect`."""

    cluster: ConnectedCluster
    spec: ExistingSpec
    project: Project
    say: Say
    asks: bool

    def require_checks(self) -> None:
        cluster = self.cluster
        api, account = cluster.kubernetes_api, cluster.account
        require_checks(cluster.name, checks(cluster, api, account, self.spec.remove_hooks))
        if self._protection is not Protection.OFF:
            protecting.require_fit(cluster)

    def plan(self) -> Plan:
        cluster, protection = self.cluster, self._protecting
        healings = [*self._workers_healings, *self._control_planes_healings]
        observed = self._observed
        installation = installing.plan_installation(
            cluster,
            self.deployer,
            self.key,
            self._settings,
            before_functions=[*protection.equipment, *protection.tags] if protection else (),
            groups=[*(one.group for one in healings), *(group for group, _ in observed)],
        )
        starts = [
            *(change for one in healings for change in one.start),
            *healing.hooks_and_options(healings),
            *self._hook_deletions(healings),
        ]
        changes = [
            *installation.checks,
            *(protection.checks if protection else ()),
            *self._stops(),
            *(change for one in healings for change in one.preparations),
            *installation.changes,
            *([self._reading_check()] if starts else ()),
            *starts,
            *(change for _, of_group in observed for change in of_group),
            *self._protection_removals(),
        ]
        notes = [*installation.notes, *self._notes(healings, changes_groups=bool(starts))]
        return Plan(changes, "\n".join(self._summaries()), list(dict.fromkeys(notes)))

    @cached_property
    def deployer(self) -> Deployer:
        cluster, spec = self.cluster, self.spec
        has_no_protection = {self._protection, cluster.previous.protection} == {Protection.OFF}
        pager = spec.listeners.pager or (NO_PAGER if pager_urls(cluster.previous) else "")
        choices = Choices(
            network=cluster.network,
            listeners=replace(spec.listeners, pager=pager),
            slack_webhook=spec.listeners.slack_webhook,
            settings=self._settings,
            limits=spec.limits,
            rules=spec.rules,
            secrets_key=self.key,
            # The bucket of an earlier protection stays up to date. Otherwise `protect` plans it.
            backups=BackupChoices() if has_no_protection else None,
            ready=cluster.ready,
        )
        return Deployer(cluster.previous, choices, self.project, PROJECT, self.say)

    @cached_property
    def key(self) -> SecretsKey:
        spec = self.spec
        slack = spec.listeners.slack_webhook
        return installing.key_of(self.cluster, spec.kms_key, self._settings, slack, spec.rules)

    @cached_property
    def stopped(self) -> set[str]:
        """The names of the groups that Regrow heals now, and no longer afterwards."""
        names = healed_groups(self.cluster)
        names = {name for name in names if not self.spec.of_workers(name).stage.heals}
        if self._protection is not Protection.HEAL:
            names |= protecting.healed_control_planes(self.cluster)
        return names

    @property
    def _protection(self) -> Protection:
        return _PROTECTION[self.spec.of_control_planes.stage]

    @cached_property
    def _chosen(self) -> dict[str, str]:
        """The settings, without those that `protect` adds."""
        cluster, spec = self.cluster, self.spec
        heals = any(spec.of_workers(group.name).stage.heals for group in cluster.groups)
        mode = Mode.BY_GROUP if heals or self._protection is Protection.HEAL else Mode.OBSERVE
        chosen = {**spec.settings, MODE: mode.value}
        if self._protection is Protection.OFF:
            chosen.pop(AUTHORITIES_KEY, None)
        else:
            chosen[CONTROL_PLANES] = self._protection.value
            chosen |= authorities_settings(cluster.name, chosen)
        return chosen | settings_of(cluster, cluster.previous.settings)

    @cached_property
    def _settings(self) -> dict[str, str]:
        added = self._protecting.settings if self._protecting else {}
        own = {name: one for name, one in self.spec.settings.items() if name != AUTHORITIES_KEY}
        return {name: one for name, one in {**self._chosen, **added, **own}.items() if one}

    @cached_property
    def _protecting(self) -> protecting.Protecting | None:
        if self._protection is Protection.OFF:
            return None
        cluster, spec = self.cluster, self.spec
        if spec.of_control_planes.stage is Stage.REPAIR and not cluster.control_plane_groups:
            cause = "Regrow repairs no control plane outside a group; choose the stage heal"
            spec.refuse([(spec.control_planes.line, cause)])
        return protecting.plan_protection(
            cluster, self._chosen, spec.backups, spec.rules, asks=self.asks
        )

    @cached_property
    def _control_plane_groups(self) -> list[Group]:
        """Their groups, as they are once `protect` has tagged them."""
        if self._protection is Protection.OFF:
            return []
        return list(map(protecting.as_protected, self.cluster.control_plane_groups))

    @cached_property
    def _workers_healings(self) -> list[healing.Healing]:
        healed = healed_groups(self.cluster)
        return [
            self._healing(
                group, choice, is_healed=group.name in healed and CLUSTER_TAG in group.tags
            )
            for group in self.cluster.groups
            if (choice := self.spec.of_workers(group.name)).stage.heals
        ]

    @cached_property
    def _control_planes_healings(self) -> list[healing.Healing]:
        previous, groups = self.cluster.previous, self._control_plane_groups
        if self._protection is not Protection.HEAL:
            return []
        is_healed = previous.protection is Protection.HEAL and all(
            map(previous.mode.acts_on, groups)
        )
        choice = self.spec.of_control_planes
        return [self._healing(group, choice, is_healed=is_healed) for group in groups]

    def _healing(self, group: Group, choice: GroupChoice, *, is_healed: bool) -> healing.Healing:
        account, tags = self.cluster.account, choice.tags
        holds = HOLD_LAUNCHES_TAG in tags
        hooks = healing.hook_additions(self.cluster, group, self._chosen, holds=holds)
        healed = _with_tags(group, tags)
        preparations = list(load_balancer_changes(group, account))
        if tags.get(SURVIVE_ZONES_TAG) == "yes":
            preparations += shift_changes(group, account.client("autoscaling"))
            healed = replace(healed, allows_zonal_shift=True, survives_zones=True)
        first = tags
        if is_healed:
            # After the mode `heal`, the group needs this tag before the functions change.
            first = declared_tags(group.tags) | {MODE_TAG: Mode.HEAL.value}
        elif hooks:
            first = {key: value for key, value in tags.items() if not key.startswith(_NEED_HOOKS)}
            first |= tags_to_heal(repair=False)
        # Tags that the file lacks must not count for a moment.
        preparations += obsolete_tag_deletions(group, _with_tags(group, first).tags, account)
        start = list(tag_changes(group, first, account))
        if is_healed or Mode.BY_GROUP.acts_on(group):
            preparations, start = [*preparations, *start], []
        options = _tag_changes(_with_tags(group, first), tags, self.cluster)
        if not holds and (deletions := list(launch_hook_deletions(group, account))):
            refuse_if_renewing(group, self.cluster.instances, self.cluster.nodes)
            options += deletions
        return healing.Healing(healed, preparations, start, hooks, options)

    @cached_property
    def _observed(self) -> list[tuple[Group, list[Change]]]:
        """Each group that Regrow does not heal, as it will be, with the changes of its tags."""
        spec, found = self.spec, []
        for group, choice in (
            *((one, spec.of_workers(one.name)) for one in self.cluster.groups),
            *((one, spec.of_control_planes) for one in self._control_plane_groups),
        ):
            if not choice.stage.heals:
                # `_stops` sets the mode, and removes the demand for a launch hook.
                own = {key: one for key, one in group.tags.items() if key != HOLD_LAUNCHES_TAG}
                mode = {MODE_TAG: own[MODE_TAG]} if MODE_TAG in own else {}
                changes = _tag_changes(replace(group, tags=own), choice.tags | mode, self.cluster)
                found.append((_with_tags(group, choice.tags), changes))
        return found

    def _stops(self) -> Iterator[Change]:
        """Yield what `regrow observe` does for each group that Regrow must not heal."""
        cluster, account = self.cluster, self.cluster.account
        for group in cluster.groups:
            if self.spec.of_workers(group.name).stage.heals:
                continue
            if group.name in self.stopped:
                refuse_if_machines_need_regrow(group, account)
                refuse_if_renewing(group, cluster.instances, cluster.nodes)
            yield from hook_removals([group], account)
            if group.name in self.stopped or MODE_TAG in group.tags:
                yield from stop_changes(cluster, group, self._installation)
        if self._protection is Protection.HEAL:
            return
        groups = protecting.protected_groups(cluster.control_plane_groups)
        yield from hook_removals(groups, account)
        for group in groups:
            if group.name in self.stopped or group.tags.get(MODE_TAG) != Mode.OBSERVE.value:
                refuse_if_renewing(group, cluster.control_plane_instances, cluster.nodes)
                yield from stop_changes(cluster.control_planes, group, self._installation)
        if self._protection is Protection.OFF and cluster.previous.protection is not Protection.OFF:
            yield from protecting.setting_and_tag_removals(cluster)

    @cached_property
    def _installation(self) -> Installation | None:
        if "read" not in self.cluster.previous.functions:
            return None
        return require_installation(self.cluster.account, self.cluster.name)

    def _protection_removals(self) -> Iterator[Change]:
        cluster = self.cluster
        if self._protection is not Protection.OFF or not cluster.previous.functions:
            return
        instances = cluster.control_plane_instances
        if cluster.previous.protection is Protection.OFF:
            # An interrupted run may have left something.
            groups = cluster.control_plane_groups
            yield from protecting.protection_removals(
                cluster.name, groups, instances, cluster.account
            )
        else:
            yield from protecting.stack_removals(cluster.name, instances, cluster.account)

    def _reading_check(self) -> Change:
        def check(_: Say) -> None:
            installing.await_machines(self.cluster)
            installing.sweep_now(self.cluster)

        return Change(Action.CHECK, "that the functions read the cluster", check)

    def _hook_deletions(self, healings: Sequence[healing.Healing]) -> Iterator[Change]:
        account, listed = self.cluster.account, self.spec.remove_hooks
        autoscaling = account.client("autoscaling")
        deletions = {
            one.group.name: changes
            for one in healings
            if (changes := list(other_hook_deletions(one.group, listed, autoscaling)))
        }
        if deletions:
            yield draining_check(self.cluster.name, deletions, account)
        for changes in deletions.values():
            yield from changes

    def _summaries(self) -> Iterator[str]:
        policy = Settings.of_choices(self._settings)[0].policy
        yield from healing.what_regrow_will_do(
            [one.group for one in self._workers_healings], policy
        )
        if observed := [group.name for group, _ in self._observed if group.role is Role.WORKER]:
            yield f"Regrow will only observe {', '.join(observed)}."
        if self._protecting:
            yield self._protecting.summary
        elif self.cluster.previous.protection is not Protection.OFF:
            yield "Regrow will leave the control planes alone, and take no more snapshots."
        if self._protection is Protection.HEAL:
            healings = self._control_planes_healings
            yield healing.what_it_will_do_for_control_planes(
                self.cluster.name, healings, self._settings
            )

    def _notes(self, healings: Sequence[healing.Healing], *, changes_groups: bool) -> Iterator[str]:
        cluster = self.cluster
        if healings and cluster.previous.mode is Mode.OBSERVE:
            yield healing.WHOLE_CLUSTER
        marks_pods = Settings.of_choices(self._settings)[0].policy.marks_pods
        if marks_pods and self._workers_healings and not healed_groups(cluster):
            yield healing.MARKS_EVERYWHERE
        if self._protecting and self._protection is not cluster.previous.protection:
            yield from self._protecting.notes
            if self._protection is Protection.HEAL:
                yield from healing.notes_on_control_planes(cluster)
        if changes_groups:
            owned = [note for one in healings for note in stage_notes(one.group, {})]
            yield from owned or [in_code("change its tags and hooks")]
        for name in sorted(self.stopped & healed_groups(cluster)):
            if not any(table.matches(name) for table in self.spec.workers):
                yield f"Warning: no table matches {name}, so Regrow stops draining its machines."
        healed = {one.group.name for one in healings}
        autoscaling = AutoScalingClient(cluster.account.client("autoscaling"))
        for group in (*cluster.groups, *cluster.control_plane_groups):
            if self.spec.remove_hooks and group.name not in healed:
                for hook in autoscaling.other_hooks(group.name):
                    if hook.name in self.spec.remove_hooks:
                        yield printable(
                            f"Warning: {group.name} keeps the hook {hook.name}, because Regrow "
                            "does not heal it. Do not remove the tool that completes that hook."
                        )


def _with_tags(group: Group, tags: Mapping[str, str]) -> Group:
    """Return the group with these tags in place of all about which a file decides."""
    declared = declared_tags(group.tags)
    others = {key: value for key, value in group.tags.items() if key not in declared}
    survives = group.allows_zonal_shift and tags.get(SURVIVE_ZONES_TAG) == "yes"
    return replace(group, tags={**others, **tags}, survives_zones=survives)


def _tag_changes(group: Group, tags: Mapping[str, str], cluster: ConnectedCluster) -> list[Change]:
    return list(tag_replacements(group, _with_tags(group, tags).tags, cluster.account))
