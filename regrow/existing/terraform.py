"""Write the Terraform module that wraps the files of `regrow install --write`.

The module in infra/terraform is the same for all clusters. It reads names, tags and hooks from
installation.json, so that they are defined once, for the module and for the commands.
"""

from __future__ import annotations

import json
import shutil
from pathlib import Path
from typing import TYPE_CHECKING

from functions.clients.own_tokens import ACCOUNTS
from functions.domain.objects.lifecycle_hooks import (
    HOLD_LAUNCHES_TAG,
    HOOKS_OF_HEAL,
    LAUNCH_HOOK,
    TERMINATE_HOOK,
)
from functions.domain.objects.resources import CLUSTER_TAG, JOINS_TAG, MODE_TAG
from functions.domain.policy.policy import Mode
from functions.domain.policy.stage_tags import tags_of, tags_to_heal
from regrow import PROJECT
from regrow.aws import names
from regrow.basics.version import VERSION_VARIABLE, own_version
from regrow.deploy.settings import OF_EXISTING_CLUSTERS, OF_PROFILES, SETTINGS

if TYPE_CHECKING:
    from regrow.existing.cluster import ExistingCluster

MODULE = "terraform-module"
_HOOKS = {
    "heal": HOOKS_OF_HEAL[TERMINATE_HOOK],
    "hold_launches": HOOKS_OF_HEAL[LAUNCH_HOOK],
}
"""Each hook by the option of a group that asks for it."""


def write_module(cluster: ExistingCluster, folder: Path, *, account: str, region: str) -> None:
    module = folder / MODULE
    if module.exists():
        shutil.rmtree(module)
    shutil.copytree(PROJECT / "infra" / "terraform", module)
    always = tags_of(cluster.name)
    del always[JOINS_TAG]
    accounts = () if cluster.api.eks else ACCOUNTS
    installation = {
        "cluster": cluster.name,
        "account": account,
        "region": region,
        "stack": names.stack(cluster.name),
        "version": own_version(),
        "version_variable": VERSION_VARIABLE,
        "token_parameters": [
            names.parameter(cluster.name, f"kubeconfig/{name}") for name in accounts
        ],
        "setting_names": sorted(set(SETTINGS) - set(OF_EXISTING_CLUSTERS)),
        "kept_setting_names": OF_PROFILES,
        "cluster_tag": CLUSTER_TAG,
        "joins_tag": JOINS_TAG,
        "machine_tag_keys": [*always, MODE_TAG],
        "tags": {
            "always": always,
            "observe": {MODE_TAG: Mode.OBSERVE.value},
            "heal": tags_to_heal(repair=False),
            "repair": tags_to_heal(repair=True),
            "hold_launches": {HOLD_LAUNCHES_TAG: "yes"},
            "mark": {"regrow:tagged-by": "terraform"},
        },
        "hooks": {
            option: {
                "name": hook.name,
                "transition": hook.transition.value,
                "timeout_s": hook.heartbeat_timeout_s,
            }
            for option, hook in _HOOKS.items()
        },
    }
    (module / "installation.json").write_text(json.dumps(installation, indent=1) + "\n")
