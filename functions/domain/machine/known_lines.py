"""What Regrow looks for in a machine's text: the known causes of a failure, and secrets.

Machines get the same patterns in the document `journals`. Each pattern needs only linear time,
because the text is hostile.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import NamedTuple


class Cause(NamedTuple):
    words: str
    pattern: str


CAUSES = {
    "kernel-panic": Cause("a kernel panic", "Kernel panic - not syncing"),
    "hardware-error": Cause("a hardware error", r"\[Hardware Error\]"),
    "gpu-xid": Cause("a GPU's Xid error", "NVRM: Xid"),
    # A container that reaches its own limit has "Memory cgroup out of memory".
    "oom-kill": Cause("an OOM kill", "Out of memory: Kill|System OOM encountered"),
    "disk-error": Cause(
        "a failing disk", "I/O error, dev |EXT4-fs error|Remounting filesystem read-only"
    ),
    # The limit of inotify watches has the same error as a full disk.
    "disk-full": Cause("a full disk", "(?i)^(?!.*(inotify|watch)).*no space left on device"),
    "lockup": Cause("a hanging kernel", r"soft lockup|hard LOCKUP|blocked for more than \d"),
}
"""The first that matches counts, because the later ones often follow from it."""

_BASE64 = "[A-Za-z0-9+/]"
_NAME = "(?:token|pass(?:w(?:or)?d|phrase|(?![a-z]))|secret|signature|credential|key|auth(?![a-z]))"
_VALUE = r"""(?:\\?"(?:[^"\\\n]|\\.){0,500}"|'[^'\n]{0,500}'|\S+)"""
_BEGIN = "-----BEGIN [A-Z ]{0,20}PRIVATE KEY-----"
# An error of a Go program reads "…token: cause". Any other word there may be a secret.
_CAUSE = (
    r"(?:no (?:space|such|valid) |not found|permission denied|read-only file|input/output|too many "
    r"|context (?:deadline|canceled)|connection re|(?:failed|unable) to |(?:open|read|write) /"
    r"|NoCredentialProviders\b|AccessDenied|[a-z]{1,40}Exception:|authorization failed"
    r"|server message:|unexpected status|unauthorized\b(?:[ :]|$)|no basic auth |dial tcp\b|x509: "
    r"""|rpc error:|(?:get|head|post|put) \\?"http|the [a-z])"""
)
# A word of a sentence, as in "no basic auth credentials" or "Reached target Basic System".
_WORD = r"(?:realm=|[A-Za-z][a-z]{0,19}(?![\w+/=~-]|[.:]\w))"
# The end of an Event's name, which is its object's name, a dot and the time in hexadecimal.
_EVENT = r"(?<=[a-z0-9.-])(?<![\d\[]m)(?<!\\n)\w{6}\.1[5-9a-f][0-9a-f]{14}"
SECRETS = (
    rf"(?s)(){_BEGIN}.{{0,10000}}?-----END [A-Z ]{{0,20}}PRIVATE KEY-----",
    # A key whose end is cut off. Its lines may have a prefix, such as that of cloud-init.
    rf"(?m)(){_BEGIN}.*(?:\n\s{{0,80}}(?:.{{0,100}}\]:? )?{_BASE64}+=*(?:[ \r]*$|\\n.*))*",
    # The kubelet logs the variables of a container that fails to start.
    r"(?m)(,Value:).*?(?=,ValueFrom:|$)",
    # Other schemes than these have several words, so the rest of the line goes.
    rf"""(?i)(authorization\\?"?: ?)(?!{_CAUSE}|\[removed\])"""
    r"""(?:[\\"'\[]{0,4}(?:bearer|basic|token) {1,8}\S+|\S.*)""",
    r"(?i)(bearer {1,8})(?!(?:tokens?|auth[a-z]{0,12}|realm)(?![\w+/~-]|\.\w))\S+",
    rf"((?i:bearer token|basic auth|basic) {{1,8}})(?!{_WORD})\S+",
    rf"""(?i)((?:{_NAME}[\w-]{{0,20}}(?<!keyerror)|"value)\\?["']?[ \t]{{0,8}}"""
    rf"(?!: {_CAUSE})[=:]\s{{0,8}}){_VALUE}",
    rf"""(?i)((?:--[a-z-]{{0,30}}{_NAME}|certificate-key)\\?"?[ ,]{{1,8}}){_VALUE}""",
    # kubeadm prints its certificate key on a line of its own.
    r"(?m)(?<!\S)()[0-9a-f]{64}(?= *(?:$|\r|\\[rn]))",
    r"(://[^/\s:@]{0,100}:)\S{1,200}(?=@)",
    # A JWT, and the tokens of EKS, GitHub and Slack. A colour code may stand right before a token.
    r"()(?:eyJ|k8s-aws-v1\.|gh[pousr]_|xox[a-z]-)[\w.-]{10,}",
    # A bootstrap token, and the id of an access key, a role or a user.
    rf"()(?:(?!{_EVENT})[a-z0-9]{{6}}\.[a-z0-9]{{16}}\b|A(?:[KS]IA|ROA|IDA)[A-Z0-9]{{12,}})",
    # A secret access key, or a line of a private key whose beginning is cut off.
    rf"(?<!{_BASE64})()(?={_BASE64}*?[A-Z])(?={_BASE64}*?[a-z]){_BASE64}{{40,}}=*",
)
"""A match is replaced by its first group and by REMOVED."""
REMOVED = "[removed]"


def without_secrets(text: str) -> str:
    for pattern in SECRETS:
        text = re.sub(pattern, rf"\1{REMOVED}", text)
    return text


def likely_cause(lines: Sequence[str]) -> tuple[str, str] | None:
    """Return the name of a cause, and the last line that shows it."""
    for name, cause in CAUSES.items():
        for line in reversed(lines):
            if re.search(cause.pattern, line):
                return name, line
    return None
