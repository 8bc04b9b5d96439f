"""The name of a trial, which is also that of its cluster, and the tag of all that it makes."""

from __future__ import annotations

import re
import secrets
from hashlib import sha256

from regrow.aws import names

TAG = "regrow-trial"
"""Its value is the trial's name."""
NAME = re.compile(r"trial-[0-9a-f]{8}")


def new_name() -> str:
    return f"trial-{secrets.token_hex(4)}"


def removal(trial: str) -> str:
    """The first stack has this name, and so have its function, its role and its schedule."""
    return names.resource(trial, "removal")


def witness(trial: str) -> str:
    """The rule and the queue that collect AWS's events for the timeline."""
    return names.resource(trial, "witness")


def listener(trial: str) -> str:
    """The queue that receives Regrow's alerts."""
    return names.resource(trial, "listener")


def image_fingerprint(trial: str) -> str:
    """A trial shares neither its image nor its builder, so that it may delete both."""
    return sha256(trial.encode()).hexdigest()[:16]
