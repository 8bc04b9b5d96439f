"""The scripts that bring Regrow's programs to a control plane, run and remove them.

The programs are part of an SSM document, so a machine needs no bucket and no right to get them.
Each version has a folder with the name of its SHA-256. `root` is the machine's file system.
"""

from __future__ import annotations

import ast
import base64
import hashlib
import io
import json
import tokenize
import zlib
from functools import cache
from pathlib import Path
from typing import Any

import infra.node
from infra.node.base.plain_pods import LOCKS, PROGRAMS, STATE

MISSING = "programs missing: this machine has not received this version yet"
_NODE = Path(infra.node.__file__).parent
_PLAIN = "plain_actions"
_PYTHONS = " ".join(["python3", *(f"python3.{minor}" for minor in range(15, 8, -1))])
_MAIN = """import pathlib, sys
from node.{module} import main
sys.exit(main(pathlib.Path(__file__).resolve().parent, sys.argv[1:]))
"""
_INSTALL = """for python in {pythons} none; do
  "$python" -Ic 'import sys; sys.exit(sys.version_info < (3, 9))' 2> /dev/null && break
done
if [ "$python" = none ]; then
  echo '{{"error": "Python 3.9 or newer is missing; install it as python3 or as python3.N"}}'
  exit 1
fi
exec "$python" -I - '{root}/{programs}' {digest} '{cluster}' {arguments} << 'END'
{unpack}
main("{archive}")
END"""
# A machine that is frozen needs its record to get its pods back. A mount is left of a killed call.
_REMOVE = """set -e
cd '{root}/'
if grep -qsvE '"phase": "(started|thawed)"' {state}/restore.json; then
  echo '{{"error": "a restore holds this machine; finish the restore, or terminate the machine"}}'
  exit 1
fi
if [ -e {state}/old-certificates.json ]; then
  echo '{{"error": "this machine renews its certificates; try again in some minutes"}}'
  exit 1
fi
if grep -qsF '{root}/{programs}/tools/image ' /proc/mounts; then
  ctr --namespace=k8s.io images unmount --rm '{root}/{programs}/tools/image' > /dev/null
fi
if [ -L {state}/data ]; then
  rm -rf {state}/data/before-restore-*
fi
if [ -e {state}/restore.json ] && [ -d etc/kubernetes/frozen ]; then
  rmdir etc/kubernetes/frozen
fi
rm -rf {programs} {state} {locks}
echo '{{"removed": true}}'"""


def travelling(module: str, arguments: str, cluster: str, root: str = "") -> str:
    """Return a script that carries a module of infra/node, and runs its `main`.

    The caller quotes the `arguments`.
    """
    return _INSTALL.format(
        pythons=_PYTHONS,
        root=root,
        programs=PROGRAMS,
        digest=programs_hash(module),
        cluster=cluster,
        arguments=arguments,
        unpack=_without_prose(_NODE / "unpack.py").strip(),
        archive=base64.b64encode(zlib.compress(_files(module), 9)).decode(),
    )


def programs_document(cluster: str, root: str = "") -> dict[str, Any]:
    """It answers with `installed`, `joined` and `lacks`, and may be sent any number of times."""
    script = travelling(_PLAIN, "check", cluster, root)
    inputs = {"timeoutSeconds": "120", "runCommand": [script]}
    return {
        "schemaVersion": "2.2",
        "description": "Puts Regrow's programs for etcd on a control plane",
        "mainSteps": [{"action": "aws:runShellScript", "name": "install", "inputs": inputs}],
    }


def command(arguments: str, root: str = "") -> str:
    """Return the shell line that runs an action. The caller quotes the `arguments`."""
    folder = f"{root}/{PROGRAMS}/{programs_hash()}"
    missing = f"echo '{json.dumps({'error': MISSING})}'; exit 1"
    run = f"exec {folder}/python -I {folder} {arguments}"
    return f"if [ -x {folder}/python ]; then {run}; else {missing}; fi"


def removal_script(root: str = "") -> str:
    return _REMOVE.format(root=root, programs=PROGRAMS, state=STATE, locks=LOCKS)


def programs_hash(module: str = _PLAIN) -> str:
    return hashlib.sha256(_files(module)).hexdigest()


@cache
def _files(module: str) -> bytes:
    """Return the paths and texts of the module and of all that it imports, between NULs.

    The texts are shortened, because a template is small.
    """
    files = {"__main__.py": _MAIN.format(module=module)}
    waiting = [_NODE / "__init__.py", _NODE / f"{module.replace('.', '/')}.py"]
    while waiting:
        path = waiting.pop()
        name = f"node/{path.relative_to(_NODE).as_posix()}"
        if name not in files:
            files[name] = _without_prose(path)
            waiting += [path.with_name("__init__.py"), *_imported_by(path)]
    return "\0".join(part for file in sorted(files.items()) for part in file).encode()


def _imported_by(path: Path) -> list[Path]:
    found = []
    for statement in ast.parse(path.read_text()).body:
        if isinstance(statement, ast.ImportFrom) and statement.level:
            source = path.parents[statement.level - 1] / (statement.module or "").replace(".", "/")
            if (source / "__init__.py").exists():
                found += [source / f"{alias.name}.py" for alias in statement.names]
            else:
                found.append(source.with_suffix(".py"))
    return found


def _without_prose(path: Path) -> str:
    """Empty docstrings and comments, and indent by one space. The lines keep their numbers."""
    text = _without_types(path.read_text())
    lines = text.split("\n")
    for token in tokenize.generate_tokens(io.StringIO(text).readline):
        if token.type == tokenize.COMMENT:
            row, column = token.start
            lines[row - 1] = lines[row - 1][:column].rstrip()
    in_texts: set[int] = set()
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, ast.Constant | ast.JoinedStr):
            in_texts.update(range(node.lineno, node.end_lineno or 0))
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
            first, last = node.lineno - 1, node.end_lineno or node.lineno
            lines[first:last] = [lines[first][: node.col_offset] + '""', *[""] * (last - first - 1)]
    for row in set(range(len(lines))) - in_texts:
        code = lines[row].lstrip(" ")
        lines[row] = " " * ((len(lines[row]) - len(code)) // 4) + code
    return "\n".join(lines)


def _without_types(text: str) -> str:
    """Take the annotations of one line out of each signature. Data classes need theirs."""
    lines = text.encode().split(b"\n")
    spans = []
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, ast.arg) and node.annotation and node.lineno == node.end_lineno:
            spans.append((node.lineno - 1, node.col_offset + len(node.arg), node.end_col_offset))
        returns = node.returns if isinstance(node, ast.FunctionDef) else None
        if returns and returns.lineno == returns.end_lineno:
            arrow = lines[returns.lineno - 1].rindex(b" ->", 0, returns.col_offset)
            spans.append((returns.lineno - 1, arrow, returns.end_col_offset))
    for row, start, end in sorted(spans, reverse=True):
        lines[row] = lines[row][:start] + lines[row][end:]
    return b"\n".join(lines).decode()
