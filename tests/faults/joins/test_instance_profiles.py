"""Tags alone get a machine nothing, if its instance profile is not recorded for its role."""

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.admin.commands import handle
from functions.control_planes.observe_etcd import probe_without_kubernetes
from functions.domain.etcd.restore import NoRemedy, Remedy, Stage
from functions.domain.objects.join_records import Admission
from functions.domain.objects.requests import ALL_CONTROL_PLANES, ReconcileRequest
from functions.domain.objects.resources import GROUP_TAG, JOINS_TAG, MODE_TAG, InstanceState, Role
from functions.errors import RefusedError
from functions.settings import Settings
from tests.faults.helpers.driving import Drive, one_pass
from tests.faults.helpers.protected import HEAL, Protected, Script, installed
from tests.faults.helpers.restores import FIRST, MINUTE, SECOND, THIRD, Cluster, settings_with
from tests.model.builders import (
    ANY_PROFILE,
    ENVIRONMENT,
    ONE,
    OWN_PROFILES,
    REQUIRED_VARIABLES,
    WORKERS,
    group,
    instance,
    launched,
    machine,
    member,
    node,
    profile,
)
from tests.model.fakes import desk_of, outside_of
from tests.model.worlds import API_TARGET_GROUP, CONTROL_PLANES, a_cluster, launch, listed_as
from tests.unit.functions.join.mint.mint_world import MintWorld

NEW = machine(0xE7)
OTHERS, FOREIGN = "other-team", profile("teams/other-team")
OF_WORKERS, OF_CONTROL_PLANES = map(profile, ("regrow-drill-worker", "regrow-drill-control-plane"))
ALLOW = "regrow settings set REGROW_CONTROL_PLANE_PROFILES regrow-drill-control-plane other-team"
ALLOWING = {"REGROW_CONTROL_PLANE_PROFILES": "regrow-drill-control-plane other-team"}
ENDINGS = {"abandon", "replace", "terminate", "stop", "reboot"}


def recorded(**changes):
    return Settings.from_env(ENVIRONMENT | OWN_PROFILES | changes)


ENFORCING, WARNING = recorded(), recorded(REGROW_ENFORCE_PROFILES="off")
NO_RECORD = Settings.from_env(REQUIRED_VARIABLES)


def arrive(world, with_profile=FOREIGN, *, name=OTHERS, role=Role.CONTROL_PLANE):
    usual = group(name=name, role=role, desired=0, target_groups=())
    present = world.groups.get(name, usual)
    world.groups[name] = replace(present, desired=present.desired + 1)
    launch(world, NEW, group_name=name)
    give_profile(world, with_profile, NEW)


def give_profile(world, arn, *machines):
    for one in machines:
        world.instances[one] = replace(world.instances[one], profile=arn)


def run(world, settings, minutes=4):
    """Return the machines that got the key to the certificate authorities."""
    lent = set()
    world.after = lambda _: lent.add(world.certificates_for)
    Drive(world, settings, next_sweep=world.now).run(minutes * MINUTE)
    return lent - {None}


def alerts(world):
    return {name.partition(" ")[0]: text for name, text in world.alerts}


def ask(world, settings, **request):
    return handle(request, desk_of(world), settings, now=world.now)


@pytest.mark.parametrize("name", [OTHERS, CONTROL_PLANES])
@pytest.mark.parametrize(
    ("arn", "is_admitted"),
    [
        (FOREIGN, False),
        (OF_WORKERS, False),
        ("", False),
        (profile("regrow-drill-control-plane/other"), False),
        (OF_CONTROL_PLANES, True),
        (profile("a/path/Regrow-drill-control-plane"), True),
    ],
)
def test_only_the_recorded_profile_gets_the_key_and_a_token(name, arn, is_admitted):
    world = a_cluster(2, control_planes=3)
    arrive(world, arn, name=name)
    assert (NEW in run(world, ENFORCING)) == (NEW in world.joins) == is_admitted
    assert ("profile-not-allowed" in alerts(world)) != is_admitted


@pytest.mark.parametrize(
    ("name", "role"), [(WORKERS, Role.WORKER), (CONTROL_PLANES, Role.CONTROL_PLANE)]
)
def test_an_empty_record_gets_nobody_a_token_or_the_key_until_the_printed_command(name, role):
    world = a_cluster(2, control_planes=3)
    run(world, ENFORCING, minutes=1)
    arrive(world, profile(f"regrow-drill-{role.value}"), name=name, role=role)
    assert run(world, NO_RECORD) == set()
    assert NEW not in world.joins
    *_, setting, allowed = ask(world, NO_RECORD, do="explain", machine=NEW)["reason"].split()
    run(world, Settings.from_env(REQUIRED_VARIABLES | {setting: allowed}))
    assert NEW in world.nodes


@pytest.mark.parametrize(("settings", "is_warned"), [(ANY_PROFILE, False), (WARNING, True)])
def test_if_the_user_ends_the_enforcement_any_profile_is_admitted(settings, is_warned):
    world = a_cluster(2, control_planes=3)
    arrive(world)
    assert NEW in run(world, settings)
    warning = alerts(world).get("profile-not-allowed", "")
    assert ("Regrow still admits" in warning and ALLOW in warning) == is_warned


@pytest.mark.parametrize(
    ("name", "role"), [(WORKERS, Role.WORKER), (CONTROL_PLANES, Role.CONTROL_PLANE)]
)
def test_a_refused_machine_waits_unharmed_and_joins_after_the_printed_command(name, role):
    world = a_cluster(2, control_planes=3)
    arrive(world, name=name, role=role)
    run(world, ENFORCING, minutes=25)
    assert world.member(NEW) == member(NEW, "Pending:Wait")
    assert [what for what, whom in world.effects if whom == NEW and what != "heartbeat"] == []
    assert set(alerts(world)) == {"profile-not-allowed"}
    command = alerts(world)["profile-not-allowed"].rpartition(": ")[2]
    assert command in ask(world, ENFORCING, do="explain", machine=NEW)["reason"]
    _, _, _, setting, *names = command.split()
    run(world, recorded(**{setting: " ".join(names)}))
    assert world.member(NEW) == member(NEW)
    assert NEW in world.nodes


def test_a_profile_that_ec2_shows_late_delays_the_join_without_an_alert():
    world = a_cluster(2)
    arrive(world, "", name=WORKERS, role=Role.WORKER)
    run(world, ENFORCING, minutes=1)
    assert NEW not in world.joins
    give_profile(world, OF_WORKERS, NEW)
    run(world, ENFORCING, minutes=1)
    assert NEW in world.nodes
    assert world.alerts == []


def test_workers_that_have_joined_or_join_by_themselves_need_no_recorded_profile():
    world = a_cluster(2)
    give_profile(world, FOREIGN, ONE)
    world.groups[OTHERS] = group(name=OTHERS, desired=0, tags={JOINS_TAG: "by-itself"})
    arrive(world, role=Role.WORKER)
    run(world, ENFORCING)
    assert ONE in world.records
    assert "profile" not in ask(world, ENFORCING, do="explain", machine=NEW)["reason"]
    assert "profile-not-allowed" not in alerts(world)


def test_a_refused_control_plane_gives_up_a_turn_that_it_had():
    world = a_cluster(2, control_planes=3)
    arrive(world)
    world.admission = Admission(NEW, world.now + 8 * MINUTE, world.now)
    assert run(world, ENFORCING) == set()
    assert world.admission is None


def test_a_node_does_not_make_a_tagged_machine_a_control_plane():
    world = a_cluster(2, control_planes=3)
    arrive(world)
    world.nodes[NEW] = node(NEW, ready=False)
    assert run(world, ENFORCING) == set()
    listed_as(world, NEW, "InService")
    world.nodes[NEW] = node(NEW)
    run(world, ENFORCING)
    assert NEW not in world.records


def test_a_refused_machine_that_was_stopped_keeps_no_case_open():
    world = a_cluster(2, control_planes=3)
    arrive(world)
    world.nodes[NEW] = node(NEW)
    listed_as(world, NEW, "InService")
    for state in (InstanceState.STOPPED, InstanceState.RUNNING):
        world.instances[NEW] = replace(world.instances[NEW], state=state)
        run(world, ENFORCING)
        assert (NEW in world.cases) == (state is InstanceState.STOPPED)


def oldest_in_service(world):
    arrive(world)
    listed_as(world, NEW, "InService")
    world.instances[NEW] = replace(world.instances[NEW], launched_at=world.now - timedelta(days=9))


@pytest.mark.parametrize(("settings", "is_trusted"), [(ENFORCING, False), (WARNING, True)])
def test_a_tagged_machine_is_neither_asked_about_etcd_nor_registered(settings, is_trusted):
    world = a_cluster(2, control_planes=3)
    oldest_in_service(world)
    probe = probe_without_kubernetes(world.groups.values(), outside_of(world), settings)
    assert probe.runs(NEW) == is_trusted
    world.targets.clear()
    run(world, settings, minutes=1)
    assert ((NEW, API_TARGET_GROUP) in world.targets) == is_trusted
    assert (FIRST, API_TARGET_GROUP) in world.targets


@pytest.mark.parametrize(("settings", "is_asked"), [(ENFORCING, False), (WARNING, True)])
def test_an_observed_tagged_machine_is_not_asked_for_its_certificates(settings, is_asked):
    world = a_cluster(2, control_planes=3)
    oldest_in_service(world)
    world.groups[OTHERS] = replace(world.groups[OTHERS], tags={MODE_TAG: "observe"})
    world.upkeep = replace(world.upkeep, stored=None)
    one_pass(world, ReconcileRequest(ALL_CONTROL_PLANES, "the dates are due"), settings)
    read = world.upkeep.stored
    assert read
    assert FIRST in read.reports
    assert (NEW in read.reports or NEW in read.problem) == is_asked


@pytest.mark.parametrize(("settings", "is_asked"), [(ENFORCING, False), (WARNING, True)])
def test_workers_whose_group_is_tagged_anew_do_not_count_as_control_planes(settings, is_asked):
    world = a_cluster(2, control_planes=3)
    run(world, settings, minutes=1)
    world.groups[WORKERS] = replace(world.groups[WORKERS], role=Role.CONTROL_PLANE)
    world.upkeep = replace(world.upkeep, stored=None)
    one_pass(world, ReconcileRequest(ALL_CONTROL_PLANES, "the dates are due"), settings)
    read = world.upkeep.stored
    assert read
    assert (ONE in read.reports or ONE in read.problem) == is_asked


def restoring():
    return Cluster.of(3, settings_with("snapshot", **OWN_PROFILES))


@pytest.mark.parametrize("lost", [(SECOND, THIRD), (FIRST, SECOND, THIRD)])
@pytest.mark.parametrize("state", ["Pending:Wait", "InService"])
def test_a_tagged_machine_takes_no_part_in_a_restore_and_does_not_stop_it(lost, state):
    cluster = restoring()
    world = cluster.world
    arrive(world)
    listed_as(world, NEW, state)
    cluster.lose(*lost)

    def is_restored():
        readers = {saved.reader for saved in world.disks.bucket.values()}
        assert NEW not in {*readers, world.disks.authorities_reader}
        assert (NEW, API_TARGET_GROUP) not in world.targets
        return cluster.lacks() is None

    cluster.run_until(is_restored)
    assert NEW not in world.restore.remedy.machines
    assert not [what for what, whom in world.effects if whom == NEW and what in ENDINGS]


def test_a_survivor_is_restored_although_its_profile_is_no_longer_allowed():
    cluster = restoring()
    give_profile(cluster.world, FOREIGN, FIRST, SECOND, THIRD)
    cluster.lose(SECOND, THIRD)
    cluster.recover()
    assert cluster.world.restore.source.machine == FIRST


def test_a_restore_that_has_only_refused_machines_names_the_command_and_goes_on_after_it():
    cluster = restoring()
    earlier = OWN_PROFILES | {"REGROW_CONTROL_PLANE_PROFILES": "earlier"}
    cluster.drive.settings = settings_with("snapshot", **earlier)
    cluster.lose(FIRST, SECOND, THIRD)
    cluster.run(6 * MINUTE)
    cluster.assert_untouched()
    assert cluster.shown().lifted_by.endswith(
        ": regrow settings set REGROW_CONTROL_PLANE_PROFILES earlier regrow-drill-control-plane"
    )
    cluster.drive.settings = settings_with("snapshot", **OWN_PROFILES)
    cluster.recover()


def test_an_open_restore_keeps_its_new_machine_if_the_record_changes():
    cluster = restoring()
    cluster.world.disks.work_takes = MINUTE
    cluster.lose(FIRST, SECOND, THIRD)
    cluster.run_until(lambda: cluster.world.disks.sent)
    other = OWN_PROFILES | {"REGROW_CONTROL_PLANE_PROFILES": "other"}
    cluster.drive.settings = settings_with("snapshot", **other)
    cluster.run_until(lambda: cluster.stage is Stage.DONE)


def test_without_the_table_a_refused_machine_in_service_may_have_etcds_data():
    cluster = restoring()
    world = cluster.world
    give_profile(world, FOREIGN, FIRST, SECOND, THIRD)
    cluster.lose(FIRST, THIRD)
    world.records.clear()
    world.disks.stored_membership = None
    refusal = cluster.shown()
    assert isinstance(refusal, NoRemedy)
    assert f"{SECOND} may have etcd's data" in refusal.reason
    assert refusal.lifted_by.endswith(ALLOW)
    cluster.drive.settings = settings_with("snapshot", **OWN_PROFILES | ALLOWING)
    assert isinstance(cluster.shown(), Remedy)


@pytest.mark.parametrize(("allowing", "is_admitted"), [({}, False), (ALLOWING, True)])
def test_a_protected_control_plane_gets_its_turn_and_programs_by_profile(allowing, is_admitted):
    cluster = Protected.at(HEAL, Script(waits=True))
    cluster.drive.settings = installed("heal", **OWN_PROFILES | allowing)
    world = cluster.world
    arrive(world, name=CONTROL_PLANES)
    cluster.run(4 * MINUTE)
    assert (world.member(NEW) == member(NEW)) == (NEW in (world.programs or ())) == is_admitted


@pytest.mark.parametrize(
    ("arn", "age_s", "did"),
    [(OF_WORKERS, 30, "minted"), (FOREIGN, 30, "refused"), ("", 30, "held"), ("", 150, "refused")],
)
def test_mint_checks_the_profile_itself(arn, age_s, did):
    world = MintWorld(groups=(group(member(ONE, "Pending:Wait")),), settings=ENFORCING)
    world.instance = launched(ONE, timedelta(seconds=age_s), profile=arn)
    assert world.did() == did
    assert bool(world.secrets) == (did == "minted")


def test_admit_names_the_command_for_a_machine_without_a_group():
    world = a_cluster(2)
    tags = {key: value for key, value in instance().tags.items() if key != GROUP_TAG}
    world.instances[NEW] = launched(NEW, tags=tags, profile=FOREIGN)
    with pytest.raises(RefusedError, match=r"WORKER_PROFILES regrow-drill-worker other-team$"):
        ask(world, ENFORCING, do="admit", machine=NEW)
    assert world.invitations == {}
    give_profile(world, OF_WORKERS, NEW)
    ask(world, ENFORCING, do="admit", machine=NEW)
    assert NEW in world.invitations
