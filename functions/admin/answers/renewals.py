"""Outdated machines and renewals."""

from typing import Literal, NotRequired, TypedDict


class OutdatedFields(TypedDict):
    # None if that is not known. `outdated_reason` then says why.
    outdated: bool | None
    outdated_by: str | None
    outdated_reason: str | None


class RenewalReport(TypedDict):
    group: str
    stage: str
    open: bool
    reason: str
    # It is open, but an obstacle such as a PDB keeps it from advancing. `reason` names that.
    blocked: bool
    # It has stopped at machines with local volumes. `details` has the remedy.
    refused: bool
    details: list[str]
    by_command: bool
    since: str
    changed_at: str
    total: int
    remaining: int
    # It has ended, but a drain still runs or Regrow's taints are left.
    cleaning_up: bool


class MachineToRenew(OutdatedFields):
    machine: str
    protected: bool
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
    would: NotRequired[Literal["renew"]]
    did: NotRequired[Literal["renew"]]
    stop: bool
    renewals: list[RenewalReport]
    groups: list[GroupToRenew]
    skipped: NotRequired[list[SkippedGroup]]
