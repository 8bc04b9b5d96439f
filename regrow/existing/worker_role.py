"""The role of workers that join with Regrow's tokens, for existing groups.

The template of Regrow's own clusters includes this role. This module makes a separate stack of it.
"""

from __future__ import annotations

import json
from typing import Any

from regrow.aws.template_files import CLUSTER, with_long_names

_ROLE = "WorkerRole"
_PROFILE = "WorkerInstanceProfile"
_POLICIES = ("RunCommand", "MachineMetrics")
"""The logical names of the policies that the workers' role has in the cluster's template."""
_USED_BY_ROLE = {
    "Parameters": ("ClusterName", "PermissionsBoundary", "RolePath"),
    "Conditions": ("HasBoundary", "HasRolePath"),
}


def worker_role_template() -> str:
    """Return the template as JSON. Its instance profile has the name `regrow-CLUSTER-worker`.

    Only the parameter `ClusterName` is required. The policies are copied from the cluster's
    template, but apply to the workers' role alone.
    """
    cluster = with_long_names(CLUSTER.read_text())
    logical_names = (_ROLE, _PROFILE, *_POLICIES)
    resources: dict[str, Any] = {}
    for name in logical_names:
        resources[name] = cluster["Resources"][name]
    for policy in _POLICIES:
        resources[policy]["Properties"]["Roles"] = [{"Ref": _ROLE}]
    used = {
        section: {name: cluster[section][name] for name in names}
        for section, names in _USED_BY_ROLE.items()
    }
    return json.dumps({**used, "Resources": resources}, default=str)
