"""What Regrow decides about a Node on vSphere. `make drill DRILL=vsphere` has the whole stories."""

from dataclasses import replace
from datetime import timedelta

import pytest

from functions.domain.objects import resources as r
from functions.domain.objects.resources import Condition, Taint
from regrow.vsphere.breakers import breakers_for, open_breakers
from regrow.vsphere.decision import Change, decide
from regrow.vsphere.facts import EventKind, Facts, Kubelet, NoVm, Power, Vm, VmEvent
from regrow.vsphere.matching import match
from regrow.vsphere.record import RECORD_ANNOTATION, Attempt, Outcome, Repair, record_text
from tests.model.builders import NOW, node

UUID, SWAPPED = "42301a2b-3c4d-5e6f-7081-92a3b4c5d6e7", "2b1a3042-4d3c-6f5e-7081-92a3b4c5d6e7"


def ago(seconds):
    return NOW - timedelta(seconds=seconds)


def with_node(facts, **changes):
    return replace(facts, node=replace(facts.node, **changes))


def with_vm(facts, **changes):
    return replace(facts, vm=replace(facts.vm, **changes))


def annotated(facts, key, value):
    return with_node(facts, annotations=facts.node.annotations | {key: value})


def tried(facts, repair, seconds, **attempt):
    record = {repair: Attempt(ago(seconds), after_event=5, **attempt)}
    return annotated(facts, RECORD_ANNOTATION, record_text(record))


def after(facts, kind, seconds, user=""):
    return replace(facts, events=(*facts.events, VmEvent(9, kind, ago(seconds), user)))


def not_ready_for(facts, seconds):
    return with_node(facts, conditions=(Condition("Ready", "Unknown", since=ago(seconds)),))


VM = Vm("vm-7", "worker", UUID, Power.ON, "esx1")
NODE = replace(node(), name="worker", provider_id=f"vsphere://{UUID}", ready=False)
SILENT = Kubelet(ago(300), silent_for=timedelta(seconds=300))
HUNG = not_ready_for(Facts(NODE, SILENT, VM, ago(300), ()), 250)
OFF = after(with_vm(HUNG, power=Power.OFF, was_shut_down=False), EventKind.POWERED_OFF, 290)
SEEN_OFF = replace(OFF, events=None, saw_change=True)
OUT_OF_SERVICE = (Taint(r.OUT_OF_SERVICE_TAINT, "NoExecute"),)
TAINTED = annotated(with_node(OFF, taints=OUT_OF_SERVICE), r.FENCED_ANNOTATION, "x")
BACK = replace(TAINTED, vm=VM, kubelet=Kubelet(NOW, alive_for=timedelta(0)))
PAUSE = f"{NOW + timedelta(hours=1):%FT%TZ} disk check"

# fmt: off
CASES = {
    "off for a minute": (replace(SEEN_OFF, unchanged_since=ago(60)), Change.TAINT),
    "off for 59 s": (replace(SEEN_OFF, unchanged_since=ago(59)), None),
    "off since nobody knows when": (replace(OFF, events=()), None),
    "a control plane of RKE":
        (with_node(OFF, labels={"node-role.kubernetes.io/controlplane": "true"}), None),
    "off for a minute by its event": (replace(OFF, unchanged_since=NOW), Change.TAINT),
    "the event is older than the silence":
        (replace(OFF, unchanged_since=NOW, kubelet=Kubelet(ago(30), timedelta(seconds=30))), None),
    "off with a recent Lease": (replace(OFF, kubelet=BACK.kubelet), None),
    "the kubelet has outlived this VM": (replace(OFF, unchanged_since=ago(3600)), None),
    "off with a task": (with_vm(OFF, busy="a task"), None),
    "off on a lost host": (with_vm(OFF, unreachable="its host"), None),
    "off and a control plane": (with_node(OFF, labels={r.CONTROL_PLANE_LABEL: ""}), None),
    "off and cordoned": (with_node(OFF, unschedulable=True), Change.TAINT),
    "off and paused": (annotated(OFF, r.PAUSE_ANNOTATION, PAUSE), None),
    "an invalid pause": (annotated(OFF, r.PAUSE_ANNOTATION, "tomorrow"), None),
    "an ended pause": (annotated(OFF, r.PAUSE_ANNOTATION, f"{ago(1):%FT%TZ}"), Change.TAINT),
    "crashed": (TAINTED, Repair.POWER_ON),
    "crashed with volumes": (with_node(TAINTED, has_volumes_attached=True), None),
    "crashed and cordoned": (with_node(TAINTED, unschedulable=True), None),
    "tainted by a person": (with_node(TAINTED, annotations={}), None),
    "turned off": (after(TAINTED, EventKind.POWERED_OFF, 280, "alice"), None),
    "shut down by vCenter": (after(TAINTED, EventKind.SHUTDOWN_REQUESTED, 280), None),
    "shut down in the guest": (with_vm(TAINTED, was_shut_down=True), None),
    "its event is late": (replace(TAINTED, events=()), None),
    "the kind of its shutdown is unknown": (with_vm(TAINTED, was_shut_down=None), None),
    "crashed and deleted": (with_node(TAINTED, deleted_at=NOW), None),
    "its events are not read": (replace(TAINTED, events=None), None),
    "crashed again": (tried(TAINTED, Repair.POWER_ON, 400, outcome=Outcome.ACCEPTED), None),
    "back, but not Ready yet": (BACK, Change.UNTAINT),
    "back while vCenter is away": (replace(BACK, vm=NoVm("VCenterUnreadable", "")), Change.UNTAINT),
    "back with a person's taint": (with_node(BACK, annotations={}), None),
    "not seen for long enough": (replace(BACK, kubelet=Kubelet(NOW)), None),
    "hung": (HUNG, Repair.REBOOT_GUEST),
    "hung but Ready": (with_node(HUNG, ready=True), None),
    "on for less than the wait": (replace(HUNG, unchanged_since=ago(179)), None),
    "seen starting, without an event": (replace(HUNG, saw_change=True), None),
    "no Tools": (tried(HUNG, Repair.REBOOT_GUEST, 239, outcome=Outcome.NO_TOOLS), None),
    "rebooted": (tried(HUNG, Repair.REBOOT_GUEST, 420, outcome=Outcome.ACCEPTED), Repair.RESET),
    "rebooted yesterday":
        (tried(HUNG, Repair.REBOOT_GUEST, 86_400, outcome=Outcome.ACCEPTED), Repair.REBOOT_GUEST),
    "restarted by HA 419 s ago": (after(HUNG, EventKind.POWERED_ON, 419), None),
    "restarted by HA 420 s ago": (after(HUNG, EventKind.POWERED_ON, 420), Repair.REBOOT_GUEST),
    "cordoned": (with_node(HUNG, unschedulable=True), None),
    "cordoned for long":
        (with_node(not_ready_for(HUNG, 1800), unschedulable=True), Repair.REBOOT_GUEST),
    "a call may be on its way": (tried(HUNG, Repair.REBOOT_GUEST, 119), None),
    "a call was lost": (tried(HUNG, Repair.REBOOT_GUEST, 120), Repair.REBOOT_GUEST),
    "three calls were lost": (tried(HUNG, Repair.REBOOT_GUEST, 500, tries=3), Repair.RESET),
    "an event shows the call":
        (after(tried(HUNG, Repair.REBOOT_GUEST, 500), EventKind.REBOOT_REQUESTED, 499),
         Repair.RESET),
    **{f"the record is {text}": (annotated(HUNG, RECORD_ANNOTATION, text), None)
       for text in ("", "[]", '{"reset": 1}', '{"reset": {"at": "0001-01-01T00:00:00Z"}}')},
}
# fmt: on


@pytest.mark.parametrize(("facts", "action"), CASES.values(), ids=CASES)
def test_only_proof_leads_to_an_action_and_each_decision_has_a_reason(facts, action):
    decision = decide(facts, NOW)
    assert decision.action == action
    assert decision.reason.endswith(".")


def test_a_lasting_contradiction_or_a_node_that_stays_not_ready_is_reported():
    answering = replace(HUNG, kubelet=BACK.kubelet)
    assert decide(with_vm(answering, power=Power.OFF), NOW).state == "VmAmbiguous"
    assert decide(answering, NOW).state == "NodeNotReady"
    assert decide(not_ready_for(answering, 20), NOW).state == "Waiting"


def cluster_of(*failed, size=20):
    """Return the failed Nodes, and healthy ones up to the size. Each four share a host."""
    healthy = replace(HUNG, kubelet=BACK.kubelet)
    every = enumerate([*failed, *[healthy] * (size - len(failed))])
    return [with_vm(with_node(one, name=f"n{n}"), host=f"esx{n // 4}") for n, one in every]


@pytest.mark.parametrize(
    ("cluster", "action"),
    [
        (cluster_of(HUNG, HUNG), Repair.REBOOT_GUEST),
        (cluster_of(HUNG, HUNG, HUNG), None),
        (cluster_of(HUNG, *[TAINTED] * 3), Repair.REBOOT_GUEST),
        (cluster_of(HUNG, *[TAINTED] * 4), None),
        (cluster_of(*[replace(TAINTED, vm=VM)] * 5), None),
        (cluster_of(*[OFF] * 11), Change.TAINT),
        (cluster_of(*[OFF] * 12), None),
    ],
)
def test_many_failures_stop_reboots_and_a_majority_stops_taints(cluster, action):
    breakers = breakers_for(cluster[0], open_breakers(cluster, NOW), NOW)
    assert decide(replace(cluster[0], breakers=breakers), NOW).action == action


@pytest.mark.parametrize(
    ("provider_id", "system_uuid", "is_found"),
    [
        (f"vsphere://{UUID.upper()}", "", True),
        ("", UUID, True),
        ("", SWAPPED.upper(), True),
        (f"vsphere://{SWAPPED}", UUID, False),
        ("", "", False),
    ],
)
def test_a_node_is_matched_by_its_provider_id_or_else_its_system_uuid(
    provider_id, system_uuid, is_found
):
    one = replace(NODE, provider_id=provider_id, system_uuid=system_uuid)
    assert (match([one], [VM])["worker"] == VM) is is_found


def test_a_uuid_that_two_vms_or_two_nodes_share_matches_nothing():
    two_vms = match([NODE], [VM, replace(VM, id="vm-8")])
    two_nodes = match([NODE, replace(NODE, name="other")], [VM])
    for found in (*two_vms.values(), *two_nodes.values()):
        assert isinstance(found, NoVm)
        assert found.state == "VmAmbiguous"
