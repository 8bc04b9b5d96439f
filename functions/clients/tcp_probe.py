"""Find out which hosts answer a TCP connection, without a line in the server's log.

A kubelet logs each connection that it accepts and that ends without a TLS handshake. So the probe
withholds the last ACK of the TCP handshake, and sends a reset instead, as HAProxy's TCP checks do.
Linux delays that ACK for at most 200 ms. If the reset is later, the probe is still right.
"""

from __future__ import annotations

import errno
import selectors
import socket
import struct
import sys
import time
from collections import deque
from collections.abc import Collection
from contextlib import ExitStack
from threading import BoundedSemaphore

from functions.domain.machine.silent_hosts import PROBE_TIMEOUT_S, Probe

# A Lambda function may have 1,024 open files, and the other passes of its batch need some too.
AT_ONCE = 700
# After so many new connections, the answers are read, so that their resets are in time.
_IN_A_ROW = 50
_RESET_ON_CLOSE = struct.pack("ii", 1, 0)
_sockets = BoundedSemaphore(AT_ONCE)


def probe(
    addresses: Collection[str], port: int, timeout_s: float = PROBE_TIMEOUT_S
) -> dict[str, Probe]:
    results = dict.fromkeys(addresses, Probe.FAILED)
    waiting = deque(results)
    # The oldest connection comes first.
    deadlines: dict[socket.socket, tuple[float, str]] = {}

    def end(connection: socket.socket, result: Probe) -> None:
        results[deadlines.pop(connection)[1]] = result
        selector.unregister(connection)
        connection.close()
        _sockets.release()

    def end_all() -> None:
        for connection in list(deadlines):
            end(connection, Probe.FAILED)

    with ExitStack() as stack:
        try:
            selector = stack.enter_context(selectors.DefaultSelector())
        except OSError:
            return results
        stack.callback(end_all)
        while waiting or deadlines:
            left = _IN_A_ROW
            while waiting and left and _sockets.acquire(blocking=not deadlines):
                left -= 1
                address = waiting.popleft()
                begun = _connect(address, port)
                if isinstance(begun, Probe):
                    results[address] = begun
                    _sockets.release()
                else:
                    selector.register(begun, selectors.EVENT_WRITE, begun)
                    deadlines[begun] = (time.monotonic() + timeout_s, address)
            # A busy process may be late here. So an answer counts even after its deadline.
            now_s = time.monotonic()
            first_s = next(iter(deadlines.values()))[0] if deadlines and left else now_s
            for key, _ in selector.select(max(0, first_s - now_s)):
                end(key.data, _result(key.data.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)))
            for connection in [one for one, (end_s, _) in deadlines.items() if end_s <= now_s]:
                end(connection, Probe.SILENT)
    return results


def _connect(address: str, port: int) -> socket.socket | Probe:
    with ExitStack() as stack:
        try:
            family = socket.AF_INET6 if ":" in address else socket.AF_INET
            connection = stack.enter_context(socket.socket(family))
            connection.setblocking(False)
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
            if sys.platform == "linux":
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)
            error = connection.connect_ex((address, port))
        except OSError:
            return Probe.FAILED
        if error != errno.EINPROGRESS:
            return _result(error)
        stack.pop_all()
    return connection


def _result(error: int) -> Probe:
    """A VPC drops packets to a dead host. "No route to host" may come from a live firewall."""
    return Probe.ANSWERED if error in (0, errno.ECONNREFUSED) else Probe.FAILED
