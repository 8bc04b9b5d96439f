"""`regrow status` and `regrow explain` say what is true, and promise only what Regrow will do."""

import io
from contextlib import redirect_stdout
from dataclasses import replace
from datetime import timedelta

import pytest
from rich.console import Console, Group
from rich.table import Table

from functions.admin.cluster_health import health_of
from functions.admin.commands import handle
from functions.domain.objects.resources import Condition, InstanceState
from functions.domain.policy.policy import Mode
from functions.domain.policy.stage_tags import tags_of, tags_to_heal
from functions.errors import FailureKind, RetryableError
from regrow.texts import machine_text, status_text
from regrow.texts.output import indented, show, state_of, table
from regrow.texts.words import REPORTS, STEP_WORDS
from tests.faults.helpers.driving import run_for
from tests.model.builders import CLUSTER, NOW, ONE, SETTINGS, WORKERS, instance, machine, node
from tests.model.fakes import desk_of
from tests.model.worlds import CONTROL_PLANE, a_cluster, add_group, kill, let_go

MINUTE = timedelta(minutes=1)
OBSERVING = replace(SETTINGS, policy=replace(SETTINGS.policy, mode=Mode.OBSERVE))
SILENCE = "Kubernetes does not answer at 10.77.0.9:6443: the connection timed out"


def explained(world, settings=SETTINGS, **request):
    return handle({"do": "explain", **request}, desk_of(world), settings, now=world.now)


@pytest.fixture
def status(capsys):
    def printed(overview):
        show(overview, status_text.status(overview, region="here", installed=True), "text")
        return capsys.readouterr().out

    return printed


def tag(world, group, tags):
    world.groups[group] = replace(world.groups[group], tags=tags)


def test_a_budget_that_blocks_a_drain_is_named_and_becomes_trouble_after_a_minute(status):
    world = a_cluster(3, volumes=False)
    world.budgeted.add("web-1-0")
    let_go(world, ONE)
    run_for(world, timedelta(seconds=20))
    overview = explained(world)
    assert "default/web-1-0: the budget allows none" in status(overview)
    assert "no trouble" not in status(overview)
    assert health_of(overview).state == 0
    run_for(world, MINUTE)
    assert health_of(explained(world)).state == 1


def test_a_machine_that_regrow_may_not_repair_gets_no_promise_of_a_report(status):
    world = a_cluster(3, volumes=False)
    tag(world, WORKERS, tags_of(CLUSTER) | tags_to_heal(repair=False))
    world.silent[ONE] = NOW
    run_for(world, 5 * MINUTE)
    ((_, alert),) = world.alerts
    explanation = machine_text.explanation(explained(world, machine=ONE), installed=True)
    for text in (status(explained(world)), explanation):
        assert "Regrow will" not in text
        assert "Regrow does not repair it" in text
        assert alert.splitlines()[-1] in text


def test_each_step_that_only_reports_has_words_for_what_has_happened():
    reporting = {step for step, words in STEP_WORDS.items() if words.startswith("report ")}
    assert reporting == REPORTS.keys()


def test_each_group_has_its_stage_even_without_machines(status):
    world = a_cluster(1, volumes=False)
    stages = {
        "a": (tags_of(CLUSTER) | {"regrow:mode": "observe"}, "observed"),
        "b": (tags_of(CLUSTER) | tags_to_heal(repair=False), "healing on, repair off"),
        "c": (tags_of(CLUSTER) | tags_to_heal(repair=True), "healing on, repair on"),
        "d": ({}, "healing on, repair on, secure joins"),
    }
    for name, (tags, _) in stages.items():
        add_group(world, name, 0)
        tag(world, name, tags)
    rows = [" ".join(line.split()) for line in status(explained(world)).splitlines()]
    for name, (_, stage) in stages.items():
        assert f"{name} 0 0 {stage}" in rows


def test_explain_promises_nothing_in_an_observed_group():
    world = a_cluster(3, volumes=False)
    kill(world, ONE)
    text = machine_text.explanation(explained(world, OBSERVING, machine=ONE), installed=True)
    assert "Regrow would:" in text
    assert f"Regrow only observes {WORKERS}, so it changes nothing." in text
    assert "Regrow will:" in machine_text.explanation(explained(world, machine=ONE), installed=True)


def test_a_node_that_regrow_does_not_manage_is_counted_apart(status):
    world = a_cluster(2, volumes=False)
    other = machine(0x70)
    world.instances[other], world.nodes[other] = instance(other, tags={}), node(other, ready=False)
    overview = explained(world)
    assert "other Nodes 1 0 not managed" in " ".join(status(overview).split())
    assert status_text.summary(overview) != "healthy"
    assert health_of(overview).state == 0


def without_api(world, error, kind=FailureKind.KUBERNETES_SILENT):
    def fail(call):
        if call.service == "kubernetes":
            raise RetryableError(error, kind=kind)

    world.before = fail


def stopped_sweep_alert(world, settings=SETTINGS):
    run_for(world, 3 * MINUTE, settings=settings)
    return dict(world.alerts)["sweep-stopped"]


def test_a_dead_host_of_the_control_plane_is_described_as_ec2_sees_it(status):
    world = a_cluster(2, volumes=False)
    world.impaired[CONTROL_PLANE] = NOW - MINUTE
    without_api(world, SILENCE)
    for text in (stopped_sweep_alert(world), status(explained(world))):
        assert (
            f"{SILENCE}, and EC2 says: control plane {CONTROL_PLANE} is running, but fails its "
            "system and instance status check"
        ) in text
        assert "credentials" not in text


def test_a_control_plane_of_the_user_is_found_by_the_address_of_the_api():
    world = a_cluster(2, volumes=False, control_planes=0)
    host = machine(0x70)
    world.instances[host] = instance(host, InstanceState.STOPPED, tags={})
    settings = replace(SETTINGS, api_server=f"https://{world.instances[host].address}:6443")
    without_api(world, SILENCE)
    assert f"control plane {host} is stopped" in stopped_sweep_alert(world, settings)


@pytest.mark.parametrize(
    ("count", "is_own_address", "warns"), [(3, True, True), (3, False, False), (1, True, False)]
)
def test_status_warns_if_the_api_is_one_of_several_control_planes(
    status, count, is_own_address, warns
):
    world = a_cluster(2, volumes=False, control_planes=count)
    first = next(one for one in world.nodes.values() if one.control_plane)
    host = first.addresses[0] if is_own_address else "api.example.com"
    overview = explained(world, replace(SETTINGS, api_server=f"https://{host}:6443"))
    assert (f"one control plane, {first.name}." in " ".join(status(overview).split())) is warns


def test_only_a_refusal_of_kubernetes_points_to_the_credentials():
    world = a_cluster(2, volumes=False)
    without_api(
        world,
        "Kubernetes refuses the credentials to list Nodes: 401",
        FailureKind.CREDENTIALS_REFUSED,
    )
    alert = stopped_sweep_alert(world)
    assert "regrow runbook credentials" in alert
    assert "EC2 says" not in alert


def test_a_condition_cannot_add_lines_to_its_alert():
    world = a_cluster(2, volumes=False)
    forged = Condition("A\nrun: x", "True", "", "b\nrun: y", NOW - 10 * MINUTE)
    world.nodes[ONE] = replace(world.nodes[ONE], conditions=(forged,))
    (alert,) = explained(world)["alerts"]
    assert not any(line.startswith("run:") for line in alert["text"].splitlines())


class Terminal(io.StringIO):
    def isatty(self):
        return True


@pytest.mark.parametrize("screen", [io.StringIO, Terminal])
def test_printed_text_has_no_control_characters_and_is_not_read_as_markup(screen):
    hostile = "[red]a[/red] \x1b]0;b\x9b"
    rows = table("WHY")
    rows.add_row(hostile)
    with redirect_stdout(screen()) as output:
        show(None, Group(hostile, rows, indented(hostile)), "text")
    assert output.getvalue().count(r"[red]a[/red] \x1b]0;b\x9b") == 3


@pytest.mark.parametrize("shape", [str, lambda text: Group(indented(text))])
def test_a_long_command_stays_in_one_line_on_a_terminal(shape, monkeypatch):
    monkeypatch.setenv("COLUMNS", "40")
    command = "run: aws" + " --option value" * 10
    with redirect_stdout(Terminal()) as output:
        show(None, shape(command), "text")
    assert command in output.getvalue()


def test_a_budget_that_delays_a_reboot_is_named_and_no_reboot_is_promised_yet(status):
    world = a_cluster(3, volumes=False)
    tag(world, WORKERS, {"regrow:condition:GpuLost": "after=0 reboot"})
    world.budgeted.add("web-1-0")
    lost = Condition("GpuLost", "True", since=NOW, heartbeat_at=NOW)
    world.nodes[ONE] = replace(world.nodes[ONE], conditions=(lost,))
    run_for(world, 2 * MINUTE)
    text = status(explained(world))
    assert "Regrow will evict its pods." in text
    assert "default/web-1-0: the budget allows none" in text


@pytest.mark.parametrize("width", [20, 49, 50, 51, 200])
@pytest.mark.parametrize("last", ["", "節點 is wide", "two\nlines"])
def test_a_table_looks_as_rich_would_draw_it(width, last):
    quick = table("MACHINE", "STATE", "WHY")
    quick.add_row("i-0123456789abcdef0", state_of("dead"), "EC2: shutting-down")
    quick.add_row("i-1", "short row")
    quick.add_row("i-2", state_of("healthy"), last)
    usual = Table(*quick.columns, box=None, pad_edge=False)
    usual.rows = quick.rows
    drawn = []
    for one in (quick, usual):
        console = Console(width=width, file=io.StringIO())
        console.print(one)
        drawn.append(console.file.getvalue())
    assert drawn[0] == drawn[1]
