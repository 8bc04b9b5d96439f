"""A command whose call AWS denies names the action, leaves a safe state, and can be run again.

One account goes through `LIFE` undisturbed, which shows the calls that change something. In a
second account, each run of a command is denied the next of these calls. The tests follow that
installation, so they run in the order of `LIFE`.
"""

from __future__ import annotations

import json
import re
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import boto3
import pytest

from functions.clients.autoscaling import AutoScalingClient
from functions.domain.objects.lifecycle_hooks import LAUNCH_HOOK, TERMINATE_HOOK
from functions.domain.objects.resources import Role
from functions.domain.policy.repair_policy import repair_policy_of
from functions.settings import Settings
from lab.cloud.access.calls import Call
from regrow.aws.kms_keys import stored_secrets
from regrow.deploy.packaging.chalice_project import FUNCTIONS
from regrow.deploy.settings import SETTINGS
from regrow.existing.installing import sweep_now
from tests.integration.deploy.computer import Computer, Result, computer, copy_of_regrow
from tests.integration.deploy.control_planes import GROUP as MASTERS
from tests.integration.deploy.control_planes import ROLE, ControlPlanes, control_planes
from tests.integration.deploy.recorded import KEY_OF_FUNCTIONS, Recorded, recorded
from tests.integration.deploy.user import INSTALL
from tests.released.data import fields, plain
from tests.released.installing import CLUSTER, GROUP, SECURE_TEMPLATE

pytestmark = pytest.mark.before_release
OPTIONAL = {"logs:CreateLogGroup", "logs:PutRetentionPolicy"}
"""Without these, a command warns and goes on."""
_VARYING = ("Code", "ZipFile", "Value", "StatementId", "TemplateBody")
_FUNCTION = re.compile(rf"\b({'|'.join(function.name for function in FUNCTIONS)})\b")

Occurrence = tuple[str, str, int]
"""A call's action, its parameters, and how many equal calls the same run has made before."""


@dataclass(frozen=True)
class Site:
    world: Recorded
    planes: ControlPlanes
    computer: Computer
    app: Path

    def run(self, step: Step, denied: Callable[[Occurrence], bool]) -> Result:
        if step.is_upgrade:
            self.app.write_text(f"{self.app.read_text()}# A later version.\n")
        earlier: Counter[tuple[str, str]] = Counter()

        def denies(call: Call) -> bool:
            lasting = {key: value for key, value in call.params.items() if key not in _VARYING}
            equal = call.action, json.dumps(plain(lasting), sort_keys=True)
            earlier[equal] += 1
            return denied((*equal, earlier[equal] - 1))

        with self.world.cloud.denying(denies):
            return self.computer.run(f"{step.line} --yes", None)

    def state(self) -> set[str]:
        """Return one text for each fact in the account and the cluster, without random parts."""
        facts = self.world.site.stored(GROUP) | self.world.site.stored(MASTERS)
        facts |= set(fields(plain(dict(_triggers_and_extras()))))
        facts = {fact for fact in facts if not fact.startswith("tag aws:")}
        return facts | {f"programs on {len(self.planes.with_programs)} machines"}


def _triggers_and_extras() -> Iterator[tuple[str, Any]]:
    functions, events, logs, sns, iam, autoscaling = map(
        boto3.client, ("lambda", "events", "logs", "sns", "iam", "autoscaling")
    )
    for function in functions.list_functions()["Functions"]:
        name = function["FunctionName"]
        named = {"FunctionName": name}
        mappings = functions.list_event_source_mappings(**named)["EventSourceMappings"]
        try:
            callers = json.loads(functions.get_policy(**named)["Policy"])["Statement"]
        except functions.exceptions.ResourceNotFoundException:
            callers = []
        yield (
            name,
            {
                "variables": function["Environment"]["Variables"],
                "queues": [mapping["EventSourceArn"] for mapping in mappings],
                "callers": [statement["Condition"] for statement in callers],
                "loops": functions.get_function_recursion_config(**named)["RecursiveLoop"],
                "tags": functions.list_tags(Resource=function["FunctionArn"]).get("Tags"),
            },
        )
    for rule in events.list_rules()["Rules"]:
        targets = events.list_targets_by_rule(Rule=rule["Name"])["Targets"]
        yield f"rule {rule['Name']}", [target["Arn"] for target in targets]
    for group in logs.describe_log_groups()["logGroups"]:
        yield group["logGroupName"], group.get("retentionInDays")
    for group in autoscaling.describe_auto_scaling_groups()["AutoScalingGroups"]:
        yield group["AutoScalingGroupName"], group.get("AvailabilityZoneImpairmentPolicy")
    yield "subscribers", [one["Endpoint"] for one in sns.list_subscriptions()["Subscriptions"]]
    yield "policies", iam.list_attached_role_policies(RoleName=ROLE)["AttachedPolicies"]


@dataclass(frozen=True)
class Treatment:
    """What one function does in one group."""

    group: str
    role: Role | None
    hooks: frozenset[str]
    heals: bool
    repairs: bool


def treatments(world: Recorded) -> set[Treatment]:
    """Ask the functions' own rules. Their settings differ after an interrupted change."""
    client = AutoScalingClient(boto3.client("autoscaling"))
    groups = client.named([GROUP, MASTERS], CLUSTER)
    hooks = {
        one.name: frozenset(hook.name for hook in client.own_hooks(one.name)) for one in groups
    }
    variables = [one["Environment"]["Variables"] for one in world.functions().values()]
    found = set()
    for given in variables or [{"REGROW_MODE": "observe"}]:
        policy = Settings.of_choices({key: given[key] for key in given if key in SETTINGS})[
            0
        ].policy
        for group in groups:
            heals, steps = policy.heals(group, groups), repair_policy_of(group, policy.repair)
            repairs = heals and bool(steps.silent or steps.impaired)
            found.add(Treatment(group.name, group.role, hooks[group.name], heals, repairs))
    return found


@dataclass(frozen=True)
class Step:
    """The workers' group first gets `tags` and `template`. In an upgrade, each run has new code."""

    line: str
    tags: Sequence[tuple[str, str]] = ()
    template: Mapping[str, Any] | None = None
    is_upgrade: bool = False

    def prepare(self, world: Recorded) -> None:
        if self.template is not None:
            world.site.change_template(dict(self.template))
        group = {"ResourceId": GROUP, "ResourceType": "auto-scaling-group"}
        for key, value in self.tags:
            tag = {"Key": key, "Value": value, "PropagateAtLaunch": key == "regrow:mode"}
            boto3.client("autoscaling").create_or_update_tags(Tags=[group | tag])

    def dangers(self, before: set[Treatment], now: set[Treatment]) -> Iterator[str]:
        repaired = {one.group for one in before if one.repairs}
        for one in now:
            if one.hooks and not one.heals:
                yield f"nobody completes {sorted(one.hooks)} of {one.group}"
            if one.repairs and one.group not in repaired:
                if "--repair" not in self.line:
                    yield f"{one.group} is repaired, although nobody has asked for that"
                elif one.hooks != {TERMINATE_HOOK, LAUNCH_HOOK}:
                    yield f"{one.group} is repaired before it has its hooks"


SLACK = "https://hooks.slack.com/services/T0/B0/x"
LIFE = {
    "install": Step(f"{INSTALL} --slack {SLACK} --tag team=a"),
    "heal_with_all_options": Step(
        "heal web --repair --repair-flapping --hold-launches --mark-pods --zones"
    ),
    "observe": Step("observe web"),
    "heal_with_a_tag_for_repair": Step(
        "heal web --no-repair", [("regrow:repair-silent", "replace")]
    ),
    "observe_again": Step("observe web"),
    "heal_a_group_that_has_its_tag": Step(
        "heal web --no-repair", [("regrow:mode", "heal"), ("regrow:repair-silent", "replace")]
    ),
    "secure_joins": Step("secure-joins web", template=SECURE_TEMPLATE),
    "undo_secure_joins": Step("secure-joins web --undo", template={}),
    "protect": Step("protect --back-up-authorities --rehearse"),
    "heal_control_planes": Step("heal control-planes --repair --zones"),
    "upgrade": Step(INSTALL, is_upgrade=True),
    "observe_control_planes": Step("observe control-planes"),
    "undo_protect": Step("protect --undo"),
    "uninstall": Step("uninstall"),
}


@contextmanager
def new_site(folder: Path) -> Iterator[Site]:
    """The workers are behind a Network Load Balancer without cross-zone load balancing."""
    copy = copy_of_regrow(folder / "regrow")
    with (
        recorded(folder) as world,
        control_planes(world) as planes,
        computer(copy, **world.of_functions, AWS_ACCESS_KEY_ID=KEY_OF_FUNCTIONS) as own,
    ):
        elb, subnet = boto3.client("elbv2"), boto3.client("ec2").describe_subnets()["Subnets"][0]
        made = elb.create_load_balancer(Name=GROUP, Type="network", Subnets=[subnet["SubnetId"]])
        elb.create_listener(
            LoadBalancerArn=made["LoadBalancers"][0]["LoadBalancerArn"],
            Protocol="TCP",
            Port=80,
            DefaultActions=[{"Type": "forward", "TargetGroupArn": world.site.target_group}],
        )
        yield Site(world, planes, own, copy / "app.py")


@dataclass(frozen=True)
class GoodRun:
    calls: Sequence[Occurrence]
    state: set[str]

    def to_deny(self) -> set[Occurrence]:
        """Of calls that differ only in their function, return the first and the last."""
        alike = defaultdict(list)
        for call in self.calls:
            action, parameters, earlier = call
            functions = re.findall(_FUNCTION, parameters)
            is_of_function = action.startswith(("lambda:", "logs:")) and functions
            without_function = _FUNCTION.sub("", re.sub(r"\d+", "", parameters))
            alike[(action, without_function, earlier) if is_of_function else call].append(call)
        return {call for calls in alike.values() for call in (calls[0], calls[-1])}


@pytest.fixture(scope="module")
def good_runs(tmp_path_factory: pytest.TempPathFactory) -> dict[str, GoodRun]:
    def good_run(step: Step, site: Site) -> GoodRun:
        calls: list[Occurrence] = []

        def note(call: Occurrence) -> bool:
            calls.append(call)
            return False

        step.prepare(site.world)
        assert site.run(step, note).exit_code == 0
        return GoodRun(calls, site.state())

    with new_site(tmp_path_factory.mktemp("good")) as site:
        return {name: good_run(step, site) for name, step in LIFE.items()}


@pytest.fixture(scope="module")
def site(good_runs: dict[str, GoodRun], tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """Provide the second account. It follows the first, because a process has one local AWS."""
    assert good_runs.keys() == LIFE.keys()
    with new_site(tmp_path_factory.mktemp("denied")) as made:
        yield made


def run_to_next_denial(
    site: Site, step: Step, waiting: set[Occurrence]
) -> tuple[Result, list[str]]:
    """Deny the calls in `waiting` up to the first that is not optional, and remove them there.

    Also return their actions.
    """
    denied: list[str] = []

    def denies(call: Occurrence) -> bool:
        if call not in waiting or not OPTIONAL.issuperset(denied):
            return False
        waiting.remove(call)
        denied.append(call[0])
        return True

    return site.run(step, denies), denied


def faults_of_answer(result: Result, denied: Sequence[str]) -> Iterator[str]:
    if (result.exit_code == 0) != OPTIONAL.issuperset(denied):
        yield f"the exit code is {result.exit_code}"
    if re.search(r'Traceback|File "|\braise |\.[A-Z]\w+Error', result.stderr):
        yield "it shows a traceback"
    if result.exit_code and not re.search(r"(?i)run the command again", result.stderr):
        yield "it does not say how to go on"
    for action in denied:
        kind = "Warning" if action in OPTIONAL else "Error"
        if not re.search(f"{kind}: .*{action}", result.stderr):
            yield f"no {kind} names {action}"


@pytest.mark.parametrize("name", LIFE)
def test_a_command_survives_the_denial_of_each_change(
    site: Site, good_runs: dict[str, GoodRun], name: str
) -> None:
    step, waiting = LIFE[name], good_runs[name].to_deny()
    assert waiting
    step.prepare(site.world)
    before = treatments(site.world)
    problems: list[str] = []
    while True:
        result, denied = run_to_next_denial(site, step, waiting)
        found = (*faults_of_answer(result, denied), *step.dangers(before, treatments(site.world)))
        problems += (f"with {denied} denied, {problem}" for problem in found)
        if not denied:
            break
    assert not problems, "\n".join(problems)
    assert not waiting, f"later runs have skipped {waiting}"
    different = site.state() ^ good_runs[name].state
    assert not different, "\n".join(sorted(different))


def test_install_stores_no_secret_after_a_denial_about_the_key(
    site: Site, good_runs: dict[str, GoodRun]
) -> None:
    calls = good_runs["install"].calls
    first_token = next(call for call in calls if "/kubeconfig/remediate" in call[1])
    of_key = calls[: calls.index(first_token)]
    assert of_key
    for call in of_key:
        result = site.run(Step(f"{INSTALL} --tag team=a"), call.__eq__)
        assert re.search(f"Error: .*{call[0]}", result.stderr)
        assert stored_secrets(CLUSTER, boto3.client("ssm")) == []


def test_a_denied_first_sweep_is_only_a_warning(
    site: Site, capsys: pytest.CaptureFixture[str]
) -> None:
    """The user's computer runs the functions itself, so the other tests do not see this call."""
    with site.world.cloud.denying(lambda _: True):
        sweep_now(cast(Any, SimpleNamespace(name=CLUSTER, account=boto3)))
    assert re.search("Warning: .*lambda:Invoke", capsys.readouterr().err)
