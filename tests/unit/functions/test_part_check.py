"""The sweep tells the operator which of Regrow's own resources is gone."""

from dataclasses import dataclass, field, replace
from datetime import timedelta

import pytest
from botocore.exceptions import ClientError

from functions.clients.parts import means_missing
from functions.errors import ConfigurationError
from functions.sweep.part_check import check_parts
from tests.model.builders import CLUSTER, NOW, SETTINGS
from tests.model.fakes import outside_of
from tests.model.world import World

RULE = f"regrow-{CLUSTER}-events"
WITH_ISSUER = replace(SETTINGS, issuer_bucket="the-issuer")


@dataclass
class Account:
    gone: set[str] = field(default_factory=set)
    denied: set[str] = field(default_factory=set)
    world: World = field(default_factory=lambda: World(now=NOW.replace(minute=0)))
    reads: int = 0

    def has(self, name):
        self.reads += 1
        if name in self.denied:
            raise ConfigurationError("AccessDenied")
        return name not in self.gone

    has_table = has_queue = has_enabled_rule = has_issuer_files = has

    def alerts_after(self, minutes, settings=WITH_ISSUER):
        for _ in range(minutes):
            check_parts(self, outside_of(self.world), settings, now=self.world.now)
            self.world.now += timedelta(minutes=1)
        assert not self.world.active_alerts
        return [text for _, text in self.world.alerts_in_words]


@pytest.mark.parametrize(
    ("part", "settings", "command"),
    [
        (RULE, SETTINGS, "regrow deploy"),
        (SETTINGS.pass_queue_url, replace(SETTINGS, api_server="https://a"), "regrow install"),
        (SETTINGS.inbox_dead_queue_url, SETTINGS, "regrow deploy"),
        ("the-issuer", WITH_ISSUER, "regrow create"),
    ],
)
def test_a_part_that_two_checks_miss_causes_one_alert_a_day(part, settings, command):
    account = Account({part})
    assert account.alerts_after(30, settings) == []
    (text,) = account.alerts_after(23 * 60, settings)
    assert part.rpartition("/")[2] in text
    assert command in text
    assert len(account.alerts_after(2 * 60, settings)) == 2


def test_a_rule_that_is_disabled_at_every_second_check_causes_no_alert():
    account = Account()
    for gone in ({RULE}, set(), {RULE}, set()):
        account.gone = gone
        assert account.alerts_after(30) == []


def test_a_denied_read_causes_no_alert_and_hides_no_other_part():
    unread = {RULE, SETTINGS.table}
    account = Account({*unread, "the-issuer"}, denied=unread)
    (text,) = account.alerts_after(60)
    assert "the-issuer" in text
    assert account.reads == 2 * 6 + 1


def test_a_lost_table_is_reported_each_hour_without_the_table():
    account = Account({SETTINGS.table})
    texts = account.alerts_after(120)
    assert [f"table {SETTINGS.table} is gone" in text for text in texts] == [True, True]
    assert {call.service for call in account.world.calls} == {"alerts"}


@pytest.mark.parametrize("rest", ["", " or you do not have access to it"])
def test_a_queue_counts_as_gone_only_if_sqs_is_sure(rest):
    error = {"Code": "QueueDoesNotExist", "Message": f"The specified queue does not exist{rest}."}
    assert means_missing(ClientError({"Error": error}, "GetQueueAttributes")) == (not rest)
