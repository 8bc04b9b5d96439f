"""Recognise the tool that owns an Auto Scaling group, and write the lines that it needs. Pure.

`kops update cluster` deletes the group's tags that the InstanceGroup lacks, and keeps unknown hooks
(kOps 1.37, awstasks/autoscalinggroup.go). Cluster API Provider AWS does the opposite: since 2.9,
each reconciliation of an AWSMachinePool deletes the hooks that it lacks (services/autoscaling/
lifecyclehook.go). Both resume the processes that their own spec does not suspend.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from enum import Enum

from functions.domain.objects.lifecycle_hooks import LifecycleHook
from functions.domain.objects.printable import command_line
from functions.domain.objects.resources import PAUSE_TAG, SUSPENDED_BECAUSE_TAG, SUSPENDED_UNTIL_TAG
from functions.stored_names import current_tags

_KOPS_TAG = "kops.k8s.io/instancegroup"
_CLUSTER_API_PREFIX = "sigs.k8s.io/cluster-api-provider-aws/cluster/"
_TEMPORARY_TAGS = (PAUSE_TAG, SUSPENDED_BECAUSE_TAG, SUSPENDED_UNTIL_TAG)


class Owner(Enum):
    KOPS = "kOps"
    CLUSTER_API = "Cluster API"


def owner_of(tags: Mapping[str, str]) -> Owner | None:
    """Return the owner of a group with these tags. Its instances have the same ones."""
    if _KOPS_TAG in tags:
        return Owner.KOPS
    is_of_pool = any(key.startswith(_CLUSTER_API_PREFIX) for key in tags)
    return Owner.CLUSTER_API if is_of_pool else None


def own_tags(tags: Mapping[str, str]) -> dict[str, str]:
    """Return those of a group's tags that configure Regrow, without the temporary ones."""
    return {
        key: value
        for key, value in sorted(tags.items())
        if key.startswith("regrow:") and key not in _TEMPORARY_TAGS
    }


def cloud_labels(tags: Mapping[str, str]) -> str:
    """Return how to keep Regrow's tags on a group of kOps. `tags` are all that it should have."""
    edit = command_line("kops", "edit", "instancegroup", tags[_KOPS_TAG])
    labels = own_tags(current_tags(tags))
    # A JSON string is valid YAML, and keeps `yes` and `no` from becoming booleans.
    lines = [f"    {json.dumps(key)}: {json.dumps(value)}" for key, value in labels.items()]
    if not lines:
        return f"kOps restores the tags that it knows. Remove Regrow's from cloudLabels: {edit}"
    return "\n".join(
        [
            f"kOps deletes the tags that it does not know. To keep Regrow's, run: {edit}",
            "Set these lines in place of any other regrow:… labels, and update the cluster:",
            "spec:",
            "  cloudLabels:",
            *lines,
        ]
    )


def lifecycle_hooks(group: str, hooks: Iterable[LifecycleHook]) -> str:
    """Return how to keep exactly these hooks of Regrow on a group of Cluster API."""
    lines = [
        line
        for hook in hooks
        for line in (
            f"  - name: {hook.name}",
            f"    lifecycleTransition: {hook.transition.value}",
            f"    heartbeatTimeout: {hook.heartbeat_timeout_s}s",
            f"    defaultResult: {'ABANDON' if hook.abandons else 'CONTINUE'}",
        )
    ]
    if not lines:
        return (
            "Cluster API restores the hooks that it knows, and machines would wait for them. "
            f"Remove Regrow's from spec.lifecycleHooks of the AWSMachinePool {group}."
        )
    advice = (
        "Cluster API deletes the hooks that it does not know. To keep Regrow's, add these lines "
        f"to the AWSMachinePool {group}:"
    )
    return "\n".join([advice, "spec:", "  lifecycleHooks:", *lines])
