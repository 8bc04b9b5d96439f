"""Print as JSON what the commands for existing control planes store.

`record.printed_in_copy` starts this program.
"""

from __future__ import annotations

import json
from pathlib import Path

from tests.integration.deploy.control_planes import GROUP, control_planes
from tests.integration.deploy.recorded import recorded
from tests.released.installing import note_change
from tests.released.terminal import Terminal, running_functions

if __name__ == "__main__":
    terminal = Terminal()
    with (
        recorded(Path.cwd()) as world,
        control_planes(world),
        running_functions(**world.of_functions),
    ):
        terminal.type("protect --yes", "before the installation")
        for line in ("install --subnet-ids none --yes", "protect", "protect --dry-run -o json"):
            terminal.type(line)
        for line in (
            "protect --back-up-authorities --yes",
            "heal control-planes --yes",
            "observe control-planes --yes",
            "protect --undo --yes",
        ):
            note_change(world.site, terminal, line, group=GROUP)
        for line in ("settings -o json", "settings set REGROW_ALERT_LEVEL all --dry-run -o json"):
            terminal.type(line)
    print(json.dumps(terminal.seen))
