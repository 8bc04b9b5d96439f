"""Count the API calls and the invocations of Regrow's functions in a period.

The calls are counted by the services that received them.
"""

from __future__ import annotations

import json
import math
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from functions.clients.log import OF_MACHINES
from lab.cloud.access import trail
from lab.cluster import Cluster
from lab.drills.helpers.invocations import Invocations, read_invocations
from tools.bench.audit import Asked, AuditLog

IDLE = "idle sweep"
"""The name under which the sweep's counts stand beside those of the cases."""
CHECKS = "Lease checks"
"""The same for all checks of the Leases that one sweep requests."""
MARKING = ("idle sweep with marks", "Lease checks with marks")
"""The same two, if Regrow marks pods."""

READS = frozenset({"BatchGetItem", "GetItem", "Query"})
"""Each of these calls costs one read unit if there are few machines.

It then reads at most 4 KB consistently.
"""
_WRITES = frozenset({"PutItem", "UpdateItem", "DeleteItem", "TransactWriteItems"})
"""The cost of these calls depends on their size. `write_units` calculates it."""

Metric = tuple[str, str]
"""The name of a function, and the name of a metric that this function sent."""


@dataclass(frozen=True)
class Called:
    """One kind of API call, made by `function`.

    `service` is "AWS" or "Kubernetes". An example of `action` is `ec2:DescribeInstances`.
    """

    function: str
    service: str
    action: str


@dataclass(frozen=True)
class Tally:
    """Everything that was counted in a period.

    - `calls` says how often each kind of call was made.
    - `runs` has the invocations of each function that ran.
    - `read_units` and `write_units` are DynamoDB's request units.
    - Each of the `metrics` is the name of a function and the name of a metric that it sent.
    """

    calls: Counter[Called] = field(default_factory=Counter)
    runs: Mapping[str, Invocations] = field(default_factory=dict)
    read_units: int = 0
    write_units: int = 0
    metrics: frozenset[Metric] = frozenset()


Tallies = Mapping[str, Tally]
"""The counts of each kind of case by its name, and those of `IDLE` and `CHECKS`."""


class Count:
    """Counts calls from its creation, or from the last `read`, until the next `read`."""

    def __init__(self, cluster: Cluster, audit: AuditLog) -> None:
        """Begin to count now. The first `read` discards everything that the logs already have."""
        self._cluster = cluster
        self._audit = audit
        self._log = cluster.world.place.log
        self._read_bytes: Counter[Path] = Counter()
        self.read()

    def read(self, **callers: str) -> Tally:
        """Return the counts since the last call.

        `callers` names the function that used an identity at the API server. Other identities have
        the names of their functions. Example: the sweep uses the identity `remediate`, so its
        calls are counted with `read(remediate="sweep")`.
        """
        requests = self._audit.since_last()
        to_api_server = to_kubernetes(requests, callers)
        trail_lines = self._new_lines(self._log / "trail.log")
        entries = trail.read(trail_lines)
        to_aws = [entry for entry in entries if self._function(entry.caller)]
        writes = [entry for entry in to_aws if entry.operation in _WRITES]
        runs, metrics = self._read_function_logs()
        calls = Counter([*self._to_aws(to_aws), *to_api_server])
        units_read = sum(entry.operation in READS for entry in to_aws)
        units_written = sum(write_units(entry.operation, entry.request_bytes) for entry in writes)
        return Tally(
            calls=calls,
            runs=runs,
            read_units=units_read,
            write_units=units_written,
            metrics=frozenset(metrics),
        )

    def _read_function_logs(self) -> tuple[dict[str, Invocations], set[Metric]]:
        """Return each function's invocations since the last call, and the metrics that were sent.

        A function without a new invocation is left out of the invocations.
        """
        runs: dict[str, Invocations] = {}
        metrics: set[Metric] = set()
        function_logs = (self._log / "functions").glob("*.log")
        for file in sorted(function_logs):
            prefix = self._cluster.function("")
            function = file.stem.removeprefix(prefix)
            lines = list(self._new_lines(file))
            for name in metrics_in(lines):
                metrics.add((function, name))
            invocations = read_invocations(lines)
            if invocations.count:
                runs[function] = invocations
        return runs, metrics

    def _to_aws(self, entries: Iterable[trail.Entry]) -> Iterator[Called]:
        """Yield the call of each entry in the trail. A batch to SQS counts as one plain call."""
        for entry in entries:
            operation = entry.operation
            if entry.service == "sqs":
                # SQS charges 64 kB as one request. A batch of ten reconcile requests is smaller.
                operation = operation.removesuffix("Batch")
            function = self._function(entry.caller)
            action = f"{entry.service}:{operation}"
            yield Called(function, "AWS", action)

    def _function(self, caller: str) -> str:
        """Return the function's name without the cluster's name, or "" if a machine called."""
        prefix = self._cluster.function("")
        if not caller.startswith(prefix):
            return ""
        return caller.removeprefix(prefix)

    def _new_lines(self, file: Path) -> Iterator[str]:
        """Yield the complete lines that were added to the file since the last call.

        A last line without its newline is still being written. The next call yields it.
        """
        with file.open("rb") as log:
            log.seek(self._read_bytes[file])
            content = log.read()
        end_of_last_line = content.rfind(b"\n") + 1
        complete = content[:end_of_last_line]
        self._read_bytes[file] += len(complete)
        yield from complete.decode(errors="replace").splitlines()


def to_kubernetes(requests: Iterable[Asked], callers: Mapping[str, str]) -> Iterator[Called]:
    """Yield the call of each request in the audit log.

    `callers` maps an identity to the function that used it. Any other identity is taken as the name
    of its function.
    """
    for request in requests:
        function = callers.get(request.identity, request.identity)
        yield Called(function, "Kubernetes", request.action)


def read_units(item_bytes: int) -> int:
    """Return the units of one consistent read, which costs one unit even if it finds nothing."""
    return max(1, math.ceil(item_bytes / 4096))


def write_units(operation: str, request_bytes: int) -> int:
    """Return the highest number of units that a write can cost.

    The real number can be lower, because the request is larger than the item. Regrow's transactions
    write two small items, and a transaction costs twice as much.
    """
    units = max(1, math.ceil(request_bytes / 1024))
    if operation == "TransactWriteItems":
        return 2 * max(2, units)
    return units


def metrics_in(lines: Iterable[str]) -> Iterator[str]:
    """Yield the names of the metrics in a log. They are in CloudWatch's embedded metric format.

    The values that the sweep relays are left out, because they are priced as the agents' metrics.
    """
    for line in lines:
        if line.startswith('{"_aws"'):
            directives = json.loads(line)["_aws"]["CloudWatchMetrics"]
            for directive in directives:
                if directive.get("Namespace") == OF_MACHINES:
                    continue
                for metric in directive["Metrics"]:
                    yield metric["Name"]
