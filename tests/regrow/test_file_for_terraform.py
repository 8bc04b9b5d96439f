"""A group's field that the cluster file accepts also passes the plan of the written module."""

from __future__ import annotations

import json
from contextlib import suppress

import pytest

from regrow.basics.errors import DeploymentError
from regrow.existing.terraform import GroupVariables, Variables, write_variables
from tests.regrow.terraform_rules import NUMBERS, STEPS, evaluate
from tests.unit.deploy.existing_file import TOP, read

__all__ = ["evaluate"]
pytestmark = pytest.mark.before_release
SWITCHES = (True, False, "yes", "Yes", "on", 1)
VALUES = {
    **dict.fromkeys(("move_pods", "fast_replace", "repair_flapping"), SWITCHES),
    "silent_after": (*NUMBERS, 600),
    "repair_silent": (*STEPS, False),
    "local_volumes": ("keep", "disposable", "Keep", False),
    "signs": (["KernelDeadlock", "example.org/Bad"], "A,B", "A, B", False),
    "max_age": (
        "30d",
        "30 Days",
        "1.5w",
        "720h",
        "1d12h",
        "P30D",
        "0.5d",
        "12 hrs",
        "1 month",
        "never",
        False,
    ),
    "renew_percent": (10, "10%", "10 %", "010", "none", False),
    "renew_window": (
        *("always", "Always", "never", False, "Sat 02:00-06:00 UTC", "mon-fri 2-6 Europe/Berlin"),
        *("weekends UTC", "Sat,Sun 22:00-04:00 utc", "2am-6am America/New_York", "sat 02:00-06:00"),
        *("daily 02:00 - 06:00 UTC+2", "sat 02:00-06:00 CET", "Sat 00:00-24:00 UTC"),
    ),
    "conditions.KernelDeadlock": ("after=0 replace", "none", "after=60", "replace after=5", False),
    'conditions."example.org/Bad:Why"': ("replace",),
    'conditions."_a"': ("replace",),
}


def test_the_plan_accepts_each_tag_of_a_valid_file(evaluate, tmp_path):
    accepted = []
    for name, values in VALUES.items():
        for value in values:
            with suppress(DeploymentError):
                spec = read(tmp_path, f"{TOP}[workers.web]\n{name} = {json.dumps(value)}")
                accepted.append(spec.of_workers("web").tags)
    groups = {f"group {number}": GroupVariables(tags=tags) for number, tags in enumerate(accepted)}
    assert len(groups) > 40
    write_variables(tmp_path, Variables(groups))
    (problems,) = evaluate([{}])
    assert not problems, "\n".join(problems)
