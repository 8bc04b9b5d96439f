"""Find the AWS Node Termination Handler in a cluster, and translate its settings. Only reads.

The names and defaults are those of its version 1.25 (pkg/config/config.go).
"""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any

from kubernetes import client

from functions import setting_defaults as rows
from functions.domain.objects.lifecycle_hooks import HOOK_TIMEOUT_S
from functions.domain.objects.printable import excerpt
from functions.domain.objects.resources import OWN_HOOK_PREFIX, Transition
from regrow.aws.lookups import if_allowed
from regrow.basics.progress import Say
from regrow.deploy.hook_timeouts import MOST_HEARTBEATS, SLACK

NAME = "aws-node-termination-handler"
_MANAGED_TAG = f"{NAME}/managed"
_LAUNCH_EVENT = ("aws.autoscaling", "EC2 Instance-launch Lifecycle Action")
_REBALANCE_EVENT = ("aws.ec2", "EC2 Instance Rebalance Recommendation")
_LONGEST_DRAIN_S = MOST_HEARTBEATS * HOOK_TIMEOUT_S - int(SLACK.total_seconds())
_EVICT_MORE = (rows.DRAIN_GRACE.name, rows.REBALANCE.name)
"""These count for the whole cluster, so all handlers that drain must have them."""
_OF_QUEUE = "ENABLE_SQS_TERMINATION_DRAINING"
_NOT_EQUAL = {
    "IGNORE_DAEMON_SETS": ("true", "Regrow always leaves the pods of DaemonSets alone"),
    "ENABLE_SPOT_INTERRUPTION_DRAINING": ("true", "Regrow always drains before an interruption"),
    "ENABLE_SCHEDULED_EVENT_DRAINING": ("true", "Regrow always drains before maintenance"),
    "CORDON_ONLY": ("false", "Regrow also drains the groups that it heals"),
    "DRY_RUN": ("false", 'the stage "observe" comes nearest'),
    "TAINT_NODE": ("false", "Regrow cordons the Node, and notes the cause in an annotation"),
    "ENABLE_OUT_OF_SERVICE_TAINT": ("false", "Regrow sets that taint only on a dead machine"),
    "COMPLETE_LIFECYCLE_ACTION_DELAY_SECONDS": (
        "-1",
        "Regrow waits for load balancers and volumes instead",
    ),
    "ENABLE_PROMETHEUS_SERVER": ("false", "Regrow's metrics are in CloudWatch"),
    "KUBERNETES_EVENTS_EXTRA_ANNOTATIONS": ("", "Regrow's events on Nodes have no annotations"),
    **dict.fromkeys(
        ("WEBHOOK_HEADERS", "WEBHOOK_PROXY", "WEBHOOK_TEMPLATE", "WEBHOOK_TEMPLATE_FILE"),
        ("", "alerts have a fixed form, and come from AWS"),
    ),
}
"""Settings without an equivalent: the value that needs none, and what Regrow does instead."""
_TRANSLATED = """
    CHECK_ASG_TAG_BEFORE_DRAINING CHECK_TAG_BEFORE_DRAINING DELETE_LOCAL_DATA
    ENABLE_REBALANCE_DRAINING ENABLE_SQS_TERMINATION_DRAINING GRACE_PERIOD HEARTBEAT_INTERVAL
    HEARTBEAT_UNTIL MANAGED_ASG_TAG MANAGED_TAG NODE_TERMINATION_GRACE_PERIOD
    POD_TERMINATION_GRACE_PERIOD QUEUE_URL WEBHOOK_URL
"""
_BUILT_IN = """
    EMIT_KUBERNETES_EVENTS ENABLE_ASG_LIFECYCLE_DRAINING ENABLE_REBALANCE_MONITORING
    EXCLUDE_FROM_LOAD_BALANCERS
"""
_ABOUT_ITSELF = """
    DELETE_SQS_MSG_IF_NODE_NOT_FOUND ENABLE_PROBES_SERVER INSTANCE_METADATA_URL JSON_LOGGING
    KUBERNETES_SERVICE_HOST KUBERNETES_SERVICE_PORT LOG_FORMAT_VERSION LOG_LEVEL METADATA_TRIES
    METADATA_URL NAMESPACE NODE_NAME POD_NAME POD_NAMESPACE PROBES_SERVER_ENDPOINT
    PROBES_SERVER_PORT PROMETHEUS_SERVER_PORT SQS_MSG_VISIBILITY_TIMEOUT_SEC TAINT_EFFECT
    UPTIME_FROM_FILE USE_APISERVER_CACHE USE_PROVIDER_ID WORKERS
"""
_KNOWN = {*_NOT_EQUAL, *_TRANSLATED.split(), *_BUILT_IN.split(), *_ABOUT_ITSELF.split()}
# Go's strconv.ParseBool.
_BOOLEANS = {"1": "true", "t": "true", "0": "false", "f": "false"}


@dataclass(frozen=True)
class Handler:
    """One Deployment or DaemonSet of the handler.

    `values` has its settings by the names of their variables. They may be secrets. `unread` names
    the variables and sources whose values are not known. `events` has the patterns of the
    EventBridge rules that fill its queue, or None if they could not be read. `nodes` names the
    Nodes of a DaemonSet without a queue, because it drains only those.
    """

    workload: str
    values: Mapping[str, str] = field(repr=False)
    unread: tuple[str, ...] = ()
    events: tuple[Mapping[str, Any], ...] | None = ()
    nodes: frozenset[str] | None = None

    def switch(self, name: str, default: str = "false") -> bool:
        return self.word(name, default) == "true"

    def word(self, name: str, default: str) -> str:
        value = (self.values.get(name) or default).lower()
        return _BOOLEANS.get(value, value) if default in ("true", "false") else value

    def number(self, *names: str) -> int | None:
        """Return the first of these that is set, unless it is negative, which means none."""
        value = self.first(*names)
        return int(value) if value.isdecimal() else None

    def first(self, *names: str) -> str:
        return next(filter(None, map(self.values.get, names)), "")

    @property
    def has_queue(self) -> bool:
        return self.switch(_OF_QUEUE)

    @property
    def drains(self) -> bool:
        return not (self.switch("DRY_RUN") or self.switch("CORDON_ONLY"))

    def gets(self, source: str, detail_type: str) -> bool:
        return any(
            source in pattern.get("source", [source])
            # A filter on the details is made for another type.
            and detail_type in pattern.get("detail-type", [detail_type] * ("detail" not in pattern))
            for pattern in self.events or ()
        )

    def manages(self, tag_keys: Iterable[str]) -> bool:
        """Return whether it acts on machines with these tags. Only the queue mode checks them."""
        checks = "CHECK_TAG_BEFORE_DRAINING"
        if not self.values.get(checks):
            checks = "CHECK_ASG_TAG_BEFORE_DRAINING"
        tag = self.first("MANAGED_TAG", "MANAGED_ASG_TAG") or _MANAGED_TAG
        return not (self.has_queue and self.switch(checks, "true")) or tag in tag_keys

    def answers(self, hook: Mapping[str, Any]) -> bool:
        """Return whether a lifecycle hook, as Auto Scaling describes it, may exist for its sake."""
        if hook["LifecycleHookName"].startswith(OWN_HOOK_PREFIX):
            return False
        is_launch = hook["LifecycleTransition"] == Transition.LAUNCHING.value
        if target := hook.get("NotificationTargetARN"):
            return self.has_queue and target.split(":")[-2:] == _queue_of(self.values)
        if self.has_queue:
            return not is_launch or self.events is None or self.gets(*_LAUNCH_EVENT)
        return not is_launch and self.switch("ENABLE_ASG_LIFECYCLE_DRAINING")


@dataclass(frozen=True)
class Translation:
    """`settings` has each of Regrow's settings with its value and the handler's setting behind it.

    `others` has a sentence for each setting without an equivalent. No text has a secret.
    """

    settings: Mapping[str, tuple[str, str]]
    others: Sequence[str]
    posts_to_slack: bool
    has_webhook: bool


def find_handlers(api: Any, session: Any, say: Say) -> list[Handler]:
    """Return each workload that has the handler's name or its image. This reads no Secret."""
    apps, core = client.AppsV1Api(api), client.CoreV1Api(api)
    listed = {
        "Deployment": apps.list_deployment_for_all_namespaces(_preload_content=False),
        "DaemonSet": apps.list_daemon_set_for_all_namespaces(_preload_content=False),
    }
    handlers = []
    for kind, answer in listed.items():
        for workload in json.loads(answer.data)["items"]:
            name, namespace = workload["metadata"]["name"], workload["metadata"]["namespace"]
            containers = workload["spec"]["template"]["spec"]["containers"]
            own = [one for one in containers if NAME in f"{one['name']} {one.get('image')}"]
            if own or NAME in name:
                values, unread = _values((own or containers)[0], namespace, core)
                events = _events(values, session, say)
                handler = Handler(f"{kind} {namespace}/{name}", values, unread, events)
                if kind == "DaemonSet" and not handler.has_queue:
                    handler = replace(handler, nodes=_nodes_of(workload, core))
                handlers.append(handler)
    return handlers


def _nodes_of(daemon_set: Mapping[str, Any], core: Any) -> frozenset[str]:
    labels = daemon_set["spec"]["selector"].get("matchLabels", {})
    answer = core.list_namespaced_pod(
        daemon_set["metadata"]["namespace"],
        label_selector=",".join(f"{key}={value}" for key, value in labels.items()),
        _preload_content=False,
    )
    return frozenset(pod["spec"].get("nodeName", "") for pod in json.loads(answer.data)["items"])


def _values(
    container: Mapping[str, Any], namespace: str, core: Any
) -> tuple[dict[str, str], tuple[str, ...]]:
    """Return the container's variables with its flags on top, and what could not be read."""

    def config_map(reference: Mapping[str, str] | None) -> Mapping[str, str] | None:
        if reference:
            # The caller reports the values as unread.
            with suppress(client.ApiException):
                return core.read_namespaced_config_map(reference["name"], namespace).data or {}
        return None

    values, unread = dict[str, str](), []
    for source in container.get("envFrom", ()):
        if (data := config_map(source.get("configMapRef"))) is None:
            reference = source.get("configMapRef") or source["secretRef"]
            unread.append(f"the variables from {reference['name']}")
        else:
            values |= {source.get("prefix", "") + name: value for name, value in data.items()}
    for variable in container.get("env", ()):
        name, source = variable["name"], variable.get("valueFrom", {})
        reference = source.get("configMapKeyRef")
        if not source:
            values[name] = variable.get("value", "")
        elif (data := config_map(reference)) is not None:
            values[name] = data.get(reference["key"], "")
        elif "fieldRef" not in source:
            values.pop(name, None)
            unread.append(name)
    values |= flags_of([*container.get("command", ()), *container.get("args", ())])
    return values, tuple(unread)


def flags_of(words: Sequence[str]) -> dict[str, str]:
    """Read Go's flags, and name each after its variable: `--dry-run` becomes `DRY_RUN=true`."""
    flags = {}
    for word, following in zip(words, [*words[1:], "--"], strict=False):
        name, has_value, value = word.lstrip("-").partition("=")
        if word.startswith("-") and re.fullmatch("[A-Za-z][A-Za-z0-9-]*", name):
            is_flag = following.startswith("-") and not following[1:].isdecimal()
            given = value if has_value else "true" if is_flag else following
            flags[name.upper().replace("-", "_")] = given
    return flags


def _queue_of(values: Mapping[str, str]) -> list[str]:
    """Return the account and the name of the queue."""
    return values.get("QUEUE_URL", "").split("/")[-2:]


def _events(
    values: Mapping[str, str], session: Any, say: Say
) -> tuple[Mapping[str, Any], ...] | None:
    if "QUEUE_URL" not in values:
        return None
    region, events = session.region_name, session.client("events")
    arn = ":".join(["arn", session.get_partition_for_region(region), "sqs", region])
    arn = ":".join([arn, *_queue_of(values)])
    with if_allowed(say):
        pages = events.get_paginator("list_rule_names_by_target").paginate(TargetArn=arn)
        rules = [events.describe_rule(Name=name) for name in pages.search("RuleNames[]")]
        return tuple(
            json.loads(rule["EventPattern"])
            for rule in rules
            if rule.get("EventPattern") and rule["State"] != "DISABLED"
        )
    return None


def translate(handlers: Sequence[Handler], hook_timeout_s: int = 0) -> Translation:
    """Translate what the user has chosen. Where the handler has its default, Regrow has its own.

    `hook_timeout_s` is that of the handlers' longest terminate hook. If handlers disagree, the
    value wins that gives pods the most time.
    """
    settings: dict[str, tuple[str, str]] = {}
    others = [text for handler in handlers for text in _without_equivalent(handler)]
    chosen = defaultdict(list)
    for handler in handlers:
        for name, value, source in _settings(handler, hook_timeout_s):
            chosen[name].append((value, source, handler.workload))
    for name, found in chosen.items():
        if name not in _EVICT_MORE or len(found) == sum(one.drains for one in handlers):
            settings[name] = max(found, key=lambda one: int(one[0]) if one[0].isdecimal() else 0)[
                :2
            ]
        others += [
            f"{source} of {workload}: {name} is for the whole cluster"
            for value, source, workload in found
            if name not in settings or value != settings[name][0]
        ]
    urls = [one.values.get("WEBHOOK_URL", "") for one in handlers]
    return Translation(
        settings,
        list(dict.fromkeys(others)),
        posts_to_slack=any(url.startswith("https://hooks.slack.com/") for url in urls),
        has_webhook=any(map(_has_webhook, handlers)),
    )


def _has_webhook(handler: Handler) -> bool:
    return bool(handler.values.get("WEBHOOK_URL")) or "WEBHOOK_URL" in handler.unread


def _settings(handler: Handler, hook_timeout_s: int) -> Iterator[tuple[str, str, str]]:
    """Yield Regrow's setting, its value, and the handler's setting."""
    # The handler never deletes a pod that a budget holds, but Regrow does at the deadline. So the
    # deadline only grows. NODE_TERMINATION_GRACE_PERIOD limits one attempt, and another follows.
    lasts_s = {
        "NODE_TERMINATION_GRACE_PERIOD": handler.number("NODE_TERMINATION_GRACE_PERIOD") or 0,
        "the timeout of its hook": hook_timeout_s,
    }
    if handler.number("HEARTBEAT_INTERVAL"):
        until_s = handler.number("HEARTBEAT_UNTIL") or 172_800
        lasts_s["HEARTBEAT_UNTIL and the timeout of its hook"] = until_s + hook_timeout_s
    grace_s = handler.number("POD_TERMINATION_GRACE_PERIOD", "GRACE_PERIOD")
    if handler.drains and grace_s is not None:
        lasts_s["POD_TERMINATION_GRACE_PERIOD and a minute"] = grace_s + 60
        # With 0, the API server would forget a pod whose containers still run.
        value = min(max(grace_s, 1), _LONGEST_DRAIN_S - 60)
        yield rows.DRAIN_GRACE.name, str(value), f"POD_TERMINATION_GRACE_PERIOD={grace_s}"
    if not handler.switch("DELETE_LOCAL_DATA", "true"):
        yield rows.DRAIN_LOCAL_DATA.name, "keep", "DELETE_LOCAL_DATA=false"
    if handler.drains and handler.has_queue and handler.gets(*_REBALANCE_EVENT):
        yield rows.REBALANCE.name, "drain", "its EventBridge rule for rebalance recommendations"
    elif handler.drains and not handler.has_queue and handler.switch("ENABLE_REBALANCE_DRAINING"):
        yield rows.REBALANCE.name, "drain", "ENABLE_REBALANCE_DRAINING=true"
    longest = max(lasts_s, key=lasts_s.__getitem__)
    if lasts_s[longest] > rows.DRAIN_DEADLINE.default.total_seconds():
        yield _deadline(lasts_s[longest], longest)
    if _has_webhook(handler):
        yield rows.ALERT_LEVEL.name, "outcome", "WEBHOOK_URL, which reports every drain"


def _deadline(seconds: int, source: str) -> tuple[str, str, str]:
    limited = "; Regrow's hook allows no more" if seconds > _LONGEST_DRAIN_S else ""
    value = str(min(seconds, _LONGEST_DRAIN_S))
    return rows.DRAIN_DEADLINE.name, value, f"{source}, {seconds} s{limited}"


def _without_equivalent(handler: Handler) -> Iterator[str]:
    for name, (harmless, instead) in _NOT_EQUAL.items():
        if handler.word(name, harmless) != harmless:
            yield f"{name}: {instead}"
    attempt_s = handler.number("NODE_TERMINATION_GRACE_PERIOD")
    if attempt_s not in (None, 120) and attempt_s <= rows.DRAIN_DEADLINE.default.total_seconds():
        yield (
            "NODE_TERMINATION_GRACE_PERIOD: Regrow does not limit one attempt, but the whole "
            f"drain, with {rows.DRAIN_DEADLINE.name}"
        )
    for name in sorted(handler.values.keys() - _KNOWN):
        if not name.startswith("AWS_"):
            yield f"{excerpt(name)}: Regrow does not know this setting"
    for name in handler.unread:
        if name != "WEBHOOK_URL" and not name.startswith("AWS_"):
            yield f"{excerpt(name)}: not read, because of a Secret or a missing permission"
    if handler.has_queue and handler.events is None:
        yield f"its EventBridge rules: not read, so check {rows.REBALANCE.name} yourself"
