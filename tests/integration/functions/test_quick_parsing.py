"""The shortcuts in parsing AWS's answers change nothing that Regrow reads."""

import json

import botocore.session
import pytest
from botocore.awsrequest import AWSResponse

from functions.clients.aws_models import parse_quickly, skip_unused_fields
from functions.clients.ec2 import Ec2Client
from functions.clients.table.dynamodb import Table
from functions.errors import RetryableError
from tools.bench.scale.kubernetes import filled


class Body(bytes):
    def stream(self):
        yield bytes(self)


def answering(service, *bodies, quickly, status=200):
    session, answers = botocore.session.get_session(), iter(bodies)
    if quickly:
        parse_quickly(session)
    client = session.create_client(
        service, "us-east-1", aws_access_key_id="none", aws_secret_access_key="none"
    )
    if quickly and service == "ec2":
        skip_unused_fields(client)
    client.meta.events.register(
        "before-send", lambda **_: AWSResponse("", status, {}, Body(next(answers).encode()))
    )
    return client


@pytest.mark.parametrize("namespace", ["", ' xmlns="http://ec2.amazonaws.com/doc/2016-11-15/"'])
@pytest.mark.parametrize("between", ["><", ">\n  <"])
def test_an_instance_is_read_as_botocore_reads_it(namespace, between):
    ipv6 = "<ipv6AddressesSet><item><ipv6Address>fd00::1</ipv6Address></item>"
    found = filled("instance.xml", 1, STATE="running").replace("<ipv6AddressesSet>", ipv6)
    found = found.replace("platform</value>", "&lt;groupSet&gt;</value>").replace(
        "<item><", f"<item{between}"
    )
    body = f"<Response{namespace}><reservationSet>{found}</reservationSet></Response>"
    plain, quick = (
        vars(Ec2Client(answering("ec2", body, quickly=quickly)).instances("big")[0])
        for quickly in (False, True)
    )
    assert quick == plain
    assert quick["ipv6_addresses"] == ("fd00::1",)


def test_all_pages_of_instances_are_read_and_a_broken_one_is_an_error():
    found = f"<reservationSet>{filled('instance.xml', 1, STATE='running')}</reservationSet>"
    first, last = f"<R>{found}<nextToken>next</nextToken></R>", f"<R>{found}</R>"
    assert len(Ec2Client(answering("ec2", first, last, quickly=True)).instances("big")) == 2
    with pytest.raises(RetryableError):
        Ec2Client(answering("ec2", first, last[:-9], quickly=True)).instances("big")
    denied = "<R><Errors><Error><Code>Unlucky</Code></Error></Errors></R>"
    with pytest.raises(RetryableError, match="Unlucky"):
        Ec2Client(answering("ec2", denied, quickly=True, status=400)).instances("big")


def test_all_pages_of_items_are_read_and_an_error_stays_an_error():
    key = {"pk": {"S": "a"}, "sk": {"S": "b"}}
    pages = ({"Items": [key], "LastEvaluatedKey": key}, {"Items": [{"count": {"N": "2"}}]})
    table = Table(answering("dynamodb", *map(json.dumps, pages), quickly=True), "table")
    assert list(table.query("a")) == [{"pk": "a", "sk": "b"}, {"count": 2}]
    refusing = answering("dynamodb", '{"__type": "Unlucky"}', quickly=True, status=400)
    with pytest.raises(RetryableError, match="Unlucky"):
        list(Table(refusing, "table").query("a"))
