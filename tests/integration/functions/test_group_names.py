"""Auto Scaling allows almost every character in the name of a group."""

from __future__ import annotations

import pytest

from functions.clients.table.state_store import StateStore
from functions.domain.machine.facts import FailedLaunch
from tests.integration.functions.surroundings import Clients, a_table
from tests.model.builders import NOW, ONE


@pytest.mark.parametrize("group", ["web#2", "#", "2", "web 2/a:b@c|d"])
def test_a_failed_launch_is_read_with_the_name_of_its_group(clients: Clients, group: str) -> None:
    table = StateStore(clients("dynamodb"), table=a_table(clients))
    table.record_failed_launch(FailedLaunch(group, ONE), at=NOW)
    assert table.failed_launches(now=NOW) == (FailedLaunch(group, ONE),)
    table.reset_failed_launches(group)
    assert table.failed_launches(now=NOW) == ()


def test_failed_launches_of_a_group_with_a_longer_name_are_kept(clients: Clients) -> None:
    table = StateStore(clients("dynamodb"), table=a_table(clients))
    table.record_failed_launch(FailedLaunch("web#2", ONE), at=NOW)
    table.reset_failed_launches("web")
    assert table.failed_launches(now=NOW) == (FailedLaunch("web#2", ONE),)
