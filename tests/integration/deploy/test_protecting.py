"""Control planes go through their stages and back. Each command keeps to its plan.

The tests follow one installation through its life, so they run in the order of this file.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import boto3
import pytest

from lab.cloud.extension import ACCOUNT
from tests.integration.deploy.computer import Computer, computer, copy_of_regrow
from tests.integration.deploy.control_planes import (
    GROUP,
    KUBEADM_CONFIG,
    ROLE,
    STACKED,
    ControlPlanes,
    actions_of_the_machines,
    control_planes,
    policies,
)
from tests.integration.deploy.recorded import Recorded, planned, recorded
from tests.lab.cloud.access.account import Account, outcome
from tests.released.installing import CLUSTER

pytestmark = pytest.mark.before_release
INSTALL = "install --subnet-ids none"
CLUSTER_INFO = "/api/v1/namespaces/kube-public/configmaps/cluster-info"
NOTHING = "There is nothing to change."
HEALERS_ROLE = "/apis/rbac.authorization.k8s.io/v1/clusterroles/regrow:remediate"
SNAPSHOT, REMOVE = {"action": ["snapshot"]}, {"action": ["remove"]}


@dataclass(frozen=True)
class User:
    world: Recorded
    computer: Computer
    planes: ControlPlanes

    def runs_as_planned(self, line: str) -> str:
        self.world.changed()
        plan = self.computer.plan(line)
        assert self.world.changed() == set(), "a dry run changes nothing"
        self.computer.run(f"{line} --yes")
        # A second `protect` asks each machine whether it still has the programs.
        checked = {f"write programs on {machine}" for machine in self.planes.all}
        assert self.world.changed() - checked == planned(plan) - checked != set()
        assert NOTHING in self.computer.run(line).stderr
        assert self.world.changed() <= (checked if line.startswith("protect") else set())
        return str(plan["plan"])

    def runs_with_interruptions(self, line: str) -> int:
        """End the command at each call that it has not made before. Return how often it ran."""
        runs = 1
        with self.world.cloud.refusing_each_change_once():
            while self.computer.run(f"{line} --yes", None).exit_code:
                runs += 1
                assert runs < 40
        assert NOTHING in self.computer.run(line).stderr
        return runs

    def client_of(self, function: str, service: str) -> Any:
        (stack,) = boto3.client("cloudformation").describe_stacks(
            StackName=f"regrow-{CLUSTER}-remediator"
        )["Stacks"]
        outputs = {one["OutputKey"]: one["OutputValue"] for one in stack["Outputs"]}
        account = Account(self.world.cloud, outputs, "")
        return account.client(service, account.function(function))

    def sends(self, function: str, document: str, machine: str, **parameters: Any) -> str:
        """Return what AWS answers if the function sends this document."""
        return outcome(
            self.client_of(function, "ssm"),
            "send_command",
            DocumentName=f"regrow-{CLUSTER}-{document}",
            InstanceIds=[machine],
            Parameters=parameters,
        )

    def setting(self, name: str) -> set[str | None]:
        functions = self.world.functions().values()
        return {one["Environment"]["Variables"].get(f"REGROW_{name}") for one in functions}

    def tags(self, machine: str) -> dict[str, str]:
        of_machine = [{"Name": "resource-id", "Values": [machine]}]
        tags = boto3.client("ec2").describe_tags(Filters=of_machine)["Tags"]
        return {tag["Key"]: tag["Value"] for tag in tags if tag["Key"].startswith("regrow:")}


def hooks() -> set[str]:
    found = boto3.client("autoscaling").describe_lifecycle_hooks(AutoScalingGroupName=GROUP)
    return {hook["LifecycleHookName"] for hook in found["LifecycleHooks"]}


@pytest.fixture(scope="module")
def user(tmp_path_factory: pytest.TempPathFactory) -> Iterator[User]:
    folder = tmp_path_factory.mktemp("protecting")
    with (
        recorded(folder) as world,
        control_planes(world) as planes,
        computer(copy_of_regrow(folder / "regrow"), **world.of_functions) as own,
    ):
        assert "Run first: regrow install" in own.run("protect", 3).stderr
        own.run(f"{INSTALL} --yes")
        yield User(world, own, planes)


def test_control_planes_are_healed_only_after_they_are_protected(user: User) -> None:
    assert "regrow protect" in user.computer.run(f"heal {GROUP} --yes", 3).stderr
    assert user.tags(user.planes.standalone) == {}


def test_protect_names_what_each_machine_lacks_and_gives_regrow_no_right(user: User) -> None:
    one, other = user.planes.members
    user.planes.lacks = {one: ["kubectl is missing; install it"], other: ["etcd has a --wal-dir"]}
    said = user.computer.run("protect --yes", 3).stderr
    user.planes.lacks = {}
    assert f"the role {ROLE} lacks Regrow's policy" in said
    assert f"{one}: kubectl is missing; install it" in said
    assert f"{other}: etcd has a --wal-dir" in said
    assert user.setting("CONTROL_PLANES") == {None}
    tags = {"regrow:cluster": CLUSTER, "regrow:role": "control-plane"}
    listed = [{"Key": key, "Value": value} for key, value in tags.items()]
    boto3.client("ec2").create_tags(Resources=[one], Tags=listed)
    for function in ("remediate", "read", "drill"):
        assert user.sends(function, "etcd-members", one) == "AccessDeniedException"


def test_undo_removes_what_a_failed_protect_has_left(user: User) -> None:
    user.runs_as_planned("protect --undo")
    assert (user.planes.with_programs, policies()) == (set(), [])


def test_protect_says_that_regrow_runs_documents_as_root(user: User) -> None:
    plan = user.runs_as_planned("protect")
    assert "fixed SSM documents as root on the control planes" in plan
    assert user.planes.with_programs == user.planes.all
    assert policies() == [f"arn:aws:iam::{ACCOUNT}:policy/regrow-{CLUSTER}-control-planes"]
    assert "s3:PutObject" in actions_of_the_machines()
    assert "s3:GetObject" in actions_of_the_machines()
    assert "ssm:PutParameter" in actions_of_the_machines()
    assert {user.tags(one)["regrow:role"] for one in user.planes.all} == {"control-plane"}
    assert (user.setting("CONTROL_PLANES"), user.setting("MODE")) == ({"save"}, {"observe"})
    assert hooks() == set()
    assert HEALERS_ROLE not in user.world.site.api.objects


def test_while_it_saves_regrow_removes_no_member_and_reaches_no_worker(user: User) -> None:
    machine = user.planes.standalone
    answer = boto3.client("autoscaling").describe_auto_scaling_groups(AutoScalingGroupNames=["web"])
    worker = answer["AutoScalingGroups"][0]["Instances"][0]["InstanceId"]
    assert user.sends("remediate", "control-plane", machine, **SNAPSHOT) == "ok"
    assert user.sends("remediate", "control-plane", machine, **REMOVE) == "InvalidParameters"
    assert user.sends("remediate", "restore", machine, action=["freeze"], number=["1"]) == "ok"
    assert user.sends("remediate", "programs", machine) == "ok"
    assert user.sends("remediate", "programs", worker) == "AccessDeniedException"
    for function in ("read", "drill"):
        assert user.sends(function, "etcd-members", machine) == "ok"
        assert user.sends(function, "inspect", machine) == "ok"
        assert user.sends(function, "programs", machine) == "AccessDeniedException"


def test_while_it_saves_regrow_lends_a_snapshot_but_cannot_read_it(user: User) -> None:
    machine, s3 = user.planes.standalone, user.client_of("remediate", "s3")
    snapshot: Any = {"Bucket": f"regrow-{CLUSTER}-{ACCOUNT}-snapshots", "Key": "etcd/lent.db"}
    boto3.client("s3").put_object(**snapshot, Body=b"data")
    arn = f"arn:aws:ec2:{s3.meta.region_name}:{ACCOUNT}:instance/{machine}"
    s3.put_object_tagging(**snapshot, Tagging={"TagSet": [{"Key": "InstanceArn", "Value": arn}]})
    assert outcome(s3, "get_object", **snapshot) == "AccessDenied"
    s3.delete_object_tagging(**snapshot)
    step = {"action": ["restore-snapshot"], "number": ["1"]}
    assert user.sends("remediate", "restore", machine, **step) == "ok"


def test_the_choice_about_saved_authorities_stays_until_an_option_changes_it(user: User) -> None:
    user.runs_as_planned("protect --no-back-up-authorities")
    assert "ssm:PutParameter" not in actions_of_the_machines()
    assert NOTHING in user.computer.plan("protect")["plan"]
    assert "$1 a month" in user.runs_as_planned("protect --back-up-authorities")
    assert user.setting("AUTHORITIES_KEY") == {f"alias/regrow-{CLUSTER}-backups"}
    assert "ssm:PutParameter" in actions_of_the_machines()
    for line in ("protect", INSTALL):
        assert NOTHING in user.computer.plan(line)["plan"]
    deploy = user.computer.plan(f"deploy -c {CLUSTER} --setting REGROW_ALERT_LEVEL=all")["plan"]
    assert "REGROW_ALERT_LEVEL" in deploy
    assert "-> not set" not in deploy
    assert (
        "snapshots"
        not in user.computer.plan("protect --no-back-up-authorities")["changes"][0]["subject"]
    )


def test_rehearsals_are_offered_and_stay_on_until_an_option_switches_them_off(user: User) -> None:
    assert "regrow protect --rehearse" in user.computer.run("protect --yes").stdout
    assert "rehearse a restore each day" in user.runs_as_planned("protect --rehearse")
    assert user.setting("REHEARSE") == {"yes"}
    assert NOTHING in user.computer.plan("protect")["plan"]
    assert "REGROW_REHEARSE: yes -> no" in user.runs_as_planned("protect --no-rehearse")


def test_heal_lets_regrow_remove_members_and_hold_launches(user: User) -> None:
    plan = user.runs_as_planned(f"heal {GROUP}")
    assert "as root on the control planes" in plan
    assert "A hook does not delay user data" in plan
    assert (user.setting("CONTROL_PLANES"), user.setting("MODE")) == ({"heal"}, {"by-group"})
    assert hooks() == {"regrow-launch", "regrow-terminate"}
    assert user.sends("remediate", "control-plane", user.planes.standalone, **REMOVE) == "ok"
    assert NOTHING in user.computer.plan("protect")["plan"]
    assert "regrow observe control-planes" in user.computer.run("protect --undo --yes", 3).stderr


def test_protect_and_heal_name_why_the_api_depends_on_one_machine(user):
    api, machine = user.world.site.api, user.planes.members[0]
    (found,) = boto3.client("ec2").describe_instances(InstanceIds=[machine])["Reservations"]
    own = f"{found['Instances'][0]['PrivateIpAddress']}:6443"

    def said(endpoint, published):
        configuration = STACKED["data"]["ClusterConfiguration"] + endpoint
        api.put(KUBEADM_CONFIG, {"data": {"ClusterConfiguration": configuration}})
        cluster = {"server": f"https://{published}", "certificate-authority-data": authority}
        kubeconfig = json.dumps({"clusters": [{"cluster": cluster}]})
        api.put(CLUSTER_INFO, {"data": {"kubeconfig": kubeconfig}})
        lines = ("protect", "heal control-planes")
        return [user.computer.run(f"{line} --dry-run") for line in lines]

    before, (authority,) = api.objects[CLUSTER_INFO], user.setting("API_CA")
    owner = f"the API's address https://{own} belongs to {machine}"
    for result in said("", own):
        assert "has no controlPlaneEndpoint" in result.stdout + result.stderr
        assert owner in result.stdout + result.stderr
    for result in said(f"controlPlaneEndpoint: {own}", own):
        assert f"controlPlaneEndpoint is {own}, so {owner}" in result.stdout + result.stderr
    assert f"REGROW_JOIN_SERVER: not set -> https://{own}" in user.computer.plan(INSTALL)["plan"]
    for result in said("controlPlaneEndpoint: api.example.org:6443", "api.example.org:6443"):
        assert "load balancer. The steps" not in result.stdout + result.stderr
    api.put(CLUSTER_INFO, before)


def test_observing_the_last_workers_keeps_the_rights_for_control_planes(user: User) -> None:
    user.computer.run("observe web --yes")
    assert user.setting("MODE") == {"by-group"}
    assert HEALERS_ROLE in user.world.site.api.objects


def test_observe_goes_back_to_saving(user: User) -> None:
    user.runs_as_planned("observe control-planes")
    assert (user.setting("CONTROL_PLANES"), user.setting("MODE")) == ({"save"}, {"observe"})
    assert hooks() == set()
    assert HEALERS_ROLE not in user.world.site.api.objects
    refusal = user.sends("remediate", "control-plane", user.planes.standalone, **REMOVE)
    assert refusal == "InvalidParameters"


def test_undo_refuses_a_group_that_an_interrupted_heal_has_tagged(user: User) -> None:
    with user.world.cloud.denying(lambda call: "'REGROW_CONTROL_PLANES': 'heal'" in str(call)):
        user.computer.run("heal control-planes --yes", 3)
    assert (user.setting("CONTROL_PLANES"), hooks()) == ({"save"}, set())
    assert "regrow observe control-planes" in user.computer.run("protect --undo --yes", 3).stderr
    user.computer.run("observe control-planes --yes")
    user.computer.run("protect --undo --dry-run")


def test_each_stage_continues_after_an_interruption_at_any_call(user: User) -> None:
    assert user.runs_with_interruptions("protect --undo") > 5
    assert [user.tags(one) for one in user.planes.all] == [{}] * 3
    assert user.setting("CONTROL_PLANES") == user.setting("AUTHORITIES_KEY") == {None}
    assert user.runs_with_interruptions("protect") > 5
    assert user.runs_with_interruptions("heal control-planes") > 5
    assert user.setting("CONTROL_PLANES") == {"heal"}
    assert hooks() == {"regrow-launch", "regrow-terminate"}
    assert user.planes.with_programs == user.planes.all


def test_uninstall_removes_the_files_and_keeps_the_backups(user: User) -> None:
    aws_only = user.computer.plan("uninstall --aws-only")
    assert {f"delete programs on {one}" for one in user.planes.all} <= planned(aws_only)
    said = user.computer.run("uninstall --yes").stdout
    assert "the saved CAs" in said
    assert f"regrow-{CLUSTER}-{ACCOUNT}-snapshots" in said
    assert user.world.left_in_aws() == [f"regrow-{CLUSTER}-snapshots"]
    assert (user.planes.with_programs, policies(), hooks()) == (set(), [], set())
    assert NOTHING in user.computer.run("uninstall").stderr
