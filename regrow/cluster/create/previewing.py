"""What `check`, `diff` and the plan of `create` show. Nothing in the account changes."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from functions.domain.objects.printable import printable_lines
from regrow.aws import names
from regrow.aws.groups import control_planes, group_named
from regrow.aws.kms_keys import own_alias
from regrow.aws.lookups import if_allowed
from regrow.aws.stack import parameters_of, standing
from regrow.basics.changes import Action, Change
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Progress
from regrow.cluster.create.cost import monthly_cost
from regrow.cluster.create.given_subnets import affordable_settings
from regrow.cluster.create.planner import Creation
from regrow.cluster.create.prices import PriceList
from regrow.cluster.create.warnings import (
    account_warnings,
    expiry_warnings,
    warnings_about,
    zone_default_notes,
)
from regrow.cluster.file.cluster_spec import ClusterSpec
from regrow.deploy.secret_readers import exposures


@dataclass
class Entry:
    """One entry of `regrow diff`."""

    # The name of a stack, or of another thing.
    stack: str
    # `create`, `update`, `delete` or `keep`.
    action: str = "keep"
    # Stable. A line for each difference.
    changes: list[str] = field(default_factory=list)


def entries_of(changes: Iterable[Change]) -> list[Entry]:
    entries: dict[str, Entry] = {}
    for change in changes:
        entry = entries.setdefault(change.subject, Entry(change.short_subject))
        entry.changes += change.details
        if change.changes_something and entry.action == Action.KEEP:
            entry.action = change.action.value
    return list(entries.values())


def as_text(entries: Iterable[Entry]) -> str:
    lines = []
    for entry in entries:
        lines.append(f"{entry.action:<7} {entry.stack}")
        lines += [f"          {change}" for change in entry.changes]
    return printable_lines("\n".join(lines))


def as_warnings(warnings: Iterable[str]) -> str:
    return printable_lines("\n".join(f"Warning: {text}" for text in warnings))


class Preview:
    """Each method raises DeploymentError if a check of `create` fails."""

    def __init__(self, spec: ClusterSpec, session: Any) -> None:
        self.creation = Creation(spec, session, Progress(), is_plan=True)

    def entries(self) -> list[Entry]:
        """The functions are built in a folder of their own, so that `create` may run meanwhile."""
        with TemporaryDirectory(prefix="regrow-") as build:
            self.creation.build = Path(build)
            return entries_of(self.creation.changes())

    def warnings(self) -> list[str]:
        checked, spec, session = self.creation.checked, self.creation.spec, self.creation.session
        found = [*self.creation.warnings(), *warnings_about(spec, checked)]
        found += account_warnings(spec, checked, session)
        affordable_settings(spec, session.client("ec2"), found.append)
        if not checked.new:
            stack = standing(names.stack(spec.name, "cluster"), session.client("cloudformation"))
            found += zone_default_notes(spec, parameters_of(stack or {}))
            found += expiry_warnings(spec.name, session.client("dynamodb"), datetime.now(UTC))
            found += self._secret_warnings()
        # Several checks report the same denied call. EC2 ends each denial with another code.
        return list({text.partition(" Encoded authorization")[0]: text for text in found}.values())

    def _secret_warnings(self) -> list[str]:
        spec, session = self.creation.spec, self.creation.session
        autoscaling = session.client("autoscaling")
        machines = control_planes(spec.name, autoscaling)
        for name in spec.workers:
            group = group_named(names.group(spec.name, name), autoscaling) or {"Instances": []}
            machines += [one["InstanceId"] for one in group["Instances"][:1]]
        key = self.creation.secrets_key.key
        found = exposures(spec.name, key, lambda: machines, session, is_installed=False)
        return [one.text for one in found]

    def refusals(self) -> list[str]:
        """`check` and `diff` only warn of these, because they have no `--allow-downgrade`."""
        try:
            with if_allowed(self.creation.progress.say):
                self.creation.refuse_previous(allow_downgrade=False)
        except DeploymentError as refusal:
            return [f"`regrow create` would refuse: {refusal}"]
        return []

    def remarks(self) -> str:
        """Return the notes of the entries that were read, the warnings, and the monthly cost."""
        checked, spec, warnings = self.creation.checked, self.creation.spec, self.warnings()
        said = {*warnings, *(f"Warning: {warning}" for warning in warnings)}
        notes = "\n".join(note for note in self.creation.notes if note not in said)
        has_own_key = self.creation.secrets_key.key == own_alias(spec.name)
        cost = monthly_cost(
            spec, PriceList(self.creation.session), checked, has_own_key=has_own_key
        )
        return printable_lines("\n\n".join(filter(None, (notes, as_warnings(warnings), cost))))
