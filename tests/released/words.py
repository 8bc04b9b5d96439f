"""Names that other programs read: tags, annotations, paths on machines, variables, metrics."""

from __future__ import annotations

import ast
import json
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

from infra.node.agent.prometheus import metric_name
from regrow.texts.runbook_text import alerts
from tests.released.kubernetes_api import Json
from tests.released.user_docs import shown

FOLDERS = ("functions", "infra", "regrow")
NAME = re.compile(
    r"(?:/etc|/var/lib|/opt)/regrow[\w./-]*|/?regrow[-_.:/][\w.:/-]*\w|REGROW_[A-Z_]+|kubeadm:[\w-]+"
)
KEY = re.compile(r"regrow(?::|\.dev/)[\w-]+")
COUNTS = ("count", "measure")
PROMETHEUS_OWNERS = {"machine": "machine", "control-plane": "machine", "cluster": "cluster"}
"""The agent reports the measurements of a control plane as metrics of its machine."""


def words() -> Json:
    """Return the documented names, metrics and alerts."""
    names, metrics = written_out()
    limits = json.loads(Path("infra", "node", "limits.json").read_text())
    return {
        "names": shown(names),
        "metrics": shown(metrics),
        "Prometheus": [
            metric_name(owner, name)
            for of, owner in PROMETHEUS_OWNERS.items()
            for name in limits[of]
        ],
        # The tests' fake topic refuses an alert without an entry.
        "alerts": list(alerts()),
    }


def keys() -> Json:
    """Return the keys of tags and annotations, and names in RBAC, also the undocumented ones."""
    return {"keys": sorted(filter(KEY.fullmatch, written_out()[0]))}


@cache
def written_out() -> tuple[set[str], set[str]]:
    """Return names that are written out in the code, and the metrics that it counts."""
    texts: set[str] = set()
    metrics: set[str] = set()
    for node in nodes():
        if isinstance(node, ast.Constant) and isinstance(node.value, str):
            texts.add(node.value)
        elif isinstance(node, ast.Call) and is_counting(node.func):
            metrics |= {str(name.value) for name in node.args[:1] if isinstance(name, ast.Constant)}
    return set(filter(NAME.fullmatch, texts)), metrics


def is_counting(function: ast.expr) -> bool:
    """Say whether a call such as `outside.journal.count(…)` writes a metric."""
    if not isinstance(function, ast.Attribute) or function.attr not in COUNTS:
        return False
    return ast.unparse(function.value).endswith("journal")


def nodes() -> Iterator[ast.AST]:
    """Yield the AST nodes of the deployed code and the deployment code, without the local world."""
    for folder in FOLDERS:
        for path in sorted(Path(folder).rglob("*.py")):
            if "local" not in path.parts:
                yield from ast.walk(ast.parse(path.read_text()))
