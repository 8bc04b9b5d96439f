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
    # None while the incident lasts.
    ended_at: str | None
    result: str | None
    # Its five worst workloads. None if they are not recorded.
    impact: ImpactReport | None


class SavedEvidence(TypedDict):
    """What Regrow has saved about a machine that failed."""

    at: str
    occasion: str
    # The likely cause.
    cause: str
    # The part that shows it.
    cause_in: str
    # The lines of each part.
    parts: dict[str, list[str]]
    # Why a part or the journals are missing.
    unread: dict[str, str]
    # The S3 URI at which the machine was asked to store its journals.
    journals: str


class RecentIncidents(TypedDict, total=False):
    # At most the newest 1,000.
    incidents: list[IncidentReport]
    # How many machines' histories were left out, or could not be read.
    histories_not_read: int
    # Only a request with `since` gets these. They also count the incidents of observed groups.
    totals: Totals


class Report(RecentIncidents):
    cluster: str
    # The dead machines that Regrow still works on.
    open_cases: list[CaseReport]
    # The machines that Regrow lets join.
    joining: list[JoinReport]
    # What Regrow would have done in groups that it only observes.
    observed: list[ObservationReport]
    # Only without a machine: the machines that have ended lately.
    ended: NotRequired[list[EndedMachine]]
    # Only without a machine: the latest renewal of each group. None if the table was not read.
    renewals: NotRequired[list[RenewalReport] | None]
    # Only with a machine: its instance id.
    machine: NotRequired[str]
    # Only with a machine: its latest entries, the oldest first.
    history: NotRequired[list[Entry]]
    # Only with a machine: Regrow has a record of it.
    has_record: NotRequired[bool]
    # Only with `--evidence` or `--html`.
    evidence: NotRequired[list[SavedEvidence]]
