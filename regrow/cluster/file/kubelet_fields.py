"""Checks options of the kubelet, which would ignore an unknown field and only log a warning.

kubelet_fields.json has the types of kubelet.config.k8s.io/v1beta1 in the newest tested Kubernetes.
A list stands for a list of its one entry, and the key `*` for any key.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Callable, Iterator
from difflib import get_close_matches
from pathlib import Path
from typing import Any

from functions.domain.objects.printable import excerpt, quoted

TYPES_FILE = Path(__file__).with_suffix(".json")
SINCE = {
    "memoryReservationPolicy": (1, 36),
    "tlsCurvePreferences": (1, 36),
    "defaultPodSysctls": (1, 37),
}
"""The first version with each field that Kubernetes 1.34 lacks."""
_NEEDED = (
    *("serverTLSBootstrap", "rotateCertificates", "tlsCertFile", "tlsPrivateKeyFile"),
    *("authentication", "authorization", "enableServer", "address", "port"),
    *("healthzBindAddress", "healthzPort", "nodeLeaseDurationSeconds", "runOnce"),
    *("providerID", "registerNode", "registerWithTaints", "staticPodPath", "podLogsDir"),
    *("containerRuntimeEndpoint", "cgroupDriver"),
)
_DURATION = re.compile(r"0|(([0-9]+(\.[0-9]*)?|\.[0-9]+)(ns|us|ms|s|m|h))+")
_QUANTITY = r"\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]+)?"
_FORMS = (
    (
        r"(kube|system)Reserved\.|containerLogMaxSize|reservedMemory.*\.limits\.",
        _QUANTITY,
        'a quantity such as "1Gi", "1G" or "500m"',
    ),
    (
        r"eviction(Hard|Soft|MinimumReclaim)\.",
        rf"{_QUANTITY}|[0-9.]+%",
        'a quantity such as "500Mi", or a share such as "10%"',
    ),
    (r"evictionSoftGracePeriod\.", _DURATION.pattern, 'a duration such as "1m30s"'),
)
"""The beginning of a field's path, the form of its value, and that form in words."""
_MAY_BE_NEGATIVE = (
    *("oomScoreAdj", "podPidsLimit", "nodeStatusMaxImages", "evictionMaxPodGracePeriod"),
    "priority",
)
_VALUES: dict[str, tuple[str, Callable[[Any], object]]] = {
    "bool": ("true or false, without quotation marks", lambda value: isinstance(value, bool)),
    "int32": ("a whole number of 32 bits", lambda value: type(value) is int and abs(value) < 2**31),
    "int64": ("a whole number of 64 bits", lambda value: type(value) is int and abs(value) < 2**63),
    "float64": (
        "a number",
        lambda value: type(value) is int or (isinstance(value, float) and math.isfinite(value)),
    ),
    "string": (
        "one line of text in quotation marks",
        lambda value: isinstance(value, str) and value.isprintable(),
    ),
    "duration": (
        'a duration such as "1m30s"',
        lambda value: isinstance(value, str) and _DURATION.fullmatch(value),
    ),
}


def wrong_fields(place: str, given: object) -> Iterator[str]:
    yield from _wrong(place, given, json.loads(TYPES_FILE.read_text()))
    for name in _NEEDED:
        if isinstance(given, dict) and name in given:
            yield f"{place}.{name} cannot be set, because Regrow depends on it"


def _wrong(place: str, given: Any, kind: Any) -> Iterator[str]:
    if isinstance(kind, str):
        wanted, fits = _VALUES[kind]
        if not fits(given):
            yield f"{place} is {quoted(given)}; it must be {wanted}"
    elif not isinstance(given, type(kind)):
        wanted = "list" if isinstance(kind, list) else "table"
        yield f"{place} is {quoted(given)}; it must be a {wanted}"
    elif isinstance(kind, list):
        for number, entry in enumerate(given, start=1):
            yield from _wrong(f"{place}[{number}]", entry, kind[0])
    else:
        for name, value in given.items():
            field = f"{place}.{excerpt(name)}"
            if "*" in kind and isinstance(value, dict):
                yield f'{field} is a table; a key with a dot needs quotation marks, as in "a.b"'
            elif name.isprintable() and (inner := kind.get(name, kind.get("*"))):
                yield from _wrong(field, value, inner)
            else:
                similar = get_close_matches(name[:100], kind, n=1)
                advice = f"; did you mean {similar[0]}?" if similar else ""
                yield f"{field} is not a field of KubeletConfiguration{advice}"


def unusable_values(place: str, given: Any) -> Iterator[str]:
    """Yield the values with which no kubelet starts. Their types must have been checked."""
    if isinstance(given, dict):
        for name, value in given.items():
            yield from unusable_values(f"{place}.{excerpt(name)}", value)
    elif isinstance(given, list):
        for number, entry in enumerate(given, start=1):
            yield from unusable_values(f"{place}[{number}]", entry)
    elif wanted := _wanted_form(place.partition(".kubelet.")[2], given):
        yield f"{place} is {quoted(given)}; it must be {wanted}"


def _wanted_form(field: str, given: Any) -> str:
    """Return what a value of the right type must be, if the kubelet would not start with it."""
    if type(given) is int and given < 0 and not field.endswith(_MAY_BE_NEGATIVE):
        return "0 or more"
    if (field, given) == ("containerLogMaxSize", ""):
        return ""
    for fields, form, wanted in _FORMS:
        if re.match(fields, field) and not re.fullmatch(form, str(given)):
            return wanted
    return ""
