"""Keeps functions working if a deployment that changes their runtime fails halfway.

Lambda changes code and configuration in two calls, and chalice sends the code first. That code
cannot start on the old runtime. For the seconds between both calls, queues and schedules try again.
"""

import base64
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError

from functions.domain.objects.printable import printable
from regrow.aws.waiting import patiently
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say
from regrow.deploy.configuring import await_active
from regrow.deploy.packaging.chalice_project import Project
from regrow.deploy.packaging.package import Package
from regrow.deploy.packaging.runtimes import RUNTIME
from regrow.deploy.previous import PreviousDeployment


@contextmanager
def changing_runtime(
    previous: PreviousDeployment, project: Project, package: Package, say: Say
) -> Iterator[None]:
    """After a failure, give each function with the new code its runtime and its variables."""
    old = [one["FunctionName"] for one in previous.functions.values() if one["Runtime"] != RUNTIME]
    try:
        yield
    except BaseException:
        for name in old:
            try:
                _complete(name, project, package, previous.session.client("lambda"), say)
            except (BotoCoreError, ClientError, DeploymentError) as error:
                say(
                    f"Warning: {name} may have code that its runtime cannot start. Run this "
                    f"command again soon. {printable(str(error))}"
                )
        raise


def _complete(name: str, project: Project, package: Package, functions: Any, say: Say) -> None:
    found = functions.get_function_configuration(FunctionName=name)
    has_new_code = base64.b64decode(found["CodeSha256"]).hex() == package.sha256
    if has_new_code and found["Runtime"] != RUNTIME:
        # The old variables lack the values that make the new defaults safe for this cluster.
        variables = {"Variables": project.configured()["environment_variables"]}
        update = partial(
            functions.update_function_configuration,
            FunctionName=name,
            Runtime=RUNTIME,
            Environment=variables,
        )
        patiently(update, "ResourceConflictException")
        # This comes after the update, because it fails if the terminal is closed.
        say(f"{name} gets the runtime {RUNTIME} and the settings that its new code needs")
        await_active(functions, name)
