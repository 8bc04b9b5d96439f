"""Spare a process of tests the work that checks nothing."""

from __future__ import annotations

import gc
from collections import defaultdict
from typing import Any

import botocore.session
from botocore.loaders import create_loader

_MODELS: defaultdict[str | None, dict[object, object]] = defaultdict(dict)


def speed_up() -> None:
    botocore.session.create_loader = _sharing_loader
    # By default, Python 3.11 searches for garbage after every 700 new objects.
    gc.set_threshold(50_000)


def _sharing_loader(search_path: str | None = None) -> Any:
    """Each test has new sessions of boto3, and each session would read AWS's models again."""
    loader = create_loader(search_path)
    loader._cache = _MODELS[search_path]
    return loader
