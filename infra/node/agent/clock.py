"""Measures how far this machine's clock is off.

The reference is AWS's time service, or else the time in an answer of an AWS API.
"""

from __future__ import annotations

import http.client
import socket
import struct
import time
from email.utils import parsedate_to_datetime
from urllib.parse import urlsplit

TIME_SERVICE = ("169.254.169.123", 123)
"""Amazon Time Sync Service, in every VPC (EC2 user guide, "Set the time reference")."""
WITHIN_S = 2.0
"""The time limit for each network operation with the time service or the server."""
_SINCE_1900_S = 2_208_988_800
"""The seconds from 1900, when NTP's time begins, to 1970, when Unix time begins."""
# A request of NTP version 4, from a client.
_REQUEST = b"\x23" + bytes(47)


def offset_by_ntp(service: tuple[str, int] = TIME_SERVICE, within_s: float = WITHIN_S) -> float:
    """Return how many seconds this clock is behind the time service (RFC 5905).

    A negative value means that this clock is ahead. Raises OSError if the service does not answer,
    or if its answer has no valid time.
    """
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as connection:
        connection.settimeout(within_s)
        connection.connect(service)
        request_sent = time.time()
        connection.send(_REQUEST)
        answer = connection.recv(512)
        answer_received = time.time()
    is_incomplete = len(answer) < 48
    # The second byte is the stratum. With stratum 0, the answer has no valid time.
    if is_incomplete or answer[1] == 0:
        raise OSError(f"{service[0]} sent no valid time")
    request_received = _seconds(answer[32:40])
    answer_sent = _seconds(answer[40:48])
    # Each difference includes the travel time, with opposite signs. So the mean cancels it.
    request_difference_s = request_received - request_sent
    answer_difference_s = answer_sent - answer_received
    return (request_difference_s + answer_difference_s) / 2


def _seconds(timestamp: bytes) -> float:
    """Convert an NTP timestamp, which counts from 1900, to seconds since 1970."""
    seconds, fraction = struct.unpack(">II", timestamp)
    whole_seconds = seconds - _SINCE_1900_S
    fraction_s = fraction / 2**32
    return float(whole_seconds + fraction_s)


def offset_by_http(url: str, within_s: float = WITHIN_S) -> float:
    """Return how many seconds this clock is at least behind a server. A negative value means ahead.

    Only a minimum is known, because the server's Date header has whole seconds. Raises OSError if
    the server does not answer, or sends no such header.
    """
    scheme, host, *_ = urlsplit(url)
    connection = _connection(scheme, host, within_s)
    try:
        asked = time.time()
        connection.request("HEAD", "/")
        date = connection.getresponse().getheader("Date")
        answered = time.time()
    except http.client.HTTPException as problem:
        raise OSError(f"{host}: {problem!r}") from problem
    finally:
        connection.close()
    if date is None:
        raise OSError(f"{host} sent no Date header")
    server_time = parsedate_to_datetime(date).timestamp()
    return at_least(server_time, asked, answered)


def _connection(scheme: str, host: str, within_s: float) -> http.client.HTTPConnection:
    """Return a connection that is not open yet. Only the scheme `https` gets TLS."""
    if scheme == "https":
        return http.client.HTTPSConnection(host, timeout=within_s)
    return http.client.HTTPConnection(host, timeout=within_s)


def at_least(server_time: float, asked: float, heard: float) -> float:
    """Return the smallest offset that explains the server's time.

    `asked` and `heard` are the times on this machine before and after the request. The server cuts
    off fractions, so its real time was up to a second later. The result is 0 if both clocks may
    agree.

    For example, if `asked` is 100.0 and `heard` is 100.5, the server's time 103 gives 2.5. The
    server's time 97 gives -2.0.
    """
    if server_time > heard:
        return server_time - heard
    return min(0.0, server_time + 1 - asked)
