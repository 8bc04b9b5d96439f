"""Print as JSON what the commands of a checkout answer: exit codes, fields of JSON, metrics.

It is a program of its own, because some commands change the libraries of the process they run in.
Every command gets input that it refuses before it asks or changes anything.
"""

from __future__ import annotations

import ast
import dataclasses
import importlib
import json
import os
import subprocess
import sys
import typing
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from typing import Any

REFUSED = (
    "-m infra.create",
    "-m infra.create no-such-file.toml",
    "-m infra.create no-such-file.toml --output yaml",
    "-m infra.deploy",
    "-m infra.deploy --cluster drill",
    "-m infra.deploy --cluster drill --limits no-such-file.json",
    "-m infra.local",
    "-m infra.local no-such-command",
    "-m infra.local status --world no-such-world",
    "-m infra.local explain --world no-such-world",
    "-m infra.local drill no-such-drill",
    "-m bench --no-such-option",
    "infra/node/boot.py --role worker",
    "infra/node/prepare.py --no-such-option",
    "infra/node/etcd.py no-such-action",
    "infra/node/services.py no-such-action",
)
OF_REGROW = ("-m regrow local drill --help",)
ANSWERED = {"infra.create": "create", "infra.deploy": "deploy"}
"""For each module, the function whose result `--output json` prints."""
PROMETHEUS = ("infra.node.agent.prometheus", "infra.node.watching.exposition")
LOCAL_STATUS = ("lab.worlds.status", "infra.local.worlds.status")
DRILL = ("lab.drills.run", "infra.local.drills.run")
"""The current names of these modules, and their names at 8a6e7b9."""
PROMETHEUS_OWNERS = {"machine": "machine", "control-plane": "machine", "cluster": "cluster"}
"""The agent reports the measurements of a control plane as metrics of its machine."""


def outputs() -> dict[str, Any]:
    commands = [*REFUSED, *(OF_REGROW if Path("regrow").is_dir() else ())]
    with ThreadPoolExecutor(max_workers=2) as two:
        codes = dict(zip(commands, two.map(exit_code, commands), strict=True))
    answers = {
        f"{module} --output json": answer_of(module, function)
        for module, function in ANSWERED.items()
    }
    answers["infra.local status --output json"] = local_status()
    answers["build/drills/NAME.json"] = drill_fields()
    return {"exit codes": codes, "Prometheus": prometheus_names(), **answers}


def exit_code(command: str) -> int:
    """Run a command without credentials and without a region, and return its exit code."""
    environment = {"PATH": os.environ["PATH"], "HOME": "/nonexistent", "PYTHONPATH": "."}
    environment["AWS_EC2_METADATA_DISABLED"] = "true"
    # Without the shared byte code, each command would compile its libraries again.
    environment["PYTHONPYCACHEPREFIX"] = sys.pycache_prefix or ""
    words = [sys.executable, *command.split()]
    done = subprocess.run(words, env=environment, capture_output=True, check=False, timeout=900)
    return done.returncode


def answer_of(module: str, function: str) -> Any:
    answer = typing.get_type_hints(getattr(importlib.import_module(module), function))["return"]
    return fields_of(answer)


def fields_of(kind: Any) -> Any:
    """Return the fields of a dataclass, each with its own fields, or the name of a plain type."""
    for part in (kind, *typing.get_args(kind)):
        if dataclasses.is_dataclass(part):
            hints = typing.get_type_hints(part)
            return {field.name: fields_of(hints[field.name]) for field in dataclasses.fields(part)}
    return kind.__name__


def local_status() -> Any:
    """Return the result of `status --output json` for a local cluster with one stopped machine."""
    with TemporaryDirectory() as folder:
        settings = Path(folder, "settings.json")
        settings.write_text(json.dumps({"delays": "aws", "address": "10.0.0.1", "role": "worker"}))
        machine = SimpleNamespace(settings=settings, pid=Path(folder, "pid"))
        place = SimpleNamespace(settings=settings, machines=lambda: [("i-1", machine)])
        world = SimpleNamespace(name="drill", place=place)
        return json.loads(importlib.import_module(existing(LOCAL_STATUS)).as_json(world))


def drill_fields() -> list[str]:
    """Read the fields of a drill's record from the code, because a drill needs a cluster."""
    source = Path(*existing(DRILL).split(".")).with_suffix(".py").read_text()
    tables = [node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Dict)]
    fields = [[ast.literal_eval(key) for key in table.keys if key] for table in tables]
    return next(names for names in fields if "healed" in names)


def prometheus_names() -> list[str]:
    """Return the names of the metrics that the agent serves and that have a limit."""
    metric_name = importlib.import_module(existing(PROMETHEUS)).metric_name
    limits = json.loads(Path("infra", "node", "limits.json").read_text())
    return [
        metric_name(owner, name) for of, owner in PROMETHEUS_OWNERS.items() for name in limits[of]
    ]


def existing(modules: tuple[str, ...]) -> str:
    """Return the module that this checkout has."""
    files = {module: Path(*module.split(".")).with_suffix(".py") for module in modules}
    return next(module for module, file in files.items() if file.exists())


if __name__ == "__main__":
    print(json.dumps(outputs()))
