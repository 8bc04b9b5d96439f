"""What `regrow status` says about the age of images and the support of Kubernetes."""

from __future__ import annotations

import re
from collections.abc import Iterator
from datetime import date, datetime

from functions.admin.answers.overview import OverviewReport
from regrow.texts.words import counted

# The end of life of each minor version (https://kubernetes.io/releases/patch-releases/).
_SUPPORT_ENDS = {
    28: date(2024, 10, 22),
    29: date(2025, 2, 28),
    30: date(2025, 7, 15),
    31: date(2025, 11, 11),
    32: date(2026, 2, 28),
    33: date(2026, 6, 28),
    34: date(2026, 10, 27),
    35: date(2027, 2, 28),
    36: date(2027, 6, 28),
    37: date(2027, 10, 28),
}
_MOST_IMAGES = 10


def support_ends(version: str | None) -> date | None:
    """Return None for a vendor's version, such as v1.34.1-eks-…, because it has its own dates."""
    found = re.fullmatch(r"v1\.([0-9]{1,3})\.[0-9]{1,3}", version or "")
    return _SUPPORT_ENDS.get(int(found[1])) if found else None


def in_status(overview: OverviewReport) -> Iterator[str]:
    version, images = overview.get("kubernetes"), overview.get("images") or []
    if version or images:
        yield ""
    if version:
        yield f"Kubernetes {version}: {_support(version, overview['at'])}"
    for one in images[:_MOST_IMAGES]:
        age = f"{counted(one['age_days'], 'day')} old"
        if one["created_at"] is None:
            age = f"at least {age}, and EC2 no longer lists it"
        yield f"Image {one['image']}: {age}, on {counted(one['machines'], 'machine')}"
    if newer := len(images[_MOST_IMAGES:]):
        yield f"`-o json` has {newer} newer images."
    if images and images[0]["advice"]:
        yield images[0]["advice"]


def _support(version: str, at: str) -> str:
    end = support_ends(version)
    if end is None:
        return "Regrow does not know when its support ends"
    if end < datetime.fromisoformat(at).date():
        return f"its support ended on {end}, so it gets no security fixes"
    return f"supported until {end}"
