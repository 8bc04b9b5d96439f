"""Where drills and the demo leave their results."""

from lab.building.cache import cache_root
from lab.paths import CHECKOUT

# An installed package has no pyproject.toml.
_HAS_SOURCE = (CHECKOUT / "pyproject.toml").exists()
RECORDS = CHECKOUT / "build" / "drills" if _HAS_SOURCE else cache_root() / "drills"
"""The folder with the record and the page of each drill's last run."""
