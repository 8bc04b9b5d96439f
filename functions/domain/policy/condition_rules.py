"""Read from a group's tags which Node conditions Regrow repairs, and how.

- `regrow:signs = KernelDeadlock ReadonlyFilesystem`: with the wait and the steps for a silent
  kubelet.
- `regrow:condition:TYPE = after=0 reboot=600 replace`: with a wait or steps of its own.
- `regrow:condition:TYPE:REASON`: the same, but only for this reason of the condition.

The most specific tag counts. Without any, workers have a rule for NoPodSandbox.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from datetime import timedelta
from difflib import get_close_matches

from functions.domain.objects.printable import excerpt, quoted
from functions.domain.objects.resources import (
    AGENT_CONDITIONS,
    NEEDS_CONFIRMATION,
    NO_SANDBOX,
    STATIC_POD_UNHEALTHY,
    Condition,
    Group,
    Role,
)
from functions.domain.policy.repair_policy import (
    CONDITIONS_TAG,
    MAX_DELAY,
    ConditionRule,
    RepairPolicy,
    parse_repair_steps,
    repair_policy_of,
)

RULE_TAG = "regrow:condition:"
RULE_FORMAT = (
    "a wait of 0 to 86400 s, steps in the order restart, reboot, replace, or both, such as "
    "'after=0 reboot=600 replace', or 'none'"
)
_KNOWN_TYPES = (
    *sorted({*NEEDS_CONFIRMATION, *AGENT_CONDITIONS, STATIC_POD_UNHEALTHY}),
    *("MemoryPressure", "DiskPressure", "PIDPressure", "NetworkUnavailable"),
)
"""The conditions of Regrow and of Kubernetes. Other tools may report any type."""
_SIMILAR = 0.9
_WAIT = re.compile(r"\s*after=([0-9]{1,5})(?:\s+|$)")
_OF_WORKERS = {
    NO_SANDBOX: ConditionRule(steps=parse_repair_steps("reboot=600 replace"), is_default=True)
}


def rule_for(condition: Condition, group: Group) -> ConditionRule | None:
    """Return how the group repairs this condition, None if Regrow only reports it."""
    tags = group.tags
    for key in (f"{RULE_TAG}{condition.type}:{condition.reason}", f"{RULE_TAG}{condition.type}"):
        if key in tags:
            rule = _rule_of(key, tags[key])
            return None if rule.steps == () and not rule.error else rule
    return _rule_without_tag(condition.type, group)


def rule_applies(condition: Condition, group: Group, default: RepairPolicy) -> bool:
    """Return whether a rule applies. A default rule does not if the group's repair is off."""
    rule = rule_for(condition, group)
    if rule and rule.is_default:
        return bool(repair_policy_of(group, default).with_rule(rule).silent)
    return rule is not None


def may_have_rule(condition_type: str, group: Group) -> bool:
    """Return whether the group has a rule for this type of condition, with any reason."""
    has_tag = has_rule_tag(condition_type, group.tags)
    return has_tag or _rule_without_tag(condition_type, group) is not None


def _rule_without_tag(condition_type: str, group: Group) -> ConditionRule | None:
    if condition_type in group.tags.get(CONDITIONS_TAG, "").split():
        return ConditionRule()
    return _OF_WORKERS.get(condition_type) if group.role is Role.WORKER else None


def has_rule_tag(condition_type: str, tags: Mapping[str, str]) -> bool:
    """Return whether a tag `regrow:condition:…` is about this type, with or without a reason."""
    return any(f"{key}:".startswith(f"{RULE_TAG}{condition_type}:") for key in tags)


def rule_errors(tags: Mapping[str, str]) -> tuple[str, ...]:
    """Return what is wrong with each invalid tag `regrow:condition:…`."""
    rules = (_rule_of(key, text) for key, text in tags.items() if key.startswith(RULE_TAG))
    return tuple(rule.error for rule in rules if rule.error)


def misspelt_conditions(tags: Mapping[str, str], reported: Collection[str] = ()) -> list[str]:
    """Return a text for each type in these tags that is nearly a known one, and so never matches.

    `reported` are the types that the cluster's Nodes have. Another tool's types may differ in one
    digit, so only their capitals are compared.
    """
    of_rules = (key.removeprefix(RULE_TAG) for key in tags if key.startswith(RULE_TAG))
    types = [*(one.partition(":")[0] for one in of_rules), *tags.get(CONDITIONS_TAG, "").split()]
    known = {one.lower(): one for one in _KNOWN_TYPES}
    spellings = {one.lower(): one for one in reported} | known
    texts = []
    for typed in dict.fromkeys(types):
        if typed not in reported and typed not in _KNOWN_TYPES:
            similar = get_close_matches(typed.lower(), known, n=1, cutoff=_SIMILAR)
            if meant := spellings.get(similar[0] if similar else typed.lower()):
                texts.append(
                    f"the condition {excerpt(typed)} never matches; did you mean {excerpt(meant)}?"
                )
    return texts


def _rule_of(key: str, text: str) -> ConditionRule:
    wait = _WAIT.match(text)
    after = timedelta(seconds=int(wait[1])) if wait else None
    rest = text[wait.end() :] if wait else text
    steps = parse_repair_steps(rest)
    has_valid_steps = steps is not None or (wait and not rest)
    if has_valid_steps and (after is None or after <= MAX_DELAY):
        return ConditionRule(after, steps)
    error = (
        f"the group's tag {excerpt(key, 128)} has the invalid value {quoted(text)}; it must be "
        f"{RULE_FORMAT}"
    )
    return ConditionRule(steps=(), error=error)
