"""Find out whether others in the account can read a cluster's secrets.

`install`, `check` and `status` ask. The user's own credentials make these calls, and a check that
they do not permit is left out.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError
from botocore.parsers import ResponseParserError

from functions.admin.answers.overview import OverviewReport
from functions.clients.ec2 import Ec2Client
from functions.domain.objects.printable import excerpt, printable
from functions.domain.objects.printable import names as listed
from functions.domain.objects.resources import Instance, InstanceId, Role
from functions.errors import RegrowError
from functions.setting_defaults import API_SERVER, EKS_CLUSTER
from regrow.aws import image_features, kms_keys, names
from regrow.aws.kms_keys import DEFAULT_KEY, READERS, SLACK, StoredSecret
from regrow.aws.lookups import is_denied
from regrow.deploy.packaging.chalice_project import KEY_VARIABLE
from regrow.installation import Installation

_READS = ("ssm:GetParameter", "ssm:GetParameters", "ssm:GetParameterHistory")


@dataclass(frozen=True)
class Exposure:
    """`is_leak`: others can read the functions' credentials, and the user has not chosen that."""

    text: str
    is_leak: bool = False


def exposures_of(
    installation: Installation, overview: Callable[[], OverviewReport]
) -> list[Exposure]:
    """Return what `status` shows. `overview` waits for the answer of the functions."""
    variables = installation.variables
    if not variables:
        return []

    def chosen() -> list[str]:
        machines = overview()["machines"]
        of_groups = {one["group"]: one["machine"] for one in machines if one["group"]}
        planes = [one["machine"] for one in machines if one["role"] == Role.CONTROL_PLANE.value]
        return sorted({*of_groups.values(), *planes})

    key, is_installed = variables.get(KEY_VARIABLE, ""), API_SERVER.name in variables
    found = exposures(
        installation.cluster, key, chosen, installation.account, is_installed=is_installed
    )
    # This needs no call, so it also holds for a user who may only ask the functions.
    if not key and EKS_CLUSTER.name not in variables:
        text = f"The cluster has no KMS key, so {READERS}. {_remedy(is_installed=is_installed)}"
        found.insert(0, Exposure(text, is_leak=True))
    return found


def exposures(
    cluster: str,
    key: str,
    machines: Callable[[], Sequence[str]],
    session: Any,
    *,
    is_installed: bool,
) -> list[Exposure]:
    """`machines` returns all control planes and a worker of each group. It is called late."""
    found: list[Exposure] = []
    try:
        ssm = session.client("ssm")
        stored = kms_keys.stored_secrets(cluster, ssm)
        if key != DEFAULT_KEY:
            found += _of_encryption(stored, key, ssm, is_installed=is_installed)
        instances = (
            Ec2Client(session.client("ec2")).listed(list(map(InstanceId, machines())))
            if stored
            else ()
        )
        if key not in ("", DEFAULT_KEY) and not is_installed:
            found += map(Exposure, _of_old_images(instances, session.client("ec2")))
        for text in _of_workers(instances, stored, cluster, session):
            found.append(Exposure(text, is_leak=key != DEFAULT_KEY))
    except (ClientError, BotoCoreError, ResponseParserError, RegrowError) as error:
        cause = error if isinstance(error, ClientError) else error.__cause__
        if not (isinstance(cause, ClientError) and is_denied(cause)):
            text = f"Who can read Regrow's secrets was not checked: {excerpt(str(error), 300)}"
            found.append(Exposure(text))
    return [replace(one, text=printable(one.text)) for one in found]


def _of_encryption(
    stored: Sequence[StoredSecret], key: str, ssm: Any, *, is_installed: bool
) -> Iterator[Exposure]:
    # Without a key, `exposures_of` already reports the credentials.
    relevant = [one for one in stored if key or one.short_name == SLACK]
    if readable := [one.name for one in relevant if kms_keys.is_readable(one, ssm)]:
        text = f"ReadOnlyAccess can read {listed(readable)}, or an earlier version of it."
        yield Exposure(f"{text} {_remedy(is_installed=is_installed)}", is_leak=True)


def _remedy(*, is_installed: bool) -> str:
    if is_installed:
        return (
            "To end that, run `regrow install`. If you deploy its files, write and deploy them "
            "again, and then run `regrow install --renew`."
        )
    return "To end that, run `regrow create FILE` or `regrow deploy`."


def _of_old_images(instances: Sequence[Instance], ec2: Any) -> Iterator[str]:
    control_planes = [one for one in instances if one.role is Role.CONTROL_PLANE]
    if not control_planes:
        return
    # A filter, unlike a list of ids, accepts an image that was deregistered.
    by_id = [{"Name": "image-id", "Values": sorted({one.image for one in control_planes})}]
    current = {
        image["ImageId"]
        for image in ec2.describe_images(Filters=by_id)["Images"]
        if image_features.has_feature(image, image_features.SECRETS_KEY)
    }
    if old := [one.id for one in control_planes if one.image not in current]:
        yield (
            f"The image of {listed(old)} is too old for the cluster's KMS key. These control "
            f"planes store secrets with the key aws/ssm, so {READERS}. To end that, run "
            "`regrow create FILE --new-image`, and then `regrow renew`."
        )


def _of_workers(
    instances: Sequence[Instance], stored: Sequence[StoredSecret], cluster: str, session: Any
) -> Iterator[str]:
    """Ask IAM's simulator about the secret that gives the most permissions."""
    secret = next((one for one in stored if one.short_name == "remediate"), None)
    profiles = {one.profile for one in instances if one.role is Role.WORKER and one.profile}
    if secret is None or not profiles:
        return
    iam, region = session.client("iam"), session.region_name
    key = secret.key != DEFAULT_KEY and kms_keys.describe_key(secret.key, session.client("kms"))
    for profile in sorted(profiles):
        _, partition, _, _, account, path = profile.split(":", 5)
        prefix = f"arn:{partition}:ssm:{region}:{account}:parameter"
        described = iam.get_instance_profile(InstanceProfileName=path.rpartition("/")[2])
        for role in described["InstanceProfile"]["Roles"]:
            context = {
                "kms:ViaService": f"ssm.{region}.amazonaws.com",
                "kms:EncryptionContext:PARAMETER_ARN": f"{prefix}{secret.name}",
                "aws:RequestedRegion": region,
            }
            may = partial(_may, iam, role["Arn"], context)
            folder = f"{prefix}{names.parameter(cluster, 'kubeconfig')}"
            reads = may(_READS, f"{prefix}{secret.name}") or may(
                ["ssm:GetParametersByPath"], folder
            )
            decrypts = secret.key == DEFAULT_KEY or (key and may(["kms:Decrypt"], key["Arn"]))
            if reads and decrypts:
                yield (
                    f"The workers' role {role['RoleName']} can read the functions' credentials, so "
                    "root on a worker can take over the cluster. To prevent that: regrow runbook "
                    "credentials"
                )


def _may(iam: Any, role: str, context: Mapping[str, str], actions: Sequence[str], arn: str) -> bool:
    """Return whether the role's policies allow one of the actions on this resource."""
    entries = [
        {"ContextKeyName": name, "ContextKeyType": "string", "ContextKeyValues": [value]}
        for name, value in context.items()
    ]
    answer = iam.simulate_principal_policy(
        PolicySourceArn=role, ActionNames=list(actions), ResourceArns=[arn], ContextEntries=entries
    )
    return any(result["EvalDecision"] == "allowed" for result in answer["EvaluationResults"])
