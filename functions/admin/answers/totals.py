"""The totals of a period, in the answer to `report` with `since`."""

from typing import TypedDict


class CauseTotal(TypedDict):
    # Such as `spot-interruption` or `scale-in`.
    cause: str
    # Regrow only observed these incidents. They have a row of their own.
    only_observed: bool
    incidents: int
    # The incidents that left a workload without a Ready pod.
    with_outage: int
    # Seconds without a Ready pod, summed over the workloads.
    down_s: int
    failed_jobs: int


class WorkloadTotal(TypedDict):
    # NAMESPACE/NAME
    workload: str
    kind: str
    # The incidents in which it lost a pod.
    incidents: int
    fewest_ready: int | None
    # Seconds without a Ready pod. A second counts once, even if several incidents share it.
    down_s: int
    # The longest time until all its pods were Ready again.
    slowest_recovery_s: int | None
    # It is a Job that has failed, or a pod that nothing has replaced.
    has_failed: bool
    # It was still short of Ready pods when it was last measured.
    is_unrecovered: bool
    # False if one of its times is an estimate.
    is_exact: bool


class DayTotal(TypedDict):
    # The date in UTC.
    day: str
    # The incidents that began on this day.
    incidents: int
    down_s: int


class Totals(TypedDict):
    since: str
    until: str
    # Earlier incidents may be missing, or lack their workloads. None before the first sweep.
    complete_since: str | None
    # How far each start and each end of a time without a Ready pod may be off.
    exact_within_s: int
    incidents: int
    with_outage: int
    down_s: int
    failed_jobs: int
    # The incidents that may have cost pods which Regrow has not seen or not measured.
    incomplete: int
    by_cause: list[CauseTotal]
    # The worst come first.
    by_workload: list[WorkloadTotal]
    # How many further workloads have lost a pod. The other totals include them.
    workloads_left_out: int
    by_day: list[DayTotal]
