"""The scene that measures how long a deregistered target still gets new connections."""

from __future__ import annotations

import shlex

from regrow.aws import names
from regrow.aws.lookups import listed
from regrow.aws.stack import outputs, standing
from regrow.checks.findings import Finding
from regrow.trial.cluster import NotTriedError
from regrow.trial.scene import CONTROL_PLANES, Scene

_AT_ONCE_S = 10
_WITHIN_S = 420
# Each API server has a certificate of its own. By chance, 60 connections in a row miss one of three
# targets less than once in a billion times.
_LAST_CONNECTION = """import ssl, sys, time
target, balancer, within_s = sys.argv[1:]
own = ssl.get_server_certificate((target, 6443))
began = last = time.monotonic()
missed = 0
while missed < 60 and time.monotonic() - began < int(within_s):
    missed += 1
    if ssl.get_server_certificate((balancer, 6443)) == own:
        missed, last = 0, time.monotonic()
    time.sleep(0.25)
print(round(last - began), missed)
"""


def deregister_a_target(scene: Scene) -> None:
    """The client is a worker, because the API's load balancer is reachable only in its VPC."""
    cluster, balancing = scene.cluster, scene.cluster.client("elbv2")
    stack = standing(names.stack(cluster.name, "cluster"), cluster.client("cloudformation"))
    made = outputs(stack or {})
    (machine,) = cluster.own(min(cluster.members(CONTROL_PLANES)[0]))
    target = {"TargetGroupArn": made["ApiTargetGroupArn"], "Targets": [{"Id": machine}]}
    path, by_id = "Reservations[].Instances[].PrivateIpAddress", {"instance-id": [machine]}
    (address,) = listed(cluster.client("ec2"), "describe_instances", path, by_id)

    def is_healthy() -> bool:
        (found,) = balancing.describe_target_health(**target)["TargetHealthDescriptions"]
        return bool(found["TargetHealth"]["State"] == "healthy")

    if not scene.happens(is_healthy, _WITHIN_S):
        raise NotTriedError(f"the target {machine} is not healthy")
    # Regrow would register it again.
    scene.require([scene.run("pause", "--for", "15m", "--reason", "trial")])
    try:
        scene.begin(machine, "deregistering")
        balancing.deregister_targets(**target)
        words = (_LAST_CONNECTION, address, made["ApiEndpoint"].partition(":")[0], str(_WITHIN_S))
        script = shlex.join(["python3", "-c", *words])
        last_s, missed = map(
            int, scene.shell(scene.busiest_worker(), script, _WITHIN_S + 90).split()
        )
    finally:
        scene.findings.append(scene.run("resume"))
        balancing.register_targets(**target)
    seen = f"the last one came {last_s} s after the first probe"
    scene.answers.give("deregistration", last_s <= _AT_ONCE_S, seen)
    scene.findings.append(Finding("it gets no further connection", missed >= 60, seen))
