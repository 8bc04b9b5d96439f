"""Cause failures of the hosts under the instances.

AWS offers no such API to its customers. Requests may be signed with any key.

POST /hosts takes JSON {"do": ..., "instance": ID} and answers {}:

- "die" ends everything on the machine.
- "cut" leaves the machine running without a network.
- "mend" restores the network, and boots a machine that had died.
- "slow-end", with "seconds", keeps the instance `stopping` or `shutting-down` that long later.

With "zone" instead of "instance", "darken" cuts each machine that starts there, until "lighten".

EC2 still reports `running`, until its status checks fail.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any, cast

from moto.ec2.exceptions import EC2ClientError
from moto.ec2.models import ec2_backends

from lab.cloud.compute.ec2 import MachinesBackend
from lab.cloud.compute.instances import MachineInstance
from lab.cloud.extension import ACCOUNT, REGION

PATH = "/hosts"


def answer(request: Any, _url: str, _headers: Any) -> tuple[int, dict[str, str], str]:
    """Return the status, headers and body of the answer.

    The status is 400, with the reason, if the request is invalid or the instance is not running.
    """
    ec2 = cast(MachinesBackend, ec2_backends[ACCOUNT][REGION])
    actions: dict[str, Callable[[MachineInstance], None]] = {
        "die": ec2.power.fail_host,
        "cut": ec2.power.cut_network,
        "mend": ec2.power.restore_host,
        "slow-end": lambda instance: ec2.power.slow_down_end(instance, float(params["seconds"])),
    }
    try:
        params = json.loads(request.get_data())
        if "zone" in params:
            dark = ec2.power.dark_zones
            {"darken": dark.add, "lighten": dark.discard}[params["do"]](params["zone"])
            return 200, {"Content-Type": "application/json"}, "{}"
        action = actions[params["do"]]
        instance = ec2.machine(params["instance"])
        if instance.state != "running":
            raise ValueError(f"{instance.id} is {instance.state}")
        action(instance)
    except (EC2ClientError, ValueError, KeyError, TypeError) as error:
        body = json.dumps({"error": str(error)})
        return 400, {"Content-Type": "application/json"}, body
    return 200, {"Content-Type": "application/json"}, "{}"
