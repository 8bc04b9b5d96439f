"""Reads the journals that a machine has stored. The user must be allowed to tag and read them."""

from __future__ import annotations

import json
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError

from functions.admin.answers.history import SavedEvidence
from functions.domain.machine.known_lines import without_secrets
from functions.domain.objects.printable import printable
from infra.node.journals import MATCHES
from regrow.aws.backups import opened

# JSON may need 12 bytes for each of 150,000 characters.
_MOST_BYTES = 2_000_000


def with_journals(evidence: SavedEvidence, session: Any) -> SavedEvidence:
    """Add each journal to `parts`, or the reason to `unread`."""
    bucket, _, key = evidence["journals"].removeprefix("s3://").partition("/")
    unread = dict(evidence["unread"])
    try:
        with opened(bucket, key, session) as body:
            journals = _journals(body.read(_MOST_BYTES + 1))
    except (ClientError, BotoCoreError, ValueError, RecursionError) as error:
        reasons = [unread.get("journals"), f"{evidence['journals']} cannot be read: {error}"]
        unread["journals"] = printable("; ".join(filter(None, reasons)))
        return evidence | {"unread": unread}
    # The machine may have stored them after the repair has stopped waiting.
    unread.pop("journals", None)
    return evidence | {"parts": evidence["parts"] | journals, "unread": unread}


def _journals(content: bytes) -> dict[str, list[str]]:
    """Root on the machine can store anything."""
    if len(content) > _MOST_BYTES:
        raise ValueError(f"it is larger than the limit of {_MOST_BYTES // 10**6} MB")
    stored = json.loads(content)
    if not isinstance(stored, dict) or not all(isinstance(stored.get(n), list) for n in MATCHES):
        raise ValueError("it does not have the journals")
    texts = {name: without_secrets("\n".join(map(str, stored[name]))) for name in MATCHES}
    return {name: list(map(printable, text.splitlines())) for name, text in texts.items()}
