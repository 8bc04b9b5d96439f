"""Let the roles of workers that are not Regrow's own decrypt their join tokens.

`mint` stores the token of each recorded instance profile under the cluster's KMS key. So a command
records a profile only together with these changes. The grant is a policy in a stack of its own.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import cached_property, partial
from typing import Any

from botocore.exceptions import ClientError

from functions import setting_defaults as rows
from functions.clients.aws import error_code
from functions.domain.objects.resources import CLUSTER_TAG, Role
from regrow.aws import names
from regrow.aws.kms_keys import DEFAULT_KEY, through_parameters
from regrow.aws.lookups import is_denied
from regrow.aws.permission_checks import Need, Simulator, Verdict
from regrow.aws.stack import Stack, deployed_template, remove_stack, standing
from regrow.aws.stack_changes import stack_changes
from regrow.aws.waiting import GaveUpError, wait_for
from regrow.basics.changes import Action, Change, Kind
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say
from regrow.deploy.previous import Origin, PreviousDeployment

STACK_PART = "token-readers"
POLICY = "DecryptJoinTokens"
_TO_CHECK = (
    Need("iam:GetInstanceProfile", "arn:$partition:iam::$account:instance-profile/*"),
    Need("iam:SimulatePrincipalPolicy", "arn:$partition:iam::$account:role/*"),
)
# IAM is eventually consistent.
_GRANTED_WITHIN_S = 60.0


class TokenReaders:
    """Plans the grant for the worker profiles in `settings`. `key` is the cluster's KMS key.

    Each method raises DeploymentError if a role cannot be checked, or cannot get that access.
    """

    def __init__(self, previous: PreviousDeployment, settings: Mapping[str, str], key: str) -> None:
        self._previous, self._session = previous, previous.session
        self._name = names.stack(previous.cluster, STACK_PART)
        own = names.resource(previous.cluster, Role.WORKER.value)
        self._profiles = _foreign(settings, own) if key not in ("", DEFAULT_KEY) else []
        self._may_have_stack = bool(self._profiles or _foreign(previous.settings, own))
        self._missing: list[str] = []
        self._decrypt = Need(
            "kms:Decrypt",
            key if key.startswith("arn:") else "arn:$partition:kms:$region:$account:key/*",
            through_parameters(previous.cluster, "join/*"),
            {f"aws:ResourceTag/{CLUSTER_TAG}": previous.cluster},
        )

    def needs(self) -> Iterator[Need]:
        """Yield what the caller needs to make the changes."""
        granted = self._granted if self._roles else []
        new = [arn for name, arn in self._roles.items() if name not in granted]
        for arn in new:
            yield Need("iam:GetRolePolicy iam:PutRolePolicy iam:DeleteRolePolicy", arn)
        if new:
            actions = "cloudformation:CreateStack cloudformation:UpdateStack"
            yield Need(
                actions, f"arn:$partition:cloudformation:$region:$account:stack/{self._name}/*"
            )

    def resources(self) -> dict[str, Any]:
        """Return the policy as a part of a template, or nothing if no role needs it."""
        if not self._roles:
            return {}
        properties = {
            "PolicyName": names.resource(self._previous.cluster, "decrypt-join-tokens"),
            "Roles": sorted(self._roles),
            "PolicyDocument": json.loads(self._document),
        }
        return {POLICY: {"Type": "AWS::IAM::Policy", "Properties": properties}}

    def changes(self) -> Iterator[Change]:
        """Yield what must come before the functions get these settings or this key."""
        if not self._may_have_stack:
            return
        formation = self._session.client("cloudformation")
        if resources := self.resources():
            template = json.dumps({"Resources": resources})
            details = [f"may decrypt join tokens: the role {name}" for name in sorted(self._roles)]
            for change in stack_changes(self._name, self._stack, template, {}, formation):
                yield replace(change, make=partial(self._grant, change), details=details)
        elif self._stack:
            remove = partial(remove_stack, formation, self._name)
            yield Change(Action.DELETE, self._name, remove, kind=Kind.STACK)
        for profile in self._missing:
            advice = "it does not exist. Once it does, run this again, or its machines cannot join"
            yield Change(Action.CHECK, f"instance profile {profile}", lambda _: None, [advice])

    @cached_property
    def _simulator(self) -> Simulator:
        return Simulator(self._session)

    @cached_property
    def _document(self) -> str:
        return self._simulator.policy([self._decrypt])

    @cached_property
    def _stack(self) -> Stack | None:
        if self._previous.origin is Origin.FILES:
            return self._previous.stack
        return standing(self._name, self._session.client("cloudformation"))

    @cached_property
    def _granted(self) -> list[str]:
        if self._stack is None:
            return []
        formation = self._session.client("cloudformation")
        policy = deployed_template(formation, self._stack["StackName"])["Resources"].get(POLICY)
        return list(policy["Properties"]["Roles"]) if policy else []

    @cached_property
    def _roles(self) -> dict[str, str]:
        """The ARNs of the roles that need Regrow's policy, by their names."""
        try:
            roles = {role["RoleName"]: role["Arn"] for role in self._roles_of_profiles()}
            needing = {
                name: arn
                for name, arn in roles.items()
                if name in self._granted or self._verdict(arn) is not Verdict.ALLOWED
            }
            blocked = [
                name
                for name, arn in needing.items()
                if self._verdict(arn, self._document) is Verdict.DENIED
            ]
        except ClientError as error:
            if not is_denied(error):
                raise
            raise DeploymentError(
                f"Regrow cannot check whether {', '.join(self._profiles)} can decrypt join tokens, "
                f"so nothing was changed: {error}\nYou need:\n{self._simulator.policy(_TO_CHECK)}"
            ) from error
        if blocked:
            raise DeploymentError(self._blocked(blocked, "nothing was changed"))
        return needing

    def _roles_of_profiles(self) -> Iterator[dict[str, Any]]:
        for profile in self._profiles:
            try:
                found = self._session.client("iam").get_instance_profile(
                    InstanceProfileName=profile
                )
            except ClientError as error:
                if error_code(error) != "NoSuchEntity":
                    raise
                self._missing.append(profile)
            else:
                yield from found["InstanceProfile"]["Roles"]

    def _verdict(self, role: str, added: str = "") -> Verdict:
        return self._simulator.verdicts(role, self._decrypt, added)["kms:Decrypt"]

    def _grant(self, change: Change, say: Say) -> None:
        def denied() -> list[str]:
            roles = self._roles.items()
            return [name for name, arn in roles if self._verdict(arn) is Verdict.DENIED]

        change.make(say)
        try:
            wait_for(
                "the workers' new permission", lambda: not denied() or None, say, _GRANTED_WITHIN_S
            )
        except GaveUpError:
            raise DeploymentError(
                self._blocked(denied(), "the functions stay as they are")
            ) from None

    def _blocked(self, roles: list[str], consequence: str) -> str:
        return (
            f"a permissions boundary or a Deny keeps the workers' role {', '.join(roles)} from "
            f"decrypting join tokens, so {consequence}. It must allow:\n{self._document}"
        )


def _foreign(settings: Mapping[str, str], own: str) -> list[str]:
    return sorted(set(settings.get(rows.WORKER_PROFILES.name, "").split()) - {own})
