"""A control plane may end only if etcd keeps its quorum and its data without a successor."""

from dataclasses import replace

import pytest

from functions.domain.etcd.ending import Hold, Voters
from functions.domain.etcd.members import Etcd
from functions.domain.machine.facts import Unknown
from functions.domain.objects.lifecycle_hooks import LifecycleHook
from functions.domain.objects.resources import GroupInstance, InstanceState, Role, Transition
from functions.domain.policy.policy import Policy, Protection
from tests.model.builders import NOW, group, instance, machine
from tests.model.etcds import etcd_member

NONE, HOOK, RETAINED = Hold
ASKED = machine(1)


def voters(machines, desired=None, **changes):
    """Each letter is a machine. It votes, is silent, has an alarm, is terminating, is dead,
    is a learner, is new and in service, or is pending.
    """
    members, listed, instances = [], [], []
    for number, kind in enumerate(machines, 1):
        address = f"10.0.0.{number}"
        state = InstanceState.STOPPED if kind == "d" else InstanceState.RUNNING
        instances.append(replace(instance(machine(number)), address=address, state=state))
        lifecycle = {"t": "Terminating:Wait", "p": "Pending:Wait"}.get(kind, "InService")
        listed.append(GroupInstance(machine(number), lifecycle, "Healthy"))
        member = replace(
            etcd_member(number),
            name=f"ip-{number}",
            peer_urls=(f"https://{address}:2380",),
            responds=kind != "s",
            alarms=("CORRUPT",) if kind == "a" else (),
            is_learner=kind == "l",
        )
        members += [] if kind in "np" else [member]
    own = replace(
        group(role=Role.CONTROL_PLANE), members=tuple(listed), desired=desired or len(machines)
    )
    workers = replace(group(), members=(), desired=9)
    return Voters(Etcd("ip-1", tuple(members), **changes), (own, workers), instances)


@pytest.mark.parametrize(
    ("machines", "hold", "may_end"),
    [
        ("v", RETAINED, True),
        ("v", HOOK, False),
        ("vn", HOOK, False),
        ("vl", HOOK, False),
        ("nv", NONE, True),
        ("lt", NONE, True),
        ("vv", HOOK, True),
        ("vv", NONE, False),
        ("vt", HOOK, False),
        ("vvn", HOOK, False),
        ("vvv", NONE, True),
        ("svv", NONE, True),
        ("vvs", HOOK, False),
        ("vva", HOOK, False),
        ("vvt", HOOK, False),
        ("vvd", HOOK, False),
        ("svt", HOOK, False),
        ("vvvt", HOOK, False),
        ("vvvvt", HOOK, True),
        ("vvvst", HOOK, False),
    ],
)
def test_the_voters_that_stay_must_be_a_quorum(machines, hold, may_end):
    assert (voters(machines).ending_blocker(ASKED, hold) is None) is may_end


@pytest.mark.parametrize("machines", ["vvv", "nvv"])
def test_nothing_ends_unless_a_quorum_confirms_the_members(machines):
    known = voters(machines)
    assert known.ending_blocker(ASKED) is None
    assert "cannot tell" in str(replace(known, instances=()).ending_blocker(ASKED))
    assert "no quorum" in str(voters(machines, linearizable=False).ending_blocker(ASKED))
    assert "silent" in str(replace(known, etcd=Unknown("SSM is silent")).ending_blocker(ASKED))


def test_the_refusal_for_a_single_voter_says_how_to_launch_first():
    assert str(voters("v").ending_blocker(ASKED)).endswith(
        f"aws autoscaling update-auto-scaling-group --auto-scaling-group-name {group().name} "
        "--max-size 2 --desired-capacity 2"
    )
    assert "must join first" in str(voters("vn").ending_blocker(ASKED))


@pytest.mark.parametrize(
    ("machines", "desired", "may_go_on"),
    [
        ("vvv", 3, True),
        ("vvt", 3, True),
        ("vvp", 3, False),
        ("vvn", 3, False),
        ("vvs", 3, False),
        ("vvvn", 3, False),
        ("vvvv", 3, True),
        ("vvvvn", 5, False),
        ("v", 1, False),
        ("vl", 1, False),
        ("vv", 1, True),
    ],
)
def test_a_refresh_goes_on_only_when_each_new_machine_votes(machines, desired, may_go_on):
    found = voters(machines, desired)
    assert (found.refresh_blocker(found.groups[0], HOOK, None) is None) is may_go_on


def test_only_a_created_group_with_its_hook_and_policy_retains_a_machine():
    hook = LifecycleHook("regrow-terminate", Transition.TERMINATING, 600, abandons=True)
    assert Hold.of(group(), [hook], Policy()) is RETAINED
    assert Hold.of(group(), [hook], Policy(protection=Protection.HEAL)) is HOOK
    assert Hold.of(group(), [replace(hook, abandons=False)], Policy()) is HOOK
    assert Hold.of(replace(group(), terminates_abandoned=True), [hook], Policy()) is HOOK
    assert Hold.of(group(), [replace(hook, transition=Transition.LAUNCHING)], Policy()) is NONE


def test_a_refresh_that_has_replaced_the_only_control_plane_may_finish():
    found = voters("v")
    assert found.refresh_blocker(found.groups[0], HOOK, NOW)
    assert found.refresh_blocker(found.groups[0], HOOK, found.instances[0].launched_at) is None
