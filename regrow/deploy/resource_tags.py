"""The user's tags on what no stack holds: functions, mappings, rules, logs and stored secrets."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from regrow.aws import names
from regrow.aws.stack import tag_list, tags_of
from regrow.basics.changes import Action, Change, old_and_new
from regrow.basics.progress import Say
from regrow.deploy import chalice_run
from regrow.deploy.daily_calls import rule_name
from regrow.deploy.packaging.chalice_project import FUNCTIONS, Project

_STORED = ("slack-webhook",)
_TOKENS = tuple(f"kubeconfig/{name}" for name in ("remediate", "read", "mint", "approve"))


@dataclass(frozen=True)
class _Api:
    """The calls for tags, which each service names in its own way."""

    service: str
    resource: str
    read: str = "list_tags_for_resource"
    answer: str = "Tags"
    add: str = "tag_resource"
    tags: str = "Tags"
    remove: str = "untag_resource"
    keys: str = "TagKeys"
    takes_list: bool = False


_LAMBDA = _Api("lambda", "Resource", read="list_tags")
_EVENTS = _Api("events", "ResourceARN", takes_list=True)
_LOGS = _Api("logs", "resourceArn", answer="tags", tags="tags", keys="tagKeys")
_SSM = _Api(
    "ssm",
    "ResourceId",
    answer="TagList",
    add="add_tags_to_resource",
    remove="remove_tags_from_resource",
    takes_list=True,
)


@dataclass(frozen=True)
class _Resource:
    api: _Api
    client: Any
    name: str

    def tags(self) -> dict[str, str]:
        found = self._call(self.api.read).get(self.api.answer) or {}
        return tags_of({"Tags": found}) if self.api.takes_list else dict(found)

    def change(self, tags: Mapping[str, str]) -> None:
        present = self.tags()
        differing = {key: value for key, value in tags.items() if present.get(key, "") != value}
        if added := {key: value for key, value in differing.items() if value}:
            self._call(
                self.api.add, **{self.api.tags: tag_list(added) if self.api.takes_list else added}
            )
        if removed := sorted(differing.keys() - added.keys()):
            self._call(self.api.remove, **{self.api.keys: removed})

    def _call(self, operation: str, **arguments: Any) -> Any:
        if self.api is _SSM:
            arguments["ResourceType"] = "Parameter"
        return getattr(self.client, operation)(**{self.api.resource: self.name}, **arguments)


def tag_changes(
    project: Project, session: Any, tags: Mapping[str, str], *, has_tokens: bool, expects_new: bool
) -> Iterator[Change]:
    """Yield what gives these resources the tags. An empty value removes a tag.

    With `expects_new`, earlier changes of the plan create some of them.
    """
    if not tags:
        return
    stored = (*_STORED, *(_TOKENS if has_tokens else ()))

    def make(_: Say) -> None:
        for resource in _resources(project, session, stored):
            resource.change(tags)

    presents = [resource.tags() for resource in _resources(project, session, stored)]
    lines = {
        line
        for present in (*presents, *([{}] if expects_new else ()))
        for line in old_and_new({key: present.get(key, "") for key in tags}, tags)
    }
    if lines:
        yield Change(Action.UPDATE, "tags of resources outside stacks", make, sorted(lines))


def _resources(project: Project, session: Any, stored: tuple[str, ...]) -> Iterator[_Resource]:
    cluster = project.stage
    functions, events, logs, ssm = (
        session.client(api.service) for api in (_LAMBDA, _EVENTS, _LOGS, _SSM)
    )
    for arn in chalice_run.existing_functions(project, session):
        yield _Resource(_LAMBDA, functions, arn)
    for mapping in chalice_run.mappings(project, session):
        if mapping_arn := mapping.get("EventSourceMappingArn"):
            yield _Resource(_LAMBDA, functions, mapping_arn)
    schedules = [
        f"{project.function_name(one.name)}-event" for one in FUNCTIONS if one.is_scheduled
    ]
    for name in (*schedules, rule_name(cluster)):
        rules = events.list_rules(NamePrefix=name)["Rules"]
        yield from (_Resource(_EVENTS, events, one["Arn"]) for one in rules if one["Name"] == name)
    own_logs = {names.log_group(project.function_name(one.name)) for one in FUNCTIONS}
    prefix = names.log_group(project.function_name(""))
    pages = logs.get_paginator("describe_log_groups").paginate(logGroupNamePrefix=prefix)
    for group in pages.search("logGroups"):
        if group["logGroupName"] in own_logs:
            yield _Resource(_LOGS, logs, group["arn"].removesuffix(":*"))
    parameters = [names.parameter(cluster, name) for name in stored]
    for parameter in ssm.get_parameters(Names=parameters)["Parameters"]:
        yield _Resource(_SSM, ssm, parameter["Name"])
