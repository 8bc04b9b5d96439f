"""Everything that is installed in AWS and on machines.

Programs import Regrow's released names from `infra.create` and `infra.deploy`. Earlier versions
had them in other modules, which this file keeps importable.
"""

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType

_FORMER_MODULES = {
    "create": (
        *("cluster.add_ons", "cluster.cluster_spec", "image.spec", "workloads.spec"),
        *("deployment.cluster_spec", "deployment.description", "node.machine"),
    ),
    "deploy": (
        *("deployment", "deployment.account_rules", "deployment.alert_targets"),
        *("deployment.chalice_project", "deployment.errors", "deployment.failure"),
        *("deployment.listeners", "deployment.package", "deployment.progress"),
        *("deployment.project", "deployment.settings", "deployment.verify", "monitoring.limits"),
    ),
}
_HOMES = {f"infra.{old}": f"infra.{new}" for new, olds in _FORMER_MODULES.items() for old in olds}


class _FormerModules:
    """The finder and loader of those modules."""

    def find_spec(self, name: str, *_: object) -> ModuleSpec | None:
        return ModuleSpec(name, self, is_package=True) if name in _HOMES else None  # type: ignore[arg-type]

    def create_module(self, _: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        home = import_module(_HOMES[module.__name__])
        vars(module).update({name: getattr(home, name) for name in home.__all__})


sys.meta_path.append(_FormerModules())
