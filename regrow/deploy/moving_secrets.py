"""Replace the stored secrets that are not encrypted with the cluster's KMS key.

Others may have read such credentials, so they are issued again, not only encrypted again. Each
parameter is overwritten in one call, so the functions can heal at every moment. `regrow install`
then revokes the old tokens. A certificate cannot be revoked, so a runbook covers created clusters.

Parameter Store keeps a parameter's last 100 versions, each with its own key, and cannot delete one.
A deleted parameter must stay away for 30 seconds (API reference, DeleteParameter), and no function
could start meanwhile. So the readable versions are pushed out by 100 new ones.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial

from botocore.exceptions import ClientError

from functions.domain.objects.printable import command_line
from regrow.aws import kms_keys
from regrow.aws.groups import control_planes
from regrow.aws.kms_keys import DEFAULT_KEY, SLACK, StoredSecret
from regrow.aws.lookups import is_denied
from regrow.aws.permission_checks import require_permissions
from regrow.aws.shell import Shell
from regrow.aws.waiting import patiently
from regrow.basics.changes import Action, Change
from regrow.basics.errors import DeploymentError
from regrow.basics.progress import Say
from regrow.deploy.packaging.machine_programs import travelling
from regrow.deploy.secrets_key import SecretsKey

NewCredentials = Callable[[Sequence[str]], Change]
"""Gets the names of identities, such as `mint`, and returns the change that issues them again."""
_OLD_ONES_LAST = (
    "the old ones stay valid for up to 30 days. To revoke them: regrow runbook credentials"
)
_VERSIONS_KEPT = 100
_MAY_RUN = ("InService", "Pending:Wait")
"""A restored control plane may still wait in its launch hook."""


def secret_changes(secrets_key: SecretsKey, new_credentials: NewCredentials) -> Iterator[Change]:
    """Yield what replaces each secret of another key. These changes follow those of the key."""
    yield from replacements(secrets_key, new_credentials)
    yield from history_changes(secrets_key)


def replacements(secrets_key: SecretsKey, new_credentials: NewCredentials) -> Iterator[Change]:
    """Yield the first part of `secret_changes`, which stores new secrets."""
    stored, readable = _stored(secrets_key), readable_secrets(secrets_key)
    outdated = [one for one in stored if _is_outdated(one, secrets_key)]
    # An interrupted run may have revoked a token without storing the next one.
    renewed = [one.short_name for one in stored if one in outdated or one in readable]
    if identities := [name for name in renewed if name != SLACK]:
        change = new_credentials(identities)
        details = [f"encrypted with {secrets_key.key}", *change.details]
        yield replace(change, action=Action.UPDATE, details=details)
    for secret in outdated:
        if secret.short_name == SLACK:
            details = [f"encrypted with {secrets_key.key}"]
            if secrets_key.key != DEFAULT_KEY:
                details.append("others may have read the URL, so replace it in Slack")
            move = partial(_encrypt_again, secret.name, secrets_key)
            yield Change(Action.UPDATE, "alerts to Slack's incoming webhook", move, details)


def history_changes(secrets_key: SecretsKey) -> Iterator[Change]:
    """Yield the second part of `secret_changes`, which removes the readable versions."""
    if readable := [one.name for one in readable_secrets(secrets_key)]:
        details = ["the versions with AWS's default key are pushed out, in about three minutes"]
        yield Change(
            Action.UPDATE, "history of secrets", partial(_push_out, readable, secrets_key), details
        )


def readable_secrets(secrets_key: SecretsKey) -> list[StoredSecret]:
    """Return the secrets with a version under the default key, unless that key is wanted."""
    if secrets_key.key == DEFAULT_KEY:
        return []
    ssm = secrets_key.previous.session.client("ssm")
    return [one for one in _stored(secrets_key) if kms_keys.is_readable(one, ssm)]


def new_identities(secrets_key: SecretsKey, _: Sequence[str]) -> Change:
    """Let a control plane of a created cluster issue the identities of all functions again."""
    cluster, session = secrets_key.previous.cluster, secrets_key.previous.session

    def make(say: Say) -> None:
        ssm = session.client("ssm")
        stored = [
            one.name for one in kms_keys.stored_secrets(cluster, ssm) if one.short_name != SLACK
        ]
        old = "lost" if any(kms_keys.decrypted(name, ssm) is None for name in stored) else "kept"
        script = travelling("upkeep.new_identities", command_line(secrets_key.key, old), cluster)
        failure = "no control plane runs"
        for machine in control_planes(cluster, session.client("autoscaling"), _MAY_RUN):
            try:
                Shell(ssm, machine, say).run(script)
            except (ClientError, DeploymentError) as error:
                failure = str(error)
            else:
                return
        problem = f"the functions' credentials were not replaced: {failure}"
        if old == "lost":
            raise DeploymentError(f"{problem}. Correct that, and run this command again")
        # An outage of the control planes must not keep the functions from an upgrade. A control
        # plane notices within an hour that it has not stored these with the key, and replaces them.
        say(f"Warning: {problem}. The present ones are encrypted with {secrets_key.key} instead")
        for name in stored:
            _encrypt_again(name, secrets_key, say)

    details = [] if secrets_key.key == DEFAULT_KEY else [_OLD_ONES_LAST]
    return Change(Action.UPDATE, "credentials of the functions", make, details)


def _stored(secrets_key: SecretsKey) -> list[StoredSecret]:
    """Only a move of an existing cluster needs the permission to list parameters."""
    previous = secrets_key.previous
    if not secrets_key.key:
        return []
    try:
        return kms_keys.stored_secrets(previous.cluster, previous.session.client("ssm"))
    except ClientError as error:
        if not is_denied(error):
            raise
        if not (secrets_key.is_moving and previous.functions):
            return []
        require_permissions(secrets_key.needs(), previous.session, lambda _: None)
        raise


def _is_outdated(secret: StoredSecret, secrets_key: SecretsKey) -> bool:
    """A secret that is older than its key belongs to a deleted key with the same alias."""
    metadata = secrets_key.metadata
    if secret.key != secrets_key.key or metadata is None:
        return True
    return bool(secret.written_at < metadata.get("CreationDate", secret.written_at))


def _push_out(parameters: Sequence[str], secrets_key: SecretsKey, say: Say) -> None:
    """Store each secret again and again. One that was not replaced must go on looking outdated."""
    ssm, key = secrets_key.previous.session.client("ssm"), secrets_key.key
    stored = kms_keys.stored_secrets(secrets_key.previous.cluster, ssm)
    for name in (one.name for one in stored if one.name in parameters and one.key == key):
        if value := kms_keys.decrypted(name, ssm):
            say(f"overwriting the old versions of {name}")
            for _ in range(_VERSIONS_KEPT):
                patiently(partial(kms_keys.overwrite, name, value, key, ssm), "ThrottlingException")


def _encrypt_again(name: str, secrets_key: SecretsKey, say: Say) -> None:
    ssm = secrets_key.previous.session.client("ssm")
    if value := kms_keys.decrypted(name, ssm):
        kms_keys.overwrite(name, value, secrets_key.key, ssm)
    else:
        say(f"Warning: {name} cannot be decrypted. Supply its value again")
