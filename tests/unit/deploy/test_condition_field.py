"""The field `conditions` of a cluster file: what is read, and what is refused."""

import re
import tomllib

import pytest

from regrow.basics.errors import DeploymentError
from regrow.cluster.file.cluster_spec import parse_spec


def read(lines):
    text = f'name = "mine"\nkubernetes = "1.36"\nworkers.a.count = 1\n{lines}'
    return parse_spec(tomllib.loads(text)).conditions


def test_control_planes_may_have_rules_and_a_type_may_have_a_domain():
    lines = 'control_planes.conditions = { "example.org/Fault:Bad" = "none", a.b = "after=5" }'
    assert read(lines) == {"control_planes": {"example.org/Fault:Bad": "none", "a.b": "after=5"}}


@pytest.mark.parametrize(
    ("wrong", "right", "words"),
    [
        ('"NoPodSandbox"', '{ NoPodSandbox = "reboot" }', "it must be a table"),
        ("{ A = true }", '{ A = "none" }', "workers.a.conditions.A is True; it must be a wait"),
        ('{ A = "" }', '{ A = "after=0" }', "it must be a wait"),
        ('{ A = "replace reboot" }', '{ A = "reboot replace" }', "in the order restart, reboot"),
        ('{ "A B" = "none" }', '{ "A:B" = "none" }', "it must be the type of a Node condition"),
        ('{ "A\\u001b" = "none" }', '{ A = "none" }', r"'A\x1b'"),
    ],
)
def test_a_mistake_is_named_and_its_correction_passes(wrong, right, words):
    assert read(f"workers.a.conditions = {right}")["workers.a"]
    with pytest.raises(DeploymentError, match=re.escape(words)):
        read(f"workers.a.conditions = {wrong}")


def test_the_names_must_fit_into_the_tag_that_lists_them():
    def rules(count):
        return "".join(f'workers.a.conditions.{"A" * 49}{n} = "none"\n' for n in range(count))

    assert len(read(rules(5))["workers.a"]) == 5
    with pytest.raises(DeploymentError, match="too many rules"):
        read(rules(6))
