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
from functions.domain.printable import command_line, quoted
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
"""A valid name of a cluster. It is also chalice's stage, and a part of each stack's name."""


@dataclass(frozen=True)
class Deployment:
    """The result of one deployment.

    - `outputs`: the outputs of the remediator's stack, such as `TopicArn`
    - `package`: the zip that all functions run
    - `functions`: each function as the account has it
    - `untold`: the receivers that get no alerts yet, and what to do; empty if all get alerts
    """

    cluster: str
    outputs: dict[str, str]
    package: Package
    functions: list[Deployed]
    untold: str
    duration_s: float

    def to_json(self) -> str:
        """Return the text that `--output json` prints."""
        return json.dumps(dataclasses.asdict(self), indent=2, default=str)


class RolesMissingError(DeploymentError):
    """Everything is deployed except the functions' rights in the cluster."""


# Released programs import these names.
Listeners = AlertTargets
RightsMissingError = RolesMissingError


class Progress:
    """Prints progress, each line with the seconds since the start."""

    def __init__(self) -> None:
        self._start = time.monotonic()

    def say(self, text: str) -> None:
        """Print one line to standard error, such as `[  12.3 s] creating stack …`."""
        elapsed_s = self.elapsed_s()
        line = f"[{elapsed_s:6.1f} s] {text}"
        print(line, file=sys.stderr, flush=True)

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

    Raises DeploymentError if a step fails, or if the user deploys this stack from files of
    `regrow install --write`. RolesMissingError comes only at the end, after all other steps.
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
            old_receivers = ", ".join(replaced)
            progress.say(f"alerts no longer go to {old_receivers}")
        if settings is None:
            settings = previous.settings
            if previous.no_settings:
                unknown = ", ".join(previous.no_settings)
                progress.say(
                    f"this version does not know these settings, and drops them: {unknown}"
                )
        else:
            kept = {}
            for name in kept_settings:
                if name in previous.settings:
                    kept[name] = previous.settings[name]
            settings = {**kept, **settings}
        mode = settings.get("REGROW_MODE", Mode.HEAL.value)
        parameters = {
            "ClusterName": cluster,
            "Mode": mode,
            "ExistingCluster": "yes" if API_SERVER in settings else "no",
            **targets.parameters(),
        }
        template = REMEDIATOR.read_text()
        stack_outputs = ensure_stack(
            formation, stack_name(cluster), template, parameters, progress.say
        )
        write_project(source, project)
        network = network or network_of(cluster, session) or previous.network
        if limits is None:
            limits = read_limits()
        monitoring_stack = stack_name(cluster, "monitoring")
        keeps_limits = keeps_limits and bool(describe(formation, monitoring_stack))
        if keeps_limits:
            settings = {**settings, **previous.changed_limits}
        elif changed := changed_of_machines(limits):
            settings = {**settings, LIMITS_VARIABLE: ",".join(changed)}
        configure(project, stack_outputs, network, settings)
        topic_arn = stack_outputs["TopicArn"]
        if build is None:
            share_stage(project, source)
        variables = project.configured()["environment_variables"]
        reject_long_deadlines(variables, session)
        keep_control_planes_in_place(cluster, session.client("autoscaling"), progress.say)
        # On an existing cluster, the command applies the rights with the operator's kubeconfig.
        missing_roles = None
        if API_SERVER not in settings:
            missing_roles = apply_roles(cluster, session, progress.say)
        package = build_package(project, cache(), progress.say)
        short_digest = package.sha256[:12]
        progress.say(f"package: {package.size_mb:.1f} MB, sha256 {short_digest}")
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
            ensure_stack(formation, monitoring_stack, alarms, {}, progress.say)
    if missing_roles:
        raise RolesMissingError(
            "the functions are deployed, but their rights in the cluster may be outdated: "
            f"{missing_roles}"
        )
    has_slack = bool(targets.slack)
    untold = unconfirmed_reason(topic_arn, session.client("sns"), slack=has_slack)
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
    """Delete the functions and their stacks. It is not an error if something is already gone.

    The alarms go first, then the functions. The remediator's stack goes last, because Lambda needs
    its roles to release the functions' network interfaces. That may take twenty minutes.
    """
    progress = progress or Progress()
    project = project_of(cluster, build, source)
    formation = session.client("cloudformation")
    with single_deployment(project):
        remove_stack(formation, stack_name(cluster, "monitoring"), progress.say)
        chalice_run.remove(project, session, progress.say)
        if build is None:
            forget_stage(cluster, source)
        # Lambda needs the roles of this stack to delete an interface. So wait only if it exists.
        remediator_stack = stack_name(cluster)
        if describe(formation, remediator_stack):
            await_interfaces_gone(project, session, progress.say)
        remove_stack(formation, remediator_stack, progress.say, iam=session.client("iam"))


def refuse_existing_cluster(cluster: str, session: Any) -> None:
    """Raise DeploymentError if `regrow install` has also changed groups and the cluster.

    The deployed setting REGROW_API_SERVER shows this. `remove` would leave these changes behind.
    """
    previous = read_previous(cluster, None, session.client("lambda"))
    if API_SERVER in previous.settings:
        uninstall = command_line("regrow", "uninstall", "--cluster", cluster)
        raise DeploymentError(
            f"`regrow install` has also changed the cluster and its groups; run: {uninstall}"
        )


def stack_name(cluster: str, part: str = "remediator") -> str:
    """Return the name of one of the cluster's stacks, such as `regrow-mine-remediator`.

    The other parts are `network`, `snapshots`, `cluster`, `workers-GROUP` and `monitoring`.
    """
    return f"{APP_NAME}-{cluster}-{part}"


def network_of(cluster: str, session: Any) -> Network | None:
    """Return the functions' network, as the cluster's stack names it.

    The result is None for clusters that `create` did not make, and for a stack that was never
    complete.
    """
    formation = session.client("cloudformation")
    stack = describe(formation, stack_name(cluster, "cluster"))
    stack_outputs = outputs(stack or {})
    if "FunctionSubnetIds" not in stack_outputs:
        return None
    subnet_ids = stack_outputs["FunctionSubnetIds"].split(",")
    security_group_id = stack_outputs["FunctionSecurityGroupId"]
    return Network(tuple(subnet_ids), (security_group_id,))


def project_of(cluster: str, build: Path | None, source: Path = CHECKOUT) -> Project:
    """Return the cluster's chalice project, without creating anything.

    Its folder is `build`, or else build/deploy/CLUSTER in the checkout `source`. Raises
    DeploymentError if the cluster's name is invalid.
    """
    if not CLUSTER_NAME.fullmatch(cluster):
        raise DeploymentError(
            f"{quoted(cluster)} is not a valid cluster name: a lower-case letter, then up to 27 "
            "lower-case letters, digits or hyphens"
        )
    directory = build or source / "build" / "deploy" / cluster
    return Project(directory.resolve(), cluster)


def reject_ended_runtime(session: Any, version: tuple[int, ...], today: date | None = None) -> None:
    """Raise DeploymentError if Lambda no longer creates functions of this Python version.

    `version` is a pair such as (3, 12). The check applies only if the session's endpoint belongs to
    AWS, so a simulated AWS accepts any version.
    """
    endpoint_url = session.client("lambda").meta.endpoint_url
    host = urlsplit(endpoint_url).hostname or ""
    is_aws = host.endswith((".amazonaws.com", ".amazonaws.com.cn", ".amazonaws.eu", ".api.aws"))
    if not is_aws:
        return
    today = today or datetime.now(UTC).date()
    if ended := ended_runtime(version, today):
        raise DeploymentError(ended)


def cache() -> Path:
    """Return the folder that keeps built packages: $REGROW_CACHE, or ~/.cache/regrow."""
    if configured := os.environ.get("REGROW_CACHE"):
        return Path(configured)
    return Path.home() / ".cache" / "regrow"


@contextmanager
def single_deployment(project: Project) -> Iterator[None]:
    """Allow only one run at a time for each project.

    chalice records a deployment in a file and rewrites the whole file. A second run does not wait,
    but gets DeploymentError. The lock is a file in the project's folder, so it does not stop a run
    from another folder or host.
    """
    project.directory.mkdir(parents=True, exist_ok=True)
    lock_file = project.directory / ".lock"
    with lock_file.open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as busy:
            raise DeploymentError(
                f"another run works in {project.directory}; wait until it ends"
            ) from busy
        yield


def table(deployment: Deployment) -> str:
    """Return the result for a terminal: a row for each function, then size and duration.

    If some receivers get no alerts yet, the last line says what to do.
    """
    rows = [("function", "runtime", "memory", "timeout", "woken by")]
    for function in deployment.functions:
        memory = f"{function.memory_mib} MiB"
        timeout = f"{function.timeout_s} s"
        wakes = ", ".join(function.wakes)
        rows.append((function.name, function.runtime, memory, timeout, wakes))
    lines = _aligned(rows)
    lines.append("")
    size = f"{deployment.package.size_mb:.1f} MB"
    duration = f"{deployment.duration_s:.1f} s"
    lines.append(f"package {size}, {duration}")
    if deployment.untold:
        lines.append(deployment.untold)
    return "\n".join(lines)


def _aligned(rows: Sequence[Sequence[str]]) -> list[str]:
    """Return a line for each row, with each column as wide as its longest cell.

    Two spaces separate the columns. All rows must have the same number of cells.
    """
    columns = zip(*rows, strict=True)
    widths = [max(map(len, column)) for column in columns]
    lines = []
    for row in rows:
        cells = [cell.ljust(width) for cell, width in zip(row, widths, strict=True)]
        line = "  ".join(cells)
        lines.append(line.rstrip())
    return lines


def parse(arguments: list[str] | None = None) -> argparse.Namespace:
    """Parse the command line. Without `arguments`, use those of this process."""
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
    """Run the command. Return the exit code, which is 1 if a step fails or AWS refuses a call."""
    options = parse(arguments)
    source = options.project_dir.resolve()
    try:
        session = session_of_environment()
        if options.remove:
            refuse_existing_cluster(options.cluster, session)
            remove(options.cluster, session=session, source=source, build=options.build_dir)
            return 0
        network_ids = _given(options.subnet_ids, options.security_group_ids)
        targets = _given(options.alarm_email, options.slack, options.webhook)
        listeners = AlertTargets(*targets) if targets else None
        if listeners:
            listeners.refuse_incoming_webhook()
        network = None
        if network_ids:
            subnet_ids, security_group_ids = network_ids
            network = Network(_split(subnet_ids), _split(security_group_ids))
        settings = None
        if options.setting:
            settings = read_settings(options.setting)
        deployment = deploy(
            options.cluster,
            session=session,
            source=source,
            build=options.build_dir,
            network=network,
            listeners=listeners,
            settings=settings,
            kept_settings=OF_EXISTING_CLUSTERS,
            limits=read_limits(options.limits),
        )
    except (DeploymentError, ClientError, BotoCoreError) as problem:
        print(f"deploy: {problem}", file=sys.stderr)
        return 1
    if options.output == "json":
        print(deployment.to_json())
    else:
        print(table(deployment))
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
    """Return the values of options that belong together, or None if none of them was given.

    An empty option counts as given, so that the user can clear a deployed value. In the list, an
    option that was not given is an empty text.
    """
    if all(option is None for option in options):
        return None
    return [option or "" for option in options]


def _split(text: str) -> tuple[str, ...]:
    """Split a comma-separated option, and drop spaces around the parts and empty parts."""
    parts = [part.strip() for part in text.split(",")]
    return tuple(part for part in parts if part)


if __name__ == "__main__":
    sys.exit(main())
