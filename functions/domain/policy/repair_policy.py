"""How Regrow repairs an unhealthy machine: its problem, the steps tried so far, and the next step.

An unhealthy machine is not proven dead. So Regrow only restarts a service, reboots the machine, and
at last asks Auto Scaling to replace it. Regrow cleans up after the machine only when EC2 says that
it has ended.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from enum import Enum

from functions import setting_defaults as rows
from functions.domain.objects.resources import NEEDS_CONFIRMATION, Group, InstanceId
from functions.setting_kinds import Kind
from functions.stored_names import name_in_use

# A silent Lease requests zone passes for five minutes, so this must be shorter.
_USUAL_REBOOT = timedelta(minutes=3)
# These tags of a group have a number of seconds.
IMPAIRED_AFTER_TAG = "regrow:impaired-after"
SILENT_AFTER_TAG = "regrow:silent-after"
# These tags of a group have repair steps, such as `restart=90 reboot=420 replace`.
REPAIR_IMPAIRED_TAG = "regrow:repair-impaired"
REPAIR_SILENT_TAG = "regrow:repair-silent"
REPAIR_TAGS = (REPAIR_SILENT_TAG, REPAIR_IMPAIRED_TAG)
# This tag of a group is `yes` or `no`; see `fast_replace.py`.
FAST_REPLACE_TAG = "regrow:fast-replace"
# This tag of a group is `yes` or `no`; see `Flapping`.
REPAIR_FLAPPING_TAG = "regrow:repair-flapping"
# This tag of a group has conditions of Nodes, such as `KernelDeadlock ReadonlyFilesystem`.
CONDITIONS_TAG = "regrow:signs"

# After a machine was healthy for this long, its next repair begins with the first step again.
FORGET_ATTEMPTS_AFTER = timedelta(minutes=10)
# The same for a condition with a rule of its own. A faulty GPU may work for hours after a reboot.
FORGET_RULE_ATTEMPTS_AFTER = timedelta(days=1)
# So many failures in a row cause the alert about flapping, and so many may cause a repair.
ALERT_AT_FAILURES = 3
REPAIR_AT_FAILURES = 4
MEMBER_DOWN = "EtcdMemberDown"
"""The condition in the repair record of a control plane that is replaced for its etcd member."""
_SECONDS = re.compile(r"[0-9]{1,5}")
REPAIR_STEPS_FORMAT = (
    "steps in the order 'restart=90 reboot=420 replace', with waits of 5 to 86400 s, or 'none'"
)
_MIN_DELAY = timedelta(seconds=5)
MAX_DELAY = timedelta(days=1)


class Symptom(Enum):
    """The problem of an unhealthy machine."""

    # The kubelet is silent, and EC2's status checks fail.
    IMPAIRED = "impaired"
    # The kubelet is silent or cannot run pods, or the Node reports a listed condition.
    SILENT = "silent"


class RepairAction(Enum):
    """The repair steps, the gentlest first."""

    # This restarts the kubelet or the container runtime.
    RESTART = "restart"
    REBOOT = "reboot"
    REPLACE = "replace"


_ORDER = tuple(RepairAction)
_ACTIONS = "|".join(action.value for action in RepairAction)
_REPAIR_STEP = re.compile(f"(?P<action>{_ACTIONS})(?:=(?P<timeout>[0-9]{{1,5}}))?")


@dataclass(frozen=True)
class FailedStatusCheck:
    """A status check of EC2 that fails: system, instance or ebs (EC2 user guide, status checks)."""

    check: str
    since: datetime | None

    @property
    def blames_machine(self) -> bool:
        return self.check != "ebs"


@dataclass(frozen=True)
class HealthProblem:
    """The current problem of a machine: its kind, since when, and the facts with their sources.

    `condition` is the type of the condition by which the Node itself reports the problem. It is
    empty if the kubelet is silent. `rule` is the group's rule for that condition, and `reason` is
    the condition's reason. With `works_now`, the only problem is that the machine is flapping.
    """

    symptom: Symptom
    since: datetime
    evidence: tuple[str, ...]
    # The kubelet blames the container runtime.
    runtime_failed: bool = False
    condition: str = ""
    rule: ConditionRule | None = None
    works_now: bool = False
    reason: str = ""

    @property
    def is_confirmed_condition(self) -> bool:
        """Return whether it is a condition of `confirmed_conditions.py`, and no reboot runs."""
        return self.rule is not None and self.condition in NEEDS_CONFIRMATION

    @property
    def kubelet_answers(self) -> bool:
        return self.works_now or bool(self.condition)

    def __str__(self) -> str:
        return "; ".join(self.evidence)


@dataclass(frozen=True)
class RepairAttempt:
    """One repair step that was tried."""

    action: RepairAction
    at: datetime


@dataclass(frozen=True)
class PendingReboot:
    """A reboot that is over when the Node has another boot id, or at `until` at the latest."""

    boot_id: str
    until: datetime


@dataclass(frozen=True)
class Flapping:
    """Failures in a row without a repair step. The first one began at `since`.

    `reboot_timeout` is set once a reboot is due because of them, or a replacement if it `replaces`.
    `settings` is a hash of the settings and tags that have decided so. After a drain that was
    blocked, the next one is `postponed_until` then.
    """

    since: datetime
    failures: int
    reboot_timeout: timedelta | None = None
    replaces: bool = False
    postponed_until: datetime | None = None
    settings: str = ""

    def __str__(self) -> str:
        return f"it has failed {self.failures} times since {self.since:%F %T} UTC"


@dataclass(frozen=True)
class RepairRecord:
    """The repair record of an unhealthy machine.

    The waiting time before the first repair step begins at `since` at the earliest. `healthy_since`
    is when the machine recovered. `condition` is that of the last problem that had one.
    `reboot` is set from the reboot of a drained machine until that machine is healthy.
    `flapping` is set from the second failure in a row.
    `future_renewal` is the time in the Lease of its silent kubelet, if a fast clock has written it.
    `reason` is that of the condition, if a replacement must be compared with this machine.
    """

    instance: InstanceId
    group: str
    since: datetime
    attempts: tuple[RepairAttempt, ...] = ()
    healthy_since: datetime | None = None
    condition: str = ""
    reboot: PendingReboot | None = None
    flapping: Flapping | None = None
    future_renewal: datetime | None = None
    reason: str = ""

    def is_recent(self, at: datetime) -> bool:
        """Return whether the machine is unhealthy, or was so within FORGET_ATTEMPTS_AFTER."""
        return self.healthy_since is None or at - self.healthy_since < FORGET_ATTEMPTS_AFTER

    def with_attempt(self, action: RepairAction, at: datetime) -> RepairRecord:
        """Return a copy with one more attempt, no time of recovery and no count of failures."""
        attempts = (*self.attempts, RepairAttempt(action, at))
        return replace(self, attempts=attempts, healthy_since=None, flapping=None)


@dataclass(frozen=True)
class RepairStep:
    """A repair step, and the wait after it before the next one."""

    action: RepairAction
    timeout: timedelta


def parse_repair_steps(text: str) -> tuple[RepairStep, ...] | None:
    """Read steps such as `restart=90 reboot=420 replace`, each once and in this order, or `none`.

    The number is the wait in seconds, 300 by default. `none` gives an empty tuple. Return None if
    the text is empty or not valid.
    """
    if text.strip() == "none":
        return ()
    steps = []
    for word in text.split():
        match = _REPAIR_STEP.fullmatch(word)
        if match is None:
            return None
        timeout_s = int(match["timeout"] or 300)
        timeout = timedelta(seconds=timeout_s)
        if not _MIN_DELAY <= timeout <= MAX_DELAY:
            return None
        action = RepairAction(match["action"])
        steps.append(RepairStep(action, timeout))
    order = [_ORDER.index(step.action) for step in steps]
    is_in_order_once_each = order == sorted(set(order))
    return tuple(steps) if steps and is_in_order_once_each else None


PARSED_STEPS = Kind(parse_repair_steps, f"be {REPAIR_STEPS_FORMAT}")


@dataclass(frozen=True)
class ConditionRule:
    """The wait and the steps for a Node condition. None means: as for a silent kubelet.

    A rule that `is_default` takes only the kinds of step that a silent kubelet gets too.
    """

    after: timedelta | None = None
    steps: tuple[RepairStep, ...] | None = None
    error: str = ""
    is_default: bool = False


@dataclass(frozen=True)
class RepairPolicy:
    """How unhealthy machines are repaired, and how long a problem lasts before the first step.

    - `impaired_after`, `silent_after`: the wait before the first step, for each `Symptom`.
    - `impaired`, `silent`: the repair steps for each `Symptom`. Without steps, there is no repair.
    - `errors`: why steps are missing, such as an invalid tag; see `repair_policy_of`.
    - `fast_replace`: a dead host is replaced without the default wait; see `fast_replace.py`.
    - `is_impaired_after_set`: the operator has chosen that wait, so it also holds for a dead host.
    - `repairs_flapping`: the wait of a worker that flaps counts from its first failure.

    Karpenter decides after 120 s of a failing status check and a minute of polling. The fastest
    comparable tools wait for 180 s of a silent kubelet.
    """

    impaired_after: timedelta = rows.IMPAIRED_AFTER.default
    silent_after: timedelta = rows.SILENT_AFTER.default
    impaired: tuple[RepairStep, ...] = rows.REPAIR_IMPAIRED.default_as(PARSED_STEPS)
    silent: tuple[RepairStep, ...] = rows.REPAIR_SILENT.default_as(PARSED_STEPS)
    errors: tuple[str, ...] = ()
    fast_replace: bool = rows.FAST_REPLACE.default
    is_impaired_after_set: bool = False
    repairs_flapping: bool = rows.REPAIR_FLAPPING.default

    def delay(self, symptom: Symptom) -> timedelta:
        """Return how long this symptom must last before the first repair step."""
        return self.impaired_after if symptom is Symptom.IMPAIRED else self.silent_after

    def steps(self, symptom: Symptom) -> tuple[RepairStep, ...]:
        """Return the repair steps for this symptom, in the order in which Regrow tries them."""
        return self.impaired if symptom is Symptom.IMPAIRED else self.silent

    def replaces(self, symptom: Symptom) -> bool:
        return any(step.action is RepairAction.REPLACE for step in self.steps(symptom))

    def with_rule(self, rule: ConditionRule | None) -> RepairPolicy:
        """Return the policy for a condition with this rule. Invalid tags leave no step."""
        if rule is None or self.errors:
            return self
        steps = self.silent if rule.steps is None else rule.steps
        if rule.is_default:
            allowed = {step.action for step in self.silent}
            steps = tuple(step for step in steps if step.action in allowed)
        return replace(
            self,
            silent_after=self.silent_after if rule.after is None else rule.after,
            silent=steps,
            errors=(rule.error,) if rule.error else (),
        )


@dataclass(frozen=True)
class NextRepair:
    """The next repair step and its time. The step is None if none is left or configured."""

    action: RepairAction | None
    at: datetime


def began_at(problem: HealthProblem, record: RepairRecord | None) -> datetime:
    """Return from when the wait before the first step counts.

    The program that reports a condition may reset its time again and again. So the record, which
    has the time from when Regrow first saw the condition, counts more.
    """
    if record is None:
        return problem.since
    if problem.condition and problem.condition == record.condition:
        return record.since
    return max(problem.since, record.since)


def next_repair(
    problem: HealthProblem, record: RepairRecord | None, policy: RepairPolicy
) -> NextRepair:
    """Return the next repair step and its earliest time. Each step is tried once, in order.

    Only the replacement is repeated, because its request may have been lost.

    For example, with the default policy and a silent kubelet, the restart is due 180 s after the
    problem began. The reboot is due 90 s after the restart, and the replacement 420 s after the
    reboot.
    """
    next_at = began_at(problem, record) + policy.delay(problem.symptom)
    if record and record.reboot:
        next_at = max(next_at, record.reboot.until)
    steps = policy.steps(problem.symptom)
    if not steps:
        return NextRepair(None, next_at)
    # An earlier attempt may have been made for the other symptom. So the steps for a silent kubelet
    # give the timeouts that the current steps lack.
    known_steps = policy.steps(Symptom.SILENT) + steps
    timeouts = {step.action: step.timeout for step in known_steps}
    attempts = record.attempts if record else ()
    last_tried = -1
    for attempt in attempts:
        timeout = timeouts.get(attempt.action, timedelta(0))
        next_at = max(next_at, attempt.at + timeout)
        last_tried = max(last_tried, _ORDER.index(attempt.action))
    for step in steps:
        if _ORDER.index(step.action) > last_tried:
            return NextRepair(step.action, next_at)
    if steps[-1].action is RepairAction.REPLACE:
        return NextRepair(RepairAction.REPLACE, next_at)
    return NextRepair(None, next_at)


def repair_policy_of(group: Group | None, default: RepairPolicy) -> RepairPolicy:
    """Return how Regrow repairs the machines of a group. Tags of the group replace the settings.

    If a tag is not valid, there is no repair step, and `errors` names the tag. For a machine
    without a group, Regrow only restarts services, unless `standalone.py` allows more.
    """
    if group is None:
        restarts = tuple(step for step in default.silent if step.action is RepairAction.RESTART)
        error = "it is in no group, and nothing would replace it"
        return replace(default, impaired=(), silent=restarts, errors=(error,))
    tags = _Tags(group.tags, [])
    policy = RepairPolicy(
        impaired_after=tags.delay(IMPAIRED_AFTER_TAG, default.impaired_after),
        silent_after=tags.delay(SILENT_AFTER_TAG, default.silent_after),
        impaired=tags.steps(name_in_use(REPAIR_IMPAIRED_TAG, group.tags), default.impaired),
        silent=tags.steps(name_in_use(REPAIR_SILENT_TAG, group.tags), default.silent),
        fast_replace=tags.switch(FAST_REPLACE_TAG, default=default.fast_replace),
        is_impaired_after_set=default.is_impaired_after_set or IMPAIRED_AFTER_TAG in group.tags,
        repairs_flapping=tags.switch(REPAIR_FLAPPING_TAG, default=default.repairs_flapping),
    )
    if tags.errors:
        return replace(policy, impaired=(), silent=(), errors=tuple(tags.errors))
    return policy


@dataclass(frozen=True)
class _Tags:
    """Reads the tags of a group. It collects the errors, so that all are reported at once."""

    tags: Mapping[str, str]
    errors: list[str]

    def delay(self, key: str, default: timedelta) -> timedelta:
        """Return the seconds in this tag, or the default if the tag is missing or invalid."""
        text = self.tags.get(key)
        if text is None:
            return default
        seconds = int(text) if _SECONDS.fullmatch(text) else 0
        delay = timedelta(seconds=seconds)
        if _MIN_DELAY <= delay <= MAX_DELAY:
            return delay
        self.errors.append(
            f"the group's tag {key} has the invalid value {text!r}; "
            "it must be a whole number of seconds from 5 to 86400"
        )
        return default

    def switch(self, key: str, *, default: bool) -> bool:
        """Return whether this tag is `yes`, or the default without it."""
        text = self.tags.get(key)
        if text not in (None, "yes", "no"):
            self.errors.append(
                f"the group's tag {key} has the invalid value {text!r}; it must be yes or no"
            )
        return default if text is None else text == "yes"

    def steps(self, key: str, default: tuple[RepairStep, ...]) -> tuple[RepairStep, ...]:
        """Return the steps in this tag, or the default without it. An invalid tag gives none."""
        text = self.tags.get(key)
        steps = default if text is None else parse_repair_steps(text)
        if steps is None:
            self.errors.append(
                f"the group's tag {key} has the invalid value {text!r}; "
                f"it must be {REPAIR_STEPS_FORMAT}"
            )
        return steps or ()


def rebooting(records: Iterable[RepairRecord]) -> frozenset[InstanceId]:
    """Return the machines whose silence a reboot by Regrow explains."""
    return frozenset(
        record.instance
        for record in records
        if not record.healthy_since
        if any(attempt.action is RepairAction.REBOOT for attempt in record.attempts)
    )


def overdue_reboots(records: Iterable[RepairRecord], now: datetime) -> set[InstanceId]:
    """Return the machines that answered until their reboot, and may have met an outage since."""
    return {
        record.instance
        for record in records
        if record.reboot and all(now - one.at >= _USUAL_REBOOT for one in record.attempts)
    }
