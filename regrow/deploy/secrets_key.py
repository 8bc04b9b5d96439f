"""Choose the KMS key for a cluster's secrets, create it, and make it usable again.

A cluster without a key gets one of its own, unless the user has chosen `none`. That choice is
recorded as the key aws/ssm, so an empty record is no choice. `moving_secrets` then replaces what is
stored with another key.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from functools import cached_property, partial
from typing import Any

from botocore.exceptions import ClientError

from functions.domain.objects.printable import excerpt, quoted
from functions.domain.objects.resources import CLUSTER_TAG
from regrow.aws import kms_keys, names
from regrow.aws.account_rules import AccountRules
from regrow.aws.kms_keys import DEFAULT_KEY, ENABLING, KEY_OUTPUT, READERS
from regrow.aws.lookups import if_allowed, is_denied
from regrow.aws.permission_checks import BY_CLOUDFORMATION, Need
from regrow.aws.stack import Stack, outputs, remove_stack, standing
from regrow.aws.stack_changes import stack_changes
from regrow.aws.template_files import SECRETS
from regrow.aws.waiting import patiently
from regrow.basics.changes import Action, Change, Kind
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say
from regrow.deploy.daily_calls import HARMLESS
from regrow.deploy.previous import PreviousDeployment
from regrow.deploy.settings import EKS_CLUSTER

CREATE, NONE = "create", "none"
CHOICES = f"{CREATE}, {NONE}, or the ARN or alias of a KMS key"
_CHOICE = re.compile(rf"{CREATE}|{NONE}|(?=.{{1,256}}$)(arn:[a-z-]+:kms:|alias/)[A-Za-z0-9:/_-]+")
# KMS says "will not allow you" to a caller without kms:PutKeyPolicy (KMS API reference, CreateKey).
_REFUSAL = re.compile("(?i)access ?denied|(not |un)authorized|limit ?exceeded|will not allow you")
# KMS is eventually consistent, so a new key or alias may be unknown for some seconds.
_KNOWN_WITHIN_S = 60.0
_LACKS_ALIAS = "LacksAlias"
_TO_CREATE = "kms:CreateKey kms:DescribeKey kms:EnableKeyRotation kms:PutKeyPolicy kms:TagResource"
_CHOOSE_NONE = f'use --kms-key {NONE}, or kms_key = "{NONE}" in the cluster file'
_UNTRIED = (
    "Warning: Regrow cannot try the key with each of its roles. Machines can join only if the "
    "key's policy and the roles' permissions boundary allow all that "
    "`regrow runbook docs/reference/rights.md` lists for KMS. "
    f"If they do not, choose the key `{NONE}`"
)


def is_valid_choice(choice: object) -> bool:
    return isinstance(choice, str) and bool(_CHOICE.fullmatch(choice))


def stores_secrets(
    previous: PreviousDeployment, settings: Mapping[str, str], slack_webhook: str | None
) -> bool:
    """Return whether the installation will have a secret. On EKS, only Slack's URL is one."""
    if EKS_CLUSTER not in settings or slack_webhook:
        return True
    if slack_webhook == "" or not previous.functions:
        return False
    name = names.parameter(previous.cluster, kms_keys.SLACK)
    return bool(previous.session.client("ssm").get_parameters(Names=[name])["Parameters"])


class SecretsKey:
    """Plans the changes of the key. `key` is what writers pass to Parameter Store.

    `key` is empty only for a cluster that stores no secret and has no key. That is one on EKS,
    without a webhook of Slack.
    """

    def __init__(
        self,
        previous: PreviousDeployment,
        choice: str | None,
        *,
        is_new: bool,
        stores_secrets: bool = True,
        rules: AccountRules | None = None,
    ) -> None:
        self.previous = previous
        self._cluster, self._session = previous.cluster, previous.session
        self._rules = rules or AccountRules()
        self._own = kms_keys.own_alias(self._cluster)
        self._is_new = is_new
        self._is_default = choice is None and stores_secrets and not previous.secrets_key
        self.key = self._resolved(CREATE if self._is_default else choice)

    @property
    def is_moving(self) -> bool:
        return self.key != self.previous.secrets_key

    @cached_property
    def metadata(self) -> Mapping[str, Any] | None:
        """The key as the plan found it: None if it does not exist, and empty if it is not known."""
        if self.key in ("", DEFAULT_KEY):
            return {}
        try:
            kms = self._session.client("kms")
            found = kms_keys.describe_key(self.key, kms)
            if (
                found is None
                and self.key == self._own
                and (arn := outputs(self._stack or {}).get(KEY_OUTPUT))
            ):
                by_arn = kms_keys.describe_key(arn, kms)
                found = by_arn and {**by_arn, _LACKS_ALIAS: True}
            return found
        except ClientError as error:
            if is_denied(error):
                return {}
            raise

    @cached_property
    def _stack(self) -> Stack | None:
        try:
            return standing(self._stack_name, self._session.client("cloudformation"))
        except ClientError as error:
            # A pipeline may know only the stacks that it has made. `needs` names what it lacks.
            if self.is_moving and is_denied(error):
                return None
            raise

    @property
    def _stack_name(self) -> str:
        return names.stack(self._cluster, "secrets")

    @property
    def is_broken(self) -> bool:
        """Whether the plan found the cluster's present key disabled or deleted."""
        if self.metadata is None:
            return not self.is_moving
        return bool(self.metadata.get("KeyState", "Enabled") != "Enabled")

    def needs(self) -> list[Need]:
        """Return the permissions that a move needs beyond those of an installation without a key.

        A new cluster has none, because its key is its first change anyway.
        """
        if self._is_new or not self.is_moving or self.key == DEFAULT_KEY:
            return []
        here, cluster = "$region:$account", self._cluster
        tagged = {f"aws:{of}Tag/{CLUSTER_TAG}": cluster for of in ("Request", "Resource")}
        any_key = f"arn:$partition:kms:{here}:key/*"
        needs = [
            Need("ssm:DescribeParameters"),
            Need(
                "ssm:PutParameter ssm:GetParameter ssm:GetParameters ssm:GetParameterHistory "
                "ssm:DeleteParameter",
                f"arn:$partition:ssm:{here}:parameter{names.parameter(cluster, '*')}",
            ),
        ]
        # The policy of the user's own key may allow its use, and the simulator does not read that.
        if self.key == self._own:
            use = kms_keys.through_parameters(cluster, "kubeconfig/*")
            needs.append(Need("kms:Decrypt kms:Encrypt kms:GenerateDataKey", any_key, use, tagged))
        if self.key == self._own and self._stack is None:
            needs += [
                Need(
                    "cloudformation:CreateStack cloudformation:DescribeStacks "
                    "cloudformation:GetTemplate",
                    f"arn:$partition:cloudformation:{here}:stack/{self._stack_name}/*",
                ),
                Need(_TO_CREATE, "*", BY_CLOUDFORMATION, tagged),
                Need(
                    "kms:CreateAlias", f"arn:$partition:kms:{here}:{self._own}", BY_CLOUDFORMATION
                ),
                Need("kms:CreateAlias", any_key, BY_CLOUDFORMATION, tagged),
            ]
        return needs

    def changes(self) -> Iterator[Change]:
        """Yield what must come before any secret is written."""
        if self.key == self._own:
            of_key = list(self._own_key_changes())
            yield from (replace(one, make=partial(self._or_stop, one.make)) for one in of_key)
        elif self.is_broken or self.metadata is None:
            raise DeploymentError(self._unusable(self.key, self.metadata))
        if self.is_moving:
            details = [f"KMS key: {self.previous.secrets_key or DEFAULT_KEY} -> {self.key}"]
            make = partial(self._or_stop, self._switch)
            yield Change(Action.UPDATE, "encryption of secrets", make, details)

    def notes(self) -> Iterator[str]:
        if self._is_default and not self._is_new:
            yield (
                f"This gives the cluster a KMS key, because without one {READERS}. To keep AWS's "
                f"default key, {_CHOOSE_NONE}."
            )
        elif self.is_moving and self.previous.secrets_key == self._own:
            yield (
                f"The key {self._own} stays, because joining machines may still need it. To save "
                f"its $1 a month, delete the stack {self._stack_name} later."
            )

    def _resolved(self, choice: str | None) -> str:
        """Return the ARN of the user's own key, because its alias may later name another one."""
        if choice is None:
            return self.previous.secrets_key
        if choice in (NONE, DEFAULT_KEY):
            return DEFAULT_KEY
        if choice in (CREATE, self._own):
            return self._own
        if not is_valid_choice(choice):
            raise DeploymentError(f"the KMS key is {quoted(choice)}; it must be {CHOICES}")
        found = kms_keys.describe_key(choice, self._session.client("kms"))
        if found is None:
            raise DeploymentError(self._unusable(choice, None))
        account = self._session.client("sts").get_caller_identity()["Account"]
        is_local = f":{self._session.region_name}:{account}:" in found["Arn"]
        if not is_local or found["KeySpec"] != "SYMMETRIC_DEFAULT" or found["KeyManager"] == "AWS":
            raise DeploymentError(
                f"Regrow cannot use the KMS key {choice}; it needs a symmetric, customer managed "
                "key of this account and region"
            )
        return str(found["Arn"])

    def _unusable(self, key: str, metadata: Mapping[str, Any] | None) -> str:
        other = f"choose another key, or `{CREATE}`, with --kms-key or kms_key in the cluster file"
        if metadata is None:
            return f"the KMS key {key} does not exist in {self._session.region_name}; {other}"
        state = metadata["KeyState"]
        if state not in ENABLING:
            return f"the KMS key {key} is {state}; {other}"
        commands = kms_keys.enabling_commands(metadata["KeyId"], state, self._session.region_name)
        return f"the KMS key {key} is {state}. Ask its owner to run: {commands}"

    def _own_key_changes(self) -> Iterator[Change]:
        if self.metadata and (self.is_broken or _LACKS_ALIAS in self.metadata):
            details = [f"state: {self.metadata['KeyState']} -> Enabled"] if self.is_broken else []
            details += (
                ["its deleted alias is created again"] if _LACKS_ALIAS in self.metadata else []
            )
            yield Change(Action.UPDATE, f"KMS key {self._own}", self._repair, details)
            return
        name, stack = self._stack_name, self._stack
        formation = self._session.client("cloudformation")
        if self.metadata is None and stack and KEY_OUTPUT in outputs(stack):
            remove = partial(remove_stack, formation, name)
            yield Change(Action.DELETE, name, remove, ["its key was deleted"], kind=Kind.STACK)
            stack = None
        given, template = {"ClusterName": self._cluster}, SECRETS.read_text()
        about = [] if stack else [f"new KMS key {self._own} for Regrow's secrets, about $1 a month"]
        for change in stack_changes(
            name, stack, template, given, formation, self._rules.tags, self._session
        ):
            yield replace(change, details=about or change.details)

    def _repair(self, _: Say) -> None:
        assert self.metadata  # noqa: S101 - the change exists only for such a key
        kms, key_id = self._session.client("kms"), self.metadata["KeyId"]
        try:
            if self.metadata["KeyState"] == "PendingDeletion":
                kms.cancel_key_deletion(KeyId=key_id)
            if self.is_broken:
                kms.enable_key(KeyId=key_id)
        except ClientError as error:
            raise DeploymentError(f"{error}; {self._unusable(self.key, self.metadata)}") from error
        if _LACKS_ALIAS in self.metadata:
            kms.create_alias(AliasName=self._own, TargetKeyId=key_id)

    def _or_stop(self, make: Callable[[Say], object], say: Say) -> None:
        """Make a change. After a denial, remove a key that this run has created, and stop."""
        try:
            make(say)
        except (ClientError, DeploymentError) as error:
            if not (self.is_moving and self.key == self._own and _is_refusal(error)):
                raise
            if self._stack is None:
                with if_allowed(say):
                    self._remove_unused(say)
            alternative = f"To go on without a key, {_CHOOSE_NONE}. Then {READERS}"
            raise DeploymentError(
                f"{error}\nRegrow has stored no secret. `regrow policy` prints the permissions for "
                f"the KMS key. {alternative}"
            ) from error

    def _remove_unused(self, say: Say) -> None:
        stored = kms_keys.stored_secrets(self._cluster, self._session.client("ssm"))
        # A denial may have interrupted `_try_as_function`.
        if not any(secret.key == self.key for secret in stored):
            remove_stack(self._session.client("cloudformation"), self._stack_name, say)

    def _switch(self, say: Say) -> None:
        """Record the key, if both the user and the functions can use it."""
        ssm = self._session.client("ssm")
        if self.key != DEFAULT_KEY:
            self._try_as_user(ssm)
            self._try_as_function(ssm)
            if self.key != self._own or self._rules.boundary:
                say(_UNTRIED)
        record = names.parameter(self._cluster, kms_keys.RECORD)
        ssm.put_parameter(Name=record, Value=self.key, Type="String", Overwrite=True)

    def _try_as_user(self, ssm: Any) -> None:
        name = names.parameter(self._cluster, "kubeconfig/key-check")
        write = partial(kms_keys.overwrite, name, "no secret", self.key, ssm)
        try:
            patiently(write, "InvalidKeyId", within_s=_KNOWN_WITHIN_S)
            try:
                ssm.get_parameter(Name=name, WithDecryption=True)
            finally:
                ssm.delete_parameter(Name=name)
        except ClientError as error:
            raise DeploymentError(
                f"you cannot use the KMS key {self.key}, so the encryption stays as it is. You "
                f"need kms:Encrypt and kms:Decrypt through Parameter Store: {error}"
            ) from error

    def _try_as_function(self, ssm: Any) -> None:
        """Let `read` decrypt its credentials with the new key. Healing does not need that function.

        A key policy or a permissions boundary may allow the user what it denies to the functions.
        """
        if "read" not in self.previous.functions:
            return
        name = names.parameter(self._cluster, "kubeconfig/read")
        # On EKS, and after the loss of the old key, there is nothing to try it with.
        if not (value := kms_keys.decrypted(name, ssm)):
            return
        kms_keys.overwrite(name, value, self.key, ssm)
        try:
            answer = self._session.client("lambda").invoke(
                FunctionName=names.function(self._cluster, "read"),
                Payload=json.dumps(HARMLESS["read"]).encode(),
            )
            failure = json.load(answer["Payload"]) if "FunctionError" in answer else {}
        finally:
            kms_keys.overwrite(name, value, self.previous.secrets_key or DEFAULT_KEY, ssm)
        if name in (reason := str(failure.get("errorMessage"))):
            raise DeploymentError(
                f"the functions cannot use the KMS key {self.key}, so the encryption stays as it "
                "is. The key's policy and the roles' permissions boundary must allow what "
                f"`regrow runbook docs/reference/rights.md` lists for KMS: {excerpt(reason, 600)}"
            )


def _is_refusal(error: Exception) -> bool:
    """Return whether a permission or a quota is missing. A stack reports that only in words."""
    return bool(_REFUSAL.search(str(error)))
