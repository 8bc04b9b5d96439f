"""The commands say before any drain which pod has no place, and what it lacks."""

from dataclasses import replace

import pytest

from functions.admin.commands import handle
from functions.domain.objects.resources import Pod
from regrow.texts import machine_text, renewal_text
from tests.model.builders import ONE, SETTINGS, TWO, WORKERS
from tests.model.fakes import desk_of
from tests.model.worlds import a_cluster, serve
from tests.regrow.outdating import outdate

LACK = f"the pod shop/db-0 needs 3 CPUs; the most free is 1.2 on {TWO}"
COMMANDS = {
    "replace": (
        {"machine": ONE, "dry_run": True},
        lambda answer: " ".join(answer.get("risks", ())),
    ),
    "renew": ({"dry_run": True}, renewal_text.plan),
    "explain": ({"machine": ONE}, lambda answer: machine_text.explanation(answer, installed=True)),
}


@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize("free", [1200, 3000])
def test_a_command_names_the_pod_without_a_place(command, free):
    world = a_cluster(2, pods_each=0, volumes=False)
    outdate(world, WORKERS)
    world.nodes[TWO] = replace(world.nodes[TWO], allocatable={"cpu": free})
    world.pods[Pod("shop", "db-0", "db-0", False, owner="db", requests={"cpu": 3000})] = ONE
    serve(world)
    request, text_of = COMMANDS[command]
    text = text_of(handle({"do": command, **request}, desk_of(world), SETTINGS, now=world.now))
    assert (LACK in text, "db-0" in text) == (free < 3000,) * 2
