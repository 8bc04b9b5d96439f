"""Makes the trial's cluster and plays its scenes. Each result goes into the report at once."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime

import click
from kubernetes import client

from functions.domain.objects.printable import printable_lines
from regrow.aws import names, trial_names
from regrow.aws.free_plan import NOT_ELIGIBLE
from regrow.aws.stack import outputs, standing
from regrow.aws.waiting import wait_for
from regrow.checks.alerts import Subscriber
from regrow.checks.findings import Finding, judge_none
from regrow.checks.news import News
from regrow.checks.timeline import Timeline
from regrow.checks.witness import Witness
from regrow.errors import NotReadError, deployment_errors, kubernetes_errors
from regrow.trial.cluster import NotTriedError, TrialCluster
from regrow.trial.report import PASSED, Outcome, Report
from regrow.trial.scene import BrokenPromiseError, Scene, Script
from regrow.trial.stacks import make_removal, tag_the_rest

CREATION = "create"
_WHOLE_WITHIN_S = 1500.0
"""Two or three control planes join one after the other."""
_CREATED_WITHIN_S = 6000.0
_RECOVERS_WITHIN_S = 120.0


def say(text: str) -> None:
    click.echo(printable_lines(text), err=True)


def play_all(cluster: TrialCluster, scripts: Sequence[Script], report: Report) -> None:
    """Each scene needs a whole cluster. So the trial ends after one that has left none."""
    outcomes = {one.name: one for one in report.scenes}
    with _recorded(outcomes[CREATION], report) as outcome:
        _create(cluster, outcome, report)
    if outcome.result != PASSED:
        return
    session = cluster.account.session
    stack = standing(names.stack(cluster.name, "remediator"), cluster.client("cloudformation"))
    topic, queue = outputs(stack or {})["TopicArn"], trial_names.listener(cluster.name)
    alerts = Subscriber(session, topic, region=session.region_name, queue=queue, wait_s=1)
    for script in scripts:
        is_whole = False
        with _recorded(outcomes[script.name], report) as outcome, ExitStack() as stack_of_scene:
            scene = stack_of_scene.enter_context(_scene(cluster, alerts, outcome, report))
            is_whole = _play(script, scene, outcome, report)
        if not is_whole:
            lines: list[str] = []
            cluster.regrow("status", show=lines.append, within_s=120)
            outcome.explained = "\n".join(lines)
            return


@contextmanager
def _recorded(outcome: Outcome, report: Report) -> Iterator[Outcome]:
    """An error of the trial's own calls leaves the scene unfinished, and is no broken promise."""
    say(f"\n{outcome.name}: {outcome.fault}")
    began_s = time.monotonic()
    outcome.timeline, outcome.unfinished = Timeline(say), "the trial was interrupted"
    try:
        with deployment_errors(), kubernetes_errors():
            yield outcome
    except (NotTriedError, click.ClickException) as error:
        outcome.unfinished = str(error)
    finally:
        outcome.took_s = round(time.monotonic() - began_s, 1)
        report.write()
    say(f"{outcome.name}: {outcome.result}{outcome.reason and f', because of: {outcome.reason}'}")


def _create(cluster: TrialCluster, outcome: Outcome, report: Report) -> None:
    session, timeline, lines = cluster.account.session, outcome.timeline, []
    timeline.begin()

    def show(line: str) -> None:
        lines.append(line)
        timeline.note(line, source="regrow")

    make_removal(cluster.name, cluster.ends_at, cluster.rules, session, show)
    try:
        code = cluster.regrow(
            "create", str(cluster.file), "--yes", show=show, within_s=_CREATED_WITHIN_S
        )
    finally:
        tag_the_rest(cluster.name, session)
    seen = " ".join(lines[-5:]) if code else ""
    if code and any(NOT_ELIGIBLE in line for line in lines):
        seen += " For a trial, name an eligible type with --instance-type, such as c7i-flex.large."
    outcome.findings.append(Finding("`regrow create` makes a whole cluster", code == 0, seen))
    outcome.unfinished = ""
    if code == 0:
        report.answers.give("images", True, report.about["system"])


@contextmanager
def _scene(
    cluster: TrialCluster, alerts: Subscriber, outcome: Outcome, report: Report
) -> Iterator[Scene]:
    with ExitStack() as opened:
        try:
            api = opened.enter_context(cluster.connected())
        except NotReadError as error:
            report.answers.give("tunnel", False, error.message)
            raise
        report.answers.give("tunnel", True)
        witness, timeline = Witness(cluster.kubeconfig), outcome.timeline
        witness.start()
        opened.callback(witness.stop)
        wait_for("the API server's first lists", lambda: witness.has_listed() or None, say, 120)
        alerts.forget()
        news = News(cluster, cluster.query, witness, timeline)
        witness.tell = news.on_change
        yield Scene(
            cluster, witness, timeline, news, alerts, say, api, report.answers, outcome.findings
        )


def _play(script: Script, scene: Scene, outcome: Outcome, report: Report) -> bool:
    """Return whether the cluster is whole afterwards."""
    if broken := [one for one in scene.until(scene.judge_whole) if not one.kept]:
        raise NotTriedError(f"the cluster was not whole: {broken[0].promise}: {broken[0].seen}")
    _read_cluster(scene, report)
    since, unfinished, within_s = datetime.now(UTC), "", _WHOLE_WITHIN_S
    try:
        script.play(scene)
    except BrokenPromiseError:
        within_s = _RECOVERS_WITHIN_S
    except NotTriedError as error:
        unfinished = str(error)
    whole = scene.until(scene.judge_whole, within_s=within_s)
    denials = judge_none(
        "the functions have the permissions that they need", scene.cluster.denials(since)
    )
    # The refusal comes first, because it is the likely cause of all else.
    outcome.findings.insert(0, denials)
    outcome.findings.extend(whole)
    outcome.alerts, outcome.unfinished = scene.alerts.heard(), unfinished
    return all(one.kept for one in whole)


def _read_cluster(scene: Scene, report: Report) -> None:
    """An API server reaches metrics-server's pod only through the pod network."""
    report.about["kubernetes"] = client.VersionApi(scene.kubernetes).get_code().git_version
    if report.answers.has("flannel"):
        return

    def is_available() -> bool:
        services = client.ApiregistrationV1Api(scene.kubernetes)
        service = services.read_api_service("v1beta1.metrics.k8s.io")
        return any(one.status == "True" for one in service.status.conditions or ())

    report.answers.give("flannel", scene.happens(is_available, 180), "by metrics-server")
