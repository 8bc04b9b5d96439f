"""An object is absent only if the API server itself says so about that object.

Any other failure counts as no answer, even if it looks similar.
"""

from __future__ import annotations

import logging
import socket
import traceback
from collections.abc import Callable
from threading import Thread

import pytest
from urllib3.connection import HTTPConnection
from urllib3.exceptions import NameResolutionError

from functions.clients.kubernetes import KubernetesClient
from functions.clients.kubernetes_api import Credentials, KubernetesApi, node_of, translate_errors
from functions.domain.machine.facts import Absent
from functions.domain.objects.resources import Node
from functions.errors import ConfigurationError, ConflictError, RetryableError
from tests.integration.functions.answering import Answer, answer_json, answering, closed_port
from tests.integration.functions.kubernetes_answers import (
    answer_with_a_node,
    answering_once_a_connection,
)
from tests.integration.functions.kubernetes_objects import node_json, not_found, status
from tests.model.builders import NOW, ONE, node, pod


def edge(url: str) -> KubernetesClient:
    return KubernetesClient(lambda: Credentials(url, b"", b"", b""))


def read(kubernetes: KubernetesClient) -> object:
    return kubernetes.node(ONE)


def list_nodes(kubernetes: KubernetesClient) -> object:
    return kubernetes.nodes()


def fence(kubernetes: KubernetesClient) -> None:
    kubernetes.fence(node(), at=NOW)


def delete(kubernetes: KubernetesClient) -> None:
    kubernetes.delete_node(ONE, "uid-of-it")


def delete_pods(kubernetes: KubernetesClient) -> None:
    kubernetes.delete_pods([pod()], grace_s=0)


CALLS = [read, list_nodes, fence, delete, delete_pods]
CHANGES = [fence, delete, delete_pods]


def test_a_node_that_the_api_server_reports_as_missing_is_absent() -> None:
    with answering(not_found("nodes", ONE)) as server:
        assert edge(server.url).node(ONE) == Absent()


@pytest.mark.parametrize("call", CHANGES)
def test_changing_an_object_that_is_already_gone_succeeds(
    call: Callable[[KubernetesClient], object],
) -> None:
    with answering(not_found("nodes", ONE)) as server:
        call(edge(server.url))
        assert len(server.requests) == 1


NOT_ITS_WORD = {
    "a proxy's page": Answer(404, b"<html>404 Not Found</html>", "text/html"),
    "plain text": Answer(404, b"404 page not found\n", "text/plain"),
    "other JSON": answer_json({"message": "no route"}, 404),
    "a list": answer_json([], 404),
    "nothing": Answer(404, b""),
    "a path that is not served": answer_json(
        {"kind": "Status", "status": "Failure", "reason": "NotFound", "details": {}, "code": 404},
        404,
    ),
}


@pytest.mark.parametrize("call", CALLS)
@pytest.mark.parametrize("answer", NOT_ITS_WORD)
def test_a_404_about_anything_else_is_an_error(
    call: Callable[[KubernetesClient], object], answer: str
) -> None:
    with (
        answering(NOT_ITS_WORD[answer]) as server,
        pytest.raises(RetryableError, match=r"Kubernetes .*: 404"),
    ):
        call(edge(server.url))


@pytest.mark.parametrize("call", CALLS)
@pytest.mark.parametrize("code", [400, 401, 403, 410, 422, 429, 500, 502, 503, 504])
def test_an_error_is_retryable_and_names_call_and_status(
    call: Callable[[KubernetesClient], object], code: int
) -> None:
    with (
        answering(status(code, "Whatever")) as server,
        pytest.raises(RetryableError, match=f"Kubernetes .*: {code}"),
    ):
        call(edge(server.url))


@pytest.mark.parametrize("call", [fence, delete])
def test_a_failed_precondition_is_a_conflict(
    call: Callable[[KubernetesClient], object],
) -> None:
    with answering(status(409, "Conflict")) as server, pytest.raises(ConflictError, match="409"):
        call(edge(server.url))


def test_a_pod_that_was_replaced_is_not_deleted_and_counts_as_success() -> None:
    with answering(status(409, "Conflict")) as server:
        delete_pods(edge(server.url))
        assert len(server.requests) == 1


@pytest.mark.parametrize("call", CALLS)
@pytest.mark.parametrize(
    "body", [b"<html>", b"", b"null", b"[]", b'"text"', b"{}", b'{"metadata": []}', b"\xff\xfe"]
)
def test_an_invalid_body_with_a_successful_status_is_an_error(
    call: Callable[[KubernetesClient], object], body: bytes
) -> None:
    with (
        answering(Answer(200, body)) as server,
        pytest.raises(RetryableError, match="cannot be read"),
    ):
        call(edge(server.url))


def test_an_object_instead_of_a_list_is_an_error() -> None:
    with (
        answering(answer_json(node_json())) as server,
        pytest.raises(RetryableError, match="not a list"),
    ):
        edge(server.url).nodes()


def test_an_incomplete_list_is_an_error() -> None:
    first = answer_json({"metadata": {"continue": "more"}, "items": [node_json()]})
    with (
        answering(first, status(410, "Expired")) as server,
        pytest.raises(RetryableError, match="410"),
    ):
        edge(server.url).nodes()


def test_an_address_without_a_server_is_retryable() -> None:
    address = f"127.0.0.1:{closed_port()}"
    with pytest.raises(RetryableError) as failure:
        edge(f"http://{address}").node(ONE)
    expected = f"Kubernetes does not answer at {address}: nothing listens on that port"
    assert str(failure.value) == expected


@pytest.mark.parametrize(
    ("answer", "beginning"),
    [
        (status(401, "Unauthorized"), "Kubernetes refuses the credentials to get Node: 401"),
        (status(403, "Forbidden"), "Kubernetes refuses to get Node: 403 Forbidden"),
        (status(500, "InternalError"), "Kubernetes failed to get Node: 500"),
        (Answer(hangs_up=True), "Kubernetes does not answer at 127.0.0.1:"),
    ],
)
def test_silence_and_refusal_begin_with_different_words(answer, beginning):
    with answering(answer) as server, pytest.raises(RetryableError, match=f"^{beginning}"):
        edge(server.url).node(ONE)


def test_neither_an_error_nor_its_traceback_shows_an_invalid_token():
    token = "made-up" + "-secret\n"
    with answering(Answer()) as server, pytest.raises(RetryableError, match="token") as failure:
        KubernetesClient(lambda: Credentials(server.url, b"", b"", b"", token)).node(ONE)
    assert token.strip() not in "".join(traceback.format_exception(failure.value))


def test_the_message_of_a_webhook_is_escaped_and_cut():
    answer = answer_json({"kind": "Status", "message": "\x1b[2J" + "x" * 100_000}, 400)
    with answering(answer) as server, pytest.raises(RetryableError) as failure:
        edge(server.url).node(ONE)
    assert r"400 Bad Request: \x1b[2Jxxx" in str(failure.value)
    assert len(str(failure.value)) < 1100


def test_the_texts_that_a_machine_writes_into_its_node_are_escaped():
    text, escaped = "a\x1b[2J", r"a\x1b[2J"
    raw = node_json()
    raw["spec"] = {"providerID": text}
    raw["status"] = {
        "addresses": [{"type": "Hostname", "address": text}],
        "conditions": [dict.fromkeys(("type", "status", "reason", "message"), text)],
    }
    found = node_of(raw)
    (condition,) = found.conditions
    assert {condition.type, condition.status, condition.reason, condition.message} == {escaped}
    assert (found.provider_id, found.addresses) == (escaped, (escaped,))


@pytest.mark.parametrize("offset", [0, 270])
def test_the_message_of_a_condition_loses_its_secrets_before_it_is_cut(offset):
    raw, beginning = node_json(), "." * offset + "join failed with "
    message = f"{beginning}abcdef.0123456789abcdef"
    raw["status"] = {"conditions": [{"type": "Ready", "status": "False", "message": message}]}
    assert node_of(raw).conditions[0].message == f"{beginning}[removed]"


def test_a_name_that_does_not_resolve_is_retryable() -> None:
    with pytest.raises(RetryableError, match="its name does not resolve"), translate_errors("x"):
        raise NameResolutionError("api.invalid", HTTPConnection("api.invalid"), socket.gaierror())


def test_a_server_that_does_not_answer_in_time_is_retryable() -> None:
    with answering(Answer(hangs=True)) as server:
        kubernetes = KubernetesClient(
            lambda: Credentials(server.url, b"", b"", b""), timeout_s=(20.0, 0.2)
        )
        with pytest.raises(RetryableError, match="the request to get Node timed out"):
            kubernetes.node(ONE)


def test_a_connection_that_closes_during_the_answer_is_retryable() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listening:

        def hang_up() -> None:
            connection, _ = listening.accept()
            connection.recv(100)
            connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 1000\r\n\r\n{")
            connection.close()

        thread = Thread(target=hang_up)
        thread.start()
        with pytest.raises(RetryableError, match="the connection broke"):
            edge(f"http://127.0.0.1:{listening.getsockname()[1]}").node(ONE)
        thread.join()


def test_an_idle_or_failed_connection_is_not_used_again() -> None:
    time_s = 100.0
    with answering_once_a_connection() as url:
        api = KubernetesApi(
            lambda: Credentials(url, b"", b"", b""), timeout_s=(20.0, 0.5), clock=lambda: time_s
        )
        assert isinstance(api.node(ONE), Node)
        time_s += 2.0
        assert isinstance(api.node(ONE), Node)
        with pytest.raises(RetryableError, match="the request to get Node timed out"):
            api.node(ONE)
        assert isinstance(api.node(ONE), Node)


def test_a_tls_handshake_that_gets_no_answer_is_tried_once_more() -> None:
    with socket.create_server(("127.0.0.1", 0)) as proxy:
        url = f"https://127.0.0.1:{proxy.getsockname()[1]}"
        api = KubernetesApi(lambda: Credentials(url, b"", b"", b""), timeout_s=(0.2, 20.0))
        with pytest.raises(RetryableError, match="the connection timed out"):
            api.node(ONE)
        proxy.setblocking(False)
        for _ in range(2):
            proxy.accept()[0].close()
        with pytest.raises(BlockingIOError):
            proxy.accept()


def test_a_connection_that_gets_no_answer_is_tried_once_more() -> None:
    with socket.socket() as listening:
        listening.bind(("127.0.0.1", 0))
        listening.listen(0)
        address = listening.getsockname()
        # The backlog has room for one connection. Further connections get no answer.
        waiting = socket.create_connection(address)

        def serve() -> None:
            with listening.accept()[0] as connection:
                answer_with_a_node(connection)

        thread = Thread(target=serve)

        class Dials(logging.Handler):
            """Frees the backlog after urllib3 logs a failed connection, and before it retries."""

            def emit(self, _: logging.LogRecord) -> None:
                listening.accept()[0].close()
                thread.start()

        library, dials = logging.getLogger("urllib3.connectionpool"), Dials()
        library.addHandler(dials)
        api = KubernetesApi(
            lambda: Credentials(f"http://127.0.0.1:{address[1]}", b"", b"", b""),
            timeout_s=(0.5, 20.0),
        )
        try:
            assert isinstance(api.node(ONE), Node)
        finally:
            library.removeHandler(dials)
        thread.join()
        waiting.close()


def test_invalid_certificates_are_an_error() -> None:
    with answering(Answer()) as server, pytest.raises(RetryableError, match="TLS failed"):
        edge(server.url.replace("http:", "https:")).node(ONE)


@pytest.mark.parametrize("code", [401, 403])
def test_a_request_that_was_refused_for_expired_credentials_is_repeated_with_new_ones(
    code: int,
) -> None:
    with answering(
        answer_json(node_json()), status(code, "Refused"), answer_json(node_json())
    ) as server:
        published = iter(["old", "new"])
        kubernetes = KubernetesClient(
            lambda: Credentials(server.url, b"", b"", b"", next(published))
        )
        kubernetes.node(ONE)
        assert isinstance(kubernetes.node(ONE), Node)
        assert [request.authorization for request in server.requests] == [
            "Bearer old",
            "Bearer old",
            "Bearer new",
        ]


def test_refused_credentials_are_not_read_again_for_each_request() -> None:
    asked: list[int] = []
    time_s = 100.0

    def credentials() -> Credentials:
        asked.append(1)
        return Credentials(server.url, b"", b"", b"")

    with answering(status(401, "Unauthorized")) as server:
        api = KubernetesApi(credentials, clock=lambda: time_s)
        reads = []
        for passed_s in (0.0, 10.0, 19.0, 1.0):
            time_s += passed_s
            with pytest.raises(RetryableError, match="401"):
                api.node(ONE)
            reads.append(len(asked))
        assert reads == [2, 2, 2, 3]
        assert len(server.requests) == 4


def test_unreadable_credentials_are_reported_with_their_parameter() -> None:
    def credentials() -> Credentials:
        return Credentials.from_json(
            "{}", source="the parameter /regrow/drill/kubeconfig/remediate"
        )

    with pytest.raises(
        ConfigurationError, match="/regrow/drill/kubeconfig/remediate does not hold a kubeconfig"
    ):
        KubernetesClient(credentials).node(ONE)


@pytest.mark.parametrize("failed", [status(403, "Forbidden"), Answer(200, b"{}")])
def test_a_pod_that_could_not_be_deleted_is_reported_after_all_others_were_tried(
    failed: Answer,
) -> None:
    done = answer_json({"kind": "Status", "metadata": {}, "status": "Success"})
    with answering(failed, done) as server, pytest.raises(RetryableError):
        edge(server.url).delete_pods([pod(f"web-{number}") for number in range(5)], grace_s=0)
    assert {request.path for request in server.requests} == {
        f"/api/v1/namespaces/default/pods/web-{number}" for number in range(5)
    }
