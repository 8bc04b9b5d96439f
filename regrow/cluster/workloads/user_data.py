"""The options of a group as the stack parameter `Options`, which goes into its user data."""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Mapping
from hashlib import sha256
from typing import Any

from functions.domain.objects.printable import excerpt
from infra.node.base.machine import Options
from infra.node.joining.options import pack, unpack
from regrow.basics.errors import DeploymentError
from regrow.cluster.file.workloads import LONGEST_PARAMETER

PARAMETER = "Options"


def parameter(group: str, options: Options, deployed: Mapping[str, str]) -> dict[str, str]:
    """Another computer may compress the same options differently. That must outdate no machine."""
    if options == Options():
        return {}
    text = deployed[PARAMETER] if deployed_options(deployed) == options else pack(options)
    if len(text) > LONGEST_PARAMETER:
        raise DeploymentError(
            f"the options, files and script of {group} have {len(text)} characters when "
            f"compressed, and CloudFormation accepts {LONGEST_PARAMETER}. Let before_join "
            "download the large parts, or put them into the image"
        )
    return {PARAMETER: text}


def deployed_options(parameters: Mapping[str, str]) -> Options:
    return unpack(parameters.get(PARAMETER, ""))


def options_of(instance: str, ec2: Any) -> Options:
    answer = ec2.describe_instance_attribute(InstanceId=instance, Attribute="userData")
    script = base64.b64decode(answer.get("UserData", {}).get("Value", "")).decode(errors="replace")
    found = re.search(r" --options (\S+)", script)
    return unpack(found[1] if found else "")


def shown(parameters: Mapping[str, str]) -> dict[str, str]:
    """Return the options by their names in the file, for a plan."""
    options = deployed_options(parameters)
    values = {f"kubelet.{name}": json.dumps(value) for name, value in options.kubelet.items()}
    for flag in options.api_server:
        name, _, value = flag.replace("--", "api_server.", 1).partition("=")
        values[name] = f"{values[name]},{value}" if name in values else value
    texts = {f"files.{name}": text for name, text in options.files.items()}
    if options.before_join:
        texts["before_join"] = options.before_join
    values |= {
        name: f"sha256 {sha256(one.encode()).hexdigest()[:12]}" for name, one in texts.items()
    }
    if options.pulls_from_ecr:
        values["credentials for ECR"] = "yes"
    return {excerpt(name, 200): excerpt(value, LONGEST_PARAMETER) for name, value in values.items()}
