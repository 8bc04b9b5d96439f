"""Decides how long a manifest is tried again after kubectl has failed."""

from __future__ import annotations

import re

from infra.node.add_ons import LONGEST_ERRORS

API_S = 600.0
"""For everything that says nothing about the manifest, such as a reboot or a silent webhook."""
MISSING_S = 180.0
"""For a kind or a namespace that is missing. An operator may still create it."""

_FINAL = re.compile(
    r"\((Invalid|BadRequest|Forbidden|RequestEntityTooLarge)\)|\bis invalid\b|denied the request"
    r"|failed to create typed patch object|error parsing|unable to decode"
    r"|resource name may not be empty|cannot use generate name|no objects passed"
    r"|ValidationError\(|\b(apiVersion|kind) (not set|isn't string type)|duplicate key:"
    r"|invalid object to validate|unexpected GroupVersion string"
)
"""The words "error validating" are not enough, because kubectl also says them of a silent API."""
_OLD_KIND = re.compile(r'no matches for kind "[^"]*" in version "[^".]*"')
"""Only Kubernetes' own API groups have no dot, so no CustomResourceDefinition can add this kind."""
_MISSING = re.compile(
    r'no matches for kind|\b(namespaces|serviceaccount) "[^"]*" not found'
    r"|no PriorityClass with name|could not find the requested resource"
)
_OF_THE_API = re.compile(
    r'failed calling webhook|not yet ready to handle request|User "[^"]*" cannot'
    r"|status unknown for quota|etcdserver: request timed out|context deadline exceeded"
)
"""These may stand in a line that looks final. An API server that starts knows no roles yet."""


def patience_s(errors: str) -> float:
    """Return 0 if Kubernetes has refused an object for good. `errors` is kubectl's output."""
    patience = API_S
    lines = errors.splitlines()
    if len(errors) >= LONGEST_ERRORS and len(lines) > 1:
        # The last line is cut, and may have lost the words that say that its cause will pass.
        lines.pop()
    for line in lines:
        if _OF_THE_API.search(line):
            continue
        is_missing = _MISSING.search(line)
        if _OLD_KIND.search(line) or (_FINAL.search(line) and not is_missing):
            return 0.0
        if is_missing:
            patience = MISSING_S
    return patience
