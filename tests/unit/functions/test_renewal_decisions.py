"""Each decision of a renewal, at the edge at which it changes."""

from dataclasses import replace
from datetime import timedelta
from functools import cache
from typing import Any

import pytest

from functions.control_planes.observe_etcd import control_plane_state, probe_for_explanation
from functions.domain.machine.facts import Case, Phase, Unknown
from functions.domain.objects.resources import (
    DRAINING_ANNOTATION,
    MODE_TAG,
    OUTDATED_TAINT,
    GroupInstance,
    Pod,
    Taint,
)
from functions.domain.policy.policy import Mode
from functions.domain.policy.renewal import Attempt, Evicted, Refresh, Renewal, Stage
from functions.reconcile.cluster_snapshot import read_cluster
from functions.reconcile.plan import LATER, SOON
from functions.renewal import control_planes, reading, rules, workers
from functions.renewal.facts import Move, RenewalFacts
from functions.renewal.successors import wait_for_pods
from tests.faults.helpers.renewals import NEW, OLD, minutes, outdated_cluster
from tests.model.builders import (
    CLUSTER,
    NOW,
    ONE,
    SETTINGS,
    THREE,
    TWO,
    WORKERS,
    instance,
    machine,
    node,
    pause,
)
from tests.model.fakes import outside_of
from tests.model.worlds import CONTROL_PLANES

LEADER, FOLLOWER, OTHER_FOLLOWER = map(machine, (0xC1, 0xC2, 0xC3))
SUCCESSOR = machine(0x200)
MOMENT = timedelta(seconds=1)
BEGAN = NOW - minutes(2)
ATTEMPT = Attempt(BEGAN, 3, refresh="own")
TAINTS = (Taint(OUTDATED_TAINT, "PreferNoSchedule"),)
BUDGETS = {"default/web": frozenset({ONE})}


@cache
def _read(group, size=3):
    scene = outdated_cluster(control_planes=size)
    scene.launch_version(NEW, CONTROL_PLANES)
    ports, policy = outside_of(scene.world), SETTINGS.policy
    cluster = read_cluster(ports, CLUSTER, now=NOW)
    found = RenewalFacts(
        scene.groups[group], cluster, (), (), policy, NOW, Refresh("own", "InProgress")
    )
    state = control_plane_state(
        cluster, probe_for_explanation(cluster, ports, policy), ports, policy, now=NOW
    )
    return reading.with_hooks_and_budgets(reading.with_launches(found, ports), ports), state


def with_gate(found, *successors):
    return reading.with_gate(found, renewal(), outside_of(outdated_cluster().world), successors)


def facts(group=WORKERS, **changes):
    return replace(_read(group)[0], **changes)


def with_cluster(found, **changes):
    return replace(found, cluster=replace(found.cluster, **changes))


def with_group(found, **changes):
    group = replace(found.group, **changes)
    groups = tuple(group if one.name == group.name else one for one in found.cluster.groups)
    return with_cluster(replace(found, group=group), groups=groups)


def with_member(found, one, **changes):
    members = (replace(each, **changes) if each.id == one else each for each in found.group.members)
    return with_group(found, members=tuple(members))


def with_node(found, one, **changes):
    return with_cluster(found, nodes={**found.cluster.nodes, one: node(one, **changes)})


def with_successor(found, state="Pending:Wait", *, ready=True, template=NEW):
    member = GroupInstance(SUCCESSOR, state, "Healthy", template=template)
    found = with_group(found, members=(*found.group.members, member))
    instances = {**found.cluster.instances, SUCCESSOR: instance(SUCCESSOR, launched_at=NOW)}
    return with_node(with_cluster(found, instances=instances), SUCCESSOR, ready=ready)


def leaving(found, one=ONE):
    return with_member(found, one, lifecycle_state="Terminating:Wait")


def unhealthy(found, one):
    health = replace(found.cluster.instance_health[0], instance=one, is_unhealthy=True)
    return with_cluster(found, instance_health=(health,))


def cleaning(found):
    return with_cluster(found, cases={TWO: Case(TWO, NOW, Phase.CLEANING, WORKERS, TWO)})


def renewal(stage=Stage.RUNNING, group=WORKERS, **changes):
    usual = Renewal(group, stage, "why", BEGAN, BEGAN, by_command=True, total=3, remaining=3)
    return replace(usual, **changes)


def assert_is(decided, stage, words, at=NOW):
    """Also check that a move which only changes the record makes no call."""
    if isinstance(decided, Move):
        assert decided == Move(decided.renewal, decided.again)
        decided = decided.renewal
    assert (decided.stage, decided.changed_at) == (stage, at)
    assert words in decided.reason
    assert "None" not in decided.reason + decided.details


def test_a_window_opens_a_renewal_unless_the_last_one_must_stay_ended():
    found = with_group(facts(), tags={"regrow:renew-window": "always"})
    target = found.launches.fingerprint
    opened = Renewal(WORKERS, Stage.WAITING, "its window is open", NOW, NOW, target=target)
    assert rules.open_in_window(None, found) == opened
    for stage in (Stage.FAILED, Stage.STOPPED):
        for ended in (renewal(stage, target=target), renewal(stage)):
            assert rules.open_in_window(ended, found) == ended
        assert rules.open_in_window(renewal(stage, target="older"), found) == opened
    postponed = renewal(Stage.POSTPONED, attempt=ATTEMPT, answered=BEGAN, replaced_at=BEGAN)
    continued = replace(opened, total=3, attempt=ATTEMPT, answered=BEGAN, replaced_at=BEGAN)
    empty = with_group(found, members=())
    assert rules.open_in_window(postponed, empty) == continued
    assert rules.open_in_window(None, empty) is None
    daily = with_group(found, tags={"regrow:renew-window": "11:00-13:00 UTC"})
    assert rules.open_in_window(renewal(Stage.STOPPED), daily) == renewal(Stage.STOPPED)
    assert (
        rules.open_in_window(renewal(Stage.STOPPED, changed_at=NOW - minutes(1440)), daily)
        == opened
    )


def test_what_the_operator_or_a_failure_changes_interrupts_a_renewal():
    assert rules.interrupted(renewal(), facts()) is None
    for found, stage, words in [
        (with_group(facts(), tags={MODE_TAG: "observe"}), Stage.STOPPED, "only observes"),
        (with_group(facts(), tags={"regrow:max-age": "soon"}), Stage.WAITING, "invalid tag"),
        (with_group(facts(), suspended_processes={"InstanceRefresh"}), Stage.WAITING, "suspended"),
        (facts(pauses=(pause(ONE),)), Stage.WAITING, "paused"),
        (unhealthy(facts(), TWO), Stage.WAITING, TWO),
        (facts(others=(renewal(Stage.FAILED, "other"),)), Stage.STOPPED, "other has failed"),
    ]:
        assert_is(rules.interrupted(renewal(attempt=ATTEMPT), found), stage, words)
    earlier = renewal(Stage.FAILED, "other", changed_at=BEGAN - MOMENT)
    assert rules.interrupted(renewal(), facts(others=(earlier,))) is None
    no_refresh = with_group(facts(CONTROL_PLANES), suspended_processes={"InstanceRefresh"})
    assert rules.interrupted(renewal(), no_refresh) is None


def test_a_window_needs_its_time_and_healthy_control_planes():
    by_window = renewal(by_command=False)
    assert_is(rules.interrupted(by_window, facts()), Stage.POSTPONED, "no window")
    closed = with_group(facts(), tags={"regrow:renew-window": "02:00-03:00 UTC"})
    assert_is(rules.interrupted(by_window, closed), Stage.POSTPONED, "02:00")
    found = with_group(facts(), tags={"regrow:renew-window": "always"})
    assert (
        rules.interrupted(by_window, replace(found, others=(renewal(Stage.FAILED, "x"),))) is None
    )
    found = replace(found, others=(renewal(Stage.FAILED, CONTROL_PLANES),))
    assert_is(rules.interrupted(by_window, found), Stage.STOPPED, "has failed")


def test_a_renewal_without_rights_leaves_its_undo_to_the_operator():
    found = facts(policy=replace(SETTINGS.policy, mode=Mode.BY_GROUP))
    attempt = replace(ATTEMPT, protected=(TWO,))
    failed = rules.interrupted(renewal(attempt=attempt), found)
    assert_is(failed, Stage.FAILED, "only observes")
    assert failed
    of_group = f"--auto-scaling-group-name {WORKERS}"
    assert failed.details.splitlines()[1::2] == [
        f"aws autoscaling cancel-instance-refresh {of_group}",
        "aws autoscaling set-instance-protection --no-protected-from-scale-in "
        f"{of_group} --instance-ids {TWO}",
    ]
    assert workers.wind_down(failed, attempt, with_successor(found)) == Move(failed, SOON)


@pytest.mark.parametrize(
    ("group", "limit"), [(CONTROL_PLANES, minutes(133)), (WORKERS, timedelta(days=7))]
)
def test_a_renewal_fails_at_its_deadline(group, limit):
    assert rules.overdue(renewal(progress_at=NOW - limit + MOMENT), facts(group)) is None
    assert_is(rules.overdue(renewal(progress_at=NOW - limit), facts(group)), Stage.FAILED, "why")


def test_a_new_machine_that_ec2_does_not_list_yet_does_not_raise_the_total():
    unlisted = with_cluster(with_successor(facts()), instances=facts().cluster.instances)
    assert rules.counted(renewal(), unlisted) == renewal(total=3, remaining=4)
    assert rules.counted(renewal(), with_successor(facts(), template=OLD)).total == 4


def test_progress_a_pause_and_an_earlier_renewal_restart_the_deadline():
    old = renewal(progress_at=NOW - minutes(5))
    assert rules.timed(renewal(), facts()).progress_at == NOW
    assert rules.timed(old, facts()) == rules.counted(old, facts()) == old
    assert rules.counted(old, leaving(facts())) == renewal(progress_at=NOW, remaining=2)
    assert rules.counted(renewal(total=0, remaining=0), facts()) == renewal()
    for subject in (WORKERS, ONE):
        assert rules.timed(old, facts(pauses=(pause(subject),))).progress_at == NOW
    assert rules.timed(old, facts(others=(renewal(group=CONTROL_PLANES),))).progress_at == NOW
    assert rules.timed(old, facts(others=(renewal(Stage.FAILED, attempt=ATTEMPT),))) == old


def test_a_renewal_begins_only_in_a_complete_and_quiet_cluster():
    assert rules.start_blocker(renewal(), facts(others=(renewal(group="other"),))) is None
    for found, words in [
        (facts(others=(renewal(group=CONTROL_PLANES),)), "comes first"),
        (facts(others=(renewal(group="other", attempt=ATTEMPT),)), "comes first"),
        (with_node(facts(), LEADER, ready=False), CONTROL_PLANES),
        (with_successor(facts()), "Pending:Wait"),
        (cleaning(facts()), f"open case for {TWO}"),
    ]:
        assert words in str(rules.start_blocker(renewal(), found))


def test_a_bad_successor_fails_the_renewal():
    running, good = renewal(attempt=ATTEMPT), with_successor(facts(), "InService")
    assert rules.launch_failure(running, ATTEMPT, replace(good, failed_launches={ONE})) is None
    assert rules.endless_renewal(running, ATTEMPT, good) is None
    assert rules.unhealthy_successor(running, unhealthy(good, ONE)) is None
    assert rules.unhealthy_successor(renewal(), unhealthy(good, SUCCESSOR)) is None
    for failed in [
        rules.launch_failure(running, ATTEMPT, replace(good, failed_launches={SUCCESSOR})),
        rules.launch_failure(running, replace(ATTEMPT, launching=(SUCCESSOR,)), facts()),
        rules.launch_failure(running, ATTEMPT, facts(launch_error=f"no room for {SUCCESSOR}")),
        rules.endless_renewal(running, ATTEMPT, with_successor(facts(), "InService", template=OLD)),
        rules.unhealthy_successor(running, unhealthy(good, SUCCESSOR)),
        rules.unhealthy_successor(renewal(remaining=2), unhealthy(good, SUCCESSOR)),
    ]:
        assert_is(failed, Stage.FAILED, SUCCESSOR)


def test_a_missing_hook_and_an_overdue_drain_fail_the_renewal():
    assert rules.setup_failure(renewal(), facts(CONTROL_PLANES)) is None
    assert_is(rules.setup_failure(renewal(), facts(hooks=())), Stage.FAILED, "terminate hook")
    marks = {DRAINING_ANNOTATION: NOW.isoformat()}
    found = with_node(leaving(facts(budgets=BUDGETS)), ONE, taints=TAINTS, annotations=marks)
    end = NOW + SETTINGS.policy.drain.deadline
    assert rules.overdue_drain(renewal(), replace(found, now=end - MOMENT)) is None
    assert_is(
        rules.overdue_drain(renewal(), replace(found, now=end)), Stage.FAILED, "default/web", end
    )


def test_a_taint_stays_only_for_a_running_renewal_or_a_drain():
    found = with_node(facts(), ONE, taints=TAINTS)
    tainted = (found.cluster.nodes[ONE],)
    assert rules.needless_taints(found.cluster, [renewal(Stage.WAITING)], Mode.HEAL) == tainted
    assert rules.needless_taints(found.cluster, [renewal()], Mode.HEAL) == ()
    assert rules.needless_taints(leaving(found).cluster, [], Mode.HEAL) == ()
    assert rules.needless_taints(found.cluster, [], Mode.BY_GROUP) == ()
    healed = with_group(found, tags={MODE_TAG: "heal"})
    assert rules.needless_taints(healed.cluster, [], Mode.BY_GROUP) == tainted


@pytest.mark.parametrize(("by_age", "protected"), [(False, ()), (True, (SUCCESSOR,))])
def test_a_refresh_that_cannot_skip_current_workers_protects_them(by_age, protected):
    found = with_successor(facts(), "InService")
    if by_age:
        found = with_group(with_member(found, ONE, template=NEW), tags={"regrow:max-age": "1h"})
    move = workers.start(renewal(Stage.WAITING, since=NOW), found, Refresh("earlier", "Successful"))
    assert_is(move.renewal, Stage.RUNNING, "starts")
    assert move.renewal.attempt == Attempt(
        NOW, 3, previous_refresh="earlier", skips_matching=not by_age, protected=protected
    )
    assert [tainted.name for tainted, _ in move.taint] == [ONE, TWO, THREE]
    assert (move.protect, move.starts_refresh, move.again) == (protected, True, SOON)


def test_the_stage_of_a_renewal_follows_its_refresh():
    for refresh, remaining, stage, words in [
        (Refresh("own", "Pending"), 3, Stage.RUNNING, "launches the next"),
        (Refresh("own", "InProgress"), 0, Stage.RUNNING, "the refresh ends"),
        (Refresh("own", "Failed", "no capacity"), 3, Stage.FAILED, "no capacity"),
        (Refresh("own", "Cancelled"), 3, Stage.STOPPED, "outside Regrow"),
        (Refresh("own", "Successful"), 3, Stage.FAILED, "no outdated worker"),
        (Refresh("own", "Successful"), 2, Stage.WAITING, "has ended"),
        (Refresh("another", "InProgress"), 3, Stage.WAITING, "no longer"),
    ]:
        assert_is(
            workers.go_on(renewal(remaining=remaining), ATTEMPT, facts(refresh=refresh)),
            stage,
            words,
        )
    unstarted = Attempt(NOW - minutes(60), previous_refresh="own")
    assert workers.go_on(renewal(), unstarted, facts(now=NOW - MOMENT)).starts_refresh
    assert_is(workers.go_on(renewal(), unstarted, facts()), Stage.FAILED, "did not start")
    denied = replace(unstarted, start_error="AccessDenied")
    assert_is(workers.go_on(renewal(), denied, facts()), Stage.FAILED, "start: AccessDenied")


def test_a_new_worker_is_released_only_when_an_old_one_may_leave():
    ready = with_successor(facts())
    assert workers.go_on(renewal(), ATTEMPT, ready).asks_gate_for == (SUCCESSOR,)
    ready = with_gate(ready, SUCCESSOR)
    move = workers.go_on(renewal(), replace(ATTEMPT, refresh="", drained_at=BEGAN), ready)
    released = replace(ATTEMPT, released=(SUCCESSOR,))
    assert (move.renewal.attempt, move.wake, move.again) == (released, (SUCCESSOR,), SOON)
    assert_is(workers.go_on(renewal(), released, ready), Stage.RUNNING, "chooses the next")
    waits = replace(ready.policy, renew_drains_first=False)
    for found, words in [
        (with_group(ready, desired=2), "chooses the next"),
        (cleaning(ready), "cleans up"),
        (leaving(ready), f"drains {ONE}"),
        (replace(ready, budgets=BUDGETS, policy=waits), "default/web"),
        (with_node(ready, LEADER, ready=False), CONTROL_PLANES),
    ]:
        move = workers.go_on(renewal(), ATTEMPT, found)
        assert move.forbid_scale_down == (found.cluster.nodes[SUCCESSOR],)
        assert_is(replace(move, forbid_scale_down=()), Stage.RUNNING, words)
        assert move.renewal.attempt == replace(ATTEMPT, held_since=NOW)
    move = workers.go_on(renewal(), ATTEMPT, with_successor(facts(), ready=False))
    assert (move.renewal.attempt, move.again) == (replace(ATTEMPT, launching=(SUCCESSOR,)), LATER)
    held = replace(ATTEMPT, held_since=NOW - minutes(90))
    assert_is(workers.go_on(renewal(), held, ready), Stage.WAITING, "why")
    two_at_once = with_group(ready, desired=2, tags={"regrow:renew-percent": "100"})
    assert workers.go_on(renewal(), ATTEMPT, two_at_once).wake == (SUCCESSOR,)


def test_the_refresh_is_cancelled_before_the_protection_ends():
    attempt = replace(ATTEMPT, protected=(TWO,))
    stopped, undone = (
        renewal(Stage.STOPPED, attempt=attempt),
        renewal(Stage.STOPPED, attempt=ATTEMPT),
    )
    cancelling, cancelled = (
        facts(refresh=Refresh("own", one)) for one in ("Cancelling", "Cancelled")
    )
    for status in ("Pending", "InProgress"):
        found = with_successor(facts(refresh=Refresh("own", status)))
        assert workers.wind_down(stopped, attempt, found) == Move(
            stopped, SOON, cancels_refresh=True, wake=(SUCCESSOR,)
        )
    assert workers.wind_down(stopped, attempt, cancelling) == Move(
        stopped, SOON, unprotect=(TWO,), then=undone
    )
    for found in (cancelling, with_successor(cancelled), facts(refresh=None, now=BEGAN)):
        assert workers.wind_down(undone, ATTEMPT, found).renewal == undone
    for found in (cancelled, with_successor(facts(refresh=Refresh("another", "InProgress")))):
        assert workers.wind_down(undone, ATTEMPT, found) == Move(renewal(Stage.STOPPED))


def test_each_evicted_pod_needs_a_ready_successor_of_its_own():
    evicted = tuple(Evicted(WORKERS, one, BEGAN, (("default/web", 1),)) for one in (ONE, TWO))
    pod = Pod("default", "web", "uid", False, created_at=BEGAN, workload="default/web", ready=True)

    def waits(attempt=ATTEMPT, now=NOW, **second):
        found = facts(evicted=evicted, pods=(pod, replace(pod, **second)), now=now)
        return wait_for_pods(renewal(), attempt, found)

    assert waits(created_at=BEGAN - 2 * MOMENT) is None
    for move in (
        waits(ready=False),
        waits(finished=True),
        waits(is_terminating=True),
        waits(created_at=BEGAN - 3 * MOMENT),
    ):
        assert_is(move, Stage.RUNNING, "default/web")
        assert (move.renewal.attempt.drained_at, move.again) == (NOW, SOON)
    end = BEGAN + minutes(10)
    assert_is(waits(now=end, ready=False), Stage.FAILED, "default/web", end)
    assert_is(waits(now=end, ready=False, created_at=NOW), Stage.RUNNING, "default/web", end)
    assert_is(
        waits(replace(ATTEMPT, drained_at=BEGAN), end, finished=True),
        Stage.FAILED,
        "default/web",
        end,
    )


def test_a_control_plane_leaves_only_while_all_of_them_vote_and_serve():
    found, state = _read(CONTROL_PLANES)
    move = control_planes.start(renewal(Stage.WAITING), with_gate(found), state)
    assert isinstance(move, Move)
    assert_is(move.renewal, Stage.RUNNING, FOLLOWER)
    assert move.terminate
    assert (move.terminate.machine, move.renewal.attempt) == (FOLLOWER, Attempt(NOW, 3, FOLLOWER))
    assert [tainted.name for tainted, _ in move.taint] == [FOLLOWER]
    problems: list[tuple[dict[str, Any], str]] = [
        ({"member_links": Unknown("no answer")}, "no answer"),
        ({"healthy_targets": Unknown("no answer")}, "no answer"),
        ({"healthy_targets": {LEADER, FOLLOWER}}, "load balancer"),
        ({"outside_groups": {SUCCESSOR}}, "should have 4"),
        ({"etcd": replace(state.etcd, stray_alarms=("NOSPACE",))}, "NOSPACE"),
        ({"member_links": state.member_links[1:]}, "no etcd member"),
        ({"static_pods": state.static_pods[1:]}, "not Ready"),
    ]
    for changes, words in problems:
        reason = control_planes.start(renewal(), found, replace(state, **changes))
        assert isinstance(reason, str)
        assert words in reason


def test_the_leader_waits_for_other_groups_and_a_single_voter_needs_retention():
    found, state = _read(CONTROL_PLANES)
    found = replace(found, others=(renewal(group=CONTROL_PLANES),))
    assert getattr(control_planes.start(renewal(), with_gate(found), state), "terminate", None)
    for one in (FOLLOWER, OTHER_FOLLOWER):
        found = with_member(found, one, template=NEW)
    assert "leads etcd" in str(control_planes.start(renewal(), with_gate(found), state))
    found, state = _read(CONTROL_PLANES, 1)
    found = with_gate(found)
    move = control_planes.start(renewal(), replace(found, others=(renewal(),)), state)
    assert isinstance(move, Move)
    assert move.terminate
    assert move.terminate.machine == LEADER
    ending = with_group(found, terminates_abandoned=True)
    assert_is(control_planes.start(renewal(), ending, state), Stage.FAILED, "only voter")


def test_the_next_control_plane_waits_until_the_last_successor_has_served():
    whole = facts(CONTROL_PLANES)
    attempt = Attempt(BEGAN, 3, machine(0xC0))
    running = renewal(attempt=attempt)
    assert_is(control_planes.go_on(running, attempt, whole), Stage.WAITING, "is replaced")
    for found in (
        with_successor(whole),
        leaving(whole, LEADER),
        with_node(whole, LEADER, ready=False),
    ):
        move = control_planes.go_on(running, attempt, found)
        assert_is(move, Stage.RUNNING, "i-")
        assert move.renewal.attempt == replace(attempt, launching=found.pending)
        assert control_planes.wind_down(running, found) == Move(running, LATER)
    done = renewal(replaced_at=NOW)
    assert control_planes.wind_down(running, whole) == Move(done)
    assert control_planes.settling(renewal(), whole) is None
    assert control_planes.settling(
        renewal(), replace(whole, others=(done,), now=NOW + minutes(5) - MOMENT)
    )
    assert control_planes.settling(done, replace(whole, now=NOW + minutes(5))) is None


def test_a_termination_without_effect_is_checked_again_before_it_is_repeated():
    attempt = Attempt(NOW, 3, FOLLOWER)
    running = renewal(attempt=attempt)
    assert control_planes.go_on(running, attempt, facts(CONTROL_PLANES)) == Move(running, LATER)
    later = facts(CONTROL_PLANES, now=NOW + LATER)
    assert control_planes.go_on(running, attempt, later) == Move(renewal(Stage.WAITING))


def test_the_operators_protection_of_a_worker_is_neither_taken_over_nor_hidden():
    found = with_member(facts(), TWO, scale_in_protected=True)
    assert TWO in rules.result(renewal(), found)
    found = with_group(with_member(found, ONE, template=NEW), tags={"regrow:max-age": "1h"})
    assert workers.start(renewal(), found, None).protect == ()
