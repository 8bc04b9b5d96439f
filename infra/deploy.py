"""`python -m infra.deploy --cluster NAME` deploys Regrow's functions and checks the result.

It changes only what differs, so a second run changes nothing. Progress goes to standard error, the
result to standard output.

Programs import the names in `__all__`. The code is in regrow/deploy/.
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from botocore.exceptions import BotoCoreError, ClientError

from regrow import PROJECT
from regrow.aws.account_rules import AccountRules
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Progress
from regrow.deploy.alert_targets import AlertTargets
from regrow.deploy.deploying import (
    Deployment,
    RolesMissingError,
    arguments_of,
    deploy,
    refuse_existing_cluster,
    remove,
    table,
)
from regrow.deploy.monitoring.limits import Limit, LimitScope, limits_with, read_limits
from regrow.deploy.packaging.chalice_project import Network
from regrow.deploy.packaging.package import Package
from regrow.deploy.settings import SETTINGS, read_settings
from regrow.deploy.verify import Deployed
from regrow.installation import Account

__all__ = [
    "AccountRules",
    "AlertTargets",
    "Deployed",
    "Deployment",
    "DeploymentError",
    "Limit",
    "LimitScope",
    "Listeners",
    "Network",
    "Of",
    "Package",
    "Progress",
    "RightsMissingError",
    "RolesMissingError",
    "deploy",
    "limits_with",
    "read_limits",
    "read_settings",
    "remove",
]

# Earlier versions had these names.
Listeners = AlertTargets
Of = LimitScope
RightsMissingError = RolesMissingError


def parse(arguments: list[str] | None = None) -> argparse.Namespace:
    """Parse the command line. Without `arguments`, use those of this process."""
    parser = argparse.ArgumentParser(
        prog="python -m infra.deploy",
        description="Deploy Regrow's functions.",
        epilog="Without options, the network, the receivers of alerts, the settings and the "
        "limits stay as they are. An option replaces all deployed values of its kind.",
    )
    parser.add_argument(
        "--cluster", required=True, help="name of the cluster; also chalice's stage"
    )
    parser.add_argument(
        "--project-dir", type=Path, default=PROJECT, help="where app.py and functions/ are"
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
    options, account = parse(arguments), Account()
    source = options.project_dir.resolve()
    try:
        session = account.regional_session()
        if options.remove:
            refuse_existing_cluster(options.cluster, session)
            remove(options.cluster, session=session, source=source, build=options.build_dir)
            return 0
        chosen = arguments_of(
            subnet_ids=options.subnet_ids,
            security_group_ids=options.security_group_ids,
            alarm_email=options.alarm_email,
            slack=options.slack,
            webhook=options.webhook,
            setting=options.setting,
            limits=options.limits,
        )
        deployment = deploy(
            options.cluster, session=session, source=source, build=options.build_dir, **chosen
        )
    except (DeploymentError, ClientError, BotoCoreError) as problem:
        print(f"deploy: {problem}", file=sys.stderr)
        return 1
    if options.output == "json":
        print(deployment.to_json())
    else:
        print(table(deployment))
    return 0


if __name__ == "__main__":
    sys.exit(main())
