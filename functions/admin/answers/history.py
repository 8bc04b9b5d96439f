"""The answer to `report`: open cases, incidents, and the history of a machine."""

from typing import NotRequired, TypedDict

from functions.admin.answers.renewals import RenewalReport
from functions.domain.objects.history import Entry


class CaseReport(TypedDict):
    instance: str
    opened_at: str
    phase: str
    group: str | None


class JoinReport(TypedDict):
    instance: str
    group: str
    issued_at: str


class ObservationReport(TypedDict):
    instance: str
    group: str
    verdict: str
    steps: list[str]
    since: str
    until: str | None
    drained_by_others: NotRequired[bool]


class EndedMachine(TypedDict):
    instance: str
    group: str | None
    node_name: str | None
    ended_at: str


class IncidentReport(TypedDict):
    instance: str
    group: str
    verdict: str
    cause: str
    began_at: str
    ended_at: str | None
    result: str | None


class SavedEvidence(TypedDict):
    """The fields are those of `MachineEvidence`."""

    at: str
    occasion: str
    cause: str
    cause_in: str
    parts: dict[str, list[str]]
    unread: dict[str, str]
    journals: str


class RecentIncidents(TypedDict, total=False):
    incidents: list[IncidentReport]
    histories_not_read: int


class Report(RecentIncidents):
    cluster: str
    open_cases: list[CaseReport]
    joining: list[JoinReport]
    # What Regrow would have done in groups that it only observes.
    observed: list[ObservationReport]
    # Only the report about the cluster has these. `renewals` is None if the table was not read.
    ended: NotRequired[list[EndedMachine]]
    renewals: NotRequired[list[RenewalReport] | None]
    # Only the report about one machine has these.
    machine: NotRequired[str]
    history: NotRequired[list[Entry]]
    has_record: NotRequired[bool]
    evidence: NotRequired[list[SavedEvidence]]
