"""A user who runs commands in an account that records each change."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from tests.integration.deploy.computer import Computer
from tests.integration.deploy.recorded import Recorded, planned

INSTALL = "install --subnet-ids none"
DEPLOY = "deploy -c released"


@dataclass(frozen=True)
class User:
    world: Recorded
    computer: Computer
    folder: Path

    def runs_as_planned(self, line: str, exit_code: int = 0) -> str:
        """Return the text of the plan, if the command keeps to it and needs no second run."""
        self.world.changed()
        plan = self.computer.plan(line)
        assert self.world.changed() == set(), "a dry run changes nothing"
        self.computer.run(f"{line} --yes", exit_code)
        changed = self.world.changed()
        assert changed == planned(plan) != set(), changed ^ planned(plan)
        again = self.computer.run(line, exit_code)
        assert "There is nothing to change." in again.stderr
        assert self.world.changed() == set()
        return str(plan["plan"])

    def code(self) -> set[str]:
        return {function["CodeSha256"] for function in self.world.functions().values()}
