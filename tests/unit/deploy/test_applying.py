"""`create` applies changed manifests, waits for what can still come, and shows a refusal."""

from __future__ import annotations

import json
import re
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError

from infra.node.add_ons import LONGEST_ERRORS
from regrow.aws.template_files import CLUSTER, resources
from regrow.basics.errors import DeploymentError
from regrow.cluster.add_ons.applying import Applier, planned_changes, record_new_cluster
from regrow.cluster.add_ons.manifests import load
from regrow.cluster.add_ons.refusals import API_S, MISSING_S, patience_s
from regrow.cluster.file.add_ons import Source
from tests.unit.deploy.invocations import DONE, FAILED, NOT_DELIVERED, ONE, TWO

INVALID = 'The Service "web" is invalid: spec.ports: Required value'
NO_KIND = (
    'error: resource mapping not found for name: "a" namespace: "" from "the manifest": no matches '
    'for kind "Issuer" in version "example.org/v1"\nensure CRDs are installed first'
)
VALIDATING = 'error: error validating "the manifest": error validating data:'
FORBIDDEN = 'Error from server (Forbidden): pods "a" is forbidden:'
NO_WEBHOOK = (
    'Error from server (InternalError): Internal error occurred: failed calling webhook "a.b.c": '
    "connect: connection refused"
)


@dataclass
class Account:
    """A fake of AWS with control planes. `troubles` are the results of their next commands."""

    instances: tuple[str, ...] = (ONE,)
    unregistered: tuple[str, ...] = ()
    images: list[dict[str, Any]] = field(default_factory=list)
    troubles: list[str | dict[str, Any]] = field(default_factory=list)
    parameters: dict[str, str] = field(default_factory=dict)
    objects: dict[str, dict[str, Any]] = field(default_factory=dict)
    in_cluster: dict[str, str] = field(default_factory=dict)
    applied: list[bytes] = field(default_factory=list)
    said: list[str] = field(default_factory=list)
    invocation: dict[str, Any] = field(default_factory=dict)
    now_s: float = 0.0
    region_name = "us-east-1"

    def applier(self) -> Applier:
        return Applier("mine", self, self.said.append, clock=lambda: self.now_s, sleep=self.sleep)

    def sleep(self, pause_s: float) -> None:
        self.now_s += pause_s

    def client(self, _: str) -> Account:
        return self

    def get_caller_identity(self) -> dict[str, str]:
        return {"Arn": "arn:aws:sts::123456789012:assumed-role/admin/me"}

    def get_parameters(self, **call: Any) -> dict[str, Any]:
        known = self.parameters.keys() & call["Names"]
        return {"Parameters": [{"Value": self.parameters[name]} for name in known]}

    def put_parameter(self, **call: Any) -> None:
        self.parameters[call["Name"]] = call["Value"]

    def put_object(self, **call: Any) -> dict[str, str]:
        self.objects[call["Key"]] = call
        return {"VersionId": "1"}

    def delete_object(self, **call: Any) -> None:
        assert call["VersionId"] == "1"
        del self.objects[call["Key"]]

    def describe_auto_scaling_groups(self, **_: Any) -> dict[str, Any]:
        members = [{"InstanceId": one, "LifecycleState": "InService"} for one in self.instances]
        return {"AutoScalingGroups": [{"Instances": members}]}

    def describe_instances(self, **_: Any) -> dict[str, Any]:
        return {"Reservations": [{"Instances": [{"ImageId": "ami-1"}]}]}

    def describe_images(self, **_: Any) -> dict[str, Any]:
        return {"Images": self.images}

    def send_command(self, **call: Any) -> dict[str, Any]:
        (instance,) = call["InstanceIds"]
        if instance in self.unregistered:
            raise ClientError({"Error": {"Code": "InvalidInstanceId"}}, "SendCommand")
        given = {name: value for name, (value,) in call["Parameters"].items()}
        declared = resources(CLUSTER)["AddOnsDocument"]["Properties"]["Content"]["parameters"]
        assert all(re.fullmatch(declared[name]["allowedPattern"], given[name]) for name in given)
        result = self.troubles.pop(0) if self.troubles else self._work(instance, given)
        if isinstance(result, str):
            result = DONE | {"StandardOutputContent": json.dumps({"refused": result})}
        self.invocation = result
        return {"Command": {"CommandId": "1"}}

    def _work(self, instance: str, given: dict[str, str]) -> dict[str, Any]:
        answer: dict[str, Any] = {"applied": self.in_cluster}
        if given:
            stored = self.objects[f"manifests/{given['sha256']}"]
            assert stored["Tagging"].endswith(instance)
            self.applied.append(stored["Body"])
            self.in_cluster[given["position"]] = given["sha256"]
            answer = {"objects": 1}
        return DONE | {"StandardOutputContent": json.dumps(answer)}

    def get_command_invocation(self, **_: Any) -> dict[str, Any]:
        return self.invocation


def text(name: str) -> bytes:
    return f"apiVersion: v1\nkind: Namespace\nmetadata: {{name: {name}}}\n".encode()


def add_ons(folder: Path, *names: str) -> list[Source]:
    for name in names:
        (folder / name).write_bytes(text(name))
    return [Source(position, folder / name) for position, name in enumerate(names, start=1)]


def plan(account: Account, sources: list[Source]) -> tuple[str, ...]:
    manifests = [load(one, print) for one in sources]
    return tuple(planned_changes("mine", manifests, account, new=False).values())


@pytest.mark.parametrize("began_with_it", [True, False])
def test_an_add_on_for_new_clusters_never_reaches_one_that_began_without_it(
    tmp_path, began_with_it
):
    account, (usual, plain) = Account(), add_ons(tmp_path, "a", "b")
    sources = [usual, replace(plain, for_new_clusters=True)]
    record_new_cluster("mine", sources if began_with_it else [usual], account)
    account.applier().apply([usual])

    assert len(plan(account, sources)) == began_with_it
    account.applier().forget_after(2)
    account.applier().apply(sources)
    assert (text("b") in account.applied) is began_with_it
    assert ("remove its field new_clusters_only" in account.said[-1]) is not began_with_it

    account.applier().apply([usual, plain])
    assert account.applied == [text("a"), text("b")]


def test_an_add_on_for_new_clusters_returns_after_a_refusal_and_after_a_restore(tmp_path):
    account = Account(troubles=[INVALID])
    sources = [replace(one, for_new_clusters=True) for one in add_ons(tmp_path, "a")]
    record_new_cluster("mine", sources, account)
    with pytest.raises(DeploymentError, match="Kubernetes refuses"):
        account.applier().apply(sources)
    account.applier().apply(sources)
    account.in_cluster.clear()
    account.applier().apply(sources)
    assert account.applied == [text("a"), text("a")]


def test_a_refusal_is_quoted_without_its_secret(tmp_path):
    account = Account(troubles=[f"{INVALID}: password=hunter2"])
    with pytest.raises(DeploymentError, match=r"Required value: password=\[removed\]"):
        account.applier().apply(add_ons(tmp_path, "a"))


def test_manifests_are_applied_in_order_and_later_only_those_that_have_changed(tmp_path):
    account = Account()
    account.applier().apply(add_ons(tmp_path, "a", "b"))
    assert plan(account, add_ons(tmp_path, "a", "b")) == ()
    changed = add_ons(tmp_path, "a", "c")
    assert plan(account, changed) == (f"applies {changed[1]}",)
    account.applier().apply(changed)
    assert account.applied == [text("a"), text("b"), text("c")]
    assert account.objects == {}


def test_what_a_restore_has_taken_back_is_applied_again(tmp_path):
    account = Account()
    account.applier().apply(add_ons(tmp_path, "a", "b"))
    del account.in_cluster["2"]
    account.applier().apply(add_ons(tmp_path, "a", "b"))
    assert account.applied == [text("a"), text("b"), text("b")]


def test_a_refusal_ends_at_once_in_the_words_of_kubernetes_and_leaves_the_rest(tmp_path):
    account = Account(troubles=[INVALID + "\x1b[2J"])
    with pytest.raises(DeploymentError, match=r"Kubernetes refuses add_ons\[1\]") as refusal:
        account.applier().apply(add_ons(tmp_path, "a", "b"))
    assert f"\n  {INVALID}\\x1b[2J\n" in str(refusal.value)
    assert (account.applied, account.objects, account.now_s) == ([], {}, 0)


def test_the_old_manifest_is_applied_again_after_a_new_one_was_refused(tmp_path):
    account = Account()
    account.applier().apply(add_ons(tmp_path, "a"))
    account.troubles = [INVALID]
    with pytest.raises(DeploymentError):
        account.applier().apply(add_ons(tmp_path, "b"))
    account.applier().apply(add_ons(tmp_path, "a"))
    assert account.applied == [text("a"), text("a")]


def test_a_definition_a_webhook_and_a_reboot_are_waited_for(tmp_path):
    account = Account(troubles=[NO_KIND, *[NOT_DELIVERED] * 5, FAILED, *[NO_WEBHOOK] * 20])
    account.applier().apply(add_ons(tmp_path, "a"))
    assert account.applied == [text("a")]
    assert account.now_s > MISSING_S
    assert sum("failed calling webhook" in line for line in account.said) == 1


def test_a_kind_that_never_comes_is_a_refusal(tmp_path):
    account = Account(troubles=[NO_KIND] * 100)
    with pytest.raises(DeploymentError, match=r"also after 3 minutes:\n.*Issuer"):
        account.applier().apply(add_ons(tmp_path, "a"))
    assert MISSING_S <= account.now_s < API_S


def test_another_control_plane_takes_over_from_one_that_is_not_reached(tmp_path):
    account = Account(instances=(ONE, TWO), unregistered=(ONE,))
    account.applier().apply(add_ons(tmp_path, "a"))
    assert (account.applied, account.now_s) == ([text("a")], 0)
    account.instances = (ONE,)
    with pytest.raises(DeploymentError, match=f"reboot-instances --instance-ids {ONE}"):
        account.applier().apply(add_ons(tmp_path, "b"))


def test_a_cluster_in_trouble_does_not_hold_up_a_file_with_the_same_manifests(tmp_path):
    account = Account()
    account.applier().apply(add_ons(tmp_path, "a"))
    account.troubles = [FAILED]
    account.applier().apply(add_ons(tmp_path, "a"))
    assert (account.applied, account.now_s) == ([text("a")], 0)
    assert any(line.startswith("not checked") and "no API" in line for line in account.said)


def test_a_removed_manifest_is_reported_and_applied_again_if_it_returns(tmp_path):
    account = Account()
    account.applier().apply(add_ons(tmp_path, "a", "b"))
    (line,) = plan(account, add_ons(tmp_path, "a"))
    account.applier().forget_after(1)
    assert account.said[-1] == line
    assert "no longer has add_ons[2]" in line
    account.applier().apply(add_ons(tmp_path, "a", "b"))
    assert account.applied == [text("a"), text("b"), text("b")]


@pytest.mark.parametrize(
    ("errors", "patience"),
    [
        (INVALID, 0),
        (f"{NO_KIND}\n{NO_WEBHOOK}\n{INVALID}", 0),
        (NO_KIND.replace("example.org/v1", "policy/v1beta1"), 0),
        ("Error from server: failed to create typed patch object: .a: field not declared", 0),
        ('Error from server (Forbidden): pods "a" is forbidden: violates PodSecurity', 0),
        (NO_KIND, MISSING_S),
        ('Error from server (NotFound): namespaces "a" not found', MISSING_S),
        ('Error from server (Forbidden): pods "a" …: serviceaccount "b" not found', MISSING_S),
        (NO_WEBHOOK, API_S),
        (f"{VALIDATING} [apiVersion not set, kind not set]", 0),
        (f"{VALIDATING} kind isn't string type", 0),
        (f"{VALIDATING} invalid object to validate", 0),
        (f"{VALIDATING} unexpected GroupVersion string: a/b/c", 0),
        (f"{VALIDATING} duplicate key: app", 0),
        (f'{VALIDATING} ValidationError(Pod): unknown field "a" in io.k8s.api.core.v1.Pod', 0),
        (f"{VALIDATING} failed to download openapi: connection refused", API_S),
        (f'{VALIDATING} Get "https://api/openapi/v2": context deadline exceeded', API_S),
        (f"{VALIDATING} failed to check CRD: failed to list CRDs: unexpected EOF", API_S),
        (f"{VALIDATING} the server is currently unable to handle the request", API_S),
        (f"{FORBIDDEN} exceeded quota: b, requested: pods=1, used: pods=1, limited: pods=1", 0),
        (f"{FORBIDDEN} status unknown for quota: b, resources: pods", API_S),
        (f"{FORBIDDEN} etcdserver: request timed out", API_S),
        ('Error from server (Forbidden): User "kubernetes-admin" cannot patch resource', API_S),
        ("Error from server: etcdserver: request timed out", API_S),
    ],
)
def test_only_what_kubernetes_says_about_an_object_is_final(errors, patience):
    assert patience_s(errors) == patience


@pytest.mark.parametrize(("cause", "patience"), [("status unknown for quota", API_S), ("no", 0)])
def test_the_cut_of_a_long_output_makes_no_refusal_final(cause, patience):
    for name_length in range(100):
        line = f"{FORBIDDEN} {'a' * name_length} {cause}\n"
        assert patience_s((line * 100)[:LONGEST_ERRORS]) == patience
