"""Names that other programs read: tags, annotations, paths on machines, variables, metrics."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

from tests.released.kubernetes_api import Json

FOLDERS = ("functions", "infra", "regrow")
NAME = re.compile(
    r"(?:/etc|/var/lib|/opt)/regrow[\w./-]*|/?regrow[-_.:/][\w.:/-]*\w|REGROW_[A-Z_]+|kubeadm:[\w-]+"
)
COUNTS = ("count", "measure")


def words() -> Json:
    """Return names that are written out in the code, and the metrics that it counts."""
    texts: set[str] = set()
    metrics: set[str] = set()
    for node in nodes():
        if isinstance(node, ast.Constant) and isinstance(node.value, str):
            texts.add(node.value)
        elif isinstance(node, ast.Call) and is_counting(node.func):
            metrics |= {str(name.value) for name in node.args[:1] if isinstance(name, ast.Constant)}
    return {"names": sorted(filter(NAME.fullmatch, texts)), "metrics": sorted(metrics)}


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


@cache
def source() -> str:
    """Return the text of all current files in which a name may appear."""
    paths = (path for folder in FOLDERS for path in sorted(Path(folder).rglob("*")))
    return "\n".join(path.read_text() for path in paths if path.suffix in (".py", ".yaml", ".json"))
