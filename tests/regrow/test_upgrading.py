"""The steps of `regrow upgrade`, with the real functions and a small model of control planes."""

from __future__ import annotations

import subprocess
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from itertools import count
from typing import Any, cast

import pytest

from functions.domain.machine.pause_settings import UPGRADE_PAUSE_REASON
from functions.domain.policy.renewal import Renewal, Stage
from regrow.aws.shell import ScriptError
from regrow.basics.errors import DeploymentError
from regrow.cluster.images.versions import Version
from regrow.installation import Account, Installation
from regrow.upgrade.control_planes import ControlPlanes, repeated
from regrow.upgrade.launch_templates import LaunchTemplates
from regrow.upgrade.upgrading import Upgrade
from regrow.upgrade.versions import ControlPlane, refusal
from tests.integration.functions.answering import Server
from tests.model.builders import CLUSTER, NOW, ONE, WORKERS, pause
from tests.model.worlds import a_cluster, kill
from tests.regrow.installed import serve
from tests.regrow.outdating import outdate


def version(text: str) -> Version:
    return Version.parse(text, "the test")


OLD, NEW = version("1.36.8"), version("1.37.3")
ACCOUNT = Account("us-east-1")
"""One session for all tests, because a new one loads botocore's models again."""
WHOLE = ["snapshot", "i-a", "i-b", "i-c", "binding", "snapshot", "templates", "resume", "renew"]


@dataclass
class Model:
    """Stands for the control planes and the stacks. `done` lists the changes in their order."""

    functions: Server
    target: Version = NEW
    machines: dict[str, ControlPlane] = field(default_factory=dict)
    done: list[str] = field(default_factory=list)
    fails: tuple[str, str] = ("", "")
    """A machine, and whether it fails in its `etcd`, its `checks` or in `kubeadm`."""
    at_each_step: Callable[[], None] = lambda: None
    silent_after: tuple[str, int] = ("", 0)
    """A step, and for how many readings after it the API server of i-a does not answer."""
    api_within_s: float = 0

    def __post_init__(self) -> None:
        self.machines = {name: ControlPlane(name, OLD, OLD) for name in ("i-a", "i-b", "i-c")}
        self.world = a_cluster(control_planes=3)
        serve(self.functions, self.world, before=self._asked)

    def steps(self) -> Upgrade:
        account = Account("us-east-1", login=ACCOUNT)
        installation = Installation(account, CLUSTER, frozenset({"drill", "read"}))
        ports = cast(ControlPlanes, self), cast(LaunchTemplates, self)
        return Upgrade(installation, *ports, lambda _: self.at_each_step(), self.api_within_s)

    def run(self) -> dict[str, Any]:
        steps = self.steps()
        steps.plan()
        return steps.carry_out()

    def _asked(self, request: dict[str, Any]) -> None:
        if request["do"] in ("resume", "renew") and not request.get("dry_run"):
            self.done.append(request["do"])

    def _did(self, step: str) -> None:
        self.done.append(step)
        self.at_each_step()

    def plan(self) -> tuple[Version, list[str], list[str]]:
        return self.target, [], ["regrow-drill-cluster: ImageId: ami-1 -> ami-2"]

    def get_images(self) -> Version:
        return self.target if self.target.is_exact else NEW

    def update(self) -> None:
        self._did("templates")

    def read(self) -> list[ControlPlane]:
        found = dict(self.machines)
        step, readings = self.silent_after
        if step in self.done and readings:
            self.silent_after = (step, readings - 1)
            found["i-a"] = replace(found["i-a"], configured=None)
        return list(found.values())

    def take_snapshot(self, _: str) -> str:
        self._did("snapshot")
        return "s3://bucket/key"

    def with_etcd(self, *patches: int) -> Model:
        for one, patch in zip(self.read(), patches, strict=True):
            self.machines[one.id] = replace(one, etcd=(3, 6, patch))
        return self

    def patch_etcd(self, name: str) -> None:
        assert CLUSTER in self.world.pauses
        if self.fails == (name, "etcd"):
            raise ScriptError(f"the patch failed on {name}", "")
        self.machines[name] = replace(self.machines[name], etcd=(3, 6, 16))
        self._did(f"etcd of {name}")

    def upgrade(self, name: str, target: Version) -> None:
        assert CLUSTER in self.world.pauses
        assert not any(one.unfinished for one in self.read() if one.id != name)
        if self.fails == (name, "checks"):
            raise ScriptError(f"the upgrade failed on {name}: no source has kubeadm", "")
        self.machines[name] = replace(self.machines[name], api=target, unfinished=target)
        self.at_each_step()
        if self.fails == (name, "kubeadm"):
            raise ScriptError(f"the upgrade failed on {name}: etcd was rolled back", "")
        self.machines = {one.id: replace(one, configured=target) for one in self.read()}
        self.machines[name] = replace(self.machines[name], unfinished=None)
        self._did(name)

    def delete_approval_binding(self, _: str) -> None:
        self._did("binding")

    def kubelets(self) -> dict[str, int]:
        return {str(NEW): 5}


@pytest.fixture
def model(functions: Server) -> Model:
    return Model(functions)


@pytest.mark.slow
@pytest.mark.parametrize("target", ["1.37.3", "1.37"])
def test_the_plan_changes_nothing_and_the_steps_keep_their_order(model, target):
    model.target = version(target)
    plan = model.steps().plan()
    assert f"Kubernetes 1.36.8 -> {target}\n1. Take a snapshot" in plan
    assert "kubeadm upgrade on i-a, i-b, i-c" in plan
    assert "ImageId: ami-1 -> ami-2" in plan
    assert (model.done, model.world.pauses) == ([], {})
    assert model.run()["kubernetes"] == "1.37.3"
    assert (model.done, model.world.pauses) == (WHOLE, {})


@pytest.mark.parametrize(
    ("running", "target", "reason"),
    [
        ("1.36.8", "1.38.0", "upgrade to 1.37 first"),
        ("1.36.8 1.37.3", "1.38", "upgrade to 1.37 first"),
        ("1.36.8", "1.35.9", "never goes back"),
        ("1.36.8", "1.35", "never goes back"),
        ("1.36.10", "1.36.9", "never goes back"),
        ("1.36.8 1.37.3", "1.36.8", "never goes back"),
        ("1.36.8", "1.36.8", None),
        ("1.36.8", "1.36", None),
        ("1.36.9", "1.36.10", None),
        ("1.36.8 1.37.3", "1.37", None),
    ],
)
def test_an_upgrade_skips_no_minor_version_and_never_goes_back(running, target, reason):
    found = [ControlPlane("i-a", version(one), OLD) for one in running.split()]
    refused = refusal(version(target), found)
    assert reason in (refused or "") if reason else refused is None


@pytest.mark.slow
@pytest.mark.parametrize("step", ["etcd of i-a", "i-a"])
def test_an_upgrade_waits_for_an_api_server_that_restarts_after_its_step(model, step):
    model.with_etcd(8, 8, 8)
    model.silent_after, model.api_within_s = (step, 2), 60
    assert model.run()["kubernetes"] == "1.37.3"
    assert model.silent_after == (step, 0)


@pytest.mark.slow
@pytest.mark.parametrize("step", ["etcd of i-a", "i-a"])
def test_no_other_control_plane_restarts_if_that_api_server_stays_silent(model, step):
    model.with_etcd(8, 8, 8)
    model.silent_after = (step, 1000)
    with pytest.raises(DeploymentError, match="i-a does not answer, so that of i-b must not"):
        model.run()
    is_paused = step == "i-a"
    assert model.done[model.done.index(step) + 1 :] == ([] if is_paused else ["resume"])
    assert bool(model.world.pauses) == is_paused


@pytest.mark.slow
def test_a_second_run_waits_for_an_api_server_that_still_restarts(model):
    model.fails = ("i-b", "checks")
    with pytest.raises(DeploymentError, match="failed on i-b"):
        model.run()
    model.fails, model.silent_after, model.api_within_s = ("", ""), ("i-a", 3), 60
    model.run()
    assert model.done == WHOLE


@pytest.mark.parametrize(("failures", "exit_code"), [(2, 0), (3, 1)])
def test_a_call_of_kubectl_is_repeated_until_it_succeeds(tmp_path, failures, exit_code):
    command = ["sh", "-c", f'echo >> calls; [ "$(wc -l < calls)" -gt {failures} ] && echo done']
    script = repeated(command, pauses_s=(0, 0))
    ended = subprocess.run(["sh", "-c", script], cwd=tmp_path, capture_output=True, check=False)
    assert (ended.returncode, ended.stdout) == (exit_code, b"" if exit_code else b"done\n")


def test_there_is_no_way_back_once_kubeadm_may_have_upgraded_etcd(model):
    model.machines["i-a"] = ControlPlane("i-a", OLD, OLD, unfinished=NEW)
    model.target = OLD
    with pytest.raises(DeploymentError, match=r"already has 1\.37\.3"):
        model.run()
    assert model.done == []


def test_an_upgrade_does_not_begin_in_a_cluster_that_lost_a_machine_after_the_plan(model):
    steps = model.steps()
    steps.plan()
    kill(model.world, ONE)
    with pytest.raises(DeploymentError, match="needs a complete cluster"):
        steps.carry_out()
    assert (model.done, model.world.pauses) == ([], {})


def test_an_upgrade_that_has_begun_goes_on_without_a_dead_worker(model):
    model.machines["i-a"] = ControlPlane("i-a", NEW, NEW)
    kill(model.world, ONE)
    model.run()
    assert model.done == WHOLE[2:]


@pytest.mark.parametrize("subject", [CLUSTER, WORKERS])
def test_an_upgrade_does_not_begin_during_an_operators_pause(model, subject):
    model.world.pauses[subject] = pause(subject)
    with pytest.raises(DeploymentError, match="the network is being rebuilt"):
        model.run()
    assert model.done == []


@pytest.mark.parametrize(("after", "reached"), [("i-a", "i-a"), ("i-c", "renew")])
def test_a_pause_that_an_operator_sets_meanwhile_stays(model, after, reached):
    def pause_by_hand() -> None:
        if model.done[-1:] == [after]:
            model.world.pauses[CLUSTER] = pause()

    model.at_each_step = pause_by_hand
    if reached == "renew":
        model.run()
    else:
        with pytest.raises(DeploymentError, match="an operator has paused"):
            model.run()
    assert (model.done[-1], model.world.pauses) == (reached, {CLUSTER: pause()})


def test_no_api_server_restarts_while_two_others_do_not_answer(model):
    model.machines = {name: ControlPlane(name, OLD, None) for name in ("i-b", "i-c")}
    model.machines["i-a"] = ControlPlane("i-a", NEW, NEW)
    with pytest.raises(DeploymentError, match="i-c does not answer, so that of i-b must not"):
        model.run()
    assert model.done == []


@pytest.mark.slow
@pytest.mark.parametrize("where", ["checks", "kubeadm"])
def test_a_failure_stops_before_the_next_control_plane_and_keeps_the_pause(model, where):
    model.fails = ("i-b", where)
    with pytest.raises(DeploymentError, match="failed on i-b"):
        model.run()
    assert model.done == ["snapshot", "i-a"]
    assert model.world.pauses[CLUSTER].reason == UPGRADE_PAUSE_REASON
    model.fails = ("", "")
    model.run()
    assert (model.done, model.world.pauses) == (WHOLE, {})


def test_a_failure_before_any_change_ends_the_pause(model):
    model.fails = ("i-a", "checks")
    with pytest.raises(DeploymentError, match="no source has kubeadm\nkubeadm has changed nothing"):
        model.run()
    assert model.world.pauses == {}


def test_control_planes_that_were_upgraded_by_hand_need_only_the_last_steps(model):
    model.machines = {name: ControlPlane(name, NEW, NEW) for name in model.machines}
    model.run()
    assert model.done == ["binding", "snapshot", "templates", "resume", "renew"]


@pytest.mark.slow
def test_each_old_member_of_etcd_is_patched_before_kubeadm_runs_anywhere(model):
    model.with_etcd(8, 11, 10).fails = ("i-c", "etcd")
    assert "2. Take etcd to 3.6.16 on i-a, i-c," in model.steps().plan()
    with pytest.raises(DeploymentError, match="patch failed on i-c"):
        model.run()
    assert (model.done, model.world.pauses) == (["snapshot", "etcd of i-a", "resume"], {})
    model.fails = ("", "")
    model.run()
    assert model.done[3:] == ["snapshot", "etcd of i-c", *WHOLE[1:]]


def test_an_upgrade_that_stays_with_etcd_36_does_not_patch_it(model):
    model.with_etcd(8, 8, 8).target = version("1.36.9")
    model.run()
    assert model.done == WHOLE


def interrupt_at(step: int) -> Callable[[], None]:
    steps = count()

    def at_each_step() -> None:
        if next(steps) == step:
            raise KeyboardInterrupt

    return at_each_step


@pytest.mark.before_release
def test_another_computer_finishes_an_upgrade_that_was_interrupted_at_any_step(functions):
    for step in count():
        model = Model(functions, at_each_step=interrupt_at(step)).with_etcd(16, 8, 16)
        try:
            model.run()
        except KeyboardInterrupt:
            model.run()
        else:
            break
        expected = dict.fromkeys(["snapshot", "etcd of i-b", *WHOLE[1:]])
        assert list(dict.fromkeys(model.done)) == list(expected), step
        assert [one for one in model.done if one.startswith("i-")] == ["i-a", "i-b", "i-c"], step
        first, last = model.done.index("i-a"), model.done.index("i-c")
        assert "snapshot" not in model.done[first:last], step
        assert "snapshot" in model.done[last:], step
        assert model.world.pauses == {}, step
    assert step > 2 * len(WHOLE)


def test_machines_with_local_volumes_do_not_stop_an_upgrade_but_it_claims_no_success(model):
    outdate(model.world, WORKERS)
    running = Renewal(WORKERS, Stage.RUNNING, "", NOW, NOW, answered=NOW)
    refused = running.refused("i-1 has data", NOW, "Move the data.")
    model.world.renewals[WORKERS] = refused
    with pytest.raises(DeploymentError, match=r"(?s)planes run 1.37.3, but.*Move the data"):
        model.run()
    assert model.done == WHOLE
