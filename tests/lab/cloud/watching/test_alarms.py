"""Every alarm fires when its condition holds, and clears afterwards.

Each metric comes from its real source.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta

import pytest

from functions.clients.log import Log
from functions.domain.machine.facts import Case, Phase
from functions.errors import RetryableError
from functions.join import approve
from functions.reconcile.plan import AlertLaunchFailed
from functions.reconcile.steps.joining import report_failed_launch
from functions.sweep.sweep import run_sweep
from infra.node.agent.main import NAMESPACE, dimensions_of
from infra.node.base.machine import Image, Machine
from infra.node.base.metadata import Identity
from lab.cloud import metrics
from lab.cloud.watching.evaluation import LOOKS_FURTHER_BACK, State
from lab.drills.helpers.csrs import client_csr
from regrow.deploy.monitoring.limits import MACHINES_REPORT_EACH_MIN, Limit, read_limits
from regrow.deploy.monitoring.template import alarm_name
from tests.lab.cloud.watching.watched import Watched
from tests.model.builders import CLUSTER, NOW, ONE, SETTINGS, TWO, WORKERS, not_ready
from tests.model.fakes import outside_of
from tests.model.world import Call, World
from tests.model.worlds import a_cluster
from tests.unit.functions.join.approve.cluster import Cluster, client_request, cluster

Tell = Callable[[Watched], None]
LIMITS = read_limits()


def machines_say(limit: Limit, worst: float) -> Tell:
    """Return a source in which one control plane reports the value `worst`.

    All other machines report a value well within the limit.
    """
    well = limit.bound + 10 if limit.below else 0
    said = [("drill-worker", well), ("drill-control-plane", worst), ("drill-control-plane", well)]

    def tell(watched: Watched) -> None:
        data = [
            {
                "MetricName": limit.name,
                "Dimensions": dimensions(group),
                "Timestamp": watched.now,
                "Value": value,
            }
            for group, value in said
        ]
        watched.client("cloudwatch").put_metric_data(Namespace=NAMESPACE, MetricData=data)

    return tell


def dimensions(group: str) -> list[dict[str, str]]:
    """Return the dimensions with which a machine's agent sends its metrics."""
    machine = Machine(
        Identity(ONE, "us-east-1a", "us-east-1", "10.77.1.1"), Image(), CLUSTER, "", group
    )
    return [
        {"Name": name, "Value": value}
        for name, value in dimensions_of(machine, control_plane=False).items()
    ]


def sweep(change: Callable[[World], object] = lambda _: None) -> Tell:
    def tell(watched: Watched) -> None:
        world = a_cluster()
        change(world)

        def run(journal: Log) -> None:
            run_sweep(replace(outside_of(world), log=journal), SETTINGS, now=NOW)

        watched.function_says("sweep", run)

    return tell


def approving(of: Callable[[], Cluster]) -> Tell:
    def run(journal: Log) -> None:
        approve.handle({}, replace(of().ports(), journal=journal), cluster=CLUSTER, now=NOW)

    return lambda watched: watched.function_says("approve", run)


def ec2_is_away(call: Call) -> None:
    if call.method == "instance":
        raise RetryableError("EC2 does not answer")


def give_up(watched: Watched) -> None:
    step = AlertLaunchFailed(ONE, WORKERS, "it never joined")
    watched.function_says(
        "remediate",
        lambda journal: report_failed_launch(
            step, replace(outside_of(World()), log=journal), at=NOW
        ),
    )


def a_case_of_three_hours(world: World) -> None:
    world.cases[ONE] = Case(ONE, NOW - timedelta(hours=3), Phase.CLEANING, WORKERS, ONE)


def messages(queue: str, count: int) -> Tell:
    """Return a source that keeps this many messages in the queue."""

    def tell(watched: Watched) -> None:
        sqs = watched.client("sqs")
        count_of = "ApproximateNumberOfMessages"
        url = sqs.get_queue_url(QueueName=f"regrow-{CLUSTER}-{queue}")["QueueUrl"]
        there = int(
            sqs.get_queue_attributes(QueueUrl=url, AttributeNames=[count_of])["Attributes"][
                count_of
            ]
        )
        if there > count:
            # SQS allows one purge a minute, and the minutes of these tests pass faster.
            while found := sqs.receive_message(QueueUrl=url).get("Messages"):
                sqs.delete_message(QueueUrl=url, ReceiptHandle=found[0]["ReceiptHandle"])
        elif there < count:
            fifo = (
                {"MessageGroupId": ONE, "MessageDeduplicationId": str(watched.now)}
                if "fifo" in queue
                else {}
            )
            sqs.send_message(QueueUrl=url, MessageBody="{}", **fifo)

    return tell


def errors(function: str, count: int) -> Tell:
    """Return a source that reports Lambda's own Errors metric for a function.

    tests/lab/cloud/functions has a test in which an invocation really fails.
    """
    of = {"FunctionName": f"regrow-{CLUSTER}-{function}"}
    return lambda watched: metrics.put("AWS/Lambda", {"Errors": count}, of, watched.now)


def nothing(watched: Watched) -> None:
    """Report no metrics."""


WELL_AND_NOT: dict[str, tuple[Tell, Tell]] = {
    "NodesNotReady": (sweep(), sweep(lambda world: world.nodes.update({ONE: not_ready()}))),
    "MachinesMissing": (
        sweep(),
        sweep(
            lambda world: world.groups.update({WORKERS: replace(world.groups[WORKERS], desired=3)})
        ),
    ),
    "PodsPending": (
        sweep(),
        sweep(lambda world: world.pending_since.append(NOW - timedelta(minutes=11))),
    ),
    "OldestCaseMinutes": (sweep(), sweep(a_case_of_three_hours)),
    "CertificateRequestsPending": (
        approving(cluster),
        approving(lambda: cluster(client_request(), before=ec2_is_away)),
    ),
    "CertificateRequestsDenied": (
        nothing,
        approving(lambda: cluster(client_request(client_csr(TWO)))),
    ),
    "LaunchesGivenUp": (nothing, give_up),
    "Sweeps": (sweep(), nothing),
    "IdentityLeftPercent": (sweep(), sweep(lambda world: setattr(world, "identity_left", 0.49))),
    "InboxAgeSeconds": (messages("inbox", 0), messages("inbox", 1)),
    "PassAgeSeconds": (messages("pass.fifo", 0), messages("pass.fifo", 1)),
    "PassDeadLetters": (messages("pass-dead.fifo", 0), messages("pass-dead.fifo", 1)),
    "InboxDeadLetters": (messages("inbox-dead", 0), messages("inbox-dead", 1)),
    **{
        f"{name.capitalize()}Errors": (errors(name, 0), errors(name, 1))
        for name in ("intake", "remediate", "mint", "approve")
    },
    **{
        limit.name: (
            machines_say(limit, limit.bound),
            machines_say(limit, limit.bound + (-1 if limit.below else 1)),
        )
        for limit in LIMITS
        if limit.of.reported_by_machines
    },
}


def test_every_alarm_of_the_stack_is_tested(watched: Watched) -> None:
    kinds = [one["Type"] for one in watched.template["Resources"].values()]
    assert kinds.count("AWS::CloudWatch::Alarm") == len(LIMITS) == len(WELL_AND_NOT)


@pytest.mark.parametrize("limit", LIMITS, ids=lambda limit: limit.name)
def test_an_alarm_fires_once_and_clears_once(watched: Watched, limit: Limit) -> None:
    well, wrong = WELL_AND_NOT[limit.name]
    alarm = alarm_name(limit, CLUSTER)
    longest = limit.minutes + 5 * (1 + LOOKS_FURTHER_BACK) + 1
    watched.until(alarm, State.OK, well, within=limit.minutes + 1)
    watched.events.clear()
    took = watched.until(alarm, State.ALARM, wrong, within=longest)
    exact_to = MACHINES_REPORT_EACH_MIN if limit.of.reported_by_machines else 1
    assert limit.summed or took > limit.minutes - exact_to, "it fired too soon"
    watched.until(alarm, State.OK, well, within=longest * 2)
    assert watched.changes(alarm) == ["ALARM", "OK"]
