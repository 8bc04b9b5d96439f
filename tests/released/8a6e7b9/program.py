"""A user's program, with only the names of 8a6e7b9: `program.py IMAGE SOURCE`."""

import json
import sys
from dataclasses import replace
from pathlib import Path

import boto3
from infra.deployment.description import describe
from infra.deployment.failure import DeploymentError
from infra.deployment.listeners import Listeners
from infra.deployment.project import Network
from infra.monitoring.limits import Of, read_limits

from infra import create, deploy


class Quiet(deploy.Progress):
    def say(self, text: str) -> None:
        pass


def stacks() -> list[str]:
    found = session.client("cloudformation").describe_stacks()["Stacks"]
    return sorted(stack["StackName"] for stack in found if "-program-" in stack["StackName"])


image, source = sys.argv[1], Path(sys.argv[2])
session = boto3.Session()
common = {"session": session, "progress": Quiet()}
seen: dict[str, object] = {}

try:
    describe({"name": "program"})
except DeploymentError:
    seen["a file without an image"] = "refused"

file = source / "program.toml"
file.write_text(f'name = "program"\nimage = "{image}"\n[workers.worker]\ncount = 1\n')
description = replace(create.read_description(file), listeners=Listeners("ops@example.org"))
created = create.create(description, source=source, **common)
seen["groups"] = created.groups
seen["stacks after create"] = stacks()
seen["woken"] = sorted(function.name for function in created.deployment.functions if function.wakes)

# A damaged kubeconfig keeps the next deployment from applying the rights in the cluster.
for name, value in {"initialised-by": "i-0123456789abcdef0", "kubeconfig/mint": "damaged"}.items():
    session.client("ssm").put_parameter(Name=f"/regrow/program/{name}", Type="String", Value=value)
try:
    deploy.deploy(
        "program",
        source=source,
        network=Network(),
        listeners=deploy.Listeners(email="night@example.org"),
        limits=[limit for limit in read_limits() if limit.of is Of.MACHINE],
        **common,
    )
except deploy.RightsMissingError:
    seen["a deployment with a damaged kubeconfig"] = "rights are missing"

deploy.remove("program", **common)
seen["stacks after deploy.remove"] = stacks()
create.remove("program", **common)
seen["stacks after create.remove"] = stacks()
print(json.dumps(seen, indent=1))
