"""Outdated machines and renewals."""

from typing import Literal, NotRequired, TypedDict


class OutdatedFields(TypedDict):
    # Stable. Whether a renewal would replace the machine. None if that is not known, as when Regrow
    # cannot read the launch template.
    outdated: bool | None
    # What is outdated.
    outdated_by: str | None
    # Why it is outdated, or why that is not known.
    outdated_reason: str | None


class RenewalReport(TypedDict):
    group: str
    stage: str
    # It has not ended yet.
    open: bool
    reason: str
    # It is open, but an obstacle such as a PDB keeps it from advancing. `reason` names that.
    blocked: bool
    # It has stopped at machines with local volumes. `details` has the remedy.
    refused: bool
    details: list[str]
    # The operator has asked for it.
    by_command: bool
    since: str
    changed_at: str
    # How many machines it replaces.
    total: int
    # How many of them are not replaced yet.
    remaining: int
    # It has ended, but a drain still runs or Regrow's taints are left.
    cleaning_up: bool


class MachineToRenew(OutdatedFields):
    machine: str
    # It is a worker that is protected from scale-in.
    protected: bool
    # A sentence about its pods that no other Node could run.
    without_place: str | None


class GroupToRenew(TypedDict):
    """The answer to a stop has only `group`."""

    group: str
    role: NotRequired[str | None]
    size: NotRequired[int]
    percent: NotRequired[int | None]
    machines: NotRequired[list[MachineToRenew]]


class SkippedGroup(TypedDict):
    group: str
    reason: str


class RenewAnswer(TypedDict):
    # A dry run has this in place of `did`.
    would: NotRequired[Literal["renew"]]
    did: NotRequired[Literal["renew"]]
    # The request was to stop.
    stop: bool
    renewals: list[RenewalReport]
    groups: list[GroupToRenew]
    # The groups that Regrow must leave out.
    skipped: NotRequired[list[SkippedGroup]]
