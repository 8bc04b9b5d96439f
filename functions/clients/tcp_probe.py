"""Find out which hosts answer a TCP connection. No data is sent."""

from __future__ import annotations

import socket
from collections.abc import Collection
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from functions.domain.silent_hosts import Probe

# Linux repeats a lost SYN after one second, so a single lost packet is no silence.
TIMEOUT_S = 2.5
# A Lambda function may have 1,024 threads and as many open files.
_AT_ONCE = 200


def probe(addresses: Collection[str], port: int, timeout_s: float = TIMEOUT_S) -> dict[str, Probe]:
    with ThreadPoolExecutor(_AT_ONCE) as pool:
        results = pool.map(partial(_connect, port=port, timeout_s=timeout_s), addresses)
        return dict(zip(addresses, results, strict=True))


def _connect(address: str, *, port: int, timeout_s: float) -> Probe:
    try:
        socket.create_connection((address, port), timeout_s).close()
    except ConnectionRefusedError:
        return Probe.ANSWERED
    except TimeoutError:
        return Probe.SILENT
    except OSError:
        # A VPC drops packets to a dead host. "No route to host" may come from a live firewall.
        return Probe.FAILED
    return Probe.ANSWERED
