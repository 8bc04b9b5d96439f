"""The answer to `report`: open cases, incidents, and the history of a machine."""

from typing import NotRequired, TypedDict

from functions.admin.answers.renewals import RenewalReport
from functions.admin.answers.totals import Totals
from functions.domain.objects.history import Entry, ImpactReport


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
    # The cause as the totals count it, such as `spot-interruption`.
    cause_code: str
    began_at: str
    ended_at: str | None
    result: str | None
    # Its five worst workloads. None if they are not recorded.
    impact: ImpactReport | None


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
    # At most the newest 1,000.
    incidents: list[IncidentReport]
    histories_not_read: int
    # Only a request with `since` gets these. They also count the incidents of observed groups.
    totals: Totals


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
