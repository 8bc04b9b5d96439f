"""Read the number, the duration and the cost of a function's invocations from its log."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass

_REPORT = re.compile(
    r"^REPORT RequestId: .*\tBilled Duration: (?P<ms>\d+) ms\tMemory Size: (?P<mib>\d+) "
    r"MB(?P<rest>.*)"
)


@dataclass(frozen=True)
class Invocations:
    """The invocations of a function in a period.

    - `cold` is the number of cold starts.
    - `at_once` is the highest number of invocations at the same time.
    - `billed_ms` is the sum of all billed durations.
    - `slowest_ms` includes the initialisation of a cold start.
    - `memory_mib` is the configured memory of the function, not the memory that it used.
    - `log_bytes` is the size of all lines in the log.
    """

    count: int = 0
    cold: int = 0
    at_once: int = 0
    billed_ms: int = 0
    slowest_ms: int = 0
    memory_mib: int = 0
    log_bytes: int = 0


def read_invocations(lines: Iterable[str]) -> Invocations:
    """Return the invocations that ended in these lines, also if they began in earlier lines."""
    billed_ms: list[int] = []
    cold = running = at_once = log_bytes = memory_mib = 0
    for line in lines:
        log_bytes += len(line.encode()) + 1
        if line.startswith("START RequestId: "):
            running += 1
            at_once = max(at_once, running)
        elif report := _REPORT.match(line):
            running = max(0, running - 1)
            billed_ms.append(int(report["ms"]))
            cold += "Init Duration" in report["rest"]
            memory_mib = int(report["mib"])
    return Invocations(
        count=len(billed_ms),
        cold=cold,
        at_once=at_once,
        billed_ms=sum(billed_ms),
        slowest_ms=max(billed_ms, default=0),
        memory_mib=memory_mib,
        log_bytes=log_bytes,
    )
