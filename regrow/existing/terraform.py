"""Write the Terraform module that wraps the files of `regrow install --write`.

The module in infra/terraform is the same for all clusters. It reads three written files, so that
everything is defined once, for the module and for the commands: names, tags, hooks and alarms in
installation.json, valid values in rules.json, and the defaults of its variables in variables.json.
"""

from __future__ import annotations

import json
import re
import shutil
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from functions.clients.own_tokens import ACCOUNTS
from functions.domain.disruption.volumes import LOCAL_VOLUMES_TAG
from functions.domain.objects.lifecycle_hooks import (
    HOLD_LAUNCHES_TAG,
    HOOKS_OF_HEAL,
    LAUNCH_HOOK,
    TERMINATE_HOOK,
)
from functions.domain.objects.resources import CLUSTER_TAG, JOINS_TAG, MODE_TAG
from functions.domain.policy.policy import Mode
from functions.domain.policy.renewal_tags import (
    EXAMPLES,
    MAX_AGE_TAG,
    parse_max_age,
    usual_spelling,
)
from functions.domain.policy.repair_policy import (
    FAST_REPLACE_TAG,
    REPAIR_IMPAIRED_TAG,
    REPAIR_SILENT_TAG,
)
from functions.domain.policy.stage_tags import tags_of, tags_to_heal
from functions.events.pages import pager_topic
from functions.stored_names import names_of
from regrow import PROJECT
from regrow.aws import names
from regrow.basics.errors import DeploymentError
from regrow.basics.version import VERSION_VARIABLE, own_version
from regrow.deploy.alert_targets import NO_PAGER, AlertTargets
from regrow.deploy.monitoring.limits import Limit, read_limits
from regrow.deploy.packaging.chalice_project import FUNCTIONS, LIMITS_VARIABLE, Network
from regrow.deploy.settings import OF_PROFILES
from regrow.deploy.whole_template import alarm_resources, logical_name_of
from regrow.existing.terraform_owned import OWNER_TAG
from regrow.existing.terraform_rules import NO_ALARM, OPTION_OF_TAG, rules

if TYPE_CHECKING:
    from regrow.existing.cluster import ExistingCluster

MODULE = "terraform-module"
_HOOKS = {
    "heal": HOOKS_OF_HEAL[TERMINATE_HOOK],
    "hold_launches": HOOKS_OF_HEAL[LAUNCH_HOOK],
}
"""Each hook by the option of a group that asks for it."""


@dataclass(frozen=True)
class GroupVariables:
    """`tags` have their whole names, and replace those that the stage gives."""

    stage: Literal["observe", "heal", "repair"] = "observe"
    tags: Mapping[str, str] = field(default_factory=dict)
    hold_launches: bool = False
    joins: Literal["by-itself", "by-regrow", "only-regrow"] = "by-itself"


@dataclass(frozen=True)
class Variables:
    """What the module installs unless its caller sets a variable.

    `thresholds` has each limit that gets an alarm, as `limits_with` returns them.
    """

    groups: Mapping[str, GroupVariables]
    settings: Mapping[str, str] = field(default_factory=dict)
    thresholds: Sequence[Limit] = field(default_factory=read_limits)
    receivers: AlertTargets = field(default_factory=AlertTargets)
    network: Network = field(default_factory=Network)

    def __post_init__(self) -> None:
        if self.receivers.slack_webhook:
            raise DeploymentError(
                "written files cannot hold the URL of Slack's webhook, because it is secret. "
                "Give slack as WORKSPACE/CHANNEL"
            )


def write_variables(folder: Path, variables: Variables) -> None:
    """Give the module in `folder` the defaults of its variables.

    The URLs of a webhook and a pager are secret. So the plan asks for them instead.
    """
    receivers = variables.receivers
    workspace, _, channel = receivers.slack.partition("/")
    urls = {"webhook_url": receivers.webhook, "pager_url": receivers.pager}
    limits = {limit.name: limit for limit in variables.thresholds}
    content = {
        "groups": {name: _options(group) for name, group in variables.groups.items()},
        "settings": dict(variables.settings),
        "thresholds": {
            default.name: _threshold(limits.get(default.name))
            for default in read_limits()
            if limits.get(default.name) != default
        },
        "network": asdict(variables.network),
        "alarm_email": receivers.email,
        "slack": {"workspace_id": workspace, "channel_id": channel} if channel else None,
        "secret_variables": [name for name, url in urls.items() if url not in ("", NO_PAGER)],
    }
    _write(folder / MODULE / "variables.json", content)


def _options(group: GroupVariables) -> dict[str, object]:
    return {
        "heal": group.stage != "observe",
        "repair": group.stage == "repair",
        "hold_launches": group.hold_launches,
        "joins": group.joins,
        "tags": {key: _as_the_plan_accepts(key, value) for key, value in group.tags.items()},
    }


def _as_the_plan_accepts(key: str, value: str) -> str:
    """The functions read more spellings of a tag than the module does."""
    if key == LOCAL_VOLUMES_TAG:
        return value.lower()
    value = usual_spelling(key, value) if key in EXAMPLES else value
    if key == MAX_AGE_TAG and re.search(r"(?<![0-9.])0|hr", value):
        return f"{round(parse_max_age(value) / timedelta(hours=1), 2):g}h"
    return value


def _threshold(limit: Limit | None) -> str:
    if limit is None:
        return NO_ALARM
    # `Limit.text` rounds the bound.
    side, period = limit.words
    return f"{side} {limit.bound} {period} {limit.minutes} min"


def write_module(cluster: ExistingCluster, folder: Path, *, topic_arn: str) -> None:
    """Write all of the module but its variables. `topic_arn` is the topic for alerts."""
    module = folder / MODULE
    if module.exists():
        shutil.rmtree(module)
    shutil.copytree(PROJECT / "infra" / "terraform", module)
    _, _, _, region, account, _ = topic_arn.split(":")
    always = tags_of(cluster.name)
    del always[JOINS_TAG]
    accounts = () if cluster.api.eks else ACCOUNTS
    older_tags = {tag: names_of(tag)[-1] for tag in (REPAIR_IMPAIRED_TAG, REPAIR_SILENT_TAG)}
    installation = {
        "cluster": cluster.name,
        "account": account,
        "region": region,
        "stack": names.stack(cluster.name),
        "version": own_version(),
        "version_variable": VERSION_VARIABLE,
        "thresholds_variable": LIMITS_VARIABLE,
        "token_parameters": [
            names.parameter(cluster.name, f"kubeconfig/{name}") for name in accounts
        ],
        "kept_setting_names": OF_PROFILES,
        "functions_in_vpc": [logical_name_of(one.name) for one in FUNCTIONS if one.in_vpc],
        "pager_topic_suffix": pager_topic(""),
        "cluster_tag": CLUSTER_TAG,
        "joins_tag": JOINS_TAG,
        "owner_tag": OWNER_TAG,
        "older_tags": older_tags,
        "machine_tag_keys": [*always, MODE_TAG],
        # A tag must never move between the module's resources, because Terraform may delete the
        # old one after it has created the new one. So users' states decide this list.
        "later_tag_keys": [*always, *OPTION_OF_TAG, FAST_REPLACE_TAG, *older_tags.values()],
        "tags": {
            "always": always,
            "observe": {MODE_TAG: Mode.OBSERVE.value},
            "heal": tags_to_heal(repair=False),
            "repair": tags_to_heal(repair=True),
            "hold_launches": {HOLD_LAUNCHES_TAG: "yes"},
            "mark": {"regrow:tagged-by": "terraform"},
        },
        "hooks": {
            option: {
                "name": hook.name,
                "transition": hook.transition.value,
                "timeout_s": hook.heartbeat_timeout_s,
            }
            for option, hook in _HOOKS.items()
        },
        "monitoring": alarm_resources(read_limits(), cluster.name, topic_arn),
    }
    _write(module / "installation.json", installation)
    _write(module / "rules.json", rules())


def _write(file: Path, content: Mapping[str, object]) -> None:
    file.write_text(json.dumps(content, indent=1, default=asdict) + "\n")
