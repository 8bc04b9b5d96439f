"""What a company's account may demand: a permissions boundary, a path for roles, and tags.

Each stack keeps them as its parameters and tags, so later commands need not repeat them.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from functions.domain.objects.printable import quoted
from regrow.aws import template_files
from regrow.aws.stack import Stack, parameters_of, tags_of
from regrow.basics.errors import DeploymentError

NO_BOUNDARY = "none"
_BOUNDARY, _PATH = "PermissionsBoundary", "RolePath"
_TAG_KEY = re.compile(r"[\w .:/=+@-]{1,128}")
_TAG_VALUE = re.compile(r"[\w .:/=+@-]{0,256}")
_RESERVED = ("aws:", "aws-chalice", "regrow:")


@dataclass(frozen=True)
class AccountRules:
    """None keeps the deployed value. Other tags stay, and a tag with an empty value is removed."""

    boundary: str | None = None
    role_path: str | None = None
    tags: Mapping[str, str] = field(default_factory=dict)

    def __post_init__(self) -> None:
        declared = template_files.parameters(template_files.REMEDIATOR)
        names = {_BOUNDARY: "the permissions boundary", _PATH: "the path of roles"}
        for parameter, value in self.parameters().items():
            if wrong := template_files.wrong_with(value, declared[parameter]):
                raise DeploymentError(f"{names[parameter]} is {quoted(value)}; it must be {wrong}")

    @classmethod
    def of_options(
        cls, boundary: str | None, role_path: str | None, tags: Iterable[str]
    ) -> AccountRules:
        """`tags` are texts such as `team=platform`. Raises DeploymentError for a wrong value."""
        given = {}
        for text in tags:
            key, has_value, value = text.partition("=")
            if not (has_value and _TAG_KEY.fullmatch(key) and _TAG_VALUE.fullmatch(value)):
                raise DeploymentError(
                    f"the tag {quoted(text)} must be KEY=VALUE, of up to 128 and 256 letters, "
                    "digits, spaces and _.:/=+-@"
                )
            if key.lower().startswith(_RESERVED):
                raise DeploymentError(f"the tag {quoted(key)} belongs to AWS or to Regrow")
            given[key] = value
        return cls("" if boundary == NO_BOUNDARY else boundary, role_path, given)

    def over(self, stack: Stack | None) -> AccountRules:
        """Fill in what these rules leave open from a deployed stack with roles."""
        if stack is None:
            return self
        deployed = parameters_of(stack)
        path = deployed.get(_PATH, "/")
        if self.role_path not in (None, path):
            raise DeploymentError(
                f"the roles of stack {stack['StackName']} have the path {path}, and IAM cannot "
                "move a role; for another path, remove the installation and make it again"
            )
        boundary = deployed.get(_BOUNDARY) if self.boundary is None else self.boundary
        return AccountRules(boundary, deployed.get(_PATH), {**tags_of(stack), **self.tags})

    def parameters(self) -> dict[str, str]:
        given = {_BOUNDARY: self.boundary, _PATH: self.role_path}
        return {name: value for name, value in given.items() if value is not None}

    @property
    def present_tags(self) -> dict[str, str]:
        return {key: value for key, value in self.tags.items() if value}
