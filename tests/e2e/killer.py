"""Kill the deployed `remediate` function in the middle of a pass."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

from lab.cloud.functions.faults import kill_function
from tests.e2e.scene import Scene

BACK_AFTER_S = 40.0
"""SQS delivers the message of a killed pass again after this time.

Until then, it delivers no other message of the same message group.
"""

_LOOK_EVERY_S = 0.005


@contextmanager
def killing(scene: Scene, after: tuple[str, ...]) -> Iterator[Killer]:
    """Kill passes after these steps. Their messages return after the normal visibility timeout.

    With a shorter timeout, SQS would also redeliver the messages of slow passes that still run. On
    a busy host, such duplicates would pile up.
    """
    killer = Killer(scene, after)
    killer.start()
    try:
        yield killer
    finally:
        killer.stop()


class Killer(threading.Thread):
    """Kills the execution environment of `remediate` when its log shows one of the given steps.

    Each step causes only one kill.
    """

    def __init__(self, scene: Scene, after: tuple[str, ...]) -> None:
        super().__init__(daemon=True)
        self._world = scene.cluster.world.place.directory
        self._function = scene.function("remediate")
        self._journal = scene.journal("remediate")
        self._after = after
        self._stopping = threading.Event()
        self.crashes: list[str] = []

    def run(self) -> None:
        while not self._stopping.is_set():
            for step in self._after:
                seen = step not in self.crashes and self._journal.lines(message="step", step=step)
                if seen and kill_function(self._world, self._function):
                    self.crashes.append(step)
            time.sleep(_LOOK_EVERY_S)

    def stop(self) -> None:
        self._stopping.set()
        self.join()
