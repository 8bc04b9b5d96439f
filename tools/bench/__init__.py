"""Benchmarks of Regrow. `make bench` runs them all."""

from collections.abc import Callable
from typing import Any

Say = Callable[[str], None]
"""A function that shows one line of progress to the person who runs the measurement."""
Figures = dict[str, Any]
"""Measured values by name, as JSON data. A name that ends in `_s` holds seconds."""
