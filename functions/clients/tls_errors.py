"""Keep the error of one TLS connection from failing the others.

OpenSSL has one queue of errors for each thread. After a failed write, Python leaves the error in
it, and raises it again when any other connection of that thread waits for an answer
(https://github.com/python/cpython/issues/148594).
"""

import ssl


def clear_tls_errors() -> None:
    """Empty this thread's queue. Python does that whenever it makes a TLS object."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.wrap_bio(ssl.MemoryBIO(), ssl.MemoryBIO(), server_side=True)
