"""A function's role allows exactly the actions that the function's clients use.

The actions are recorded where the local AWS authorizes them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from functions.clients.dead_letters import DeadLettersClient
from functions.clients.join_functions import JoinFunctionsClient
from functions.clients.remediate_function import RemediateFunctionClient
from functions.clients.ssm_commands import SsmCommandsClient
from functions.domain.objects.requests import QueuedRequest, ReconcileRequest
from functions.domain.objects.resources import InstanceId, Transition
from functions.errors import ConfigurationError, PermanentError, RetryableError
from functions.reconcile.message_hold import HELD_FOR
from infra.node.base.signing import Credentials
from lab.cloud.access import trail
from tests.lab.cloud.access.account import CLUSTER, Account
from tests.lab.cloud.access.client_calls import (
    CALLS,
    FUNCTIONS,
    MASTERS,
    WORKERS,
    Edges,
    _published,
)
from tests.lab.cloud.commands.played import PlayedAgent
from tests.lab.cloud.machines.rig import eventually
from tests.unit.deploy.roles import OF_LAMBDA
from tools.pages.rights import of_roles

__all__ = ["_published"]
CLASSIC = "classic"
OF_SERVICES = {*OF_LAMBDA, "ssm:GetParameters"}
"""AWS itself uses these rights of a role. EC2 needs the last one to resolve an image's alias."""


@pytest.fixture(scope="module")
def used(account: Account, tmp_path_factory: pytest.TempPathFactory) -> dict[str, set[str]]:
    """Call every method of each function's clients, and return the IAM actions per function."""
    account.client("elb").create_load_balancer(
        LoadBalancerName=CLASSIC,
        Listeners=[{"Protocol": "TCP", "LoadBalancerPort": 80, "InstancePort": 80}],
        Subnets=[account.subnet],
        Tags=[{"Key": "regrow:cluster", "Value": CLUSTER}],
    )
    account.client("autoscaling").put_warm_pool(AutoScalingGroupName=MASTERS)
    file: Path = tmp_path_factory.mktemp("trail") / "trail.log"
    trail.write_to(file)
    try:
        for function in ("intake", *FUNCTIONS):
            edges = Edges(account, function)
            for call in calls_of(edges):
                # The call only has to be authorized. It may fail afterwards.
                with suppress(RetryableError, ConfigurationError, PermanentError):
                    call()
    finally:
        handler = trail.trail.handlers[-1]
        trail.trail.removeHandler(handler)
        handler.close()
    found: dict[str, set[str]] = {}
    for entry in trail.read(file.read_text().splitlines()):
        found.setdefault(entry.role.removeprefix(f"regrow-{CLUSTER}-"), set()).update(entry.actions)
    return found


def calls_of(edges: Edges) -> Iterator[Callable[[], Any]]:
    """Yield the usual test calls of each client, then those that need a certain machine state."""
    for functions, call in CALLS.values():
        if edges.function in functions:
            yield lambda call=call: call(edges)  # type: ignore[misc]
    match edges.function:
        case "intake":
            yield lambda: edges.queues.enqueue_now(
                QueuedRequest(ReconcileRequest(edges.machine, "a test"), "a test")
            )
            remediate = RemediateFunctionClient(
                edges.client("lambda"), function=f"regrow-{CLUSTER}-remediate"
            )
            yield lambda: edges.alerts.forward("OK: a test", "{}")
            yield lambda: remediate.cordon(ReconcileRequest(edges.machine, "a test"))
        case "remediate":
            yield from of_a_pass(edges)
        case "sweep":
            yield lambda: joining(edges).approve(None)
        case "drill":
            yield from of_a_person(edges)
        case "read":
            yield from of_a_reader(edges)


def desired(edges: Edges) -> int:
    groups = edges.autoscaling.groups(CLUSTER)
    return next(group.desired for group in groups if group.name == WORKERS)


def of_a_pass(edges: Edges) -> Iterator[Callable[[], Any]]:
    machine, autoscaling = edges.machine, edges.autoscaling
    yield lambda: autoscaling.heartbeat(machine, WORKERS, Transition.LAUNCHING)
    yield lambda: autoscaling.complete_hooks(machine, WORKERS, Transition.LAUNCHING)
    yield lambda: autoscaling.enter_standby(WORKERS, [machine])
    yield lambda: autoscaling.exit_standby(WORKERS, machine)
    yield lambda: autoscaling.complete_hooks(machine, WORKERS, Transition.LAUNCHING)
    yield lambda: autoscaling.set_desired_capacity(WORKERS, desired(edges))
    yield lambda: commands(edges, machine).restart(machine, "kubelet")
    yield lambda: edges.load_balancing.targets(machine, (CLASSIC,))
    yield lambda: edges.load_balancing.register(machine, CLASSIC)
    yield lambda: edges.load_balancing.deregister(machine, CLASSIC)
    yield lambda: joining(edges).mint(machine)
    control_plane = InstanceId(edges.account.run(MASTERS))
    tags = [
        {"Key": "regrow:cluster", "Value": CLUSTER},
        {"Key": "regrow:role", "Value": "control-plane"},
    ]
    edges.account.client("ec2").create_tags(Resources=[control_plane], Tags=tags)
    yield lambda: edges.ec2.start(control_plane)
    yield lambda: edges.ec2.stop_without_shutdown(control_plane)
    messages = edges.queues.received([(ReconcileRequest(machine, "a test").to_json(), "receipt")])
    yield lambda: messages.hide([machine], lasting=HELD_FOR)
    yield lambda: messages.delete([machine])
    yield lambda: eventually(lambda: autoscaling.terminate_for_replacement(machine, WORKERS))
    yield lambda: edges.ec2.terminate_without_shutdown(machine)


def of_a_reader(edges: Edges) -> Iterator[Callable[[], Any]]:
    master = InstanceId(edges.account.members(MASTERS)[0])
    yield lambda: commands(edges, master).etcd(master)
    yield lambda: edges.load_balancing.targets(edges.machine, (CLASSIC,))


def of_a_person(edges: Edges) -> Iterator[Callable[[], Any]]:
    yield from of_a_reader(edges)
    # Only a machine in service can be replaced.
    edges.account.client("autoscaling").complete_lifecycle_action(
        AutoScalingGroupName=WORKERS,
        LifecycleHookName="regrow-launch",
        LifecycleActionResult="CONTINUE",
        InstanceId=edges.machine,
    )
    yield lambda: eventually(
        lambda: edges.autoscaling.terminate_for_replacement(edges.machine, WORKERS)
    )
    yield lambda: edges.ec2.terminate_without_shutdown(edges.machine)
    outputs = edges.account.outputs
    letters = DeadLettersClient(
        edges.client("sqs"),
        pass_dead_url=outputs["PassDeadQueueUrl"],
        inbox_dead_url=outputs["InboxDeadQueueUrl"],
        inbox_url=outputs["InboxQueueUrl"],
    )
    edges.account.client("sqs").send_message(
        QueueUrl=outputs["InboxDeadQueueUrl"], MessageBody="{}"
    )
    yield lambda: letters.release(letters.receive())
    yield lambda: letters.delete(letters.receive()[0])


def commands(edges: Edges, machine: InstanceId) -> SsmCommandsClient:
    """Return a Run Command client for an instance whose agent is registered but does nothing.

    The client has a fake clock, so half a minute passes at once.
    """
    keys = edges.account.machine(machine)
    given = Credentials(
        keys["aws_access_key_id"], keys["aws_secret_access_key"], keys["aws_session_token"]
    )
    PlayedAgent(edges.account.cloud.endpoint, machine, given).register()
    seconds = count()
    return SsmCommandsClient(
        edges.client("ssm"),
        cluster=CLUSTER,
        beside_arn=edges.account.outputs["TopicArn"],
        clock=lambda: float(next(seconds)),
        sleep=lambda _: None,
    )


def joining(edges: Edges) -> JoinFunctionsClient:
    name = f"regrow-{CLUSTER}"
    return JoinFunctionsClient(
        edges.client("lambda"), mint=f"{name}-mint", approve=f"{name}-approve"
    )


@pytest.mark.parametrize("function", ["intake", *FUNCTIONS])
def test_a_functions_role_has_no_rights_that_its_clients_do_not_use(
    used: dict[str, set[str]], function: str
) -> None:
    statements = dict(of_roles())[f"`regrow-CLUSTER-{function}`"]
    # Some rights exist only where Regrow was installed on an existing cluster.
    created = (None, {"the stack": "IsCreated"}, {"the stack": "Restores"})
    here = [one for one in statements if one.get("Condition", {}).get("only if") in created]
    given = [statement["Action"] for statement in here if statement["Effect"] == "Allow"]
    granted = {action for one in given for action in ([one] if isinstance(one, str) else one)}
    assert granted - OF_SERVICES == used[function] - OF_SERVICES
