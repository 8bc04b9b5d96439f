"""The field `conditions` of a group: its rules for Node conditions, as tags of the group.

A template cannot make a tag for each rule, so they are set beside the stack.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from functions.domain.objects.printable import excerpt, quoted
from functions.domain.policy.condition_rules import (
    RULE_FORMAT,
    RULE_TAG,
    misspelt_conditions,
    rule_errors,
)
from regrow.basics.changes import Change
from regrow.cluster.file.group_tags import present_tags, tag_update

OWNER_TAG = "regrow:conditions-of-file"
"""Lists the rules that come from the file. All others are the operator's, and stay."""
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._/-]{0,62}(:[A-Za-z0-9._-]{1,46})?")
# Auto Scaling guide, "Tag naming and usage restrictions".
_LONGEST_VALUE = 256


def read_conditions(path: str, given: Mapping[str, object], wrong: list[str]) -> dict[str, str]:
    """Return each valid rule by TYPE or TYPE:REASON. Add a message to `wrong` for each other."""
    rules = {}
    for name, value in given.items():
        rule = " ".join(value.split()) if isinstance(value, str) else ""
        if not _NAME.fullmatch(name):
            wrong.append(
                f"{path} has {quoted(name)}; it must be the type of a Node condition, or "
                '"TYPE:REASON" in quotation marks'
            )
        elif misspelt := misspelt_conditions({RULE_TAG + name: rule}):
            wrong.append(f"{path}: {misspelt[0]}")
        elif rule_errors({RULE_TAG + name: rule}):
            wrong.append(f"{path}.{excerpt(name)} is {quoted(value)}; it must be {RULE_FORMAT}")
        else:
            rules[name] = rule
    if len(" ".join(rules)) > _LONGEST_VALUE:
        wrong.append(f"{path} has too many rules; their names may have {_LONGEST_VALUE} characters")
    return rules


def rule_changes(group: str, rules: Mapping[str, str], autoscaling: Any) -> Iterator[Change]:
    """Yield what gives the group these rules, and deletes those that the file had before."""
    tags = present_tags(group, autoscaling)
    wanted = {RULE_TAG + name: rule for name, rule in rules.items()}
    if rules:
        wanted[OWNER_TAG] = " ".join(sorted(rules))
    ours = (*(RULE_TAG + name for name in tags.get(OWNER_TAG, "").split()), *wanted, OWNER_TAG)
    present = {key: tags[key] for key in ours if key in tags}
    return tag_update(group, present, wanted, autoscaling)
