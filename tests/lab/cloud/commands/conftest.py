from __future__ import annotations

import dataclasses

import pytest

from lab.cloud.delays import Delays
from tests.lab.cloud.machines.rig import QUICK, aws

__all__ = ["aws"]


@pytest.fixture
def delays(request: pytest.FixtureRequest) -> Delays:
    """Return delays with which an agent counts as lost after a minute, unless a test sets them."""
    return dataclasses.replace(QUICK, command_second_s=getattr(request, "param", 0.1))
