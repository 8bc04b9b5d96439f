"""The log of a function: its CloudWatch log group, a local file, and the tail in the answer.

CloudWatch also reads metrics from the lines.
"""

from __future__ import annotations

import threading
import time
from datetime import UTC, datetime
from pathlib import Path

from moto.logs.models import logs_backends

from lab.cloud.extension import ACCOUNT, REGION
from lab.cloud.metrics import take_embedded

_TAIL_BYTES = 4096


class FunctionLog:
    """The log of one environment.

    As in Lambda, each environment has its own stream in /aws/lambda/<function>.
    """

    def __init__(self, function: str, version: str, environment_id: str, file: Path) -> None:
        self._group = f"/aws/lambda/{function}"
        today = datetime.now(UTC)
        self.stream = f"{today:%Y/%m/%d}/[{version}]{environment_id}"
        self._version = version
        self._file = file
        self._lock = threading.Lock()
        self._lines: list[tuple[int, str]] = []
        file.parent.mkdir(parents=True, exist_ok=True)

    def line(self, text: str) -> None:
        """Add one line. It is in the local file at once, and in CloudWatch after the invocation."""
        with self._lock:
            # CloudWatch needs the lines in the order of their timestamps. The clock of the host may
            # go backwards, so never use an earlier timestamp than before.
            last_ms = self._lines[-1][0] if self._lines else 0
            now_ms = int(time.time() * 1000)
            at_ms = max(now_ms, last_ms)
            self._lines.append((at_ms, text))
            with self._file.open("a", encoding="utf-8") as file:
                file.write(text + "\n")

    def begin(self, request_id: str) -> None:
        """Begin an invocation with Lambda's START line."""
        self.line(f"START RequestId: {request_id} Version: {self._version}")

    def end(
        self,
        request_id: str,
        duration_s: float,
        memory_mb: int,
        init_s: float | None,
        status: str = "",
    ) -> str:
        """End the invocation with Lambda's END and REPORT lines, and send its lines to CloudWatch.

        `init_s` is None for a warm environment. `status` is appended to the REPORT line as it is.

        Return the tail of the log: the last 4096 bytes of this invocation's lines.
        """
        self.line(f"END RequestId: {request_id}")
        duration_ms = duration_s * 1000
        billed_ms = int(duration_ms) + 1
        durations = f"Duration: {duration_ms:.2f} ms\tBilled Duration: {billed_ms} ms"
        init = "" if init_s is None else f"\tInit Duration: {init_s * 1000:.2f} ms"
        memory = f"Memory Size: {memory_mb} MB"
        self.line(f"REPORT RequestId: {request_id}\t{durations}\t{memory}{init}{status}")
        with self._lock:
            lines, self._lines = self._lines, []
        logs = logs_backends[ACCOUNT][REGION]
        logs.ensure_log_group(self._group)
        logs.ensure_log_stream(self._group, self.stream)
        events = [{"timestamp": at_ms, "message": text} for at_ms, text in lines]
        logs.put_log_events(self._group, self.stream, events)
        for _, text in lines:
            take_embedded(text)
        full_log = "".join(text + "\n" for _, text in lines).encode()
        return full_log[-_TAIL_BYTES:].decode(errors="ignore")
