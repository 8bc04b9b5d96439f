"""Wait until all Nodes are Ready, etcd has its voters and a snapshot is stored."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from uuid import uuid4

from functions.admin.answers.overview import OverviewReport
from functions.domain.objects.durations import duration_text
from functions.domain.objects.requests import ALL_CONTROL_PLANES, ReconcileRequest
from regrow import PROJECT
from regrow.aws import names
from regrow.aws.groups import Group
from regrow.aws.launches import lasting_refusal
from regrow.aws.reports import failed_launch
from regrow.basics.progress import Say
from regrow.cluster.create.boots import Boots, booting
from regrow.errors import NotReadError, UserMustActError, aws_errors
from regrow.installation import Account, Installation

READ_EVERY_S = 5.0
ASK_EVERY_S = 30.0
REPEAT_EVERY_S = 60.0
"""An unchanged state is shown again after this time."""
_MOST_REASONS = 5


@dataclass(frozen=True)
class Readiness:
    """`nodes` counts at most the desired capacity of each group. `ready` has all Ready machines."""

    ready: frozenset[str]
    nodes: int
    wanted_nodes: int
    voters: int
    wanted_voters: int
    has_snapshot: bool

    @classmethod
    def of(
        cls, cluster: str, groups: Sequence[Group], overview: OverviewReport | None
    ) -> Readiness:
        """`overview` is None while there is no cluster."""
        machines = overview["machines"] if overview else []
        ready = frozenset(one["machine"] for one in machines if one["ready"])
        desired = {group["AutoScalingGroupName"]: group["DesiredCapacity"] for group in groups}
        nodes = 0
        for group in groups:
            in_service = {
                member["InstanceId"]
                for member in group["Instances"]
                if member["LifecycleState"] == "InService"
            }
            nodes += min(len(in_service & ready), group["DesiredCapacity"])
        control_plane = overview["control_plane"] if overview else None
        members = control_plane["etcd"].get("members", []) if control_plane else []
        return cls(
            ready=ready,
            nodes=nodes,
            wanted_nodes=sum(desired.values()),
            voters=sum(member["responds"] and not member["is_learner"] for member in members),
            wanted_voters=desired.get(names.group(cluster), 1),
            # If the table cannot be read, this field is a mapping with the reason.
            has_snapshot=control_plane is not None
            and isinstance(control_plane["snapshot_at"], str),
        )

    @property
    def has_machines(self) -> bool:
        return self.nodes >= self.wanted_nodes and self.voters >= self.wanted_voters

    @property
    def is_complete(self) -> bool:
        return self.has_machines and self.has_snapshot

    @property
    def steps_done(self) -> int:
        return self.nodes + self.voters + self.has_snapshot

    def __str__(self) -> str:
        return (
            f"{self.nodes} of {self.wanted_nodes} Nodes are Ready, "
            f"{self.voters} of {self.wanted_voters} etcd voters answer, "
            f"{'a' if self.has_snapshot else 'no'} snapshot is stored"
        )


class Waiter:
    """Follows one cluster from its first boot until it heals itself."""

    def __init__(
        self,
        account: Account,
        cluster: str,
        say: Say,
        *,
        clock: Callable[[], float] = time.monotonic,
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        self.boots = Boots(account, cluster, say)
        self._cluster = cluster
        self._say = say
        self._clock = clock
        self._sleep = sleep
        self._installation = Installation(account, cluster, frozenset({"drill", "read"}))
        self._clients = {
            service: account.client(service) for service in ("autoscaling", "lambda", "sqs", "ssm")
        }
        self._began_at = self._waits_since = datetime.now(UTC)
        self._ask_at_s = 0.0

    def wait(self, patience: timedelta) -> None:
        """Raise ClickException if a launch or a boot fails, or if progress stops for `patience`."""
        # An earlier launch may have had the instance type that this run has just changed.
        self._waits_since = datetime.now(UTC)
        progress_at_s = shown_at_s = self._clock()
        most_done = 0
        groups: Sequence[Group] = ()
        overview = None
        shown = ""
        while True:
            try:
                groups = self.boots.groups()
                overview = self._overview()
                unread = ""
            except UserMustActError:
                raise
            except NotReadError as error:
                unread = f"the cluster cannot be read: {error.message}"
            readiness = Readiness.of(self._cluster, groups, overview)
            state = unread or str(readiness)
            if state != shown or self._clock() - shown_at_s >= REPEAT_EVERY_S:
                self._say(state)
                shown, shown_at_s = state, self._clock()
            if readiness.is_complete and not unread:
                return
            self.boots.check(groups, readiness.ready)
            self._hasten(groups, readiness, exists=bool(overview))
            if readiness.steps_done > most_done:
                most_done, progress_at_s = readiness.steps_done, self._clock()
            if self._clock() - progress_at_s >= patience.total_seconds():
                what = f"No progress for {duration_text(patience)}: {state}."
                machine = next(booting(groups, readiness.ready), None)
                reasons = list(_reasons(overview))[:_MOST_REASONS] if overview else []
                raise self.boots.failure("\n".join([what, *reasons]), machine)
            self._sleep(READ_EVERY_S)

    def _overview(self) -> OverviewReport | None:
        """The functions can read the cluster only after its first control plane published it."""
        creator = names.parameter(self._cluster, "initialised-by")
        with aws_errors():
            exists = self._clients["ssm"].get_parameters(Names=[creator])["Parameters"]
        return self._installation.read({"do": "explain"}) if exists else None

    def _hasten(self, groups: Sequence[Group], readiness: Readiness, *, exists: bool) -> None:
        """Ask for the work that a schedule would begin later, and show launches that fail.

        Only a sweep finds machines that were launched before the functions could act. A sweep
        requests the pass that takes the snapshot only every half hour.
        """
        if self._clock() < self._ask_at_s:
            return
        if exists:
            self._ask_at_s = self._clock() + ASK_EVERY_S
        try:
            with aws_errors():
                self._show_failed_launches(groups)
                if exists and not readiness.has_machines:
                    self._start_sweep()
                if exists and not readiness.has_snapshot:
                    self._request_control_plane_pass()
        except NotReadError as error:
            self.boots.say_once("AWS", error.then("Trying again."))

    def _show_failed_launches(self, groups: Sequence[Group]) -> None:
        for group in groups:
            name = group["AutoScalingGroupName"]
            if refusal := lasting_refusal(group, self._clients["autoscaling"], self._waits_since):
                raise self.boots.failure(refusal, None)
            if len(group["Instances"]) < group["DesiredCapacity"] and (
                failure := failed_launch(self._clients["autoscaling"], name, self._began_at)
            ):
                self.boots.say_once(name, failure)

    def _start_sweep(self) -> None:
        self._clients["lambda"].invoke(
            FunctionName=names.function(self._cluster, "sweep"),
            InvocationType="Event",
            Payload=(PROJECT / "events" / "sweep.json").read_bytes(),
        )

    def _request_control_plane_pass(self) -> None:
        sqs = self._clients["sqs"]
        request = ReconcileRequest(ALL_CONTROL_PLANES, "regrow create waits for the first snapshot")
        queue = names.resource(self._cluster, "pass.fifo")
        sqs.send_message(
            QueueUrl=sqs.get_queue_url(QueueName=queue)["QueueUrl"],
            MessageBody=request.to_json(),
            MessageGroupId=request.message_group,
            MessageDeduplicationId=str(uuid4()),
        )


def _reasons(overview: OverviewReport) -> Iterator[str]:
    """Yield what the functions know about the delay."""
    if held := overview["held"]:
        yield f"Regrow waits: {held}"
    if (planes := overview["control_plane"]) and (unknown := planes["etcd"].get("reason")):
        yield f"etcd cannot be read: {unknown}"
    for pause in overview["pauses"] or ():
        yield f"{pause['of']} is paused: {pause['reason']}"
    for alert in overview["alerts"]:
        yield f"Alert: {alert['subject']}"
    for machine in overview["machines"]:
        if not machine["ready"]:
            reason = machine["refused"] or machine["then"] or machine["reason"]
            yield f"{machine['machine']}: {reason}"
