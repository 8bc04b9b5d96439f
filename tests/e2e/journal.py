"""Read the log of a deployed function line by line, while the function writes it."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from functions.domain.objects.requests import ALL_CONTROL_PLANES


class Journal:
    """The structured log lines that a function writes after this object was created.

    Lambda's own lines and the metrics are left out.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._read_bytes = path.stat().st_size if path.exists() else 0
        self._lines: list[dict[str, Any]] = []
        self._broken = 0
        self._begun = 0

    def lines(self, **having: Any) -> list[dict[str, Any]]:
        """Return all lines so far whose fields have the given values."""
        self._read()
        return [line for line in self._lines if having.items() <= line.items()]

    def passes(self) -> list[dict[str, Any]]:
        """Return the passes so far, except the scheduled ones.

        Scheduled passes are those that the sweep requests and those for the control planes.
        """
        passes = self.lines(message="pass")
        return [
            line
            for line in passes
            if line["machine"] != ALL_CONTROL_PLANES and not line["because"].startswith("the sweep")
        ]

    def begun(self) -> int:
        """Return how many invocations have started so far."""
        self._read()
        return self._begun

    def broken(self) -> int:
        """Return how many invocations so far have ended because their runtime exited."""
        self._read()
        return self._broken

    def _read(self) -> None:
        if not self._path.exists():
            return
        with self._path.open("rb") as file:
            file.seek(self._read_bytes)
            text = file.read()
        whole = text[: text.rfind(b"\n") + 1]
        self._read_bytes += len(whole)
        lines = whole.splitlines()
        self._lines += [json.loads(line) for line in lines if line.startswith(b'{"level"')]
        self._begun += sum(line.startswith(b"START") for line in lines)
        self._broken += sum(
            line.startswith(b"REPORT") and b"Status: error" in line for line in lines
        )
