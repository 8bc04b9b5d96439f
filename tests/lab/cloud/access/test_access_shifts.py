"""The real client starts zonal shifts with the deployed rights, and the local groups obey them."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest

from functions.clients.autoscaling import AutoScalingClient
from functions.clients.table.state_store import StateStore
from functions.clients.zonal_shifts import ZonalShiftsClient
from functions.domain.disruption.zones import Impairment, ShiftKind, Swap, ZonalShift, ZoneRecord
from functions.domain.machine.confirmed_conditions import ConditionRecord, Stop
from functions.domain.machine.sandboxes import SandboxFailure
from functions.domain.objects.resources import InstanceId
from functions.errors import ConfigurationError, ConflictError
from regrow.deploy.zone_rights import zone_rights_changes
from regrow.existing.group_tags import shift_changes
from tests.lab.cloud.access.account import CLUSTER

WORKERS, MASTERS = f"regrow-{CLUSTER}-worker", f"regrow-{CLUSTER}-control-plane"
HOUR = timedelta(hours=1)


def as_remediate(account, service):
    return account.client(service, account.function("remediate"))


def apply(changes):
    for change in list(changes):
        change.make(lambda _: None)


def test_regrow_may_shift_only_the_groups_that_are_switched_on(account):
    autoscaling = account.client("autoscaling")
    for group in AutoScalingClient(autoscaling).groups(CLUSTER):
        apply(shift_changes(group, autoscaling))
    listed = AutoScalingClient(autoscaling).groups(CLUSTER)
    groups = {group.name: replace(group, survives_zones=False) for group in listed}
    workers = replace(groups[WORKERS], survives_zones=True)
    session = SimpleNamespace(client=account.client)
    apply(zone_rights_changes(CLUSTER, [workers, groups[MASTERS]], session))
    shifts = ZonalShiftsClient(
        as_remediate(account, "arc-zonal-shift"), as_remediate(account, "ec2")
    )
    wanted = ZonalShift(workers.arn, workers.zones[0], ShiftKind.IMPAIRMENT)
    with pytest.raises(ConfigurationError):
        shifts.start(replace(wanted, resource=groups[MASTERS].arn), lasting=HOUR)

    shifts.start(wanted, lasting=HOUR)
    (started,) = shifts.of([workers.arn])
    assert replace(started, id="", until=None) == wanted
    shifts.extend(started, lasting=2 * HOUR)
    (extended,) = shifts.of([workers.arn])
    assert started.until
    assert extended.until
    assert extended.until >= started.until + HOUR
    for _ in range(2):
        shifts.cancel(started)
        assert shifts.of([workers.arn]) == ()

    apply(zone_rights_changes(CLUSTER, groups.values(), session))
    with pytest.raises(ConfigurationError):
        shifts.start(wanted, lasting=HOUR)


def test_the_record_of_the_zones_is_stored_whole_and_only_over_its_predecessor(account):
    store = StateStore(as_remediate(account, "dynamodb"), table=account.outputs["TableName"])
    now, old, new = datetime.now(UTC), InstanceId("i-1"), InstanceId("i-2")
    record = ZoneRecord(
        Impairment("us-east-1a", now, "it is silent", is_confirmed=True, recovers_since=now),
        (ZonalShift("arn", "us-east-1a", ShiftKind.AUTOSHIFT, until=now),),
        {old: now},
        (Swap(WORKERS, old, new, 3, now),),
        (WORKERS,),
        (now,),
        now,
        version=1,
        swapped_at=(now,),
        outrun=(old,),
    )
    store.save_zone_record(record)
    assert store.zone_record() == record
    assert store.breakers_and_work(now=now)[:3] == ((), False, record)
    with pytest.raises(ConflictError):
        store.save_zone_record(record)
    store.save_zone_record(ZoneRecord(version=2))
    assert not store.zone_record().needs_pass


def test_the_record_of_conditions_is_stored_whole_and_opens_no_circuit_breaker(account):
    store = StateStore(as_remediate(account, "dynamodb"), table=account.outputs["TableName"])
    now, old, new = datetime.now(UTC), InstanceId("i-1"), InstanceId("i-2")
    failure = SandboxFailure(new, "boot", "Why", "text", ("a/b",), ("uid",), now, now, now, now)
    stop = Stop(WORKERS, "NoPodSandbox", "", old, new, now)
    record = ConditionRecord(now, (failure,), {new: ("NoPodSandbox",)}, (stop,))
    store.save_condition_record(record)
    assert store.condition_record() == record
    breakers, is_renewing, _, read_together = store.breakers_and_work(now=now)
    assert (breakers, is_renewing, read_together) == ((), False, record)
