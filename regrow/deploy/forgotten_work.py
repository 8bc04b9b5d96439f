"""Name the work in AWS that Regrow may have begun, and that a new table does not know.

AWS does not record who has asked for it. It may be the operator's, so Regrow must not undo it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from functions.domain.objects.printable import command_line
from functions.domain.objects.resources import REBALANCE_PROCESS, REFRESH_PROCESS, Group, Role


def forgotten_work(groups: Iterable[Group]) -> Iterator[str]:
    """Yield the notes of a plan that creates the table again."""
    yield "The new table has no pauses, and no open renewal or restore. Repeat those that you need."
    for group in groups:
        workers = group.members if group.role is Role.WORKER else ()
        unprotect = ("set-instance-protection", "--no-protected-from-scale-in", "--instance-ids")
        for what, call, subjects in (
            (
                "workers in standby",
                ("exit-standby", "--instance-ids"),
                [one.id for one in workers if one.in_standby],
            ),
            (
                "workers with protection from scale-in",
                unprotect,
                [one.id for one in workers if one.scale_in_protected],
            ),
            (
                "suspended processes",
                ("resume-processes", "--scaling-processes"),
                sorted(group.suspended_processes & {REBALANCE_PROCESS, REFRESH_PROCESS}),
            ),
        ):
            if subjects:
                of_group = ("--auto-scaling-group-name", group.name)
                command = command_line("aws", "autoscaling", *call, *subjects, *of_group)
                yield f"{group.name} keeps its {what}. If Regrow has done that, run: {command}"
