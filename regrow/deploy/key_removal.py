"""What `uninstall` and `destroy` do with the KMS key that Regrow has created for the secrets."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Any

from regrow.aws import names
from regrow.aws.backups import authorities_path
from regrow.aws.kms_keys import KEY_OUTPUT, own_alias
from regrow.aws.lookups import if_allowed
from regrow.aws.stack import describe, outputs, remove_stack
from regrow.basics.changes import Action, Change


def key_removals(cluster: str, session: Any) -> Iterator[Change]:
    """Yield the deletion of the key's stack, or why it stays. A user's own key is never touched."""
    name, formation = names.stack(cluster, "secrets"), session.client("cloudformation")
    stack, alias = None, own_alias(cluster)
    # A pipeline for an older version may know only the stacks of that version.
    with if_allowed(lambda _: None):
        stack = describe(formation, name)
    if stack is None:
        return
    if _keys_of_authorities(cluster, session) & {alias, outputs(stack).get(KEY_OUTPUT)}:
        reason = f"the KMS key {alias} stays, because saved CAs are encrypted with it"
        yield Change(Action.KEEP, f"stack {name}", lambda say: say(reason), [reason])
        return
    fate = f"AWS deletes the KMS key {alias} after 30 days, and charges nothing for it until then"
    yield Change(Action.DELETE, f"stack {name}", partial(remove_stack, formation, name), [fate])


def _keys_of_authorities(cluster: str, session: Any) -> set[str]:
    """REGROW_AUTHORITIES_KEY may name any key with the cluster's tag."""
    below = [{"Key": "Path", "Values": [authorities_path(cluster).rstrip("/")]}]
    paginator = session.client("ssm").get_paginator("describe_parameters")
    return set(paginator.paginate(ParameterFilters=below).search("Parameters[].KeyId"))
