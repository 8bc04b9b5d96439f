"""The chalice project of one cluster, in the folder structure that chalice expects.

It is a copy of the checkout, so that a deployment has one consistent state. The copy has no byte
code of earlier runs. chalice compares the content of every file to decide whether it can reuse a
package.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from regrow.aws import names
from regrow.aws.names import APP_NAME as APP_NAME
from regrow.basics.errors import DeploymentError

LEFT_OUT = shutil.ignore_patterns("__pycache__", "*.pyc", ".*_cache")


@dataclass(frozen=True)
class Function:
    """How one function runs.

    Only functions that call Kubernetes run in the VPC, where the API server is.
    """

    name: str
    timeout_s: int
    memory_mib: int
    in_vpc: bool
    queue: str = ""
    """The end of the name of the queue that invokes it, as app.py has it."""
    is_scheduled: bool = False

    @property
    def role_output(self) -> str:
        """The output of the remediator's stack with this function's role, such as MintRoleArn."""
        return f"{self.name.capitalize()}RoleArn"


FUNCTIONS = (
    Function("intake", timeout_s=20, memory_mib=512, in_vpc=False, queue="inbox"),
    Function("remediate", timeout_s=30, memory_mib=1024, in_vpc=True, queue="pass.fifo"),
    # The next sweep starts after 60 s, so this one must end before.
    Function("sweep", timeout_s=55, memory_mib=1024, in_vpc=True, is_scheduled=True),
    Function("drill", timeout_s=30, memory_mib=1024, in_vpc=True),
    # With 1,769 MiB, Lambda gives a whole CPU. `status` needs that in a storm of a large cluster.
    Function("read", timeout_s=30, memory_mib=1769, in_vpc=True),
    # The join record blocks a second call for 25 s, so this call must end before.
    Function("mint", timeout_s=20, memory_mib=1024, in_vpc=True),
    Function("approve", timeout_s=20, memory_mib=1024, in_vpc=True),
    Function("webhook", timeout_s=20, memory_mib=512, in_vpc=False),
)
CLUSTER_VARIABLE = "REGROW_CLUSTER"
LIMITS_VARIABLE = "REGROW_LIMITS_CHANGED"
MEMORY_VARIABLE = "REGROW_MOST_MEMORY_MIB"
"""The limit that Lambda has named in a refusal. New code tries without it again."""
ISSUER_VARIABLE = "REGROW_ISSUER_BUCKET"
KEY_VARIABLE = "REGROW_SECRETS_KEY"
RECORD_VARIABLE = "REGROW_PROFILES_CHECKED"
"""A deployment has compared the recorded instance profiles with those in use. 0.4.0 did not."""
ENVIRONMENT = {
    "REGROW_PASS_QUEUE_URL": "PassQueueUrl",
    "REGROW_INBOX_QUEUE_URL": "InboxQueueUrl",
    "REGROW_TABLE": "TableName",
    "REGROW_TOPIC_ARN": "TopicArn",
    "REGROW_KUBECONFIG_PATH": "KubeconfigPath",
    "REGROW_SNAPSHOT_BUCKET": "SnapshotBucket",
}
"""The functions' variables, each with the output of the remediator's stack that has its value."""


@dataclass(frozen=True)
class Network:
    """Where functions that call Kubernetes run.

    If both fields are empty, they run outside any VPC.
    """

    subnet_ids: tuple[str, ...] = ()
    security_group_ids: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        if bool(self.subnet_ids) != bool(self.security_group_ids):
            raise DeploymentError(
                "--subnet-ids and --security-group-ids belong together: give both or neither"
            )

    @classmethod
    def of_options(cls, subnet_ids: str | None, security_group_ids: str | None) -> Network:
        """Read two lists such as "subnet-1, subnet-2"."""
        lists = (
            (text or "").replace(",", " ").split() for text in (subnet_ids, security_group_ids)
        )
        return cls(*map(tuple, lists))


@dataclass(frozen=True)
class Project:
    """A staged chalice project. `stage` is the cluster's name.

    After `write_project` and `configure`, its `directory` has:

    - `app.py` and `requirements.txt`
    - `vendor/functions`, the code of the functions
    - `.chalice/config.json`, the configuration
    """

    directory: Path
    stage: str

    @property
    def state_file(self) -> Path:
        """The file with chalice's record of its last deployment. It may not exist yet."""
        records = self.directory / ".chalice" / "deployed"
        return records / f"{self.stage}.json"

    @property
    def configuration_file(self) -> Path:
        return self.directory / ".chalice" / "config.json"

    def configured(self) -> dict[str, Any]:
        """Return the configuration of this stage, from the file that `configure` has written.

        `environment_variables` has the variables that all functions share. `lambda_functions` has
        the role, timeout, memory and network of each function, by its short name.
        """
        content = json.loads(self.configuration_file.read_text())
        stage: dict[str, Any] = content["stages"][self.stage]
        return stage

    def function_name(self, function: str) -> str:
        """Return the name in Lambda for a short name: `sweep` becomes `regrow-CLUSTER-sweep`."""
        return names.function(self.stage, function)


def write_project(source: Path, project: Project) -> None:
    """Copy the app, its requirements and its package. Keep chalice's own records in the folder.

    The old copy of the package is deleted first, so that no removed module is deployed again.
    Raises DeploymentError if `source` is not a checkout of Regrow.
    """
    for needed in ("app.py", "requirements.txt", "functions"):
        if not (source / needed).exists():
            raise DeploymentError(
                f"{source / needed} is missing; --project-dir must name Regrow's checkout"
            )
    project.directory.mkdir(parents=True, exist_ok=True)
    for name in ("app.py", "requirements.txt"):
        shutil.copyfile(source / name, project.directory / name)
    vendor = project.directory / "vendor"
    if vendor.exists():
        shutil.rmtree(vendor)
    shutil.copytree(source / "functions", vendor / "functions", ignore=LEFT_OUT)


def configure(
    project: Project,
    outputs: Mapping[str, str],
    network: Network,
    settings: Mapping[str, str] | None = None,
    tags: Mapping[str, str] | None = None,
) -> None:
    """Write chalice's configuration from the outputs of the remediator's stack.

    The functions get exactly these settings and no others.
    """
    project.configuration_file.parent.mkdir(exist_ok=True)
    content = configuration(project.stage, outputs, network, settings or {})
    if tags:
        # chalice removes all other tags from a function that it updates.
        content["stages"][project.stage]["tags"] = dict(tags)
    project.configuration_file.write_text(json.dumps(content, indent=2))


def configuration(
    stage: str, outputs: Mapping[str, str], network: Network, settings: Mapping[str, str]
) -> dict[str, Any]:
    """Return the content of chalice's config.json, with this one stage.

    `outputs` are those of the remediator's stack, which has the roles, queues and table. `settings`
    become environment variables of all functions. Raises DeploymentError if a needed output is
    missing.
    """
    role_outputs = [function.role_output for function in FUNCTIONS]
    needed = {*ENVIRONMENT.values(), *role_outputs}
    missing = sorted(needed - set(outputs))
    if missing:
        raise DeploymentError(
            f"the remediator stack has no output {', '.join(missing)}; deploy it from this checkout"
        )
    variables = {**environment(stage, outputs), **settings}
    return {
        "version": "2.0",
        "app_name": APP_NAME,
        "stages": {
            stage: {
                "autogen_policy": False,
                "environment_variables": variables,
                "lambda_functions": {
                    function.name: _function_configuration(function, outputs, network, variables)
                    for function in FUNCTIONS
                },
            }
        },
    }


def environment(stage: str, outputs: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that tell the functions their cluster and their resources in AWS."""
    variables = {variable: outputs[output] for variable, output in ENVIRONMENT.items()}
    return {CLUSTER_VARIABLE: stage, **variables}


def _function_configuration(
    function: Function, outputs: Mapping[str, str], network: Network, variables: Mapping[str, str]
) -> dict[str, Any]:
    """Return one function's entry in config.json. Its role comes from the stack, not chalice."""
    configured: dict[str, Any] = {
        "manage_iam_role": False,
        "iam_role_arn": outputs[function.role_output],
        "lambda_timeout": function.timeout_s,
        "lambda_memory_size": min(function.memory_mib, int(variables.get(MEMORY_VARIABLE, 10_240))),
    }
    if function.in_vpc and network.subnet_ids:
        configured["subnet_ids"] = list(network.subnet_ids)
        configured["security_group_ids"] = list(network.security_group_ids)
    return configured
