"""`python -m infra.deploy --cluster NAME` deploys Regrow's functions and checks the result.

The steps are the stack, the project, the package, `chalice deploy` and a check of the account.
Every step can be repeated, and a second run changes nothing. Progress goes to standard error, the
result to standard output.
"""

from __future__ import annotations

import argparse
import dataclasses
import fcntl
import json
import os
import re
import sys
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, date, datetime
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import boto3
from botocore.exceptions import BotoCoreError, ClientError

from functions.domain.policy import Mode
from infra.deployment import chalice_run
from infra.deployment.alert_targets import AlertTargets, unconfirmed_reason
from infra.deployment.az_rebalance import keep_control_planes_in_place
from infra.deployment.chalice_project import (
    APP_NAME,
    LIMITS_VARIABLE,
    Network,
    Project,
    configure,
    write_project,
)
from infra.deployment.checkout import forget_stage, share_stage
from infra.deployment.cluster_roles import apply_roles
from infra.deployment.errors import DeploymentError
from infra.deployment.hook_timeouts import reject_long_deadlines
from infra.deployment.network_interfaces import await_interfaces_gone
from infra.deployment.package import Package, build_package
from infra.deployment.previous import comes_from_files, read_previous
from infra.deployment.runtimes import ended_runtime
from infra.deployment.settings import API_SERVER, OF_EXISTING_CLUSTERS, SETTINGS, read_settings
from infra.deployment.slack_webhook import set_slack_webhook
from infra.deployment.stack import describe, ensure_stack, outputs, remove_stack
from infra.deployment.template_files import REMEDIATOR
from infra.deployment.verify import Deployed, verified_or_none, verify
from infra.monitoring.limits import Limit, changed_of_machines, read_limits
from infra.monitoring.template import template as monitoring

CHECKOUT = Path(__file__).resolve().parents[1]
CLUSTER_NAME = re.compile(r"[a-z][a-z0-9-]{0,27}")


@dataclass(frozen=True)
class Deployment:
    """The result of one deployment.

    `untold` names receivers that do not get alerts yet. It is empty if all do.
    """

    cluster: str
    outputs: dict[str, str]
    package: Package
    functions: list[Deployed]
    untold: str
    duration_s: float

    def to_json(self) -> str:
        return json.dumps(dataclasses.asdict(self), indent=2, default=str)


class RolesMissingError(DeploymentError):
    """Everything is deployed except the functions' rights in the cluster."""


class Progress:
    """Prints progress, each line with the seconds since the start."""

    def __init__(self) -> None:
        self._start = time.monotonic()

    def say(self, text: str) -> None:
        print(f"[{self.elapsed_s():6.1f} s] {text}", file=sys.stderr, flush=True)

    def elapsed_s(self) -> float:
        return time.monotonic() - self._start


def deploy(
    cluster: str,
    *,
    session: Any,
    source: Path = CHECKOUT,
    build: Path | None = None,
    network: Network | None = None,
    listeners: AlertTargets | None = None,
    settings: Mapping[str, str] | None = None,
    kept_settings: Collection[str] = (),
    limits: Sequence[Limit] | None = None,
    keeps_limits: bool = False,
    progress: Progress | None = None,
) -> Deployment:
    """Deploy this cluster's functions and alarms, as the checkout has them now.

    These defaults apply:

    - `network`: the network in the cluster's own stack, or else the present one of the functions
    - `listeners` and `settings`: the deployed values
    - `limits`: the values of infra/node/limits.json, not the deployed ones
    - `build`: a folder in the checkout; `chalice deploy` then works from the checkout too

    `keeps_limits` leaves the alarms as they are, if there are any.

    `settings` replace all deployed ones. Only those in `kept_settings` stay, unless `settings` has
    another value for them.
    """
    progress = progress or Progress()
    project = project_of(cluster, build, source)
    reject_ended_runtime(session, sys.version_info[:2])
    formation = session.client("cloudformation")
    with single_deployment(project):
        stack = describe(formation, stack_name(cluster))
        if comes_from_files(stack):
            raise DeploymentError(
                f"the stack {stack_name(cluster)} comes from files of `regrow install --write`; "
                "the README beside them says how to change it"
            )
        previous = read_previous(cluster, stack, session.client("lambda"))
        targets = listeners or previous.listeners
        if replaced := targets.replaced(previous.listeners):
            progress.say(f"alerts no longer go to {', '.join(replaced)}")
        if settings is None:
            settings = previous.settings
            if previous.no_settings:
                unknown = ", ".join(previous.no_settings)
                progress.say(
                    f"this version does not know these settings, and drops them: {unknown}"
                )
        else:
            kept = {
                name: previous.settings[name] for name in kept_settings if name in previous.settings
            }
            settings = {**kept, **settings}
        mode = settings.get("REGROW_MODE", Mode.HEAL.value)
        parameters = {
            "ClusterName": cluster,
            "Mode": mode,
            "ExistingCluster": "yes" if API_SERVER in settings else "no",
            **targets.parameters(),
        }
        stack_outputs = ensure_stack(
            formation, stack_name(cluster), REMEDIATOR.read_text(), parameters, progress.say
        )
        write_project(source, project)
        network = network or network_of(cluster, session) or previous.network
        limits = read_limits() if limits is None else limits
        keeps_limits = keeps_limits and bool(describe(formation, stack_name(cluster, "monitoring")))
        if keeps_limits:
            settings = {**settings, **previous.changed_limits}
        elif changed := changed_of_machines(limits):
            settings = {**settings, LIMITS_VARIABLE: ",".join(changed)}
        configure(project, stack_outputs, network, settings)
        topic_arn = stack_outputs["TopicArn"]
        if build is None:
            share_stage(project, source)
        reject_long_deadlines(project.configured()["environment_variables"], session)
        keep_control_planes_in_place(cluster, session.client("autoscaling"), progress.say)
        missing_roles = apply_roles(cluster, session, progress.say)
        package = build_package(project, cache(), progress.say)
        progress.say(f"package: {package.size_mb:.1f} MB, sha256 {package.sha256[:12]}")
        functions = verified_or_none(project, package, session)
        if functions is None:
            chalice_run.deploy(project, session, progress.say)
        # An earlier run may have ended before this step, so repeat it in any case.
        chalice_run.configure_functions(project, session, progress.say)
        functions = functions or verify(project, package, session)
        progress.say(f"verified: {len(functions)} functions run this package")
        if listeners is not None:
            set_slack_webhook(listeners.slack_webhook, project, topic_arn, session, progress.say)
        if not keeps_limits:
            alarms = monitoring(limits, cluster=cluster, topic_arn=topic_arn)
            ensure_stack(formation, stack_name(cluster, "monitoring"), alarms, {}, progress.say)
    if missing_roles:
        raise RolesMissingError(
            "the functions are deployed, but their rights in the cluster may be outdated: "
            f"{missing_roles}"
        )
    untold = unconfirmed_reason(topic_arn, session.client("sns"), slack=bool(targets.slack))
    duration_s = round(progress.elapsed_s(), 1)
    return Deployment(cluster, stack_outputs, package, functions, untold, duration_s)


def remove(
    cluster: str,
    *,
    session: Any,
    source: Path = CHECKOUT,
    build: Path | None = None,
    progress: Progress | None = None,
) -> None:
    """Delete the functions and their stacks. It is no error if something is already gone."""
    progress = progress or Progress()
    project = project_of(cluster, build, source)
    formation = session.client("cloudformation")
    with single_deployment(project):
        remove_stack(formation, stack_name(cluster, "monitoring"), progress.say)
        chalice_run.remove(project, session, progress.say)
        if build is None:
            forget_stage(cluster, source)
        # Without the roles of this stack, Lambda deletes no interface, so a wait would be in vain.
        if describe(formation, stack_name(cluster)):
            await_interfaces_gone(project, session, progress.say)
        remove_stack(formation, stack_name(cluster), progress.say, iam=session.client("iam"))


def refuse_existing_cluster(cluster: str, session: Any) -> None:
    """Raise DeploymentError if `regrow install` has also changed groups and the cluster."""
    deployed = read_previous(cluster, None, session.client("lambda")).settings
    if API_SERVER in deployed:
        raise DeploymentError(
            "`regrow install` has also changed the cluster and its groups; "
            f"run: regrow uninstall --cluster {cluster}"
        )


def stack_name(cluster: str, part: str = "remediator") -> str:
    return f"{APP_NAME}-{cluster}-{part}"


def network_of(cluster: str, session: Any) -> Network | None:
    """Return the functions' network, as the cluster's stack names it.

    The result is None for clusters that `create` did not make, and for a stack that was never
    complete.
    """
    stack = describe(session.client("cloudformation"), stack_name(cluster, "cluster"))
    stack_outputs = outputs(stack or {})
    if "FunctionSubnetIds" not in stack_outputs:
        return None
    subnet_ids = stack_outputs["FunctionSubnetIds"].split(",")
    return Network(tuple(subnet_ids), (stack_outputs["FunctionSecurityGroupId"],))


def project_of(cluster: str, build: Path | None, source: Path = CHECKOUT) -> Project:
    if not CLUSTER_NAME.fullmatch(cluster):
        raise DeploymentError(
            f"{cluster!r} is no cluster name: a lower-case letter, then up to 27 lower-case "
            "letters, digits or hyphens"
        )
    return Project((build or source / "build" / "deploy" / cluster).resolve(), cluster)


def reject_ended_runtime(session: Any, version: tuple[int, ...], today: date | None = None) -> None:
    """Raise DeploymentError if Lambda creates no more functions of this Python version."""
    host = urlsplit(session.client("lambda").meta.endpoint_url).hostname or ""
    is_aws = host.endswith((".amazonaws.com", ".amazonaws.com.cn", ".amazonaws.eu", ".api.aws"))
    if is_aws and (ended := ended_runtime(version, today or datetime.now(UTC).date())):
        raise DeploymentError(ended)


def cache() -> Path:
    return Path(os.environ.get("REGROW_CACHE") or Path.home() / ".cache" / "regrow")


@contextmanager
def single_deployment(project: Project) -> Iterator[None]:
    """Allow only one run at a time for each project.

    chalice records a deployment in a file and rewrites the whole file.
    """
    project.directory.mkdir(parents=True, exist_ok=True)
    with (project.directory / ".lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as busy:
            raise DeploymentError(
                f"another run works in {project.directory}; wait until it ends"
            ) from busy
        yield


def table(deployment: Deployment) -> str:
    rows = [("function", "runtime", "memory", "timeout", "woken by")]
    for function in deployment.functions:
        memory = f"{function.memory_mib} MiB"
        timeout = f"{function.timeout_s} s"
        wakes = ", ".join(function.wakes)
        rows.append((function.name, function.runtime, memory, timeout, wakes))
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = []
    for row in rows:
        cells = [cell.ljust(width) for cell, width in zip(row, widths, strict=True)]
        lines.append("  ".join(cells).rstrip())
    lines.append("")
    lines.append(f"package {deployment.package.size_mb:.1f} MB, {deployment.duration_s:.1f} s")
    if deployment.untold:
        lines.append(deployment.untold)
    return "\n".join(lines)


def parse(arguments: list[str] | None = None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m infra.deploy",
        description="Deploy Regrow's functions.",
        epilog="Without options, the network, the receivers of alerts and the settings stay as "
        "they are. An option replaces all deployed values of its kind. Limits return to their "
        "defaults without --limits.",
    )
    parser.add_argument(
        "--cluster", required=True, help="name of the cluster; also chalice's stage"
    )
    parser.add_argument(
        "--project-dir", type=Path, default=CHECKOUT, help="where app.py and functions/ are"
    )
    parser.add_argument(
        "--build-dir", type=Path, help="where the project is staged (build/deploy/CLUSTER)"
    )
    parser.add_argument("--subnet-ids", help="comma-separated; with a path to the Kubernetes API")
    parser.add_argument("--security-group-ids", help="comma-separated")
    parser.add_argument("--alarm-email", help="the address that gets alerts by mail")
    parser.add_argument(
        "--slack",
        metavar="URL|WORKSPACE/CHANNEL",
        help="the Slack channel for alerts: the URL of its incoming webhook, or its ids",
    )
    parser.add_argument("--webhook", help="the https URL that gets alerts as JSON")
    parser.add_argument(
        "--setting",
        action="append",
        default=[],
        metavar="NAME=VALUE",
        help="a setting that differs from its default. All others return to their defaults, so "
        f"repeat those that you want to keep: {', '.join(SETTINGS)}",
    )
    parser.add_argument(
        "--limits",
        type=Path,
        help="a JSON file with limits that differ from infra/node/limits.json",
    )
    parser.add_argument("--output", choices=("table", "json"), default="table")
    parser.add_argument(
        "--remove", action="store_true", help="delete functions, queues, table and roles"
    )
    return parser.parse_args(arguments)


def main(arguments: list[str] | None = None) -> int:
    options = parse(arguments)
    source = options.project_dir.resolve()
    try:
        session = session_of_environment()
        if options.remove:
            refuse_existing_cluster(options.cluster, session)
            remove(options.cluster, session=session, source=source, build=options.build_dir)
            return 0
        network = _given(options.subnet_ids, options.security_group_ids)
        targets = _given(options.alarm_email, options.slack, options.webhook)
        listeners = AlertTargets(*targets) if targets else None
        if listeners:
            listeners.refuse_incoming_webhook()
        deployment = deploy(
            options.cluster,
            session=session,
            source=source,
            build=options.build_dir,
            network=Network(*map(_split, network)) if network else None,
            listeners=listeners,
            settings=read_settings(options.setting) if options.setting else None,
            kept_settings=OF_EXISTING_CLUSTERS,
            limits=read_limits(options.limits),
        )
    except (DeploymentError, ClientError, BotoCoreError) as problem:
        print(f"deploy: {problem}", file=sys.stderr)
        return 1
    print(deployment.to_json() if options.output == "json" else table(deployment))
    return 0


def session_of_environment() -> boto3.Session:
    """Return the AWS session. Raises DeploymentError if no region is set."""
    session = boto3.Session()
    if not session.region_name:
        raise DeploymentError(
            "no region is set; export AWS_DEFAULT_REGION or choose a profile with one"
        )
    return session


def _given(*options: str | None) -> list[str] | None:
    """Return None if no option was given. An empty option counts as given.

    Otherwise, options that were not given are empty texts.
    """
    if all(option is None for option in options):
        return None
    return [option or "" for option in options]


def _split(text: str) -> tuple[str, ...]:
    return tuple(part.strip() for part in text.split(",") if part.strip())


if __name__ == "__main__":
    sys.exit(main())
