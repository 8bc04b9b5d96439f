"""Long stories and failures, with Regrow's default waits on a clock that jumps."""

import itertools
import json
import signal
import threading
from datetime import timedelta
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from pyVmomi import vim

from functions.errors import RetryableError
from lab.light.servers import free_ports
from lab.light.vsphere import PASSWORD
from lab.network.plan import LOOPBACK
from regrow.vsphere.facts import Mode
from regrow.vsphere.record import RECORD_ANNOTATION
from tests.vsphere.scenes import LEASES, POWER_ON, REBOOT, RESET, KilledError

WORKER = "vm-1"
NO_CHANGE: tuple[set[str], dict[str, list[str]]] = (set(), {})


def changes(cluster):
    return cluster.tainted(), cluster.boots()


def started(rounds, mode=Mode.REPAIR, **options):
    healer = rounds.healer(mode, **options)
    rounds.play(60, healer)
    return healer


def status_of(cluster, *silent):
    """Run `status`, for which the Leases need times by the real clock."""
    for name in silent:
        old = {"spec": {"renewTime": "2020-01-01T00:00:00.000000Z"}}
        cluster.api.patch(f"{LEASES}/{name}", old)
    return cluster.regrow("status")


def test_by_default_it_only_reports_and_each_state_once(cluster, rounds, caplog):
    healer = started(rounds, Mode.REPORT)
    cluster.simulator.crash(WORKER)
    rounds.play(300, healer)
    assert changes(cluster) == NO_CHANGE
    assert "With --heal, Regrow will taint the Node" in caplog.text
    cluster.vm(WORKER).PowerOnVM_Task()
    rounds.play(90, healer)
    assert cluster.events(WORKER) == ["VmOff", "Recovered"]


def test_a_hung_kubelet_gets_one_reboot_one_reset_and_then_a_report(cluster, rounds):
    healer = started(rounds)
    rounds.hung = {WORKER}
    for seconds, boots in ((150, []), (60, [REBOOT]), (360, [REBOOT]), (120, [REBOOT, RESET])):
        rounds.play(seconds, healer)
        assert cluster.boots().get(WORKER, []) == boots
    rounds.play(1500, healer)
    assert changes(cluster) == (set(), {WORKER: [REBOOT, RESET]})
    assert cluster.events(WORKER) == ["RebootingGuest", "Resetting", "RepairExhausted"]
    rounds.hung = set()
    rounds.play(720, healer)
    assert RECORD_ANNOTATION not in cluster.nodes()[WORKER]["metadata"]["annotations"]


def test_without_vmware_tools_the_reset_follows_the_time_of_a_boot(cluster, rounds, caplog):
    cluster.simulator.set(notools=True)
    healer = started(rounds)
    rounds.hung = {WORKER}
    rounds.play(390, healer)
    assert cluster.boots() == {}
    rounds.play(60, healer)
    assert cluster.boots() == {WORKER: [RESET]}
    assert "VMware Tools is not running" in caplog.text


@pytest.mark.parametrize(
    ("fault", "why"),
    [
        (lambda cluster: cluster.disconnect_host_of(WORKER), "is disconnected"),
        (lambda cluster: cluster.vm(WORKER).Destroy_Task(), "shows no VM with the UUID"),
    ],
    ids=["its host is disconnected", "it is not found"],
)
def test_a_vm_whose_state_is_unknown_is_only_reported(cluster, rounds, caplog, fault, why):
    healer = started(rounds)
    cluster.simulator.crash(WORKER)
    fault(cluster)
    rounds.play(600, healer)
    assert changes(cluster) == NO_CHANGE
    assert why in caplog.text
    assert why in status_of(cluster, WORKER).stdout


def test_a_suspended_vm_is_only_reported(cluster, rounds):
    healer = started(rounds)
    cluster.vm(WORKER).SuspendVM_Task()
    rounds.play(600, healer)
    assert (changes(cluster), cluster.events(WORKER)) == (NO_CHANGE, ["VmSuspended"])


def test_while_most_vms_are_silent_nothing_changes(cluster, rounds, caplog):
    healer = started(rounds)
    rounds.hung = {"vm-2", "vm-3"}
    cluster.simulator.crash(WORKER)
    rounds.play(900, healer)
    why = "3 of 5 machines are unhealthy at once"
    assert changes(cluster) == NO_CHANGE
    assert why in caplog.text
    assert why in status_of(cluster, WORKER, *rounds.hung).stdout
    rounds.hung = set()
    rounds.play(300, healer)
    assert cluster.boots() == {WORKER: [POWER_ON]}


def test_while_vcenter_is_away_nothing_changes(cluster, rounds, caplog):
    healer = started(rounds)
    cluster.simulator.crash(WORKER)
    names = cluster.simulator.boots()
    cluster.simulator.boots = lambda: names
    cluster.simulator.process.send_signal(signal.SIGKILL)
    cluster.simulator.process.wait()
    rounds.play(600, healer)
    status = status_of(cluster, WORKER)
    assert (cluster.tainted(), status.returncode) == (set(), 3)
    assert "does not answer" in caplog.text
    assert "does not answer" in status.stdout


def test_a_refused_password_changes_nothing_and_does_not_lock_the_account(cluster, rounds, caplog):
    healer = started(rounds)
    cluster.simulator.set(password="rotated")
    cluster.expire_sessions()
    cluster.simulator.crash(WORKER)
    rounds.play(540, healer)
    assert cluster.simulator.calls().count("Login") == 3
    assert changes(cluster) == NO_CHANGE
    why = "refuses the user regrow or its password"
    assert caplog.text.count(why) == 2
    assert PASSWORD not in caplog.text
    assert why in status_of(cluster).stdout
    rounds.password = "rotated"
    rounds.play(120, healer)
    assert cluster.boots() == {WORKER: [POWER_ON]}


def test_an_expired_session_costs_one_login_and_no_round(cluster, rounds, caplog):
    healer = started(rounds)
    cluster.expire_sessions()
    rounds.play(120, healer)
    assert cluster.simulator.calls().count("Login") == 2
    assert "WARNING" not in caplog.text


def test_while_the_api_server_is_away_nothing_changes(cluster, rounds, caplog):
    healer = started(rounds)
    rounds.hung = {WORKER}
    rounds.play(150, healer)
    server = cluster.servers.running.pop("kube-apiserver")
    server.kill()
    server.wait()
    try:
        rounds.play(600, healer)
        status = cluster.regrow("status")
    finally:
        cluster.servers.start("kube-apiserver")
        cluster.servers.await_api()
    assert (status.returncode, "Kubernetes does not answer" in status.stderr) == (3, True)
    assert "Kubernetes does not answer" in caplog.text
    rounds.play(150, healer)
    assert changes(cluster) == NO_CHANGE
    rounds.play(90, healer)
    assert cluster.boots() == {WORKER: [REBOOT]}


def test_a_missing_privilege_is_named_and_uses_up_no_repair(cluster, rounds, caplog):
    cluster.simulator.set(denied="VirtualMachine.Interact.PowerOn")
    healer = started(rounds)
    why = "The user regrow lacks the privilege VirtualMachine.Interact.PowerOn on 4 VMs."
    assert why in caplog.text
    assert why in status_of(cluster).stdout
    cluster.simulator.crash(WORKER)
    rounds.play(600, healer)
    assert changes(cluster) == ({WORKER}, {})
    assert cluster.events(WORKER) == ["TaintedOutOfService", "ActionFailed"]
    cluster.simulator.set(denied="")
    rounds.play(30, healer)
    assert cluster.boots() == {WORKER: [POWER_ON]}


def test_unreadable_events_stop_restarts_but_no_taint(cluster, rounds):
    def fail(call):
        if call == "events":
            raise RetryableError("vCenter failed to read the events.")

    healer = started(rounds)
    rounds.before_call = fail
    cluster.simulator.crash(WORKER)
    rounds.play(300, healer)
    assert changes(cluster) == ({WORKER}, {})
    assert cluster.events(WORKER) == ["TaintedOutOfService", "EventsUnreadable"]


@pytest.mark.parametrize("slow", ["vms", "events", "missing_privileges", "node"])
def test_a_slow_answer_neither_leads_to_a_repair_nor_uses_one_up(cluster, rounds, slow):
    def delay(call):
        rounds.now += timedelta(seconds=21 if call == slow else 0)

    healer = started(rounds)
    rounds.hung, rounds.after_call = {WORKER}, delay
    for _ in range(40):
        rounds.now -= timedelta(seconds=20)
        rounds.play(30, healer)
    assert changes(cluster) == NO_CHANGE
    assert RECORD_ANNOTATION not in cluster.nodes()[WORKER]["metadata"]["annotations"]
    rounds.after_call = lambda _: None
    rounds.play(270, healer)
    assert cluster.boots() == {WORKER: [REBOOT]}


@pytest.mark.parametrize("moment", ["before_call", "after_call"])
def test_a_kill_at_any_call_loses_no_repair_and_repeats_none(cluster, rounds, moment):
    """A VM crashes and then hangs. Story N kills Regrow at the Nth call of each round that acts."""
    story = [POWER_ON, REBOOT, RESET]
    for number in itertools.count():
        killed = kill_in_each_action(cluster, rounds, moment, number, len(story) * (number + 1))
        assert cluster.boots() == {WORKER: story * (number + 1)}, killed
        assert cluster.tainted() == set()
        if not killed:
            break
    assert number > 4


def kill_in_each_action(cluster, rounds, moment, number, boots):
    """Play one story, and return the kills. Calls that only read cannot be told from no call."""
    killed: dict[tuple[int, bool], str] = {}
    calls: list[str] = []
    healer, stage = started(rounds), (0, False)

    def kill(call):
        if calls or call in ("fence", "remove_marks", "annotate"):
            calls.append(call)
        if len(calls) == number + 1 and stage not in killed:
            killed[stage] = call
            raise KilledError

    def play(is_done):
        nonlocal healer, stage
        for _ in range(200):
            rounds.advance()
            calls.clear()
            node = cluster.nodes()[WORKER]
            stage = (len(cluster.boots().get(WORKER, ())), WORKER in cluster.tainted())
            if is_done(node):
                return
            try:
                healer.round()
            except KilledError:
                healer = rounds.healer(Mode.REPAIR)
        pytest.fail(f"An action is lost after {killed}.")

    setattr(rounds, moment, kill)
    cluster.simulator.crash(WORKER)
    rounds.hung = {WORKER}
    play(lambda _: stage[0] == boots)
    deadline = rounds.now.timestamp() + 720
    play(lambda _: rounds.now.timestamp() > deadline)
    rounds.hung = set()
    play(lambda node: RECORD_ANNOTATION not in node["metadata"]["annotations"])
    setattr(rounds, moment, lambda _: None)
    return killed


@pytest.mark.parametrize("call", ["missing_privileges", "annotate", "node", "repair"])
def test_a_second_copy_between_any_two_calls_resets_no_vm_twice(cluster, rounds, call):
    first, second = rounds.healer(Mode.REPAIR), rounds.healer(Mode.REPAIR)
    interruptions = []

    def interrupt(name):
        if name == call:
            interruptions.append(name)
            rounds.before_call = lambda _: None
            second.round()
            rounds.before_call = interrupt

    rounds.play(60, first, second)
    rounds.hung = {WORKER}
    for _ in range(45):
        rounds.before_call = interrupt
        rounds.play(30, first)
        rounds.before_call = lambda _: None
        second.round()
    assert len(interruptions) >= 2
    assert cluster.boots() == {WORKER: [REBOOT, RESET]}


def test_slack_gets_each_report_once_although_it_fails_at_first(cluster, rounds):
    messages, answers = [], iter([503])

    class Slack(BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers["Content-Length"]))
            if (code := next(answers, 200)) == 200:
                messages.append(json.loads(body)["text"])
            self.send_response(code)
            self.end_headers()

    with HTTPServer((LOOPBACK, 0), Slack) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        healer = started(rounds, Mode.HEAL, slack_url=f"http://{LOOPBACK}:{server.server_port}/")
        cluster.simulator.crash(WORKER)
        rounds.play(300, healer)
        server.shutdown()
    assert "".join(messages).count("vm-1: TaintedOutOfService") == 1


def test_status_warns_of_a_cluster_without_ha(cluster, rounds):
    assert "vSphere HA is off in DC0_C0" in status_of(cluster).stdout
    host = vim.HostSystem(cluster.vms[WORKER]["host"], cluster.person._stub)
    spec = vim.cluster.ConfigSpecEx(dasConfig=vim.cluster.DasConfigInfo(enabled=True))
    host.parent.ReconfigureComputeResource_Task(spec, True)
    rounds.advance()
    status = status_of(cluster)
    assert (status.returncode, status.stdout) == (0, "5 of 5 Nodes are healthy.\n")


def test_a_wrong_address_or_certificate_gets_one_sentence(cluster, rounds):
    rounds.advance()
    closed = f"{LOOPBACK}:{free_ports(1)[0]}"
    cases = {
        "does not answer": {"VSPHERE_SERVER": closed},
        "does not serve the vSphere API: 403": {"VSPHERE_SERVER": cluster.servers.server},
        "is not trusted": {"VSPHERE_CA_FILE": ""},
    }
    for why, variables in cases.items():
        status = cluster.regrow("status", **variables)
        assert (status.returncode, status.stderr) == (3, "")
        assert why in status.stdout.splitlines()[-1]
