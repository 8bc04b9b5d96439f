"""Evaluate CloudWatch alarms once a minute, and send notifications when a state changes."""

from __future__ import annotations

import logging
import threading
from collections import defaultdict
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from operator import ge, gt, le, lt

from moto.cloudwatch.models import Alarm, MetricDatumBase, cloudwatch_backends
from moto.sqs.models import sqs_backends

from lab.cloud import metrics
from lab.cloud.events.payloads import Location, Publish
from lab.cloud.extension import ACCOUNT, REGION
from lab.cloud.queues.destinations import send
from lab.cloud.watching import notifications
from lab.cloud.watching.evaluation import LOOKS_FURTHER_BACK, Rule, State, evaluate
from lab.cloud.watching.series import series_of

log = logging.getLogger(__name__)

_COMPARISONS = {
    "GreaterThanThreshold": gt,
    "GreaterThanOrEqualToThreshold": ge,
    "LessThanThreshold": lt,
    "LessThanOrEqualToThreshold": le,
}
_ACTIONS = {
    State.ALARM: "alarm_actions",
    State.OK: "ok_actions",
    State.UNKNOWN: "insufficient_data_actions",
}


class Watch:
    """Evaluates all alarms of moto's CloudWatch."""

    def __init__(self, publish: Publish, second_s: float = 1.0) -> None:
        """`second_s` says how long one second of an alarm's periods lasts."""
        self._publish = publish
        self._second_s = second_s
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name="alarms", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        """Stop the evaluations and wait for their thread. Do nothing if they never started."""
        if not self._stopping.is_set() and self._thread.ident is not None:
            self._stopping.set()
            self._thread.join()

    def evaluate(self, now: datetime) -> None:
        """Update the metrics of all queues, and then the state of each alarm, as of `now`."""
        _measure_queues(now)
        backend = cloudwatch_backends[ACCOUNT][REGION]
        data: defaultdict[tuple[str, str], list[MetricDatumBase]] = defaultdict(list)
        for datum in list(backend.metric_data):
            data[datum.namespace, datum.name].append(datum)
        for alarm in list(backend.alarms.values()):
            try:
                self._evaluate_alarm(alarm, data, now)
            except NotImplementedError as error:
                log.error("An alarm cannot be evaluated, so it never fires: %s", error)

    def _evaluate_alarm(
        self, alarm: Alarm, data: defaultdict[tuple[str, str], list[MetricDatumBase]], now: datetime
    ) -> None:
        """Evaluate one alarm, and change its state if necessary.

        `data` has the data points of all metrics, by namespace and name. Raise NotImplementedError
        if the local CloudWatch cannot evaluate this kind of alarm.
        """
        series = series_of(alarm)
        compare = _COMPARISONS.get(alarm.comparison_operator)
        if compare is None:
            raise NotImplementedError(f"{alarm.name} compares by {alarm.comparison_operator}")
        threshold = float(alarm.threshold)
        periods = int(alarm.evaluation_periods)
        rule = Rule(
            periods=periods,
            to_alarm=int(alarm.datapoints_to_alarm or periods),
            breaches=lambda value: compare(value, threshold),
            missing=alarm.treat_missing_data or "missing",
        )
        data_points = data[series.namespace, series.name]
        periods_to_read = periods + LOOKS_FURTHER_BACK
        values = series.values(data_points, now, periods_to_read, self._second_s)
        before = State(alarm.state_value)
        state = evaluate(values, rule, before)
        if state is not before:
            reason = _reason(alarm, values[-periods:])
            self._change(alarm, state, reason, now)

    def _change(self, alarm: Alarm, state: State, reason: str, now: datetime) -> None:
        """Store the new state, publish its event, and notify the alarm's actions if enabled."""
        before = State(alarm.state_value)
        since = alarm.state_updated_timestamp
        change = notifications.Change(alarm, before, alarm.state_reason, since, state, reason, now)
        alarm.update_state(reason, "{}", state.value)
        log.info("%s is %s: %s", alarm.name, state.value, reason)
        location = Location(ACCOUNT, REGION)
        self._publish(notifications.event(change, location))
        if alarm.actions_enabled:
            message = notifications.message(change, location)
            for arn in getattr(alarm, _ACTIONS[state]):
                send(arn, message, subject=notifications.subject(change))

    def _run(self) -> None:
        """Evaluate all alarms once a minute, until `stop` is called."""
        while not self._stopping.wait(60 * self._second_s):
            try:
                self.evaluate(datetime.now(UTC))
            except Exception:
                log.exception("The alarms could not be evaluated")


def _reason(alarm: Alarm, values: Sequence[float | None]) -> str:
    """Return the reason for a new state: the last values and the alarm's condition."""
    value_texts = ["none" if value is None else f"{value:g}" for value in values]
    shown = ", ".join(value_texts)
    threshold = float(alarm.threshold)
    condition = f"{alarm.comparison_operator} {threshold:g}"
    return f"Threshold Crossed: the last values are {shown}; {condition}."


def _measure_queues(now: datetime) -> None:
    """Store the queue metrics that SQS itself sends to CloudWatch each minute."""
    at = now - timedelta(milliseconds=1)
    queues = sqs_backends[ACCOUNT][REGION].queues
    for name, queue in list(queues.items()):
        messages = queue.messages
        sent_s = [(message.sent_timestamp or 0) / 1000 for message in messages]
        oldest_s = min(sent_s, default=now.timestamp())
        oldest_age_s = max(0.0, now.timestamp() - oldest_s)
        values = {
            "ApproximateNumberOfMessagesVisible": len(messages),
            "ApproximateAgeOfOldestMessage": oldest_age_s,
        }
        metrics.put("AWS/SQS", values, {"QueueName": name}, at)
