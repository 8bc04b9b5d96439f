"""The pager gets each urgent alert, and its incidents close when the cluster is whole again."""

from __future__ import annotations

from typing import TYPE_CHECKING

from functions.domain.alerts.urgency import INCIDENTS, PAGES_AFTER, incident_of
from tests.faults.helpers.restores import MINUTE
from tests.faults.state_machine.rules import require

if TYPE_CHECKING:
    from tests.faults.state_machine.cluster import Cluster

# These page only after their cause has lasted, or unless a graver incident explains them.
_PAGE_LATER = {*PAGES_AFTER, "repair-paused", "no-ready-worker", "no-successor", "workload-down"}
# A gap in the sweeps restarts an incident's wait once, and the cause may be seen a little longer.
_SLACK = 10 * MINUTE


class PagingRules:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.world = cluster, cluster.world
        self._seen_alerts, self._excused_until = 0, self.world.now

    def check(self) -> None:
        world = self.world
        new, self._seen_alerts = world.alerts[self._seen_alerts :], len(world.alerts)
        if self.cluster.calls_fail:
            # The sweep repeats a failed page, and the others wait for that.
            self._excused_until = world.now + MINUTE
        if self.cluster.calls_fail or world.now < self._excused_until:
            return
        for name in {kind.partition(" ")[0] for kind, _ in new} - _PAGE_LATER:
            if incident := incident_of(name):
                require(incident.name in world.open_incidents, "an urgent alert did not page", name)

    def wait_for_incidents(self) -> None:
        """Let the sweeps run without gaps until each incident that can close has closed."""
        world = self.world
        waits = {one.name: one.over_after for one in INCIDENTS if one.over_after}

        def still_open() -> list[str]:
            # A stranded volume keeps a database down until a person acts.
            lasting = {"workload-down"} if self.cluster.impact_rules.down() else set()
            return sorted(world.open_incidents & waits.keys() - lasting)

        if opened := still_open():
            longest = max(waits[name] for name in opened)
            self.cluster.run(longest + _SLACK, until=lambda: not still_open(), skips=False)
        require(not still_open(), "an incident outlasts its cause", *still_open())
