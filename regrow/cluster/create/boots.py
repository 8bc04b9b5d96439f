"""Watch the machines of a cluster boot, and show the log of one that fails."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any

import click
from botocore.exceptions import BotoCoreError, ClientError

from functions.clients.ec2 import Ec2Client
from functions.domain.machine.facts import read_or_unknown
from functions.domain.machine.known_lines import without_secrets
from functions.domain.objects.printable import excerpt, printable, printable_lines
from functions.domain.objects.resources import CLUSTER_TAG, RUNNING_STATES, Instance, InstanceId
from functions.errors import RegrowError
from regrow.aws import names
from regrow.aws.groups import Group, groups_with
from regrow.aws.run_command import run
from regrow.basics.advice import follow_up
from regrow.basics.progress import Say
from regrow.errors import NotReadError, aws_errors
from regrow.installation import Account

LOG_LINES = 40
_MOST_WATCHED = 10
"""The machines of a group boot alike, so a few consoles show what all would show."""
_STEP = re.compile(r"\] regrow: (.*)")
_WAITS_FOR_TOKEN = re.compile(r"waiting for .* in /regrow/[^/]+/join/")
_NOT_THERE_YET = "waiting: it is not there yet"
_OF_RESTORE = re.compile(r"restore \d+: ")
_AGENT_RUNS = "] regrow: watching over "
_DONE = "] regrow: done"
_TRACEBACK = "Traceback (most recent call last):"
_END_OF_KEY = "\n" * 9 + "-----END PRIVATE KEY-----"
"""The empty lines keep it from counting as the value of a last line such as `token:`."""


def last_step(console: str) -> str:
    """Return the last line that boot.py has written, or "" if it has not begun or is over.

    A restore and the agent write to the same console. The agent starts when the boot is over.
    AWS denies a machine access to its join token until the token exists. That is no trouble.
    """
    if _AGENT_RUNS in console:
        return ""
    steps = [
        step
        for step in _STEP.findall(console)
        if not step.startswith(_NOT_THERE_YET) and not _OF_RESTORE.match(step)
    ]
    step = str(steps[-1]).strip() if steps else ""
    return "waiting for its join token" if _WAITS_FOR_TOKEN.match(step) else step


def has_failed(console: str) -> bool:
    """A failed boot runs again after a reboot, so only the end of the output counts."""
    if _DONE in console:
        return False
    _, begun, rest = console.rpartition("] regrow: ")
    return bool(begun) and (rest.startswith("failed: ") or _TRACEBACK in rest)


class Boots:
    """Reads the consoles of machines that have no Ready Node yet."""

    def __init__(self, account: Account, cluster: str, say: Say) -> None:
        self._cluster = cluster
        self._say = say
        self._autoscaling = account.client("autoscaling")
        self._ec2 = Ec2Client(account.client("ec2"))
        self._ssm = account.client("ssm")
        self._said: dict[str, str] = {}
        self._done: set[str] = set()
        self._launching: dict[str, tuple[str, int]] = {}
        """The group of each machine in a launch hook, and that group's desired capacity."""

    def groups(self) -> list[Group]:
        with aws_errors():
            return groups_with({f"tag:{CLUSTER_TAG}": [self._cluster]}, self._autoscaling)

    def watch(self) -> None:
        """Check the boots during a wait of another step. CloudFormation would wait for an hour."""
        try:
            self.check(self.groups(), ready=())
        except NotReadError as error:
            self.say_once("AWS", f"cannot see the machines boot: {error.message}")

    def check(self, groups: Sequence[Group], ready: Collection[str]) -> None:
        """Show how far each boot is. Raise ClickException with the log of one that has failed."""
        self._refuse_ended_launches(groups)
        for machine in list(booting(groups, {*ready, *self._done}))[:_MOST_WATCHED]:
            try:
                console = self._ec2.console_output(InstanceId(machine))
            except RegrowError as error:
                self.say_once(machine, f"cannot read the console of {machine}: {error}")
                continue
            if has_failed(console):
                reboot = follow_up("aws", "ec2", "reboot-instances", "--instance-ids", machine)
                advice = f"Once the cause is gone, this repeats its boot: {reboot}"
                raise self.failure(f"{machine} has failed to boot.", machine, advice)
            if _DONE in console:
                self._done.add(machine)
            elif step := last_step(without_secrets(console)):
                self.say_once(machine, f"{machine}: {excerpt(step, 200)}")

    def say_once(self, subject: str, text: str) -> None:
        """Show the text, unless it is also the last one about this subject."""
        if self._said.get(subject) != text:
            self._said[subject] = text
            self._say(printable(text))

    def failure(self, what: str, machine: str | None, *advice: str) -> click.ClickException:
        lines = [what, *([self._log(machine)] if machine else ()), *advice]
        lines.append(
            "The cluster stays, and AWS charges for it. `regrow create` continues it, and "
            "`regrow destroy` removes it."
        )
        return click.ClickException(printable_lines("\n".join(lines)))

    def _refuse_ended_launches(self, groups: Sequence[Group]) -> None:
        """A group replaces a machine that never joins, and would do so without end."""
        desired = {group["AutoScalingGroupName"]: group["DesiredCapacity"] for group in groups}
        states = {
            member["InstanceId"]: member["LifecycleState"]
            for group in groups
            for member in group["Instances"]
        }
        for machine, (name, desired_before) in self._launching.items():
            is_wanted = desired.get(name, 0) >= desired_before
            if is_wanted and self._has_ended(machine, states.get(machine)):
                raise self.failure(f"{machine} has left {name} before it joined.", machine)
        self._launching = {
            member["InstanceId"]: (group["AutoScalingGroupName"], group["DesiredCapacity"])
            for group in groups
            for member in _of_present_template(group)
            if member["LifecycleState"].startswith("Pending")
        }

    def _has_ended(self, machine: str, lifecycle_state: str | None) -> bool:
        """Auto Scaling may leave a machine out of one answer, so EC2 must confirm that."""
        if lifecycle_state:
            return lifecycle_state.startswith("Terminat")
        instance = read_or_unknown(lambda: self._ec2.instance(InstanceId(machine)))
        return isinstance(instance, Instance) and instance.state not in RUNNING_STATES

    def _log(self, machine: str) -> str:
        """The journal has the boot alone. The console also answers for a machine without SSM."""
        reasons = []
        for source, read in (("Run Command", self._journal), ("console", self._ec2.console_output)):
            try:
                log = read(InstanceId(machine))
            except (ClientError, BotoCoreError, RegrowError) as error:
                reasons.append(f"{source}: {error}")
                continue
            # If a private key has no end, other output may stand between its lines.
            log = without_secrets(log + _END_OF_KEY).removesuffix(_END_OF_KEY)
            if lines := log.strip().splitlines():
                shown = (f"  {excerpt(line, 2000)}" for line in lines[-LOG_LINES:])
                return "\n".join([f"The end of the log of {machine} ({source}):", *shown])
            reasons.append(f"{source}: no output")
        return f"The log of {machine} cannot be read. {'. '.join(reasons)}."

    def _journal(self, machine: InstanceId) -> str:
        invocation = run(self._ssm, names.resource(self._cluster, "boot-log"), machine, {})
        return str(invocation["StandardOutputContent"])


def booting(groups: Sequence[Group], ready: Collection[str]) -> Iterator[str]:
    """Yield the machines that should get a Ready Node, those in service first.

    The first control plane is in service before it is Ready, and all others wait for it.
    """
    members = [member for group in groups for member in _of_present_template(group)]
    for state in ("InService", "Pending"):
        for member in members:
            if member["LifecycleState"].startswith(state) and member["InstanceId"] not in ready:
                yield member["InstanceId"]


def _of_present_template(group: Group) -> Iterator[Mapping[str, Any]]:
    """Leave out older machines, because the user may just have corrected what they failed at."""
    mixed = group.get("MixedInstancesPolicy", {}).get("LaunchTemplate", {})
    template = group.get("LaunchTemplate") or mixed.get("LaunchTemplateSpecification", {})
    version = template.get("Version", "")
    for member in group["Instances"]:
        launched_from = member.get("LaunchTemplate", {}).get("Version", version)
        if launched_from == version or not version.isdecimal():
            yield member
