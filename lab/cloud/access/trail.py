"""Log the calls that CloudTrail would log: one line for each allowed call of a role's session."""

from __future__ import annotations

import json
import logging
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

# Drills read the trail. These modules import moto, which would delay each command by seconds.
if TYPE_CHECKING:
    from lab.cloud.access.calls import Call
    from lab.cloud.access.sessions import Principal

trail = logging.getLogger("lab.cloud.trail")


@dataclass(frozen=True)
class Entry:
    """One call.

    `caller` is the name of the session: the function's name or the instance's id. `actions` are
    those that the role's policies had to allow.
    """

    at: str  # ISO 8601, UTC
    caller: str
    role: str
    service: str
    """The prefix of the service's actions, as in a policy."""
    operation: str
    actions: Sequence[str]
    request_bytes: int
    """The size of the request's body, without the headers."""


def keep(caller: Principal, call: Call, actions: Sequence[str], request_bytes: int) -> None:
    """Log an allowed call as one line of JSON."""
    entry = Entry(
        at=datetime.now(UTC).isoformat(),
        caller=caller.arn.rpartition("/")[2],
        role=caller.role_arn.rpartition("/")[2],
        service=call.service,
        operation=call.operation,
        actions=actions,
        request_bytes=request_bytes,
    )
    trail.info(json.dumps(asdict(entry)))


def write_to(file: Path) -> None:
    """Write the trail into this file from now on."""
    handler = logging.FileHandler(file)
    handler.setFormatter(logging.Formatter("%(message)s"))
    trail.addHandler(handler)
    trail.setLevel(logging.INFO)
    trail.propagate = False


def read(lines: Iterable[str]) -> Iterator[Entry]:
    """Return the entries in the lines of a trail."""
    for line in lines:
        yield Entry(**json.loads(line))
