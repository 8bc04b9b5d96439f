from __future__ import annotations

import ssl
import threading
from dataclasses import dataclass, field

from lab.cluster import wait_for
from lab.drills.helpers.api_writer import writing_steadily
from regrow.checks.writer import ApiServer


@dataclass(frozen=True)
class FirstWriteHangs(ApiServer):
    patches: list[bytes | None] = field(default_factory=list)
    times_out: threading.Event = field(default_factory=threading.Event)

    def request(self, method: str, path: str, body: bytes | None = None) -> bytes:
        self.patches.append(body)
        if self.patches[0] == body:
            self.times_out.wait(30)
            raise TimeoutError
        return b"{}"


def test_a_write_that_hangs_delays_no_other_and_is_not_confirmed() -> None:
    api = FirstWriteHangs("api.invalid", 443, ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
    with writing_steadily(api) as times_s:
        wait_for("further writes", lambda: len(times_s) > 3, within_s=10)
        api.times_out.set()

    _start, *confirmed, _end = times_s
    assert len(confirmed) == len(api.patches) - 1
    assert len(set(api.patches)) == len(api.patches)
