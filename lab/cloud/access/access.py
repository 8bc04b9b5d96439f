"""One access: an action of a call on one resource. IAM decides about each access."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

Context = Mapping[str, tuple[str, ...]]
"""The request context: each condition key with its values. The keys are in lower case, because IAM
ignores their case.
"""

ContextPart = Mapping[str, str | Iterable[str] | None]
"""Condition keys as a service writes them, before `context_of` turns them into a `Context`.

A key may be in any case. Its value is one text, several texts, or None if the key is missing.
"""


class UnknownAccessError(Exception):
    """The local AWS cannot decide about this call or policy.

    The text says what is missing.
    """


@dataclass(frozen=True)
class Access:
    """One action on one resource.

    IAM must allow every access of a call. `context` has the condition keys that the service itself
    adds to the request.
    """

    action: str
    resource: str = "*"
    context: Context = field(default_factory=dict)

    def with_context(self, more: ContextPart) -> Access:
        """Return this access with further condition keys."""
        return replace(self, context=context_of(self.context, more))


def context_of(*parts: ContextPart) -> Context:
    """Merge several parts into one context. Leave out each key whose value is None.

    Keys are put in lower case, and a single text becomes a tuple. If two parts have the same key,
    the later part wins.

    Example: `{"s3:Prefix": "etcd/"}` gives `{"s3:prefix": ("etcd/",)}`.
    """
    merged: dict[str, tuple[str, ...]] = {}
    for part in parts:
        for key, value in part.items():
            if value is None:
                continue
            if isinstance(value, str):
                merged[key.lower()] = (value,)
            else:
                merged[key.lower()] = tuple(value)
    return merged


def tags_under(prefixes: Iterable[str], tags: Mapping[str, str]) -> dict[str, str]:
    """Return one condition key for each prefix and each tag.

    Example: the prefix `aws:ResourceTag` and the tags `{"team": "a"}` give
    `{"aws:ResourceTag/team": "a"}`.
    """
    keys: dict[str, str] = {}
    for prefix in prefixes:
        for name, value in tags.items():
            keys[f"{prefix}/{name}"] = value
    return keys


def tags_of(entries: Iterable[Mapping[str, str]]) -> dict[str, str]:
    """Turn the API's list of `Key` and `Value` entries into a dict.

    A tag without a value gets an empty text.
    """
    return {tag["Key"]: tag.get("Value", "") for tag in entries}


def request_tags(tags: Mapping[str, str]) -> dict[str, str | list[str]]:
    """Return the context of a request that sets these tags.

    It has `aws:RequestTag/NAME` for each tag, and `aws:TagKeys` with all names. Without tags, it is
    empty.
    """
    if not tags:
        return {}
    tag_values = tags_under(["aws:RequestTag"], tags)
    return {**tag_values, "aws:TagKeys": list(tags)}
