"""Write the cluster file of an existing cluster: from its installation, or from its groups.

The file has no secret. Applied to its installation, it changes nothing.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from textwrap import wrap
from typing import Any

from functions import setting_defaults as rows
from functions.clients.autoscaling import AutoScalingClient
from functions.domain.objects.lifecycle_hooks import HOLD_LAUNCHES_TAG
from functions.domain.objects.printable import printable
from functions.domain.objects.resources import (
    CLUSTER_TAG,
    MANAGED_NODE_GROUP_TAG,
    MODE_TAG,
    Group,
    Role,
    Transition,
)
from functions.domain.policy.condition_rules import RULE_TAG
from functions.domain.policy.policy import Protection
from functions.domain.policy.repair_policy import repair_policy_of
from functions.settings import Settings
from functions.stored_names import current_tags
from regrow.aws import kms_keys, names
from regrow.aws.account_rules import AccountRules
from regrow.aws.backups import READERS, key_alias
from regrow.aws.groups import groups_with
from regrow.aws.stack import parameters_of, standing
from regrow.basics.progress import Progress, Say
from regrow.cluster.file.existing_spec import ONLY_IF_CREATED, OUTSIDE_VPC, SET_BY_FIELDS
from regrow.cluster.file.tag_fields import (
    CONTROL_PLANE_TAGS,
    WORKER_TAGS,
    GroupChoice,
    Stage,
    declared_tags,
    tag_errors,
)
from regrow.deploy.backups import READERS_FIELD
from regrow.deploy.packaging.build_folder import refuse_invalid_name
from regrow.deploy.pager import pager_urls
from regrow.deploy.previous import Origin
from regrow.deploy.secrets_key import NONE
from regrow.deploy.settings import AUTHORITIES_KEY, BACK_UP_AUTHORITIES
from regrow.deploy.webhook import has_webhook
from regrow.errors import UserMustActError
from regrow.existing.api_server import is_loopback
from regrow.existing.cluster import ConnectedCluster
from regrow.existing.connecting import connect_cluster
from regrow.existing.file_groups import names_in_tags, owners_in
from regrow.existing.network import network_of
from regrow.existing.stopping import machine_of
from regrow.existing.termination_handler import Handler, Translation, find_handlers, translate
from regrow.existing.terraform_owned import OWNER_TAG
from regrow.installation import Target

_URLS = {name: f"${name.upper()}_URL" for name in ("slack", "webhook", "pager")}
Lines = Iterator[str]


def _value(value: object) -> str:
    """JSON's strings, numbers and lists are TOML's too, except for one control character."""
    if isinstance(value, Mapping):
        return f"{{ {', '.join(_field(name, one) for name, one in value.items())} }}"
    return json.dumps(value, ensure_ascii=False).replace("\x7f", r"\u007f")


def _key(name: str) -> str:
    return name if re.fullmatch("[A-Za-z0-9_-]+", name) else _value(name)


def _field(name: str, value: object, *, is_active: bool = True) -> str:
    return f"{'' if is_active else '# '}{_key(name)} = {_value(value)}"


def _comment(text: str, indent: str = "# ") -> list[str]:
    return wrap(
        printable(text),
        100,
        initial_indent=indent,
        subsequent_indent="#".ljust(len(indent)),
        break_long_words=False,
        break_on_hyphens=False,
    )


def read_cluster_file(target: Target) -> ClusterFile:
    if target.cluster:
        refuse_invalid_name(target.cluster)
    cluster = connect_cluster(target)
    if cluster.previous.origin is Origin.DEPLOY:
        raise UserMustActError(
            f"Regrow came to {cluster.name} by `regrow create` or `regrow deploy`. --from-cluster "
            "is for clusters of `regrow install`."
        )
    return ClusterFile(cluster, Progress().say)


@dataclass(frozen=True)
class ClusterFile:
    """Reads all that the file needs. `say` hears what the user may not read."""

    cluster: ConnectedCluster
    say: Say

    @cached_property
    def text(self) -> str:
        parts = (
            *(self._top(), self._about_handlers(), self._tell(), self._network()),
            *(self._workers(), self._control_planes()),
            *(self._settings(), self._limits(), self._account()),
        )
        return "\n\n".join(filter(None, map("\n".join, parts))) + "\n"

    @cached_property
    def handlers(self) -> list[Handler]:
        return find_handlers(self.cluster.kubernetes_api, self.cluster.account.session, self.say)

    @property
    def is_installed(self) -> bool:
        """If so, the handler's settings are only comments, because the user has chosen since."""
        return bool(self.cluster.previous.functions)

    @property
    def is_of_written_files(self) -> bool:
        return self.cluster.previous.origin is Origin.FILES

    @cached_property
    def _translation(self) -> Translation:
        timeouts = (hook["HeartbeatTimeout"] for hook in self._hooks if not _is_launch(hook))
        return translate(self.handlers, max(timeouts, default=0))

    @cached_property
    def _hooks(self) -> list[Mapping[str, Any]]:
        groups = (*self._groups, *self.cluster.control_plane_groups)
        return [hook for group in groups for hook in self._handlers_hooks(group)]

    def _top(self) -> Lines:
        cluster, previous = self.cluster, self.cluster.previous
        yield from _comment(
            "`regrow install FILE` shows a plan and applies this file. `regrow diff FILE` finds "
            "drift. `regrow runbook docs/reference/files.md` shows every field."
        )
        if self.is_of_written_files:
            yield from _comment(
                "Your own tool deploys Regrow, so apply this file with --write DIR. It lacks the "
                "thresholds, the webhook and the account's rules that your tool has set. "
                "Keep them in your code."
            )
        yield ""
        yield _field("name", cluster.name)
        yield _field("existing", True)
        api, about_api = cluster.api, "# Where the functions reach the API server."
        if self.is_installed and api.url != api.published_url and not api.eks:
            yield from (about_api, _field("api", api.url.removeprefix("https://")))
        elif api.is_gateway or is_loopback(api.url):
            yield from (about_api, _field("api", "HOST:PORT", is_active=False))
        if self.is_installed and previous.secrets_key not in ("", kms_keys.own_alias(cluster.name)):
            is_default = previous.secrets_key == kms_keys.DEFAULT_KEY
            yield _field("kms_key", NONE if is_default else previous.secrets_key)
        if previous.settings.get(BACK_UP_AUTHORITIES) == "no":
            yield _field("back_up_authorities", False)
        if previous.protection is not Protection.OFF:
            formation = cluster.account.client("cloudformation")
            snapshots = standing(names.stack(cluster.name, "snapshots"), formation)
            if readers := parameters_of(snapshots or {}).get(READERS):
                yield _field(READERS_FIELD, readers.split(","))

    def _about_handlers(self) -> Lines:
        if not self.handlers:
            return
        workloads = ", ".join(handler.workload for handler in self.handlers)
        yield from _comment(f"The Node Termination Handler runs here: {workloads}.")
        if others := self._translation.others:
            yield "# These settings of it have no equivalent:"
            for text in others:
                yield from _comment(text, "# - ")
        if hooks := {hook["LifecycleHookName"] for hook in self._hooks}:
            yield ""
            yield from _comment(
                "These lifecycle hooks seem to be the handler's. To take over from it, enable the "
                "next line. Regrow then deletes them from each group that it heals, after it has "
                "added its own. Leave out any hook that another tool needs."
            )
            yield _field("remove_hooks", sorted(hooks), is_active=False)

    def _tell(self) -> Lines:
        previous = self.cluster.previous
        translation = self._translation
        slack = names.parameter(previous.cluster, kms_keys.SLACK)
        ssm = self.cluster.account.client("ssm")
        has_url = {"slack": translation.posts_to_slack, "webhook": False, "pager": False}
        if self.is_installed:
            has_url = {
                "slack": bool(ssm.get_parameters(Names=[slack])["Parameters"]),
                "webhook": has_webhook(previous),
                "pager": bool(pager_urls(previous)),
            }
        yield "# Who gets alerts. $NAME is read from the environment, so that no secret is here."
        yield "[tell]"
        email = previous.listeners.email
        yield _field("email", email or "ops@example.org", is_active=bool(email))
        if translation.has_webhook and not self.is_installed:
            yield "# The handler posts to a URL. Use `slack` for Slack's, and `webhook` for others."
        for name, variable in _URLS.items():
            if name == "slack" and previous.listeners.slack:
                yield _field(name, previous.listeners.slack)
            else:
                yield _field(name, variable, is_active=has_url[name])

    def _network(self) -> Lines:
        cluster = self.cluster
        network = cluster.previous.network
        if not self.is_installed:
            network = network_of(cluster.groups, cluster.api.eks, cluster.account.client("ec2"))
        yield "# Where the functions run. They must reach the API server, and AWS."
        yield "[network]"
        yield _field("subnets", sorted(network.subnet_ids) or OUTSIDE_VPC)
        if network.subnet_ids:
            yield _field("security_groups", sorted(network.security_group_ids))

    def _workers(self) -> Lines:
        yield '# "observe" only reports. "heal" drains machines, and cleans up after dead ones.'
        yield '# "repair" also reboots and replaces unhealthy ones. * in a name matches any text.'
        for number, group in enumerate(self._groups):
            yield from [""] * bool(number)
            if not group.members and CLUSTER_TAG not in group.tags:
                yield "# This group is empty. Check that it belongs to this cluster."
            yield f"[workers.{_key(group.name)}]"
            if self.is_installed:
                heals = self.cluster.previous.mode.acts_on(group)
                stage = self._healing_stage(group) if heals else Stage.OBSERVE
            else:
                stage = Stage.HEAL if self._is_drained_by_handler(group) else Stage.OBSERVE
            yield from _group_fields(group, stage, WORKER_TAGS)
            yield from self._launch_hook(group)
        for name in sorted(self._empty_neighbours.keys() - {one.name for one in self._groups}):
            yield ""
            yield "# This group is empty. If it belongs to this cluster, enable its table."
            yield f"# [workers.{_key(name)}]"

    def _launch_hook(self, group: Group) -> Lines:
        """The field is enabled only if the handler's hook gave a new machine no more time."""
        hooks = list(filter(_is_launch, self._handlers_hooks(group)))
        if not hooks or HOLD_LAUNCHES_TAG in group.tags:
            return
        deadline_s = rows.JOIN_DEADLINE.default.total_seconds()
        is_as_strict = any(
            hook["DefaultResult"] == "ABANDON" and hook["HeartbeatTimeout"] <= deadline_s
            for hook in hooks
        )
        yield from _comment(
            "The handler has a launch hook here. This takes its place, and replaces a machine "
            f"that is not Ready within {rows.JOIN_DEADLINE.name}, by default {deadline_s:.0f} s."
        )
        yield _field("hold_launches", True, is_active=is_as_strict and not self.is_installed)

    def _control_planes(self) -> Lines:
        cluster = self.cluster
        if cluster.api.eks:
            return
        groups, protection = cluster.control_plane_groups, cluster.previous.protection
        stage = Stage.OFF if protection is Protection.OFF else Stage.PROTECT
        if protection is Protection.HEAL and all(map(cluster.previous.mode.acts_on, groups)):
            stage = self._healing_stage(groups[0]) if groups else Stage.HEAL
        yield '# For kubeadm: "protect" saves etcd. "heal" and "repair" do that too.'
        if not stage.heals and any(map(self._is_drained_by_handler, groups)):
            yield '# The handler drains the control planes. Choose "heal" before you remove it.'
        yield "[control_planes]"
        if groups and stage is not Stage.OFF:
            yield from _group_fields(groups[0], stage, CONTROL_PLANE_TAGS)
        else:
            yield _field("stage", stage.value)
        for group in groups[1:]:
            if declared_tags(group.tags) != declared_tags(groups[0].tags):
                yield from _comment(f"{group.name} has other tags now, and will get these.")

    def _settings(self) -> Lines:
        cluster = self.cluster
        chosen = cluster.previous.settings
        yield "# `regrow runbook docs/reference/settings.md` lists all settings."
        yield "[settings]"
        for name, value in sorted(chosen.items()):
            if name in ONLY_IF_CREATED:
                yield f"# {name} is only for created clusters, so this file removes it."
            elif name not in SET_BY_FIELDS and (name, value) != (
                AUTHORITIES_KEY,
                key_alias(cluster.name),
            ):
                yield _field(name, value)
        for name, (value, source) in self._translation.settings.items():
            if name not in chosen:
                yield from _comment(f"From the handler: {source}")
                yield _field(name, value, is_active=not self.is_installed)

    def _limits(self) -> Lines:
        for number, (scope, limits) in enumerate(self.cluster.previous.changed_limits.items()):
            yield "" if number else "# The thresholds of alarms. false removes an alarm."
            yield f"[limits.{scope}]"
            yield from (_field(name, change or False) for name, change in limits.items())

    def _account(self) -> Lines:
        if self.is_of_written_files:
            return
        rules = AccountRules().over(self.cluster.previous.stack)
        path = None if rules.role_path == "/" else rules.role_path
        fields = {"permissions_boundary": rules.boundary, "role_path": path, "tags": rules.tags}
        if any(fields.values()):
            yield "[account]"
            yield from (_field(name, value) for name, value in fields.items() if value)

    def _healing_stage(self, group: Group) -> Stage:
        settings, _ = Settings.of_choices(self.cluster.previous.settings)
        # One invalid tag would hide all steps.
        valid = {key: value for key, value in group.tags.items() if not tag_errors(key, value)}
        policy = repair_policy_of(replace(group, tags=valid), settings.policy.repair)
        return Stage.REPAIR if policy.silent or policy.impaired else Stage.HEAL

    @cached_property
    def _groups(self) -> Sequence[Group]:
        """The worker groups. An installation does not get further ones unasked."""
        likely = [name for name, is_likely in self._empty_neighbours.items() if is_likely]
        autoscaling = AutoScalingClient(self.cluster.account.client("autoscaling"))
        added = () if self.is_installed else autoscaling.named(likely, self.cluster.name)
        return sorted((*self.cluster.groups, *added), key=lambda group: group.name)

    @cached_property
    def _empty_neighbours(self) -> dict[str, bool]:
        """The empty groups in the cluster's subnets, and whether each seems to belong to it.

        A tag that names a cluster decides. Without one, the handler's own tag does.
        """
        own = {one.name for one in (*self.cluster.groups, *self.cluster.control_plane_groups)}
        every = groups_with({}, self.cluster.account.client("autoscaling"))
        ours = [one for one in every if one["AutoScalingGroupName"] in own]
        subnets = set[str]().union(*map(_subnets, ours))
        own_names = names_in_tags(self.cluster)
        found = {}
        for group in every:
            name, keys = group["AutoScalingGroupName"], {tag["Key"] for tag in group["Tags"]}
            is_taken = name in own or keys & {CLUSTER_TAG, MANAGED_NODE_GROUP_TAG}
            owners = owners_in([{tag["Key"]: tag["Value"] for tag in group["Tags"]}])
            if is_taken or (owners and owners.isdisjoint(own_names)):
                continue
            if not group["Instances"] and _subnets(group) & subnets:
                is_managed = any(one.manages(keys) and not one.manages(()) for one in self.handlers)
                found[name] = bool(owners) or is_managed
        return found

    def _is_drained_by_handler(self, group: Group) -> bool:
        return any(one.drains for one in self._handlers_of(group))

    def _handlers_of(self, group: Group) -> list[Handler]:
        """The handler reads the tags of instances, which may also come from a launch template."""
        instances = (*self.cluster.instances, *self.cluster.control_plane_instances)
        members = [one for one in instances if group.member(one.id)]
        keys = set(group.tags).union(*(one.tags for one in members))

        def runs_there(handler: Handler) -> bool:
            if handler.nodes is None or not members:
                return True
            nodes = (node for node in self.cluster.nodes if node.name in handler.nodes)
            return any(machine_of(node, members) for node in nodes)

        return [one for one in self.handlers if one.manages(keys) and runs_there(one)]

    def _handlers_hooks(self, group: Group) -> list[Mapping[str, Any]]:
        handlers = self._handlers_of(group)
        if not handlers:
            return []
        autoscaling = self.cluster.account.client("autoscaling")
        hooks = autoscaling.describe_lifecycle_hooks(AutoScalingGroupName=group.name)
        return [hook for hook in hooks["LifecycleHooks"] if any(h.answers(hook) for h in handlers)]


def _subnets(group: Mapping[str, Any]) -> set[str]:
    return set(group.get("VPCZoneIdentifier", "").split(",")) - {""}


def _is_launch(hook: Mapping[str, Any]) -> bool:
    return bool(hook["LifecycleTransition"] == Transition.LAUNCHING.value)


def _group_fields(group: Group, stage: Stage, fields: Mapping[str, str]) -> Lines:
    """Yield the stage, and each tag that differs from those of the stage."""
    yield _field("stage", stage.value)
    present = declared_tags(current_tags(group.tags))
    usual = GroupChoice(stage).tags
    if CLUSTER_TAG not in group.tags:
        present = usual | present
    differing = {key: present.get(key, "") for key in sorted(present.keys() | usual.keys())}
    differing = {key: value for key, value in differing.items() if value != usual.get(key, "")}
    differing.pop(MODE_TAG, None)
    differing.pop(OWNER_TAG, None)
    if group.role is Role.CONTROL_PLANE or not stage.heals:
        differing.pop(HOLD_LAUNCHES_TAG, None)
    field_of, rules = {tag: name for name, tag in fields.items()}, {}
    for key, value in differing.items():
        if key == HOLD_LAUNCHES_TAG:
            yield _field(field_of[key], True)
        elif key not in field_of and not key.startswith(RULE_TAG):
            yield from _comment(f"This file removes the unknown tag {key}.")
        elif value and (errors := tag_errors(key, value)):
            yield from _comment(f"This file drops the tag {key}: {errors[0]}")
        elif key in field_of:
            typed: object = int(value) if re.fullmatch("[1-9][0-9]*", value) else value
            yield _field(field_of[key], {"yes": True, "no": False}.get(value, typed))
        else:
            rules[key.removeprefix(RULE_TAG)] = value
    if rules:
        yield _field("conditions", rules)
