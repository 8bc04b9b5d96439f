"""Refuse a change that the next Terraform apply would undo, and name the variable to change."""

from __future__ import annotations

import json

from functions.domain.objects.printable import printable
from functions.domain.objects.resources import Group
from functions.stored_names import name_in_use
from regrow.basics.errors import DeploymentError
from regrow.deploy.previous import Origin, PreviousDeployment
from regrow.deploy.settings import MODE, OF_EXISTING_CLUSTERS
from regrow.existing.terraform_rules import OPTION_OF_TAG

OWNER_TAG = "regrow:terraform-tags"
"""Lists the module's tags of a group, each by the word after `regrow:`."""


def refuse_owned_value(
    previous: PreviousDeployment, name: str, value: str | None, *, is_threshold: bool
) -> None:
    """Refuse to change a setting or a threshold of written files. A value of None unsets it."""
    if previous.origin is not Origin.FILES:
        return
    if name == MODE:
        advice = "With Terraform, set heal of a group in the module's variable groups"
    elif name in OF_EXISTING_CLUSTERS:
        advice = "That command chooses it, so write the files again"
    else:
        variable = "thresholds" if is_threshold else "settings"
        advice = f"With Terraform, {_edit(name, value)} the module's variable {variable}"
    raise DeploymentError(
        f"{name} belongs to the files of `regrow install --write`, which your own tool deploys. "
        f"{advice}. The README beside the files has the other ways"
    )


def refuse_owned_tag(
    previous: PreviousDeployment, group: Group, key: str, value: str | None
) -> None:
    """Refuse to change a tag that the module sets. A value of None deletes it."""
    if previous.origin is not Origin.FILES:
        return
    if (older := name_in_use(key, group.tags)) != key:
        # The new name would hide each later change that the user's code makes to the older one.
        raise DeploymentError(
            f"your own tool sets {key} of {printable(group.name)}, under its older name {older}. "
            "Run `regrow install --write` again, and change the tag in your code. With Terraform, "
            "it belongs into the group's tags in the module's variable groups"
        )
    if OWNER_TAG not in group.tags:
        return
    variable = f"the module's variable groups[{hcl(group.name)}]"
    if key in OPTION_OF_TAG:
        advice = f"change {variable}.{OPTION_OF_TAG[key]}"
    elif key.split(":")[1] in group.tags[OWNER_TAG].split():
        advice = f"{_edit(hcl(key), value)} {variable}.tags"
    else:
        return
    raise DeploymentError(
        printable(f"Terraform owns {key} of {group.name}. In your code, {advice}, and apply it")
    )


def _edit(name: str, value: str | None) -> str:
    return f"remove {name} from" if value is None else f"write {name} = {hcl(value)} into"


def hcl(text: str) -> str:
    """Return the text as a string of Terraform, in which `${` and `%{` would begin a template."""
    return json.dumps(text, ensure_ascii=False).replace("${", "$${").replace("%{", "%%{")
