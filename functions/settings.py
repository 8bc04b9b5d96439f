"""Read the settings of a function from its environment variables.

A function checks all of them at once, before it does anything else.
"""

from __future__ import annotations

import re
from base64 import b64decode
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import timedelta
from enum import Enum
from functools import partial
from typing import TypeVar

from functions.domain.circuit_breaker import Limits
from functions.domain.drain_policy import DrainPolicy, OnDeadline, PodRule
from functions.domain.policy import Mode, Policy, Protection, Rebalance, RestoreMode
from functions.domain.printable import quoted
from functions.domain.repair_policy import (
    REPAIR_STEPS_FORMAT,
    RepairPolicy,
    RepairStep,
    parse_repair_steps,
)
from functions.errors import ConfigurationError

Choice = TypeVar("Choice", bound=Enum)
Value = TypeVar("Value")

OLDER_NAMES = {
    "REGROW_ALERT_LEVEL": "REGROW_TELL",
    "REGROW_REPAIR_IMPAIRED": "REGROW_LADDER_IMPAIRED",
    "REGROW_REPAIR_SILENT": "REGROW_LADDER_SILENT",
    "REGROW_MAX_UNAVAILABLE_PERCENT": "REGROW_UNWELL_PERCENT",
    "REGROW_MAX_UNAVAILABLE_COUNT": "REGROW_UNWELL_FLOOR",
}
"""Both names of each pair work. If both are set, their values must agree."""

FREQUENT_SNAPSHOTS = "REGROW_FREQUENT_SNAPSHOT_S"
SAVE_JOURNALS = "REGROW_SAVE_JOURNALS"

_LABEL = "[A-Za-z0-9](?:[-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?"
_DOMAIN = r"[a-z0-9](?:[-a-z0-9]*[a-z0-9])?(?:\.[a-z0-9](?:[-a-z0-9]*[a-z0-9])?)*"
LABEL_PAIR = re.compile(
    f"(?P<key>(?:(?=[^/]{{1,253}}/){_DOMAIN}/)?{_LABEL})=(?P<value>(?:{_LABEL})?)"
)
"""A Kubernetes label with its value (apimachinery, pkg/api/validate/content/kube.go)."""
# The rule for names of clusters is in the EKS API reference, CreateCluster.
_EKS_NAME = re.compile("[0-9A-Za-z][A-Za-z0-9_-]{0,99}")
# The SSM document accepts no other characters.
_KMS_KEY = re.compile("(?=.{1,256}$)(?:arn:[a-z-]+:kms:|alias/)[A-Za-z0-9:/_-]+")
# A lifecycle hook of Auto Scaling can hold an instance for at most 48 hours.
MAX_HOOK_S = 172_800


class _Eviction(Enum):
    """How a drain removes pods."""

    EVICT = "evict"
    # A deletion ignores disruption budgets.
    DELETE = "delete"


class AlertLevel(Enum):
    """Which alerts the operator gets about dead and drained machines."""

    # Alerts about refused or failed actions, and about work for the operator.
    TROUBLE = "trouble"
    # Also the end of each case, with its steps and duration, and each cancelled drain.
    OUTCOME = "outcome"
    # Also the beginning of each case and of each drain.
    ALL = "all"


class _Switch(Enum):
    """The values of a variable that turns something on or off."""

    YES = "yes"
    NO = "no"


@dataclass(frozen=True)
class Settings:
    """The settings of one deployment. `_from_reader` shows the variable behind each field.

    - `pass_queue_url`: the FIFO queue of reconcile requests that are due now.
    - `inbox_queue_url`: the queue that receives events of AWS and delayed reconcile requests.
    - `topic_arn`: the topic for alerts.
    - `kubeconfig_path`: the path of the SSM parameters with the functions' kubeconfigs.
    - `max_in_flight`: how many slots there are for repairs, and how many for clean-ups.
    - `detach_deadline`: after this time, the operator gets an alert about attached volumes.
    - `launch_suspension`: how long a group launches nothing after three failed launches.
    - `snapshot_every`: the time between two regular snapshots of etcd.
    - `authorities_key`: the KMS key for the saved certificate authorities. Without it, none are
      saved.
    - `broken_wait`: the chosen value for `Policy.replaces_broken_after`, also if that is off.
    - `evidence_wait`: how long a repair waits for the evidence of its machine.
    - `custom_limits`: the limits of machines that the operator has changed. Only CloudWatch alarms
      use the changed values, because Nodes report by the default ones.
    - `api_server`, `api_ca`: set if Regrow did not create the cluster. The functions then renew
      their own Kubernetes tokens.
    - `eks_cluster`: the name of the cluster on EKS. The functions then need no stored token.
    """

    cluster: str
    pass_queue_url: str
    inbox_queue_url: str
    table: str
    topic_arn: str
    kubeconfig_path: str
    max_in_flight: int = 2
    detach_deadline: timedelta = timedelta(minutes=6)
    launch_suspension: timedelta = timedelta(hours=1)
    api_server: str = ""
    api_ca: str = ""
    eks_cluster: str = ""
    snapshot_bucket: str = ""
    issuer_bucket: str = ""
    snapshot_every: timedelta = timedelta(hours=1)
    authorities_key: str = ""
    broken_wait: timedelta = timedelta(minutes=15)
    alert_level: AlertLevel = AlertLevel.TROUBLE
    saves_journals: bool = False
    evidence_wait: timedelta = timedelta(seconds=4)
    custom_limits: frozenset[str] = frozenset()
    version: str = ""
    policy: Policy = field(default_factory=Policy)

    @property
    def join_deadline(self) -> timedelta:
        return self.policy.join_deadline

    @property
    def drain(self) -> DrainPolicy:
        return self.policy.drain

    def kubeconfig_parameter(self, identity: str) -> str:
        """Return where the control plane published a function's Kubernetes identity."""
        return f"{self.kubeconfig_path}/{identity}"

    @property
    def pass_dead_queue_url(self) -> str:
        """Return the URL of the dead-letter queue for passes."""
        name = f"regrow-{self.cluster}-pass-dead.fifo"
        return self._sibling_queue(self.pass_queue_url, name)

    @property
    def inbox_dead_queue_url(self) -> str:
        """Return the URL of the dead-letter queue of the inbox."""
        name = f"regrow-{self.cluster}-inbox-dead"
        return self._sibling_queue(self.inbox_queue_url, name)

    @staticmethod
    def _sibling_queue(queue_url: str, name: str) -> str:
        """Return the URL of another queue of the same account and region.

        The URL of a queue ends with its name (SQS developer guide, queue and message identifiers).
        """
        account_url, _, _ = queue_url.rpartition("/")
        return f"{account_url}/{name}"

    @property
    def mint_function(self) -> str:
        """Return the name of the Lambda function that issues join tokens."""
        return f"regrow-{self.cluster}-mint"

    @property
    def approve_function(self) -> str:
        """Return the name of the Lambda function that decides certificate requests."""
        return f"regrow-{self.cluster}-approve"

    @classmethod
    def from_env(cls, environment: Mapping[str, str]) -> Settings:
        """Read the settings. Raise a ConfigurationError that lists all wrong values at once."""
        reader = _Reader(environment)
        settings = cls._from_reader(reader)
        if reader.errors:
            errors = "; ".join(reader.errors)
            raise ConfigurationError(
                f"{errors}. `make deploy` sets them from the remediator's stack."
            )
        return settings

    @classmethod
    def of_choices(cls, chosen: Mapping[str, str]) -> tuple[Settings, tuple[str, ...]]:
        """Return the settings with the chosen values, and the errors in these values.

        The other settings are not known yet, so their errors are left out.
        """
        reader = _Reader(chosen)
        settings = cls._from_reader(reader)
        # Each error begins with the name of its variable.
        errors = []
        for error in reader.errors:
            variable, _, _ = error.partition(" ")
            if variable in chosen:
                errors.append(error)
        return settings, tuple(errors)

    @classmethod
    def names_with_a_default(cls) -> tuple[str, ...]:
        """Return every variable that has a default. A deployment may choose these."""
        reader = _Reader({})
        cls._from_reader(reader)
        return tuple(reader.optional)

    @classmethod
    def _from_reader(cls, reader: _Reader) -> Settings:
        """Read every variable. The result is only valid if `reader.errors` stays empty.

        The three numbers after the name of a variable are its default, its lowest and its highest
        value.
        """
        max_in_flight = reader.optional_number("REGROW_MAX_IN_FLIGHT", 1, 100)
        restore = reader.choice("REGROW_RESTORE", RestoreMode.ASK)
        protection = reader.choice("REGROW_CONTROL_PLANES", Protection.OFF)
        if protection is not Protection.OFF:
            # Regrow restores such clusters only when the operator asks.
            restore = RestoreMode.ASK
        # Regrow restarts nothing on other people's control planes unless they allow it.
        upkeep = _Switch.YES if protection is Protection.OFF else _Switch.NO
        renews = reader.choice("REGROW_RENEW_CERTIFICATES", upkeep) is _Switch.YES
        broken_wait = reader.seconds("REGROW_REPLACE_BROKEN_AFTER_S", 900, 30, 43_200)
        return cls(
            cluster=reader.required(
                "REGROW_CLUSTER", "the cluster's name, as in the tag regrow:cluster"
            ),
            pass_queue_url=reader.url(
                "REGROW_PASS_QUEUE_URL", "the URL of the FIFO queue of passes"
            ),
            inbox_queue_url=reader.url("REGROW_INBOX_QUEUE_URL", "the URL of the inbox"),
            table=reader.required("REGROW_TABLE", "the name of the DynamoDB table"),
            topic_arn=reader.with_prefix(
                "REGROW_TOPIC_ARN", "the ARN of the topic for alerts", "arn:"
            ),
            kubeconfig_path=reader.required(
                "REGROW_KUBECONFIG_PATH",
                "the path of the SSM parameters with the functions' kubeconfigs",
            ).rstrip("/"),
            # The Kubernetes client adds /api. The API server does not know //api.
            api_server=reader.optional_url("REGROW_API_SERVER").rstrip("/"),
            api_ca=reader.base64("REGROW_API_CA"),
            eks_cluster=reader.matching(
                "REGROW_EKS_CLUSTER", _EKS_NAME, "the name of an EKS cluster"
            ),
            max_in_flight=max_in_flight or 2,
            detach_deadline=reader.seconds("REGROW_DETACH_DEADLINE_S", 360, 10, 86_400),
            launch_suspension=reader.seconds("REGROW_LAUNCH_SUSPENDED_S", 3600, 60, 604_800),
            snapshot_bucket=reader.required(
                "REGROW_SNAPSHOT_BUCKET", "the bucket for snapshots of etcd"
            ),
            snapshot_every=reader.seconds("REGROW_SNAPSHOT_EVERY_S", 3600, 1800, 86_400),
            authorities_key=reader.matching(
                "REGROW_AUTHORITIES_KEY", _KMS_KEY, "the ARN of a KMS key, or alias/NAME"
            ),
            broken_wait=broken_wait,
            version=reader.deployed("REGROW_VERSION"),
            alert_level=reader.either(
                "REGROW_ALERT_LEVEL", lambda name: reader.choice(name, AlertLevel.TROUBLE)
            ),
            saves_journals=_saves_journals(reader),
            issuer_bucket=reader.deployed("REGROW_ISSUER_BUCKET"),
            custom_limits=reader.words("REGROW_LIMITS_CHANGED"),
            policy=Policy(
                join_deadline=reader.seconds("REGROW_JOIN_DEADLINE_S", 480, 30, 7200),
                renew_drains_first=(
                    reader.choice("REGROW_RENEW_DRAIN_FIRST", _Switch.NO) is _Switch.YES
                ),
                renew_settle=reader.seconds("REGROW_RENEW_SETTLE_S", 300, 0, 3600),
                drain=_drain_policy(reader),
                rebalance=reader.choice("REGROW_REBALANCE", Rebalance.CORDON),
                repair=_repair_policy(reader),
                mode=reader.choice("REGROW_MODE", Mode.HEAL),
                moves_pods=reader.choice("REGROW_MOVE_PODS", _Switch.YES) is _Switch.YES,
                marks_pods=reader.choice("REGROW_MARK_PODS", _Switch.NO) is _Switch.YES,
                limits_cleanups=max_in_flight is not None,
                restore=restore,
                restore_wait=reader.seconds("REGROW_RESTORE_WAIT_S", 120, 10, 3600),
                frequent_snapshot_every=_frequent_snapshot_every(reader),
                renews_certificates=renews,
                defragments=reader.choice("REGROW_DEFRAGMENT", upkeep) is _Switch.YES,
                rehearses=reader.choice("REGROW_REHEARSE", _Switch.NO) is _Switch.YES,
                protection=protection,
                replaces_broken_after=None if restore is RestoreMode.ASK else broken_wait,
                limits=Limits(
                    group_percent=reader.either(
                        "REGROW_MAX_UNAVAILABLE_PERCENT",
                        lambda name: reader.number(name, 20, 1, 100),
                    ),
                    group_floor=reader.either(
                        "REGROW_MAX_UNAVAILABLE_COUNT", lambda name: reader.number(name, 1, 0, 100)
                    ),
                    replaced_an_hour=reader.number("REGROW_REPLACED_AN_HOUR", 3, 0, 100),
                ),
            ),
        )


def _frequent_snapshot_every(reader: _Reader) -> timedelta | None:
    every_s = reader.optional_number(FREQUENT_SNAPSHOTS, 60, 1800)
    if every_s:
        _require_created_cluster(FREQUENT_SNAPSHOTS, reader)
    return timedelta(seconds=every_s) if every_s else None


def _saves_journals(reader: _Reader) -> bool:
    is_on = reader.choice(SAVE_JOURNALS, _Switch.NO) is _Switch.YES
    if is_on:
        _require_created_cluster(SAVE_JOURNALS, reader)
    return is_on


def _require_created_cluster(name: str, reader: _Reader) -> None:
    if reader.environment.get("REGROW_API_SERVER", "").strip():
        reader.errors.append(f"{name} works only in a cluster from `regrow create`")


def _repair_policy(reader: _Reader) -> RepairPolicy:
    """Read the default repair policy. Tags of a group can replace each of its values."""
    default = RepairPolicy()
    impaired_after_s = int(default.impaired_after.total_seconds())
    silent_after_s = int(default.silent_after.total_seconds())
    return RepairPolicy(
        impaired_after=reader.seconds("REGROW_IMPAIRED_AFTER_S", impaired_after_s, 5, 86_400),
        silent_after=reader.seconds("REGROW_SILENT_AFTER_S", silent_after_s, 5, 86_400),
        impaired=reader.either(
            "REGROW_REPAIR_IMPAIRED", partial(reader.repair_steps, default=default.impaired)
        ),
        silent=reader.either(
            "REGROW_REPAIR_SILENT", partial(reader.repair_steps, default=default.silent)
        ),
        fast_replace=reader.choice("REGROW_FAST_REPLACE", _Switch.NO) is _Switch.YES,
        is_impaired_after_set=bool(reader.environment.get("REGROW_IMPAIRED_AFTER_S", "").strip()),
        repairs_flapping=reader.choice("REGROW_REPAIR_FLAPPING", _Switch.NO) is _Switch.YES,
    )


def _drain_policy(reader: _Reader) -> DrainPolicy:
    """Read the settings of a drain.

    The grace period and the wait for a stuck pod must both be shorter than the drain's deadline.
    """
    deadline = reader.seconds("REGROW_DRAIN_DEADLINE_S", 3600, 10, MAX_HOOK_S)
    grace_s = reader.optional_number("REGROW_DRAIN_GRACE_S", 1, MAX_HOOK_S)
    stuck_s = reader.optional_number("REGROW_DRAIN_STUCK_S", 1, MAX_HOOK_S)
    limit = f"less than REGROW_DRAIN_DEADLINE_S, which is {deadline.total_seconds():.0f}"
    waits = (("REGROW_DRAIN_GRACE_S", grace_s), ("REGROW_DRAIN_STUCK_S", stuck_s))
    for name, seconds in waits:
        if seconds is not None and timedelta(seconds=seconds) >= deadline:
            reader.errors.append(
                f"{name} is '{seconds}'; it must be {limit}: by then the drain is over"
            )
    stuck_pod_timeout = None if stuck_s is None else timedelta(seconds=stuck_s)
    return DrainPolicy(
        deadline=deadline,
        on_deadline=reader.choice("REGROW_DRAIN_OVERDUE", OnDeadline.RELEASE),
        unmanaged=reader.choice("REGROW_DRAIN_UNMANAGED", PodRule.EVICT),
        local_data=reader.choice("REGROW_DRAIN_LOCAL_DATA", PodRule.EVICT),
        evict=reader.choice("REGROW_DRAIN_EVICTION", _Eviction.EVICT) is _Eviction.EVICT,
        grace_s=grace_s,
        selector=reader.labels("REGROW_DRAIN_SELECTOR"),
        by_priority=reader.choice("REGROW_DRAIN_BY_PRIORITY", _Switch.NO) is _Switch.YES,
        stuck_pod_timeout=stuck_pod_timeout,
    )


@dataclass(frozen=True)
class _Reader:
    """Reads environment variables. It collects the errors, so that all are reported at once.

    No method raises an error for a wrong value. It adds a text to `errors` and returns a value of
    the right type. Each text must begin with the name of its variable, because
    `Settings.of_choices` relies on that. An empty variable counts as not set.
    """

    environment: Mapping[str, str]
    errors: list[str] = field(default_factory=list)
    # The names of all variables that were read and may be missing.
    optional: list[str] = field(default_factory=list)

    def required(self, name: str, example: str) -> str:
        """Return a variable that must be set. `example` completes the error "it must be …"."""
        value = self._text(name)
        if not value:
            self.errors.append(f"{name} is not set; it must be {example}")
        return value

    def either(self, name: str, read: Callable[[str], Value]) -> Value:
        """Read a variable that also has an older name."""
        older = OLDER_NAMES[name]
        value, older_value = read(name), read(older)
        if not self._text(name):
            return older_value
        if self._text(older) and value != older_value:
            self.errors.append(f"{name} and its older name {older} differ; set only {name}")
        return value

    def with_prefix(self, name: str, example: str, *prefixes: str) -> str:
        """Return a required variable that must begin with one of the prefixes."""
        value = self.required(name, example)
        if value and not value.startswith(prefixes):
            self.errors.append(f"{name} is {quoted(value)}; it must be {example}")
        return value

    def url(self, name: str, example: str) -> str:
        """Return a required URL, which may use HTTPS or HTTP."""
        return self.with_prefix(name, example, "https://", "http://")

    def optional_url(self, name: str) -> str:
        """Return a URL that must use HTTPS, or an empty text if the variable is not set."""
        text = self._optional(name)
        if text and not text.startswith("https://"):
            self.errors.append(f"{name} is {quoted(text)}; it must begin with https://")
        return text

    def matching(self, name: str, pattern: re.Pattern[str], example: str) -> str:
        """Return a text of this pattern, or an empty text if the variable is not set."""
        text = self._optional(name)
        if text and not pattern.fullmatch(text):
            self.errors.append(f"{name} is {quoted(text)}; it must be {example}")
        return text

    def base64(self, name: str) -> str:
        """Check that an optional variable is base64, and return it without decoding it."""
        text = self._optional(name)
        try:
            b64decode(text, validate=True)
        except ValueError:
            self.errors.append(f"{name} is not base64")
        return text

    def number(self, name: str, default: int, lowest: int, highest: int) -> int:
        """Return a whole number within both limits, or the default if it is not set or wrong."""
        number = self.optional_number(name, lowest, highest)
        return default if number is None else number

    def optional_number(self, name: str, lowest: int, highest: int) -> int | None:
        """Return a whole number within both limits, None if the variable is not set or wrong."""
        text = self._optional(name)
        if not text:
            return None
        is_number = re.fullmatch("[0-9]{1,9}", text) is not None
        if is_number and lowest <= int(text) <= highest:
            return int(text)
        self.errors.append(
            f"{name} is {quoted(text)}; it must be a whole number from {lowest} to {highest}"
        )
        return None

    def seconds(self, name: str, default: int, lowest: int, highest: int) -> timedelta:
        """Return a duration. The variable, the default and both limits are in seconds."""
        return timedelta(seconds=self.number(name, default, lowest, highest))

    def choice(self, name: str, default: Choice) -> Choice:
        """Return the member of the default's enum that the variable names, or else the default."""
        enum = type(default)
        text = self._optional(name) or str(default.value)
        try:
            return enum(text)
        except ValueError:
            *others, last = (str(choice.value) for choice in enum)
            allowed = f"{', '.join(others)} or {last}"
            self.errors.append(f"{name} is {quoted(text)}; it must be {allowed}")
            return default

    def repair_steps(self, name: str, default: tuple[RepairStep, ...]) -> tuple[RepairStep, ...]:
        """Return steps such as `restart=90 replace`. A missing or wrong value gives the default."""
        text = self._optional(name)
        steps = parse_repair_steps(text) if text else default
        if steps is None:
            self.errors.append(f"{name} is {quoted(text)}; it must be {REPAIR_STEPS_FORMAT}")
            return default
        return steps

    def labels(self, name: str) -> tuple[tuple[str, str], ...]:
        """Return the keys and values in a list such as `app=web,example.com/tier=front`.

        The result is empty if the variable is not set, has an invalid label or repeats a key.
        """
        text = self._optional(name)
        if not text:
            return ()
        pairs = text.split(",")
        matches = [LABEL_PAIR.fullmatch(label.strip()) for label in pairs]
        labels = {match["key"]: match["value"] for match in matches if match}
        if len(labels) < len(matches):
            self.errors.append(
                f"{name} is {quoted(text)}; it must be labels, each once, such as "
                "app=web,example.com/tier=front"
            )
            return ()
        return tuple(labels.items())

    def deployed(self, name: str) -> str:
        """Return a variable that only the deployment writes, and that may be missing."""
        return self._text(name)

    def words(self, name: str) -> frozenset[str]:
        """Return the words of a variable. Only the deployment itself writes such variables."""
        words = re.findall(r"\w+", self._text(name))
        return frozenset(words)

    def _optional(self, name: str) -> str:
        """Return the text of a variable that may be missing, and note its name in `optional`."""
        self.optional.append(name)
        return self._text(name)

    def _text(self, name: str) -> str:
        """Return the value without surrounding white space, or an empty text if it is not set."""
        return self.environment.get(name, "").strip()
