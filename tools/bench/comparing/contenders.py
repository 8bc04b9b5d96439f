"""Let two versions of Regrow and the peer take turns in one cluster.

Each turn has new fake machines. It begins with empty queues and with the table of the new cluster,
so that no turn inherits the work of another.
"""

from __future__ import annotations

import io
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from uuid import uuid4

from lab.cluster import Cluster, create_again, wait_for
from lab.drills.drains.spot_storm import PODS_EACH, SPOT, recorded
from lab.drills.helpers.actions import all_rules
from lab.drills.helpers.many_nodes import NAMESPACE, Crowd, crowd
from lab.drills.helpers.termination_handler import termination_handler
from lab.paths import CHECKOUT
from lab.progress import Progress
from tools.bench.comparing.rows import Contender

_PURGES_EVERY_S = 61.0
"""SQS purges a queue at most once in 60 s."""


def in_turns(contenders: Sequence[Contender], runs: int) -> Iterator[tuple[int, Contender]]:
    """Yield the number of each run with each contender.

    Every second run has the reverse order, so that a host that gets slower favours nobody.
    """
    for run in range(1, runs + 1):
        for contender in contenders if run % 2 else reversed(contenders):
            yield run, contender


class Turns:
    """Takes over a new cluster of this checkout. `commit` is the folder of the other version."""

    def __init__(self, cluster: Cluster, commit: Path) -> None:
        self.cluster = cluster
        self._trees = {Contender.REGROW: CHECKOUT, Contender.COMMIT: commit}
        self._deployed = Contender.REGROW
        self._table = f"regrow-{cluster.name}"
        self._may_purge_at = 0.0
        self._finish_first_work()
        self._switch_regrow(on=False)
        self._first_items = self._items()

    @contextmanager
    def turn(self, contender: Contender, machines: int, *, grace_s: int = 0) -> Iterator[Crowd]:
        """Yield Spot machines with pods and a termination hook, which only `contender` looks after.

        `grace_s` is the grace period of the pods.
        """
        name = f"turn-{uuid4().hex[:6]}"
        with crowd(self.cluster, name, machines, template=SPOT) as workers:
            self._prepare(workers, grace_s)
            looking_after = (
                termination_handler(self.cluster, workers.machines)
                if contender is Contender.PEER
                else self._regrow(contender, workers)
            )
            with workers.beating(), looking_after:
                yield workers
            # The group would wait for its hook and for the shutdown of each machine.
            self.cluster.client("ec2").terminate_instances(
                InstanceIds=list(workers.machines), SkipOsShutdown=True
            )

    def retire_environments(self) -> None:
        """Let Lambda retire all environments, as it does after each change of a configuration."""
        functions = self.cluster.client("lambda")
        for function in functions.list_functions()["Functions"]:
            variables = {**function["Environment"]["Variables"], "BENCH_TURN": uuid4().hex}
            functions.update_function_configuration(
                FunctionName=function["FunctionName"], Environment={"Variables": variables}
            )

    def _finish_first_work(self) -> None:
        """Each turn would repeat what the table lacks, on the processors that are measured."""
        self.cluster.sweep()

        def stored() -> set[str]:
            return {item["sk"]["S"] for item in self.cluster.query("control-plane")}

        wait_for(
            "the first snapshot of etcd and the first check of certificates",
            lambda: stored() >= {"snapshot", "upkeep"},
            every_s=1.0,
        )

    def _prepare(self, workers: Crowd, grace_s: int) -> None:
        self.cluster.client("autoscaling").put_lifecycle_hook(
            AutoScalingGroupName=workers.group,
            LifecycleHookName="regrow-terminate",
            LifecycleTransition="autoscaling:EC2_INSTANCE_TERMINATING",
            HeartbeatTimeout=600,
            DefaultResult="CONTINUE",
        )
        of_last_turn = f"metadata.name={NAMESPACE}"
        wait_for(
            "the end of the last turn's pods",
            lambda: not workers.core.list_namespace(field_selector=of_last_turn).items,
        )
        workers.make_nodes()
        workers.run_pods(PODS_EACH, grace_s=grace_s)

    @contextmanager
    def _regrow(self, version: Contender, workers: Crowd) -> Iterator[None]:
        self._empty_queues()
        self._restore_table()
        # A deployment fails if Regrow is switched off.
        self._switch_regrow(on=True)
        if version != self._deployed:
            create_again(self.cluster, Progress(io.StringIO()), self._trees[version])
            self._deployed = version
        self.retire_environments()
        self.cluster.sweep()
        wait_for(
            "a record of each machine",
            lambda: recorded(self.cluster).issuperset(workers.machines),
            every_s=1.0,
        )
        try:
            yield
        finally:
            self._switch_regrow(on=False)

    def _switch_regrow(self, *, on: bool) -> None:
        """Switch its rules, and its queues too, because a pass can send for the next one."""
        events = self.cluster.client("events")
        switch = events.enable_rule if on else events.disable_rule
        for rule in all_rules(self.cluster):
            switch(Name=rule)
        functions = self.cluster.client("lambda")
        for mapping in functions.list_event_source_mappings()["EventSourceMappings"]:
            functions.update_event_source_mapping(UUID=mapping["UUID"], Enabled=on)

    def _empty_queues(self) -> None:
        time.sleep(max(0, self._may_purge_at - time.monotonic()))
        sqs = self.cluster.client("sqs")
        for url in sqs.list_queues(QueueNamePrefix="regrow-")["QueueUrls"]:
            sqs.purge_queue(QueueUrl=url)
        self._may_purge_at = time.monotonic() + _PURGES_EVERY_S

    def _items(self) -> list[dict[str, Any]]:
        pages = self.cluster.client("dynamodb").get_paginator("scan")
        return [item for page in pages.paginate(TableName=self._table) for item in page["Items"]]

    def _restore_table(self) -> None:
        dynamodb = self.cluster.client("dynamodb")
        for item in self._items():
            dynamodb.delete_item(TableName=self._table, Key={"pk": item["pk"], "sk": item["sk"]})
        for item in self._first_items:
            dynamodb.put_item(TableName=self._table, Item=item)
