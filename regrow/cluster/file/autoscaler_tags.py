"""The tags by which the Cluster Autoscaler finds a group, and knows the Nodes of an empty one.

A template cannot make a tag for each label and taint, so they are set beside the stack.
Source: cluster-autoscaler/cloudprovider/aws/README.md in kubernetes/autoscaler.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from functions.domain.objects.printable import excerpt
from regrow.basics.changes import Change
from regrow.cluster.file.group_tags import present_tags, tag_update

OWNER_TAG = "regrow:autoscaler"
"""Says that the tags come from the file. Without it, they are the operator's, and stay."""
_PREFIX = "k8s.io/cluster-autoscaler/"
_LABEL, _TAINT = (f"{_PREFIX}node-template/{kind}/" for kind in ("label", "taint"))
# Auto Scaling guide, "Tag naming and usage restrictions".
_LONGEST_KEY = 128


def wanted_tags(cluster: str, parameters: Mapping[str, str]) -> dict[str, str]:
    """`parameters` are those of the group's stack."""
    tags = {OWNER_TAG: "yes", f"{_PREFIX}enabled": "true", _PREFIX + cluster: "owned"}
    for prefix, parameter in ((_LABEL, "NodeLabels"), (_TAINT, "NodeTaints")):
        for pair in filter(None, parameters.get(parameter, "").split(",")):
            key, _, value = pair.partition("=")
            tags[prefix + key] = value
    return tags


def too_long_keys(path: str, parameters: Mapping[str, str]) -> list[str]:
    return [
        f"{path}.autoscaler needs a tag for {excerpt(key[len(_LABEL) :])}; so the name of a label "
        f"or a taint can have at most {_LONGEST_KEY - len(_LABEL)} characters"
        for key in wanted_tags("", parameters)
        if len(key) > _LONGEST_KEY
    ]


def tag_changes(
    cluster: str, name: str, wanted: Mapping[str, str], autoscaling: Any
) -> Iterator[Change]:
    """`wanted` is empty for a group without `autoscaler = true`."""
    tags = present_tags(name, autoscaling)
    if not wanted and OWNER_TAG not in tags:
        return
    present = {
        key: value
        for key, value in tags.items()
        if key in wanted_tags(cluster, {}) or key.startswith((_LABEL, _TAINT))
    }
    yield from tag_update(name, present, wanted, autoscaling)
