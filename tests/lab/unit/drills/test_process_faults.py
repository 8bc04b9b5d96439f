"""The scripts that drills send to machines use only names that exist in the machines' code."""

from __future__ import annotations

import ast
from importlib import import_module

from lab.drills.helpers import process_faults


def test_the_program_for_machines_imports_only_existing_names() -> None:
    imports = [
        node
        for node in ast.walk(ast.parse(process_faults._AWAIT))
        if isinstance(node, ast.ImportFrom)
    ]
    names = {f"{node.module}.{alias.name}" for node in imports for alias in node.names}
    assert "node.agent.probes.questions" in names
    for name in names:
        module, _, wanted = name.rpartition(".")
        assert hasattr(import_module(f"infra.{module}"), wanted), name
