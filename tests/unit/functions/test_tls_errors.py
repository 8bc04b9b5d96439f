"""A TLS connection that breaks does not take the thread's other connections with it."""

import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest
from botocore.exceptions import ConnectionClosedError
from urllib3.exceptions import ProtocolError
from werkzeug.serving import generate_adhoc_ssl_context

from functions.clients import aws, kubernetes_api
from functions.errors import RetryableError


def connected(context):
    """Return both ends of a TLS connection."""
    trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    trusting.check_hostname, trusting.verify_mode = False, ssl.CERT_NONE
    near, far = socket.socketpair()
    with ThreadPoolExecutor() as pool:
        server = pool.submit(context.wrap_socket, far, server_side=True)
        return trusting.wrap_socket(near), server.result()


@pytest.mark.parametrize(
    ("translating", "error"),
    [
        (partial(kubernetes_api.translate_errors, "get Node"), ProtocolError()),
        (partial(aws.translate_errors, "EC2", "Describe"), ConnectionClosedError(endpoint_url="")),
    ],
)
def test_after_a_failed_write_another_connection_still_waits_for_its_answer(translating, error):
    context = generate_adhoc_ssl_context()
    (healthy, its_server), (broken, gone) = connected(context), connected(context)
    with healthy, its_server, broken:
        # The first read ends the handshake, which would clear the error too.
        its_server.sendall(b"x")
        assert healthy.recv(1) == b"x"
        gone.close()
        with pytest.raises(BrokenPipeError):
            broken.sendall(b"request")
        with pytest.raises(RetryableError), translating():
            raise error
        healthy.setblocking(False)
        with pytest.raises(ssl.SSLWantReadError):
            healthy.recv(1)
