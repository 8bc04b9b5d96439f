"""`regrow create` leads the first control plane through a restore, wherever it was interrupted."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from datetime import timedelta
from types import SimpleNamespace
from typing import Any

import pytest

from functions.clients.backups import BackupsClient
from functions.domain.etcd.restore import Action, MachineProgress, MachineState, Phase
from functions.domain.objects.resources import InstanceId
from functions.errors import RetryableError
from infra.node.etcd_data import restore_record as records
from regrow.basics.errors import DeploymentError
from regrow.cluster.backup.choosing import Backup
from regrow.cluster.backup.restoring import FirstRestore

BACKUP = Backup("b", "etcd/a.db", "2027-03-01T14:30:00+00:00", "", 7, "1", "3", [], "", "", {})
DAY = timedelta(days=1)
WORK = {
    Action.FREEZE: records.FREEZING,
    Action.RESTORE_SNAPSHOT: records.RESTORING,
    Action.START: records.STARTING,
}


class Killed(BaseException):
    pass


@dataclass
class Model:
    """A machine with the real rule for requests. It does its work while the command sleeps."""

    machine: str = "i-1"
    record: records.Record | None = None
    reader: str | None = None
    has_data: bool = False
    error: str = ""
    trouble: dict[int, BaseException] = field(default_factory=dict)
    calls: int = 0
    now_s: float = 0.0

    def run(self) -> None:
        restore = FirstRestore(BACKUP, self.founders, self, self, self.sleep, lambda: self.now_s)
        restore.run(print)

    @property
    def is_done(self) -> bool:
        return bool(self.record and self.record.phase == records.STARTED and not self.reader)

    def _call(self) -> None:
        self.calls += 1
        if problem := self.trouble.get(self.calls):
            raise problem

    def founders(self) -> list[str]:
        self._call()
        return [self.machine] if self.machine else []

    def inspect(self, instance: InstanceId) -> MachineState:
        self._call()
        progress = None
        if one := self.record:
            progress = MachineProgress(1, Phase(one.phase), one.error or "", one.failures)
        return MachineState(self.has_data, joined=False, etcd_runs=False, progress=progress)

    def run_restore_action(
        self, instance: InstanceId, action: Action, number: int, **_: str
    ) -> MachineState:
        self.record = records.after(self.record, records.Request(WORK[action], number))
        return self.inspect(instance)

    def grant(self, snapshot: Any, machine: InstanceId, *, authorities: bool) -> None:
        self._call()
        self.reader = machine

    def revoke(self, snapshot: Any, *, authorities: bool) -> None:
        self._call()
        self.reader = None

    def sleep(self, seconds: float) -> None:
        self.now_s += seconds
        if not (one := self.record) or not one.has_work:
            return
        error = self.error if self.reader == self.machine else "AccessDenied"
        if one.phase == records.RESTORING and error:
            self.record = replace(one, phase=records.FROZEN, error=error, failures=one.failures + 1)
        else:
            self.record = replace(one, phase=records.WHEN_DONE[one.phase], error=None, failures=0)


def every_call() -> range:
    model = Model()
    model.run()
    assert model.is_done
    return range(1, model.calls + 1)


def test_a_second_run_finishes_a_restore_that_was_killed_at_any_call() -> None:
    for call in every_call():
        model = Model(trouble={call: Killed()})
        with pytest.raises(Killed):
            model.run()
        model.run()
        assert model.is_done, call


def test_a_call_without_an_answer_is_repeated() -> None:
    for call in every_call():
        model = Model(trouble={call: RetryableError("no answer")})
        model.run()
        assert model.is_done, call


def test_the_successor_of_a_machine_that_died_gets_the_snapshot() -> None:
    for call in every_call():
        model = Model(trouble={call: Killed()})
        with pytest.raises(Killed):
            model.run()
        successor = Model("i-2", reader=model.reader)
        successor.run()
        assert successor.is_done, call


def test_a_failure_shows_the_machines_error_and_the_next_run_tries_again() -> None:
    model = Model(error="No space left\x1b[2J")
    with pytest.raises(DeploymentError, match="i-1 has failed: No space left") as failure:
        model.run()
    assert "\x1b" not in str(failure.value)
    assert model.reader is None
    model.error = ""
    model.run()
    assert model.is_done


def test_a_machine_that_has_made_an_empty_cluster_is_left_alone() -> None:
    model = Model(has_data=True)
    with pytest.raises(DeploymentError, match="it has made an empty cluster"):
        model.run()
    assert model.record is None


def test_the_wait_for_a_control_plane_ends() -> None:
    with pytest.raises(DeploymentError, match="no progress for 30 minutes"):
        Model(machine="").run()


def test_a_timeout_shows_the_machines_last_error() -> None:
    class Hanging(Model):
        def inspect(self, instance: InstanceId) -> MachineState:
            progress = MachineProgress(1, Phase.STARTING, "failed calling webhook", 1)
            return MachineState(True, joined=True, etcd_runs=True, progress=progress)

        def run_restore_action(self, instance: InstanceId, *_: Any, **__: Any) -> MachineState:
            return self.inspect(instance)

    with pytest.raises(DeploymentError, match="Its last error: failed calling webhook"):
        Hanging().run()


@pytest.mark.parametrize(("described_before", "counts"), [(timedelta(0), True), (DAY, False)])
def test_a_snapshot_with_the_description_of_an_overwritten_one_is_left_out(
    described_before: timedelta, counts: bool
) -> None:
    key, at = "etcd/frequent/1430.db.zst", BACKUP.snapshot.at
    times = {key: at, f"{key}.json": at - described_before}
    pages = [{"Contents": [{"Key": one, "LastModified": time} for one, time in times.items()]}]
    s3 = SimpleNamespace(get_paginator=lambda _: SimpleNamespace(paginate=lambda **_: pages))
    arn = "arn:aws:ec2:us-east-1:123456789012:instance/"
    backups = BackupsClient(None, s3, None, cluster="a", bucket="b", beside_arn=arn)
    assert (key in backups.beginnings()) is counts
