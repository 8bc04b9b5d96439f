"""Copies the error of an API server that does not start to the boot log, and so to the alert.

kubeadm itself only says after minutes that it has waited in vain.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from ..base.failures import NodeError
from ..base.machine import log

POD_LOGS = Path("/var/log/pods")


def last_error(folder: Path = POD_LOGS) -> str:
    """The kubelet names each log after the number of restarts, and keeps the last two."""
    logs = folder.glob("kube-system_kube-apiserver-*/kube-apiserver/[0-9]*.log")
    for ended in sorted(logs, key=lambda file: int(file.stem))[-2:-1]:
        # The kubelet may delete it at this moment.
        with suppress(FileNotFoundError):
            lines = ended.read_text(errors="replace").splitlines()
            # A line begins with its time, its stream and a flag.
            texts = [line.split(" ", 3)[-1].strip() for line in lines if " stderr " in line]
            return f"the API server has exited: {' '.join(list(filter(None, texts))[-2:])[-700:]}"
    return ""


@contextmanager
def reporting_errors(folder: Path = POD_LOGS) -> Iterator[None]:
    ended = threading.Event()

    def watch() -> None:
        logged = ""
        while not ended.wait(3.0):
            if (error := last_error(folder)) and error != logged:
                log(logged := error)

    threading.Thread(target=watch, daemon=True).start()
    try:
        yield
    except NodeError as problem:
        if error := last_error(folder):
            raise NodeError(f"{problem}; {error}") from problem
        raise
    finally:
        ended.set()
