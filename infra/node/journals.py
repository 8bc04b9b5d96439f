"""Stores the end of this machine's journals in S3, without secrets, and names a likely cause.

The document `journals` runs `python3 -m node.journals BUCKET KEY RULES`. RULES is JSON with the
patterns of functions/domain/machine/known_lines.py. The output has no line of a journal, because
everybody who may read Run Command's history sees it.
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from urllib.parse import quote

from .base.failures import NodeError
from .base.machine import SECRETS_FOLDER
from .base.this_machine import on_this_machine

# --dmesg would leave out the boots before a repair's reboot.
MATCHES = {
    "kernel": "_TRANSPORT=kernel",
    "kubelet": "--unit=kubelet",
    "containerd": "--unit=containerd",
}
MOST_CHARACTERS = 50_000
_READ = ("journalctl", "--quiet", "--utc", "--output=short-iso", "--since=-1h", "--lines=300")
_READ_WITHIN_S = 10.0
_LONGEST_LINE = 2000


def end_of(match: str) -> str:
    try:
        done = subprocess.run(
            [*_READ, match], capture_output=True, timeout=_READ_WITHIN_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as problem:
        return f"(journalctl has failed: {problem})"
    return (done.stdout + done.stderr).decode(errors="replace")


def cleaned(text: str, rules: Mapping[str, Any]) -> list[str]:
    for pattern in rules["secrets"]:
        text = re.sub(pattern, rf"\1{rules['removed']}", text)
    lines = [line[:_LONGEST_LINE] for line in text.splitlines()]
    size = sum(map(len, lines))
    while size > MOST_CHARACTERS:
        size -= len(lines.pop(0))
    return lines


def save(rules: Mapping[str, Any], store: Callable[[Path], None], folder: Path) -> dict[str, str]:
    """`folder` should be in memory, because the disk may be full."""
    with ThreadPoolExecutor() as pool:
        texts = pool.map(end_of, MATCHES.values())
    journals = {name: cleaned(text, rules) for name, text in zip(MATCHES, texts)}
    every_line = [line for lines in journals.values() for line in lines]
    causes = (
        name
        for name, pattern in rules["causes"]
        if any(re.search(pattern, line) for line in every_line)
    )
    folder.mkdir(mode=0o700, exist_ok=True)
    with tempfile.NamedTemporaryFile("w", dir=folder) as file:
        json.dump(journals, file)
        file.flush()
        store(Path(file.name))
    return {"cause": next(causes, "")}


def main(bucket: str, key: str, rules: str) -> int:
    def store(file: Path) -> None:
        _, api = on_this_machine()
        api.store(bucket, quote(key), file)

    try:
        print(json.dumps(save(json.loads(rules), store, SECRETS_FOLDER)))
    except (NodeError, OSError) as problem:
        print(json.dumps({"error": str(problem)[-300:]}))
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
