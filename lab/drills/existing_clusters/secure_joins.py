"""A drill in which Regrow takes control of the joins in an existing cluster.

A worker is launched after each step of the change, and must be able to join.
"""

from __future__ import annotations

import json
import shlex
import ssl
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from lab import plain
from lab.drills.existing_clusters.install import ExistingDrill, install, uninstall
from lab.drills.helpers.stolen_token import run_in
from regrow.checks.findings import Finding

_CHANGE = "aws ec2 create-launch-template-version"
"""The start of the command that `regrow secure-joins` prints for the new user data."""

_OLD_VERSION = "1"
"""The version of the workers' launch template from before the change."""

_NEWEST_VERSION = "$Latest"
"""The version with the user data that `regrow secure-joins` has printed."""


def secure_the_joins(drill: ExistingDrill) -> None:
    """Follow the instructions of `regrow secure-joins`, undo the change once, and finish it.

    1. Run the command, give the group the user data that it prints, and run the command again.
    2. Undo the change with the old launch template, and then make the change again.
    3. Run `--finish`. The API server must accept kubeadm's token before, and refuse it afterwards.
    4. Check that `regrow uninstall` refuses. Undo everything, and then uninstall Regrow.
    """
    install(drill)
    drill.regrow("heal", plain.GROUP, "--yes")
    advice = drill.regrow("secure-joins", plain.GROUP, "--yes", may_fail=True)
    _replace_a_worker(drill, "before its group has new user data")

    _follow(drill, advice)
    leaving = _terminate(drill)
    drill.regrow("secure-joins", plain.GROUP, "--yes")
    _await_successor(drill, leaving, "between the new user data and the last command")

    _use_version(drill, _OLD_VERSION)
    drill.regrow("secure-joins", plain.GROUP, "--undo")
    _replace_a_worker(drill, "after an undo")
    _use_version(drill, _NEWEST_VERSION)
    drill.regrow("secure-joins", plain.GROUP, "--yes")

    labelled = drill.regrow("secure-joins", plain.GROUP, "--labels", "pool=web", may_fail=True)
    advised = "--labels pool=web" in labelled
    drill.findings.append(Finding("a secured group can get labels", advised, labelled[:60]))

    _finish(drill)
    _replace_a_worker(drill, "after --finish")

    refusal = drill.regrow("uninstall", "--yes", may_fail=True)
    refused = "no new machine could join" in refusal
    stays = Finding("Regrow stays while machines need it", refused, refusal.strip())
    drill.findings.append(stays)
    drill.regrow("secure-joins", plain.GROUP, "--undo")
    _open_kubeadms_way_in(drill)
    _use_version(drill, _OLD_VERSION)
    # Replace all workers, because they have the role that `uninstall` removes.
    for _ in drill.workers():
        _replace_a_worker(drill, "after the undo of --finish")
    uninstall(drill)


def _finish(drill: ExistingDrill) -> None:
    """Run `regrow secure-joins --finish`. Add findings about kubeadm's token before and after it.

    Only the status 401 means that the token is refused. Any other status counts as accepted.
    """
    status = _status_with_old_token()
    is_accepted = status != 401
    drill.findings.append(Finding("kubeadm's token is accepted", is_accepted, f"{status}"))
    drill.regrow("secure-joins", "--finish", "--yes")
    drill.check(
        "kubeadm's token is refused after --finish", lambda: _status_with_old_token() == 401
    )


def _open_kubeadms_way_in(drill: ExistingDrill) -> None:
    """Run the commands that `regrow secure-joins --undo` names.

    They run kubeadm on the control plane, so that workers can join with the old token again.
    """
    of_address = [{"Name": "private-ip-address", "Values": [plain.CONTROL_PLANE]}]
    described = drill.cluster.client("ec2").describe_instances(Filters=of_address)
    reservation = described["Reservations"][0]
    instance = reservation["Instances"][0]
    control_plane = instance["InstanceId"]
    run_in(drill.cluster, control_plane, "kubeadm", "init", "phase", "bootstrap-token")
    run_in(drill.cluster, control_plane, "kubeadm", "token", "create", plain.TOKEN, "--ttl", "0")


def _replace_a_worker(drill: ExistingDrill, when: str) -> None:
    """Terminate a worker, and add a finding that its successor joins."""
    leaving = _terminate(drill)
    _await_successor(drill, leaving, when)


def _terminate(drill: ExistingDrill) -> str:
    """Terminate the first worker without telling its group. Return its instance ID."""
    leaving = drill.workers()[0]
    drill.cluster.client("ec2").terminate_instances(InstanceIds=[leaving])
    return leaving


def _await_successor(drill: ExistingDrill, leaving: str, when: str) -> None:
    """Wait until the worker `leaving` is replaced and the group is complete. Add a finding.

    `when` names the step of the drill in the promise, such as `after an undo`.
    """
    drill.check(
        f"a worker that is launched {when} joins",
        lambda: leaving not in drill.workers() and drill.is_whole(),
    )


def _follow(drill: ExistingDrill, advice: str) -> None:
    """Make the API call of the AWS command that `regrow secure-joins` has printed.

    `advice` is the whole output. The command must be on one line, and each option must have one
    value.
    """
    command = next(line for line in advice.splitlines() if line.startswith(_CHANGE))
    words = shlex.split(command.removeprefix(_CHANGE))
    option_names = words[::2]
    option_values = words[1::2]
    options = dict(zip(option_names, option_values, strict=True))
    template_data = json.loads(options["--launch-template-data"])
    drill.cluster.client("ec2").create_launch_template_version(
        LaunchTemplateId=options["--launch-template-id"],
        SourceVersion=options["--source-version"],
        LaunchTemplateData=template_data,
    )
    drill.timeline.note("the group has new user data")


def _use_version(drill: ExistingDrill, version: str) -> None:
    """Let the workers' group launch new machines from this version of its launch template."""
    template = {"LaunchTemplateName": plain.GROUP, "Version": version}
    drill.cluster.client("autoscaling").update_auto_scaling_group(
        AutoScalingGroupName=plain.GROUP,
        LaunchTemplate=template,
    )


def _status_with_old_token() -> int:
    """Return the HTTP status of a request to the API server with kubeadm's first token."""
    url = f"https://{plain.CONTROL_PLANE}:6443/api/v1/nodes"
    headers = {"Authorization": f"Bearer {plain.TOKEN}"}
    request = Request(
        url,
        headers=headers,
    )
    unverified = ssl._create_unverified_context()  # noqa: S323 - as the join script does
    try:
        with urlopen(request, timeout=10, context=unverified) as answer:  # noqa: S310
            return int(answer.status)
    except HTTPError as error:
        return error.code
