"""One call reads the items of a whole batch, with the same result as single reads."""

from functions.clients.table.dynamodb import Table
from functions.clients.table.state_store import StateStore
from functions.domain.policy.repair_policy import RepairRecord
from tests.integration.functions.answering import answer_json, answering
from tests.integration.functions.aws_errors import client
from tests.integration.functions.surroundings import a_table
from tests.model.builders import NOW, ONE, TWO, WORKERS, record


def test_the_machines_of_a_batch_have_the_same_state_without_single_reads(clients):
    dynamodb = clients("dynamodb")
    store = StateStore(dynamodb, table=a_table(clients))
    store.save_instance(record())
    store.save_repair_record(RepairRecord(TWO, WORKERS, NOW), at=NOW)
    expected = [store.load_instance_state(one, now=NOW) for one in (ONE, TWO)]
    assert expected[0].record
    assert expected[1].repair_record

    calls = []
    dynamodb.meta.events.register("before-call", lambda model, **_: calls.append(model.name))
    ahead = store.reading_ahead([ONE, TWO])
    assert [ahead.load_instance_state(one, now=NOW) for one in (ONE, TWO)] == expected
    assert set(calls) == {"BatchGetItem", "Query"}


def test_an_unprocessed_key_does_not_count_as_a_missing_item():
    key = {"pk": {"S": "machine"}, "sk": {"S": ONE}}
    partly = answer_json({"Responses": {}, "UnprocessedKeys": {"regrow": {"Keys": [key]}}})
    with answering(partly, answer_json({"Item": key})) as server:
        table = Table(client("dynamodb", server.url), "regrow")
        ahead = table.reading_ahead([("machine", ONE), ("machine", TWO)])
        assert ahead.get("machine", TWO) is None
        assert ahead.get("machine", ONE) == {"pk": "machine", "sk": ONE}
